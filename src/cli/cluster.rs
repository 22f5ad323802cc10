//! What the tools share that manage a running cluster: its addresses, the client's settings, how a
//! request reaches a broker, and how an error code is shown. Knows no particular request.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use config::HostPort;
use config::schema::split_list;
use net::{Client, ClientOptions, EndpointType};
use protocol::api::{Request, Response};

use super::columns::{paragraph, terminal_width};

/// Time limit for finding a server that responds at all.
pub const CONNECT_DEADLINE: Duration = Duration::from_secs(10);

/// The addresses of a tool that works with brokers or with controllers.
#[derive(Debug, PartialEq)]
pub struct Bootstrap {
    addresses: Vec<String>,
    endpoint_type: EndpointType,
}

impl Bootstrap {
    /// From `--bootstrap-server` and `--bootstrap-controller`, of which exactly one is needed.
    pub fn parse(servers: Option<&str>, controllers: Option<&str>) -> Result<Bootstrap> {
        let (addresses, endpoint_type) = match (servers, controllers) {
            (Some(servers), None) => (bootstrap_servers(servers), EndpointType::Brokers),
            (None, Some(controllers)) => {
                (addresses("--bootstrap-controller", controllers), EndpointType::Controllers)
            }
            (None, None) => {
                bail!("--bootstrap-server or --bootstrap-controller must be specified")
            }
            (Some(_), Some(_)) => {
                bail!("Give --bootstrap-server or --bootstrap-controller, not both")
            }
        };
        Ok(Bootstrap { addresses: addresses.map_err(anyhow::Error::msg)?, endpoint_type })
    }

    /// A client for these addresses. Does not connect yet.
    pub fn client(self, client_id: &str) -> Client {
        let options = ClientOptions::new(self.addresses, client_id, u64::from(std::process::id()));
        Client::new(ClientOptions { endpoint_type: self.endpoint_type, ..options })
    }
}

/// Splits `--bootstrap-server`. The error is a message for the user.
pub fn bootstrap_servers(servers: &str) -> std::result::Result<Vec<String>, String> {
    addresses("--bootstrap-server", servers)
}

fn addresses(option: &str, servers: &str) -> std::result::Result<Vec<String>, String> {
    let has_port = |server: &String| {
        server.rsplit_once(':').is_some_and(|(_, port)| port.parse::<u16>().is_ok())
    };
    let servers = split_list(servers);
    match servers.iter().find(|server| !has_port(server)) {
        None if !servers.is_empty() => {
            let parsed = servers.iter().map(|server| match HostPort::parse_server(server) {
                Ok(address) => Ok(address.to_string()),
                Err(reason) => Err(format!("{option} {reason}")),
            });
            parsed.collect()
        }
        None => Err(format!("{option} must be specified")),
        Some(server) => Err(format!("{option} {server} has no port: give HOST:PORT")),
    }
}

/// Reads a properties file.
pub fn read_properties(path: &Path) -> Result<BTreeMap<String, String>> {
    let text = std::fs::read_to_string(path)
        .with_context(|| format!("cannot read {}", path.display()))?;
    config::parse_properties(&text).with_context(|| path.display().to_string())
}

/// Reads the client id from `--command-config`; without one, it is the tool's name. Refuses
/// security settings, which are not built yet, and prints a note on those that it ignores.
pub fn client_id(command_config: Option<&Path>, tool: &str) -> Result<String> {
    let mut client_id = tool.to_owned();
    let Some(path) = command_config else {
        return Ok(client_id);
    };
    let settings = read_properties(path)?;
    for (key, value) in &settings {
        match (key.as_str(), value.as_str()) {
            ("client.id", value) => value.clone_into(&mut client_id),
            ("security.protocol", value) if value.eq_ignore_ascii_case("PLAINTEXT") => {}
            (key, _) if config::is_ignored_client_key(key) => {}
            // The option decides, as in Kafka's tools.
            ("bootstrap.servers", _) => {}
            _ => bail!("{}: '{key}' is not built yet: remove it", path.display()),
        }
    }
    if let Some(note) =
        config::ignored_keys_note(settings.keys().filter(|key| *key != "client.id"))
    {
        eprint!("{}", paragraph(&note, terminal_width()));
    }
    Ok(client_id)
}

/// A client for the cluster. Does not connect yet.
pub fn client(bootstrap: &[String], client_id: &str) -> Client {
    Bootstrap { addresses: bootstrap.to_vec(), endpoint_type: EndpointType::Brokers }
        .client(client_id)
}

/// Tries the brokers, or the controllers, in turn until the request may have reached one of them.
pub async fn send_to_a_broker(
    client: &Client,
    request: Request,
    deadline: Duration,
) -> std::result::Result<Response, net::Error> {
    let until = Instant::now() + deadline;
    let view = client.refresh(deadline.min(CONNECT_DEADLINE)).await?;
    let mut last = net::Error::Unreachable {
        peer: "The cluster".to_owned(),
        reason: "it lists no brokers".to_owned(),
    };
    let mut nodes: Vec<i32> = view.brokers.into_keys().collect();
    if client.endpoint_type() == EndpointType::Controllers {
        // Kafka's standby controllers do not forward requests.
        nodes.sort_by_key(|node| Some(*node) != view.controller_id);
    }
    for node_id in nodes {
        let left = until.saturating_duration_since(Instant::now());
        match client.call(node_id, request.clone(), left).await {
            Ok(answer) => return Ok(answer),
            Err(error) if error.had_no_effect() => last = error,
            Err(error) => return Err(error),
        }
    }
    Err(last)
}

/// Runs a tool's work to its end.
pub fn block_on<T>(work: impl Future<Output = Result<T>>) -> Result<T> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.context("cannot start the runtime")?.block_on(work)
}

/// An error code with its name as Kafka writes it: `UNKNOWN_MIRROR (137): no such mirror`. `name`
/// is a code of one of the protocol's enums; `meaning` is for servers that send no message.
pub fn failure_text(name: &impl Debug, code: i16, message: Option<&str>, meaning: &str) -> String {
    let text = message.filter(|message| !message.is_empty()).unwrap_or(meaning);
    format!("{} ({code}): {text}", upper_snake_case(&format!("{name:?}")))
}

/// The name of an error code as Kafka writes it.
pub fn upper_snake_case(name: &str) -> String {
    let mut out = String::new();
    for letter in name.chars() {
        if letter.is_uppercase() && !out.is_empty() {
            out.push('_');
        }
        out.extend(letter.to_uppercase());
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn client_settings_that_are_not_built_are_refused() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let text = "bootstrap.servers=a:1\nclient.id=me\nacks=1\nsecurity.protocol=PLAINTEXT\n";
        std::fs::write(file.path(), text).unwrap();
        assert_eq!(client_id(Some(file.path()), "tool").unwrap(), "me");
        assert_eq!(client_id(None, "tool").unwrap(), "tool");
        std::fs::write(file.path(), "sasl.mechanism=PLAIN\n").unwrap();
        let message = client_id(Some(file.path()), "tool").unwrap_err().to_string();
        assert!(message.contains("sasl.mechanism"), "{message}");
    }
}
