//! Resolves `$ref` among a schema and its dependencies. A URL is only ever a name.

use std::collections::{HashMap, HashSet};
use std::ptr;
use std::rc::Rc;

use boon::Draft;
use serde_json::Value;

use crate::document::shorten;

const MAX_URL_BYTES: usize = 1000;
const MAX_RESOURCES: usize = 20_000;

/// An index of the documents. Their parts are identified by address.
#[derive(Default)]
pub(super) struct References<'a> {
    /// Documents, and subschemas with an `$id`, by URL.
    resources: HashMap<Rc<str>, &'a Value>,
    /// By resource and name.
    anchors: HashMap<(*const Value, &'a str), &'a Value>,
    dynamic_anchors: HashSet<String>,
    scopes: HashMap<*const Value, Scope<'a>>,
}

#[derive(Clone)]
struct Scope<'a> {
    url: Rc<str>,
    resource: &'a Value,
    draft: Draft,
}

impl<'a> References<'a> {
    pub fn new(documents: &'a [(&str, Value)]) -> Result<Self, String> {
        let mut references = Self::default();
        let mut root_url = Rc::from("");
        for (position, (name, document)) in documents.iter().enumerate() {
            let draft = document["$schema"].as_str().and_then(Draft::from_url);
            let scope = Scope {
                url: join(&root_url, name).into(),
                resource: document,
                draft: draft.unwrap_or(Draft::V7),
            };
            references.resources.insert(Rc::from(*name), document);
            references.add_resource(&scope)?;
            references.scan(document, scope)?;
            if position == 0
                && let Some(scope) = references.scopes.get(&ptr::from_ref(document))
            {
                root_url = scope.url.clone();
            }
        }
        Ok(references)
    }

    fn add_resource(&mut self, scope: &Scope<'a>) -> Result<(), String> {
        if scope.url.len() > MAX_URL_BYTES || self.resources.len() > MAX_RESOURCES {
            return Err(format!(
                "a schema may have {MAX_RESOURCES} ids of at most {MAX_URL_BYTES} bytes each"
            ));
        }
        self.resources.entry(scope.url.clone()).or_insert(scope.resource);
        Ok(())
    }

    fn scan(&mut self, value: &'a Value, mut scope: Scope<'a>) -> Result<(), String> {
        for item in value.as_array().into_iter().flatten() {
            self.scan(item, scope.clone())?;
        }
        let Some(object) = value.as_object() else {
            return Ok(());
        };
        let id_keyword = if scope.draft == Draft::V4 { "id" } else { "$id" };
        let (url, fragment) = split(value[id_keyword].as_str().unwrap_or_default());
        if !url.is_empty() && fragment.is_empty() {
            scope.url = join(&scope.url, url).into();
            scope.resource = value;
            self.add_resource(&scope)?;
        }
        let anchors =
            [Some(fragment), value["$anchor"].as_str(), value["$dynamicAnchor"].as_str()];
        for anchor in anchors.into_iter().flatten().filter(|name| !name.is_empty()) {
            self.anchors.insert((scope.resource, anchor), value);
        }
        // As long as its anchor is unique, a dynamic reference is an ordinary one.
        for keyword in ["$dynamicAnchor", "$recursiveAnchor"] {
            if let anchor @ (Value::String(_) | Value::Bool(true)) = &value[keyword]
                && !self.dynamic_anchors.insert(anchor.to_string())
            {
                return Err(format!("overriding a {keyword} is not supported: use $ref"));
            }
        }
        for child in object.values() {
            self.scan(child, scope.clone())?;
        }
        self.scopes.insert(value, scope);
        Ok(())
    }

    pub fn draft(&self, schema: &Value) -> Draft {
        self.scopes.get(&ptr::from_ref(schema)).map_or(Draft::V7, |scope| scope.draft)
    }

    /// Finds the target of a reference that is written in the object `origin`.
    pub fn resolve(&self, origin: &Value, reference: &'a str) -> Result<&'a Value, String> {
        let scope = &self.scopes[&ptr::from_ref(origin)];
        let (url, fragment) = split(reference);
        let resource = if url.is_empty() {
            scope.resource
        } else {
            let absolute = self.resources.get(&*join(&scope.url, url));
            absolute.or(self.resources.get(url)).ok_or_else(|| {
                format!(
                    "{} is not among the schema's references, and files and URLs are never \
                     opened: register that schema, and add a reference with this name",
                    shorten(url)
                )
            })?
        };
        resource
            .pointer(&percent_decode(fragment))
            .or_else(|| self.anchors.get(&(ptr::from_ref(resource), fragment)).copied())
            .ok_or_else(|| format!("the $ref {} points to nothing", shorten(reference)))
    }
}

fn split(reference: &str) -> (&str, &str) {
    reference.split_once('#').unwrap_or((reference, ""))
}

/// Resolves a URL against a base, which may itself be relative, as most names of references are.
fn join(base: &str, url: &str) -> String {
    if url.contains(':') {
        return url.to_owned();
    }
    let mut segments: Vec<_> = base.split('/').collect();
    let origin_segments = if base.contains("://") { 3 } else { 0 };
    if url.starts_with('/') {
        segments.truncate(origin_segments);
    }
    for segment in [".."].into_iter().chain(url.split('/')) {
        match segment {
            "" | "." => {}
            ".." => segments.truncate(segments.len().saturating_sub(1).max(origin_segments)),
            _ => segments.push(segment),
        }
    }
    segments.join("/")
}

fn percent_decode(fragment: &str) -> String {
    // These two characters are special in a form's value, but not in a fragment.
    let form = format!("={}", fragment.replace('+', "%2B").replace('&', "%26"));
    form_urlencoded::parse(form.as_bytes()).map(|(_, value)| value).collect()
}
