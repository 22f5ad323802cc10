//! The parameters that several routes share: names, filters and paging.

use actors::process::http::ErrorResponse;
use axum::extract::{FromRequestParts, Query};
use axum::http::request::Parts;
use chaos_api::{Error, ErrorKind};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use utoipa::IntoParams;

const LIMIT_DEFAULT: usize = 100;
const LIMIT_MAX: usize = 1_000;

/// Like [`Query`], but refuses in the form of the API's other errors.
pub struct Parameters<T>(pub T);

impl<T: DeserializeOwned, S: Sync> FromRequestParts<S> for Parameters<T> {
    type Rejection = ErrorResponse;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, ErrorResponse> {
        match Query::try_from_uri(&parts.uri) {
            Ok(Query(parameters)) => Ok(Parameters(parameters)),
            Err(error) => Err(ErrorKind::Invalid.because(error.body_text()).into()),
        }
    }
}

/// In the query, because the name of a group may be anything, even `..`.
#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct Named {
    pub name: String,
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct Filter {
    /// Only names that contain this text, ignoring case.
    filter: Option<String>,
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct OfTopic {
    /// Only those of this topic.
    pub topic: Option<String>,
}

impl Filter {
    pub fn is_empty(&self) -> bool {
        self.filter.as_ref().is_none_or(String::is_empty)
    }

    pub fn matcher(&self) -> impl Fn(&str) -> bool + use<> {
        let wanted = self.filter.as_deref().unwrap_or_default().to_lowercase();
        move |name| wanted.is_empty() || name.to_lowercase().contains(&wanted)
    }
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct Paging {
    /// How many items to skip.
    offset: Option<usize>,
    /// How many items to return: 100 by default, 1,000 at most, unless the route says otherwise.
    pub limit: Option<usize>,
}

impl Paging {
    /// The number of all items, and those on the page.
    pub fn page<T>(&self, items: impl IntoIterator<Item = T>) -> Result<(usize, Vec<T>), Error> {
        self.page_within(LIMIT_DEFAULT, LIMIT_MAX, items)
    }

    /// Like [`Paging::page`], with other limits.
    pub fn page_within<T>(
        &self,
        default: usize,
        max: usize,
        items: impl IntoIterator<Item = T>,
    ) -> Result<(usize, Vec<T>), Error> {
        let offset = self.offset.unwrap_or(0);
        let limit = checked_limit(self.limit, default, max)?;
        let mut total = 0;
        let mut page = Vec::new();
        for item in items {
            if total >= offset && page.len() < limit {
                page.push(item);
            }
            total += 1;
        }
        Ok((total, page))
    }
}

pub fn checked_limit(given: Option<usize>, default: usize, max: usize) -> Result<usize, Error> {
    match given.unwrap_or(default) {
        limit if limit <= max => Ok(limit),
        limit => Err(ErrorKind::Invalid.because(format!("'limit' is at most {max}, not {limit}"))),
    }
}
