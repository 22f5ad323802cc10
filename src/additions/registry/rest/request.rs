//! Reads the path, the query and the body of a request.

use bytes::Bytes;
use schemas::Format;
use serde_json::Value;

use crate::error::{BAD_REQUEST, Error, INVALID_SCHEMA, INVALID_VERSION, UNPROCESSABLE};
use crate::record::{self, Object, is_set};
use crate::state::{Deletion, LATEST, NewSchema, SoftDeleted, Submission};

/// These would change the response of Confluent's registry. Like it, we skip unknown names.
const UNSUPPORTED_PARAMETERS: [&str; 9] = [
    "aliases",
    "associationType",
    "deletedAsNegative",
    "findTags",
    "lifecycle",
    "recursive",
    "referenceFormat",
    "resourceType",
    "ruleType",
];
const UNSUPPORTED_FIELDS: [&str; 3] =
    ["propagateSchemaTags", "schemaTagsToAdd", "schemaTagsToRemove"];

/// An HTTP request, without its headers.
#[derive(Clone, Debug)]
pub struct RestRequest {
    pub method: String,
    /// Still percent-encoded, because a subject may contain a slash.
    pub path: String,
    pub query: String,
    pub body: Bytes,
}

impl RestRequest {
    pub(super) fn segments(&self) -> Vec<String> {
        self.path.trim_matches('/').split('/').map(decode_segment).collect()
    }

    pub(super) fn check_parameters(&self) -> Result<(), Error> {
        let used = UNSUPPORTED_PARAMETERS.iter().find(|name| self.flag(name).unwrap_or(true));
        match used {
            Some(name) => Err(Error::unsupported(name)),
            None => Ok(()),
        }
    }

    /// A parameter of the query, which is empty if it is absent.
    pub(super) fn parameter(&self, name: &str) -> String {
        let pair = form_urlencoded::parse(self.query.as_bytes()).find(|(key, _)| key == name);
        pair.map(|(_, value)| value.into_owned()).unwrap_or_default()
    }

    pub(super) fn flag(&self, name: &str) -> Result<bool, Error> {
        match self.parameter(name).to_ascii_lowercase().as_str() {
            "true" => Ok(true),
            "false" | "" => Ok(false),
            _ => Err(Error::new(BAD_REQUEST, format!("'{name}' must be true or false."))),
        }
    }

    /// Reads the parameter `permanent`.
    pub(super) fn deletion(&self) -> Result<Deletion, Error> {
        Ok(if self.flag("permanent")? { Deletion::Permanent } else { Deletion::Soft })
    }

    /// Reads the parameter `deleted`.
    pub(super) fn soft_deleted(&self) -> Result<SoftDeleted, Error> {
        self.flag("deleted").map(SoftDeleted::include_if)
    }

    /// The part of a list that `offset` and `limit` select.
    pub(super) fn page(&self, items: Vec<Value>) -> Result<Value, Error> {
        let offset = self.count("offset")?.unwrap_or(0);
        let limit = self.count("limit")?.unwrap_or(usize::MAX);
        Ok(items.into_iter().skip(offset).take(limit).collect())
    }

    /// Clients send 0 or -1 for the default.
    fn count(&self, name: &str) -> Result<Option<usize>, Error> {
        let text = self.parameter(name);
        match text.parse::<i64>() {
            Ok(count) => Ok(usize::try_from(count).ok().filter(|count| *count > 0)),
            Err(_) if text.is_empty() => Ok(None),
            Err(_) => Err(Error::new(BAD_REQUEST, format!("'{name}' must be an integer."))),
        }
    }

    pub(super) fn object(&self) -> Result<Object, Error> {
        serde_json::from_slice(&self.body).map_err(|error| {
            let code = if self.body.is_empty() { UNPROCESSABLE } else { BAD_REQUEST };
            Error::new(code, format!("The body must be a JSON object: {error}."))
        })
    }

    pub(super) fn submission(&self) -> Result<Submission, Error> {
        let mut body = self.object()?;
        let contract = record::contract(&body);
        body.retain(|_, field| is_set(field));
        if let Some(name) = UNSUPPORTED_FIELDS.iter().find(|name| body.contains_key(**name)) {
            return Err(Error::unsupported(name));
        }
        if let Some((name, _)) = contract.iter().find(|(_, field)| !field.is_object()) {
            return Err(invalid_field(name, "an object"));
        }
        Ok(Submission {
            schema: new_schema(&body)?,
            contract,
            normalize: self.flag("normalize")?,
            id: positive_number(&body, "id")?,
            version: positive_number(&body, "version")?,
        })
    }
}

fn new_schema(body: &Object) -> Result<NewSchema, Error> {
    let format = match body.get("schemaType") {
        Some(name) => name.as_str().and_then(|name| name.parse().ok()),
        None => Some(Format::Avro),
    };
    let format = format.ok_or_else(|| {
        Error::new(UNPROCESSABLE, "The field 'schemaType' must be AVRO, JSON or PROTOBUF.")
    })?;
    let text = body.get("schema").ok_or_else(|| Error::new(INVALID_SCHEMA, "Empty schema"))?;
    let text = text.as_str().ok_or_else(|| invalid_field("schema", "the schema as a string"))?;
    let references = record::references(body).map_err(|_| {
        invalid_field("references", "a list of objects with a name, a subject and a version")
    })?;
    Ok(NewSchema { format, text: text.to_owned(), references })
}

/// Clients send 0 or -1 to let the registry choose.
fn positive_number(body: &Object, name: &str) -> Result<Option<i32>, Error> {
    let Some(field) = body.get(name) else { return Ok(None) };
    let number = field.as_i64().and_then(|number| i32::try_from(number).ok());
    let number = number.ok_or_else(|| invalid_field(name, "a 32-bit integer"))?;
    Ok((number > 0).then_some(number))
}

fn invalid_field(name: &str, expected: &str) -> Error {
    Error::new(INVALID_SCHEMA, format!("The field '{name}' must be {expected}."))
}

pub(super) fn parse_version(text: &str) -> Result<i32, Error> {
    if text.eq_ignore_ascii_case("latest") {
        return Ok(LATEST);
    }
    text.parse().ok().filter(|number| *number > 0 || *number == LATEST).ok_or_else(|| {
        let message = format!(
            "The specified version '{text}' is not a valid version id. Allowed values are \
             between [1, 2^31-1] and the string \"latest\""
        );
        Error::new(INVALID_VERSION, message)
    })
}

fn decode_segment(segment: &str) -> String {
    // These characters have a meaning in a form, but not in a path.
    let form = segment.replace('+', "%2B").replace('&', "%26").replace('=', "%3D");
    form_urlencoded::parse(form.as_bytes()).map(|(name, _)| name).collect()
}
