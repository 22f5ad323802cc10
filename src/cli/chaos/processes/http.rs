//! Sends HTTP requests to the chaos API of the processes.

use std::time::Duration;

use chaos_api::{Command, Error, ErrorKind, Report};
use futures_util::future::join_all;
use net::JsonApi;
use serde::de::DeserializeOwned;

use super::{API, Processes};

const QUERY_TIMEOUT: Duration = Duration::from_secs(15);
/// Beyond a command's own timeout. Starting a node includes the recovery of its logs.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(180);

impl Processes {
    /// Sends a command to all processes at once, and returns the result of each.
    pub(super) async fn broadcast(&self, command: &Command) -> Vec<Result<Report, Error>> {
        let own_timeout = Duration::from_millis(command.timeout_ms().unwrap_or(0).into());
        let timeout = COMMAND_TIMEOUT + own_timeout;
        let body = serde_json::to_string(command).expect("a command is plain data");
        join_all(
            self.urls.iter().map(|url| self.request(url, API, &[], Some(body.clone()), timeout)),
        )
        .await
    }

    /// Queries one process, whose index is below [`Processes::count`].
    pub async fn query_one<T: DeserializeOwned>(
        &self,
        index: usize,
        path: &str,
        query: &[(&str, &str)],
    ) -> Result<T, Error> {
        self.request(&self.urls[index], path, query, None, QUERY_TIMEOUT).await
    }

    /// Queries all processes at once.
    pub(super) async fn query<T: DeserializeOwned>(
        &self,
        path: &str,
        query: &[(&str, &str)],
    ) -> Vec<Result<T, Error>> {
        join_all(self.urls.iter().map(|url| self.request(url, path, query, None, QUERY_TIMEOUT)))
            .await
    }

    async fn request<T: DeserializeOwned>(
        &self,
        url: &JsonApi,
        path: &str,
        query: &[(&str, &str)],
        body: Option<String>,
        timeout: Duration,
    ) -> Result<T, Error> {
        let request = url.request(path, query, self.token.as_deref(), body);
        let (status, body) = tokio::time::timeout(timeout, request)
            .await
            .map_err(|_| {
                ErrorKind::TimedOut.because(format!("{url}: no response in {timeout:?}"))
            })?
            .map_err(|error| {
                let hint = "is that the HTTP port of a running Heliograph?";
                ErrorKind::Failed.because(format!("{url}: {error}; {hint}"))
            })?;
        let foreign = |_: serde_json::Error| {
            ErrorKind::Failed.because(format!("{url} is not Heliograph's API (status {status})"))
        };
        if status == 200 {
            return serde_json::from_slice(&body).map_err(foreign);
        }
        let mut error: Error = serde_json::from_slice(&body).map_err(foreign)?;
        if error.kind == ErrorKind::Unauthorized {
            error.message = format!("{url} needs its chaos.token in HELIOGRAPH_TOKEN");
        } else if self.urls.len() > 1 {
            error.message = format!("{url}: {error}");
        }
        Err(error)
    }
}
