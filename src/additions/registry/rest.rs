//! The routes of Confluent's REST API, as a function from a request to records and a response.

mod request;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use schemas::Format;
use serde_json::{Value, json};

use crate::error::{
    CONFIG_NOT_FOUND, Error, INVALID_SCHEMA, METHOD_NOT_ALLOWED, MODE_NOT_FOUND, ROUTE_NOT_FOUND,
    SCHEMA_NOT_FOUND,
};
use crate::record::Record;
use crate::state::{LATEST, RegistryDecision, RegistryState, SoftDeleted, Version, split_context};
pub use request::RestRequest;
use request::parse_version;

/// Answers a request. The response is the body, and its status is 200.
pub fn decide(
    state: &RegistryState,
    cluster_id: &str,
    request: &RestRequest,
) -> Result<RegistryDecision<String>, Error> {
    let segments = request.segments();
    let path: Vec<_> =
        segments.iter().map(|part| part.strip_prefix(":.:").unwrap_or(part)).collect();
    let mut handler = Handler { state, cluster_id, request, records: Vec::new() };
    let body = handler.route(&path)?;
    // Only now, because serializers rely on a 404 for /associations, whatever its parameters.
    request.check_parameters()?;
    // The routes that end in /schema respond with the bare text.
    let response = body.as_str().map_or_else(|| body.to_string(), str::to_owned);
    Ok(RegistryDecision { records: handler.records, response })
}

/// Handles one request, and collects the records to write.
struct Handler<'a> {
    state: &'a RegistryState,
    cluster_id: &'a str,
    request: &'a RestRequest,
    records: Vec<Record>,
}

type Response = Result<Value, Error>;

impl Handler<'_> {
    fn route(&mut self, path: &[&str]) -> Response {
        let scope = path.get(1).copied().filter(|subject| !subject.is_empty());
        // The HTTP server leaves out the body of a response to HEAD.
        let method = if self.request.method == "HEAD" { "GET" } else { &self.request.method };
        match (method, path) {
            ("GET" | "POST", [""]) => Ok(json!({})),
            ("GET", ["v1", "metadata", "id"]) => Ok(self.describe_cluster()),
            ("GET", ["contexts"]) => self.list_contexts(),
            ("GET", ["schemas"]) => self.list_schemas(),
            ("GET", ["schemas", "types"]) => Ok(json!(["JSON", "PROTOBUF", "AVRO"])),
            ("GET", ["schemas", "ids", id]) => self.get_schema(id),
            ("GET", ["schemas", "ids", id, "schema"]) => self.text(self.find_id(id)?),
            ("GET", ["schemas", "ids", id, "subjects"]) => {
                self.list_uses(id, |version| json!(version.subject))
            }
            ("GET", ["schemas", "ids", id, "versions"]) => {
                self.list_uses(id, |v| json!({"subject": v.subject, "version": v.version}))
            }
            ("GET", ["schemas", "guids", guid]) => self.describe_schema(self.find_guid(guid)?),
            ("GET", ["schemas", "guids", guid, "ids"]) => self.list_ids(guid),
            ("GET", ["subjects"]) => self.list_subjects(),
            ("POST", ["subjects", subject]) => self.look_up(subject),
            ("DELETE", ["subjects", subject]) => self.delete_subject(subject),
            ("GET", ["subjects", subject, "versions"]) => self.list_versions(subject),
            ("POST", ["subjects", subject, "versions"]) => self.register(subject),
            ("GET", ["subjects", subject, "versions", version]) => {
                self.describe(self.find_version(subject, version)?)
            }
            ("DELETE", ["subjects", subject, "versions", version]) => {
                self.delete_version(subject, parse_version(version)?)
            }
            ("GET", ["subjects", subject, "versions", version, "schema"]) => {
                self.text(self.find_version(subject, version)?)
            }
            ("GET", ["subjects", subject, "versions", version, "referencedby"]) => {
                self.list_referrers(subject, parse_version(version)?)
            }
            ("POST", ["compatibility", "subjects", subject, "versions"]) => {
                self.check_compatibility(subject, None)
            }
            ("POST", ["compatibility", "subjects", subject, "versions", version]) => {
                self.check_compatibility_with(subject, parse_version(version)?)
            }
            ("GET", ["config"] | ["config", _]) => self.get_config(scope),
            ("PUT", ["config"] | ["config", _]) => self.put_config(scope),
            ("DELETE", ["config"] | ["config", _]) => self.delete_config(scope),
            ("GET", ["mode"] | ["mode", _]) => self.get_mode(scope),
            ("PUT", ["mode"] | ["mode", _]) => self.put_mode(scope),
            ("DELETE", ["mode"] | ["mode", _]) => self.delete_mode(scope),
            (
                _,
                ["config" | "mode" | "subjects" | "schemas"]
                | ["config" | "mode" | "subjects", _]
                | ["schemas", "ids", _]
                | ["subjects", _, "versions"]
                | ["subjects", _, "versions", _],
            ) => Err(self.no_route(METHOD_NOT_ALLOWED)),
            _ => Err(self.no_route(ROUTE_NOT_FOUND)),
        }
    }

    fn no_route(&self, code: u32) -> Error {
        let RestRequest { method, path, .. } = self.request;
        let message = format!(
            "This registry does not serve {method} {path}. For its routes, run: heliograph guide \
             schema-registry"
        );
        Error::new(code, message)
    }

    fn describe_cluster(&self) -> Value {
        // The second value is the default name of a group of Confluent's registries.
        let clusters = json!({
            "kafka-cluster": self.cluster_id,
            "schema-registry-cluster": "schema-registry",
        });
        json!({"scope": {"path": [], "clusters": clusters}})
    }

    fn find_id(&self, id: &str) -> Result<&Version, Error> {
        let id = id.parse().map_err(|_| Error::new(ROUTE_NOT_FOUND, "HTTP 404 Not Found"))?;
        self.state.find_id(id, &self.request.parameter("subject"))
    }

    fn find_guid(&self, guid: &str) -> Result<&Version, Error> {
        let parsed = guid
            .parse()
            .map_err(|_| Error::new(SCHEMA_NOT_FOUND, format!("Schema {guid} not found")))?;
        self.state.find_guid(parsed)
    }

    fn find_version(&self, subject: &str, version: &str) -> Result<&Version, Error> {
        self.state.find_version(subject, parse_version(version)?, self.request.soft_deleted()?)
    }

    /// The schema in the requested `format`. Clients ask before they know the schema's type, so
    /// a format of another type has no effect.
    fn text(&self, version: &Version) -> Response {
        match (self.request.parameter("format").as_str(), version.format) {
            ("serialized", Format::Protobuf) => {
                Ok(self.state.parse_version(version)?.serialized().into())
            }
            ("resolved", Format::Avro) if !version.references.is_empty() => {
                Ok(self.state.parse_version(version)?.resolved_text()?.into())
            }
            ("" | "default" | "serialized" | "resolved", _)
            | ("ignore_extensions", Format::Avro | Format::Json) => Ok((*version.text).into()),
            (format, _) => Err(Error::unsupported(&format!("format={format}"))),
        }
    }

    fn describe(&self, version: &Version) -> Response {
        let mut fields = version.to_json();
        fields["schema"] = self.text(version)?;
        Ok(fields)
    }

    fn describe_schema(&self, version: &Version) -> Response {
        let mut fields = version.schema_to_json();
        fields["schema"] = self.text(version)?;
        Ok(fields)
    }

    fn get_schema(&self, id: &str) -> Response {
        let mut fields = self.describe_schema(self.find_id(id)?)?;
        if self.request.flag("includeSubjects")? {
            fields["subjects"] = self.list_uses(id, |version| json!(version.subject))?;
        }
        if self.request.flag("fetchMaxId")? {
            fields["maxId"] = self.state.highest_id().into();
        }
        Ok(fields)
    }

    fn list_uses(&self, id: &str, describe: fn(&Version) -> Value) -> Response {
        let schema = self.find_id(id)?;
        let soft_deleted = self.request.soft_deleted()?;
        let mut versions: Vec<_> = self.state.with_id(schema.id).collect();
        versions
            .retain(|other| other.is_listed(soft_deleted) && other.context() == schema.context());
        let mut uses: Vec<_> = versions.into_iter().map(describe).collect();
        let mut seen = BTreeSet::new();
        uses.retain(|item| seen.insert(item.to_string()));
        self.request.page(uses)
    }

    /// The id that a guid has in each context.
    fn list_ids(&self, guid: &str) -> Response {
        let found = self.find_guid(guid)?;
        let all = self
            .state
            .all_versions(SoftDeleted::Include)
            .filter(|version| version.guid == found.guid);
        let ids: BTreeMap<_, _> =
            all.chain([found]).map(|version| (version.context(), version.id)).collect();
        Ok(ids
            .into_iter()
            .map(|(context, id)| json!({"context": context_name(context), "id": id}))
            .collect())
    }

    fn list_contexts(&self) -> Response {
        let prefix = self.request.parameter("contextPrefix");
        let names = self
            .state
            .all_versions(SoftDeleted::Include)
            .map(|version| version.context().trim_matches(':'));
        let names =
            names.chain(["."]).filter(|name| !name.is_empty() && name.starts_with(&prefix));
        self.request.page(names.collect::<BTreeSet<_>>().into_iter().map(Value::from).collect())
    }

    /// The versions that `subjectPrefix` selects. A prefix that begins with `:*:` spans contexts.
    fn versions_with_prefix(&self, soft_deleted: SoftDeleted) -> Vec<&Version> {
        let prefix = self.request.parameter("subjectPrefix");
        let versions = self.state.all_versions(soft_deleted);
        versions.filter(|version| has_subject_prefix(version, &prefix)).collect()
    }

    fn list_schemas(&self) -> Response {
        let mut versions = self.versions_with_prefix(self.request.soft_deleted()?);
        if self.request.flag("latestOnly")? {
            let subjects = versions.chunk_by(|a, b| a.subject == b.subject);
            versions = subjects.filter_map(|versions| versions.last().copied()).collect();
        }
        self.request.page(versions.into_iter().map(Version::to_json).collect())
    }

    fn list_subjects(&self) -> Response {
        let only_deleted = self.request.flag("deletedOnly")?;
        let soft_deleted = SoftDeleted::include_if(only_deleted || self.request.flag("deleted")?);
        let versions = self.versions_with_prefix(soft_deleted);
        let subjects = versions
            .chunk_by(|a, b| a.subject == b.subject)
            .filter(|versions| !only_deleted || versions.iter().all(|version| version.is_deleted));
        let mut oldest: Vec<_> = subjects.map(|versions| versions[0]).collect();
        oldest.sort_by_cached_key(|version| self.state.registration_order(version));
        self.request.page(oldest.iter().map(|version| json!(version.subject)).collect())
    }

    fn list_versions(&self, subject: &str) -> Response {
        let only_deleted = self.request.flag("deletedOnly")?;
        let soft_deleted = SoftDeleted::include_if(only_deleted || self.request.flag("deleted")?);
        let mut versions = self.state.versions_of(subject, soft_deleted);
        if versions.is_empty() {
            return Err(Error::subject_not_found(subject));
        }
        versions.retain(|version| !only_deleted || version.is_deleted);
        self.request.page(versions.iter().map(|version| version.version.into()).collect())
    }

    fn list_referrers(&self, subject: &str, number: i32) -> Response {
        let target =
            self.state.find_version(subject, number, SoftDeleted::include_if(number != LATEST))?;
        let referrers = self.state.referrers(target, self.request.soft_deleted()?);
        let ids: BTreeSet<_> = referrers.iter().map(|version| version.id).collect();
        self.request.page(ids.into_iter().map(Value::from).collect())
    }

    fn look_up(&self, subject: &str) -> Response {
        let submission = self.request.submission()?;
        let soft_deleted = self.request.soft_deleted()?;
        self.describe(self.state.look_up(subject, &submission, soft_deleted)?)
    }

    fn register(&mut self, subject: &str) -> Response {
        let version =
            self.write(self.state.decide_submission(subject, &self.request.submission()?)?);
        if version.contract.is_empty() {
            let guid = version.guid.to_string();
            return Ok(json!({"id": version.id, "version": version.version, "guid": guid}));
        }
        // The client must learn of the rules that the schema has inherited.
        self.describe(&version)
    }

    fn delete_subject(&mut self, subject: &str) -> Response {
        let deletion = self.request.deletion()?;
        Ok(self.write(self.state.decide_delete_subject(subject, deletion)?).into())
    }

    fn delete_version(&mut self, subject: &str, number: i32) -> Response {
        let deletion = self.request.deletion()?;
        Ok(self.write(self.state.decide_delete_version(subject, number, deletion)?).into())
    }

    fn write<T>(&mut self, decision: RegistryDecision<T>) -> T {
        self.records = decision.records;
        decision.response
    }

    fn check_compatibility_with(&self, subject: &str, number: i32) -> Response {
        let version = self.state.find_version(subject, number, SoftDeleted::Exclude).ok();
        if version.is_none() && number != LATEST {
            return Err(Error::version_not_found(number));
        }
        self.check_compatibility(subject, version)
    }

    fn check_compatibility(&self, subject: &str, version: Option<&Version>) -> Response {
        let is_verbose = self.request.flag("verbose")?;
        let schema = self.request.submission()?.schema;
        let reasons = match self.state.test_compatibility(subject, &schema, version) {
            // A bare "false" would claim more than we know about an uncertain change.
            Ok(verdict) if is_verbose || verdict.is_uncertain => verdict.reasons,
            Ok(verdict) => return Ok(json!({"is_compatible": verdict.reasons.is_empty()})),
            Err(error) if is_verbose && error.code == INVALID_SCHEMA => vec![error.message],
            Err(error) => return Err(error),
        };
        Ok(json!({"is_compatible": reasons.is_empty(), "messages": reasons}))
    }

    fn get_config(&self, scope: Option<&str>) -> Response {
        let inherits = self.request.flag("defaultToGlobal")?;
        let Some(subject) = scope.filter(|_| !inherits) else {
            return Ok(self.state.effective_config(scope).into());
        };
        let config = self.state.config(scope).cloned().map(Value::Object);
        config.ok_or_else(|| not_configured(CONFIG_NOT_FOUND, subject, "compatibility"))
    }

    fn put_config(&mut self, scope: Option<&str>) -> Response {
        let mut update = self.request.object()?;
        update.retain(|_, field| !field.is_null());
        self.records = self.state.decide_config(scope, &update)?;
        Ok(update.into())
    }

    fn delete_config(&mut self, scope: Option<&str>) -> Response {
        if let (Some(subject), None) = (scope, self.state.config(scope)) {
            return Err(Error::subject_not_found(subject));
        }
        self.state.check_writable(scope)?;
        self.records.push(Record::config(scope, None));
        let mut response = self.get_config(scope)?;
        if scope.is_some() {
            // Confluent's clients read the removed config, and Karapace's read the global level.
            response["compatibility"] = self.get_config(None)?["compatibilityLevel"].take();
        }
        Ok(response)
    }

    fn get_mode(&self, scope: Option<&str>) -> Response {
        if let (Some(subject), None) = (scope, self.state.mode(scope))
            && !self.request.flag("defaultToGlobal")?
        {
            return Err(not_configured(MODE_NOT_FOUND, subject, "mode"));
        }
        Ok(json!({"mode": self.state.effective_mode(scope)}))
    }

    fn put_mode(&mut self, scope: Option<&str>) -> Response {
        let update = self.request.object()?;
        let mode = update.get("mode").and_then(Value::as_str).unwrap_or_default();
        self.records = self.state.decide_mode(scope, mode, self.request.flag("force")?)?;
        Ok(json!({"mode": mode}))
    }

    fn delete_mode(&mut self, scope: Option<&str>) -> Response {
        if let (Some(subject), None) = (scope, self.state.mode(scope)) {
            return Err(Error::subject_not_found(subject));
        }
        self.records.push(Record::mode(scope, None));
        self.get_mode(scope)
    }
}

/// A prefix that begins with `:*:` matches in every context, and so does an empty one.
fn has_subject_prefix(version: &Version, prefix: &str) -> bool {
    let name = split_context(&version.subject).1;
    if let Some(start) = prefix.strip_prefix(":*:") {
        return name.starts_with(start);
    }
    let (context, start) = split_context(prefix);
    prefix.is_empty() || (version.context() == context && name.starts_with(start))
}

fn not_configured(code: u32, subject: &str, setting: &str) -> Error {
    Error::new(
        code,
        format!("Subject '{subject}' does not have subject-level {setting} configured"),
    )
}

/// The name of a context in a response: `.orders` for the prefix `:.orders:`.
fn context_name(context: &str) -> String {
    format!(".{}", context.trim_start_matches(":.").trim_end_matches(':'))
}
