//! A client of a schema registry's REST API, for the console producer and the console consumer.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail, ensure};
use config::{Credentials, SaslConfig, Secret, SourceSecurity, TlsConfig};
use net::JsonApi;
use schemas::{Dependency, Guid, NearestTargets, Schema, may_declare_message};
use serde_json::Value;

use crate::properties::Properties;

const TIMEOUT: Duration = Duration::from_secs(30);
/// Limits the direct and indirect references of one schema.
const REFERENCES_MAX: usize = 1000;
/// The registry's error codes for an unknown subject, version and schema.
const NOT_FOUND_CODES: [i64; 3] = [40401, 40402, 40403];

/// Where a registry is, and how to log in to it.
#[derive(Debug)]
pub struct SchemaRegistry {
    api: JsonApi,
    has_own_stores: bool,
    inherits_login: bool,
}

impl SchemaRegistry {
    /// Takes the registry's properties if `own`, the reader's or the formatter's properties, have
    /// its URL. The login and the stores may also be among the client's properties.
    pub fn take(own: &mut Properties, client: &mut Properties) -> Result<Option<SchemaRegistry>> {
        let Some(url) = own.take_text("schema.registry.url") else { return Ok(None) };
        let url = url.trim().trim_end_matches('/');
        let port = if url.starts_with("https://") { 443 } else { 80 };
        // The message leaves out the URL, which may contain a password.
        let parsed = url.parse().or_else(|_| format!("{url}:{port}").parse());
        let mut api: JsonApi = parsed.ok().context(
            "Give the schema registry as one URL without a path or a login, such as \
             http://localhost:8081",
        )?;
        client.take_text("schema.registry.url");
        let mut take = |key: &str| {
            let keys = [key.to_owned(), format!("schema.registry.{key}")];
            let values = keys.map(|key| own.take_text(&key).or(client.take_text(&key)));
            values.into_iter().flatten().next()
        };
        let login = take("basic.auth.user.info");
        let inherits_login = match take("basic.auth.credentials.source").as_deref().map(str::trim)
        {
            None => login.is_none() && is_private(&api),
            Some("USER_INFO") => false,
            Some("SASL_INHERIT") => true,
            Some(other) => bail!(
                "basic.auth.credentials.source={other} is not supported: use USER_INFO or \
                 SASL_INHERIT"
            ),
        };
        if let Some(login) = login {
            let (user, password) =
                login.split_once(':').context("basic.auth.user.info must be USER:PASSWORD")?;
            api.use_login(Credentials { username: user.into(), password: Secret::new(password) });
        }
        let stores = take_stores(own, client)?;
        if let Some(stores) = &stores {
            api.use_stores(stores);
        }
        Ok(Some(SchemaRegistry { api, has_own_stores: stores.is_some(), inherits_login }))
    }

    /// Uses the certificates and the password for the cluster, unless the registry has its own.
    pub fn inherit(&mut self, cluster: &SourceSecurity) {
        use SaslConfig::{Plain, ScramSha256, ScramSha512};
        if let Some(stores) = cluster.tls.as_ref().filter(|_| !self.has_own_stores) {
            self.api.use_stores(stores);
        }
        if self.inherits_login
            && let Some(Plain(login) | ScramSha256(login) | ScramSha512(login)) = &cluster.sasl
        {
            self.api.use_login(login.clone());
        }
    }

    /// The schema with this id, if there is one.
    pub async fn schema(&self, id: i32) -> Result<Option<Schema>> {
        let Some(found) = self.request(&format!("/schemas/ids/{id}"), None).await? else {
            return Ok(None);
        };
        let format = found["schemaType"].as_str().unwrap_or("AVRO").parse()?;
        let schema =
            Schema::parse(format, text(&found, "schema")?, &self.dependencies(&found).await?);
        schema.map(Some).with_context(|| format!("Schema {id} cannot be used"))
    }

    /// The id that a guid has in the default context, if it has one.
    pub async fn id_of_guid(&self, guid: Guid) -> Result<Option<i32>> {
        let ids = self.request(&format!("/schemas/guids/{guid}/ids"), None).await?;
        let mut ids = ids.iter().filter_map(Value::as_array).flatten();
        let found = ids.find(|entry| entry["context"] == ".");
        Ok(found.and_then(|entry| i32::try_from(entry["id"].as_i64()?).ok()))
    }

    /// The newest schema that declares a Protobuf message, among the subjects' latest versions.
    pub async fn schema_with_message(&self, name: &str) -> Result<Option<Schema>> {
        let latest = self.request("/schemas?latestOnly=true", None).await?.unwrap_or_default();
        let candidates = latest.as_array().into_iter().flatten().filter(|version| {
            version["schemaType"] == "PROTOBUF"
                && text(version, "schema").is_ok_and(|text| may_declare_message(text, name))
        });
        let ids = candidates.filter_map(|version| i32::try_from(version["id"].as_i64()?).ok());
        for id in ids.collect::<BTreeSet<_>>().into_iter().rev() {
            if let Ok(Some(schema)) = self.schema(id).await
                && schema.has_message(name)
            {
                return Ok(Some(schema));
            }
        }
        Ok(None)
    }

    /// The id of a subject's latest schema, if the subject exists.
    pub async fn latest_id(&self, subject: &str) -> Result<Option<i32>> {
        self.request_id(subject, "/versions/latest", None).await
    }

    /// The id of a schema in a subject. If it is new there, it is registered if `may_register`.
    pub async fn id_of(&self, subject: &str, schema: &Value, may_register: bool) -> Result<i32> {
        let route = if may_register { "/versions" } else { "" };
        let id = self.request_id(subject, route, Some(schema.to_string())).await?;
        id.with_context(|| format!("The subject {subject} does not have this schema"))
    }

    /// Fetches the references of a schema, and lists each before those that use it.
    async fn dependencies(&self, schema: &Value) -> Result<Vec<Dependency>> {
        let mut targets = self.nearest_targets(schema).await?;
        let mut dependencies = Vec::new();
        // Each schema on the way from the first one, with the references that are left of it.
        let mut trail = vec![(None, references(schema).into_iter())];
        while let Some((user, remaining)) = trail.last_mut() {
            let Some(reference) = remaining.next() else {
                dependencies.extend(user.take());
                trail.pop();
                continue;
            };
            if let Some((name, found)) = targets.remove_entry(text(&reference, "name")?) {
                let dependency = Dependency { name, text: text(&found, "schema")?.to_owned() };
                trail.push((Some(dependency), references(&found).into_iter()));
            }
        }
        Ok(dependencies)
    }

    /// Fetches the schema that each name stands for.
    async fn nearest_targets(&self, schema: &Value) -> Result<BTreeMap<String, Arc<Value>>> {
        let mut nearest = NearestTargets::<Arc<Value>>::default();
        // Many schemas of a level may refer to the same version.
        let mut fetched = BTreeMap::<String, Arc<Value>>::new();
        let mut level = references(schema);
        while !level.is_empty() {
            for reference in level {
                let name = text(&reference, "name")?;
                if nearest.is_chosen(name) {
                    continue;
                }
                let subject = text(&reference, "subject")?;
                let version = &reference["version"];
                let path = format!("{}/versions/{version}?deleted=true", subject_path(subject));
                let found = match fetched.remove(&path) {
                    Some(found) => found,
                    None => Arc::new(self.request(&path, None).await?.with_context(|| {
                        format!(
                            "A schema refers to version {version} of {subject}, which does not \
                             exist"
                        )
                    })?),
                };
                let number = |key: &str| found[key].as_i64().unwrap_or_default();
                nearest.offer(name, number("version"), number("id"), Arc::clone(&found));
                fetched.insert(path, found);
                ensure!(
                    fetched.len().max(nearest.chosen_count()) <= REFERENCES_MAX,
                    "A schema has over {REFERENCES_MAX} references"
                );
            }
            level = nearest.finish_level().iter().flat_map(|found| references(found)).collect();
        }
        Ok(nearest.into_chosen())
    }

    async fn request_id(
        &self,
        subject: &str,
        route: &str,
        body: Option<String>,
    ) -> Result<Option<i32>> {
        let Some(found) = self.request(&(subject_path(subject) + route), body).await? else {
            return Ok(None);
        };
        let id = found["id"].as_i64().and_then(|id| i32::try_from(id).ok());
        id.map(Some).context("The schema registry's response has no id")
    }

    /// Returns `None` if the registry does not have the subject or the schema.
    async fn request(&self, path: &str, body: Option<String>) -> Result<Option<Value>> {
        let api = &self.api;
        let (status, body) =
            tokio::time::timeout(TIMEOUT, Box::pin(api.request(path, &[], None, body)))
                .await
                .map_err(|_| anyhow!("The schema registry at {api} does not respond"))?
                .with_context(|| format!("Cannot reach the schema registry at {api}"))?;
        let body: Value = serde_json::from_slice(&body).unwrap_or_default();
        match (status, body["error_code"].as_i64()) {
            (200, _) if body.is_object() || body.is_array() => Ok(Some(body)),
            (401, _) => bail!(
                "The schema registry at {api} needs a valid login: add --property \
                 basic.auth.user.info=USER:PASSWORD"
            ),
            (_, Some(code)) if NOT_FOUND_CODES.contains(&code) => Ok(None),
            (_, Some(_)) => bail!("The schema registry refused: {}", text(&body, "message")?),
            (_, None) => bail!("{api} does not respond like a schema registry (HTTP {status})"),
        }
    }
}

fn references(schema: &Value) -> Vec<Value> {
    schema["references"].as_array().cloned().unwrap_or_default()
}

/// Whether a password can be sent there without others on the network reading it.
fn is_private(api: &JsonApi) -> bool {
    let url = api.to_string();
    let Some(address) = url.strip_prefix("http://") else { return true };
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host).trim_matches(['[', ']']);
    host == "localhost" || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
}

/// Takes the properties `schema.registry.ssl.*`.
fn take_stores(own: &mut Properties, client: &mut Properties) -> Result<Option<TlsConfig>> {
    let mut settings = config::Properties::new();
    for key in config::mirror_keys().iter().filter(|key| key.name.starts_with("ssl.")) {
        let name = format!("schema.registry.{}", key.name);
        if let Some(value) = own.take_text(&name).or(client.take_text(&name)) {
            settings.insert(key.name.to_owned(), value);
        }
    }
    if settings.is_empty() {
        return Ok(None);
    }
    settings.insert("security.protocol".to_owned(), "SSL".to_owned());
    Ok(config::client_security(&settings).context("schema.registry.ssl.*")?.tls)
}

fn text<'a>(response: &'a Value, key: &str) -> Result<&'a str> {
    response[key].as_str().with_context(|| format!("The schema registry's response has no {key}"))
}

/// The subjects of Protobuf imports contain slashes, which must be escaped.
fn subject_path(subject: &str) -> String {
    let escaped = subject.bytes().map(|byte| {
        let is_plain = byte.is_ascii_alphanumeric() || b"-._".contains(&byte);
        if is_plain { char::from(byte).to_string() } else { format!("%{byte:02X}") }
    });
    format!("/subjects/{}", escaped.collect::<String>())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cluster_password_crosses_the_network_unencrypted_only_on_request() {
        let cases = [
            ("https://example.com", "", true),
            ("http://localhost:8081/", "", true),
            ("[::1]:8081", "", true),
            ("http://example.com:8081", "", false),
            ("http://example.com", "basic.auth.credentials.source=SASL_INHERIT", true),
            ("https://example.com", "schema.registry.basic.auth.user.info=a:b", false),
        ];
        for (url, client, expected) in cases {
            let mut own = Properties::of(&[&format!("schema.registry.url={url}")]);
            let registry = SchemaRegistry::take(&mut own, &mut Properties::of(&[client]));
            assert_eq!(registry.unwrap().unwrap().inherits_login, expected, "{url} {client}");
        }
    }
}
