//! Finds the standby that a command is meant for, from its options, the environment, and what is
//! remembered.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail};
use client::admin::{Admin, CONNECT_TIMEOUT, TIMEOUT};
use config::SourceSecurity;
use operations::admin::MirrorAdmin;
use operations::rows::ListRow;
use protocol::error_code::MirrorErrorCode;
use tools::progress::with_spinner;
use wording::shell::shell_word;

use super::endpoint::Endpoint;
use super::machine::Machine;
use super::memory::{Memory, Remembered};

/// The name of the first standby on a cluster.
const DEFAULT_NAME: &str = "main";

/// The variables that stand in for `--on` and `--from`.
const ON_VARIABLE: &str = "HELIOGRAPH_STANDBY_ON";
const FROM_VARIABLE: &str = "HELIOGRAPH_STANDBY_FROM";

/// Follows the reason why a standby cannot be used that the operator has not named.
const REMEMBERED_STANDBY: &str = "This machine remembers that standby from an earlier `standby \
    create`. If the standby has moved, or you mean another one, add --on with its HOST:PORT or \
    its client properties file.";

/// The options that say which standby is meant.
#[derive(clap::Args, Debug)]
#[command(next_display_order = 100)]
#[group(id = "connection")]
pub struct StandbyOptions {
    /// The standby cluster: HOST:PORT, or a client properties file [default: as given to `create`]
    #[arg(long, value_name = "STANDBY", value_parser = Endpoint::parse)]
    on: Option<Endpoint>,
    /// The name of the standby and of its mirror; needed only if there are several
    #[arg(long, value_name = "NAME")]
    name: Option<String>,
}

/// A standby cluster, and one of its mirrors.
#[derive(Clone)]
pub struct StandbyConnection {
    pub(super) admin: MirrorAdmin,
    pub mirror: String,
    /// The standby's comma-separated addresses.
    pub servers: String,
    pub(super) security: SourceSecurity,
    pub(super) endpoint: Endpoint,
    /// The mirror, if it exists.
    pub(super) listed: Option<ListRow>,
    pub(super) machine: Arc<dyn Machine>,
    pub(super) memory: Memory,
    /// The options with which the operator has named this standby, as unquoted words.
    pub(super) given_options: Vec<String>,
}

/// Kafka, as this machine reaches it.
pub(super) struct Kafka {
    pub admin: Admin,
    pub servers: String,
    pub security: SourceSecurity,
    pub endpoint: Endpoint,
}

impl StandbyOptions {
    /// Connects to a standby that exists.
    pub async fn connect(&self, machine: Arc<dyn Machine>) -> Result<StandbyConnection> {
        let connection = self.connect_to_cluster(machine).await?;
        if connection.listed.is_none() {
            let StandbyConnection { admin, servers, mirror, .. } = connection;
            // The list leaves out the mirrors that the login may not describe.
            if let Err(error) = admin.check(&mirror, Duration::ZERO).await
                && error.refusal_code() == Some(MirrorErrorCode::MirrorAuthorizationFailed.code())
            {
                return Err(error).with_context(|| format!("Cannot use the standby at {servers}"));
            }
            let which = self.name.as_ref().map(|_| format!(" named {mirror}")).unwrap_or_default();
            bail!(
                "The cluster at {servers} has no standby{which}. If you mean another cluster, \
                 name it with --on. To set up a standby, run:\n  \
                 heliograph standby create --from KAFKA --on STANDBY"
            );
        }
        Ok(connection)
    }

    /// Connects to the standby cluster, whether or not it has the mirror.
    pub(super) async fn connect_to_cluster(
        &self,
        machine: Arc<dyn Machine>,
    ) -> Result<StandbyConnection> {
        let on = match &self.on {
            Some(endpoint) => Some(endpoint.clone()),
            None => endpoint_in_variable(&*machine, ON_VARIABLE)?,
        };
        if let Some(endpoint) = on {
            return Box::pin(self.connect_at(machine, endpoint, self.name.clone())).await;
        }
        let (name, remembered) = self.recall(&Memory::of(&*machine))?;
        let connected = Box::pin(self.connect_at(machine, remembered.on, Some(name))).await;
        connected.map_err(|error| anyhow!("{error:#}\n{REMEMBERED_STANDBY}"))
    }

    /// Connects to the cluster at `endpoint`. Without a `name`, its only mirror is meant.
    async fn connect_at(
        &self,
        machine: Arc<dyn Machine>,
        endpoint: Endpoint,
        name: Option<String>,
    ) -> Result<StandbyConnection> {
        let (servers, settings) = endpoint.client_settings()?;
        let admin = MirrorAdmin::new(machine.client(&servers, &settings));
        let connecting = async {
            // Kafka has no mirrors to list, and that error would be hard to understand.
            if admin.client().dialect(CONNECT_TIMEOUT).await? != net::Dialect::Heliograph {
                bail!("it is not Heliograph; --on names the standby, and --from names Kafka");
            }
            Ok(admin.list().await.map_err(|error| with_hint(error, &settings.security, "--on"))?)
        };
        let mirrors = with_spinner("Connecting to the standby", connecting).await;
        let mirrors = mirrors.with_context(|| format!("Cannot use the standby at {servers}"))?;
        let mirror = match (name, &mirrors[..]) {
            (Some(name), _) => name,
            (None, []) => DEFAULT_NAME.to_owned(),
            (None, [only]) => only.mirror.clone(),
            (None, several) => bail!(choose_one(several.iter().map(|row| &row.mirror))),
        };
        Ok(StandbyConnection {
            listed: mirrors.into_iter().find(|row| row.mirror == mirror),
            admin,
            mirror,
            servers,
            security: settings.security,
            endpoint,
            memory: Memory::of(&*machine),
            machine,
            given_options: self.as_words(),
        })
    }

    fn recall(&self, memory: &Memory) -> Result<(String, Remembered)> {
        let names = self.name.clone().map_or_else(|| memory.names(), |name| vec![name]);
        if names.len() > 1 {
            bail!(choose_one(&names));
        }
        if let Some(name) = names.into_iter().next()
            && let Some(remembered) = memory.recall(&name, "--on")?
        {
            return Ok((name, remembered));
        }
        let which = self.name.as_ref().map(|name| format!(" named {name}")).unwrap_or_default();
        bail!(
            "This machine remembers no standby{which}. Add --on with the standby's HOST:PORT, or \
             with its client properties file."
        )
    }

    fn as_words(&self) -> Vec<String> {
        let on = self.on.iter().flat_map(|on| ["--on".to_owned(), on.to_string()]);
        on.chain(self.name.iter().flat_map(|name| ["--name".to_owned(), name.clone()])).collect()
    }
}

/// A port that needs a login closes the connection of a client without one, and gives no reason.
fn with_hint(mut error: client::Error, security: &SourceSecurity, option: &str) -> client::Error {
    if let client::Error::Net(net::Error::Disconnected { reason, .. }) = &mut error
        && security.sasl.is_none()
    {
        let missing = if security.tls.is_some() { "a login" } else { "TLS or a login" };
        *reason = format!(
            "{reason}. The port may need {missing}. If it does, give {option} a client \
             properties file with those settings, as `heliograph guide standby` shows"
        );
    }
    error
}

fn endpoint_in_variable(machine: &dyn Machine, name: &str) -> Result<Option<Endpoint>> {
    machine
        .variable(name)
        .map(|text| Endpoint::parse(&text).with_context(|| format!("{name}={text}")))
        .transpose()
}

fn choose_one<'a>(names: impl IntoIterator<Item = &'a String>) -> String {
    let names: Vec<_> = names.into_iter().map(String::as_str).collect();
    format!("There are several standbys. Add --name with one of them: {}", names.join(", "))
}

impl StandbyConnection {
    /// The standby's client properties file, if it has one.
    pub fn command_config(&self) -> Option<&Path> {
        self.endpoint.file()
    }

    /// A line with another `standby` command for the same standby.
    pub(super) fn command(&self, arguments: &str) -> String {
        let options = self.given_options.iter().map(|word| format!(" {}", shell_word(word)));
        format!("  heliograph standby {arguments}{}", options.collect::<String>())
    }

    /// The addresses at which the mirror reaches Kafka.
    pub(super) fn kafka_servers(&self) -> &str {
        self.listed.as_ref().map_or("", |row| &row.source_bootstrap)
    }

    /// The value of `--from` or of its variable, or else the Kafka that this machine remembers for
    /// this standby.
    pub(super) fn given_or_remembered_kafka(
        &self,
        from: Option<Endpoint>,
    ) -> Result<Option<Endpoint>> {
        if from.is_some() {
            return Ok(from);
        }
        if let Some(from) = endpoint_in_variable(&*self.machine, FROM_VARIABLE)? {
            return Ok(Some(from));
        }
        let remembered = self.memory.recall(&self.mirror, "--from")?;
        let remembered = remembered.filter(|remembered| self.is_at(&remembered.on));
        Ok(remembered.map(|remembered| remembered.from))
    }

    /// Like [`StandbyConnection::given_or_remembered_kafka`], or else the mirror's own addresses.
    pub(super) fn kafka_endpoint(&self, from: Option<Endpoint>) -> Result<Endpoint> {
        let endpoint = self.given_or_remembered_kafka(from)?;
        Ok(endpoint.unwrap_or_else(|| Endpoint::Servers(self.kafka_servers().to_owned())))
    }

    /// Whether an endpoint is known to name this standby cluster.
    pub(super) fn is_at(&self, endpoint: &Endpoint) -> bool {
        endpoint.client_settings().is_ok_and(|(servers, _)| servers == self.servers)
    }

    /// Forgets this standby, but not another one of the same name.
    pub(super) fn forget(&self) -> Result<()> {
        match self.memory.recall(&self.mirror, "--on")? {
            Some(remembered) if self.is_at(&remembered.on) => self.memory.forget(&self.mirror),
            Some(_) | None => Ok(()),
        }
    }

    /// Remembers both clusters, so that later commands need at most `--name`.
    pub(super) fn remember(&mut self, kafka: &Endpoint) -> Result<()> {
        let remembered = Remembered { from: kafka.absolute()?, on: self.endpoint.absolute()? };
        self.memory.remember(&self.mirror, &remembered)?;
        let name = (self.memory.names().len() > 1).then(|| self.mirror.clone());
        self.given_options = StandbyOptions { on: None, name }.as_words();
        Ok(())
    }
}

impl Kafka {
    /// The principal of the login on Kafka, if it follows from the settings.
    pub fn principal(&self) -> Option<String> {
        self.admin.client().username().map(|name| format!("User:{name}"))
    }

    /// Fails soon if Kafka does not respond, or refuses the login.
    pub async fn connect(connection: &StandbyConnection, endpoint: Endpoint) -> Result<Kafka> {
        let (servers, settings) = endpoint.client_settings()?;
        let client = connection.machine.client(&servers, &settings);
        let first_contact = client.refresh(CONNECT_TIMEOUT);
        let view = with_spinner("Connecting to Kafka", first_contact).await;
        view.map_err(|error| with_hint(error.into(), &settings.security, "--from"))
            .with_context(|| format!("Cannot use Kafka at {servers}"))?;
        let admin = Admin::new(client, TIMEOUT);
        Ok(Kafka { admin, servers, security: settings.security, endpoint })
    }
}
