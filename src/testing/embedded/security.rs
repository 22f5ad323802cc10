//! Secures a development cluster: generates its certificates, logins and token, and turns them
//! into ordinary settings of its nodes and clients.

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::time::Duration;

use actors::host::peers::Plane;
use actors::process::dev::{ClientAccess, DevCluster, DevSpec};
use actors::runtime::entropy::Entropy;
use anyhow::{Context, Result, ensure};
use chaos_api::{Command, Endpoint, NodeRef};
use config::{
    Credentials, HostPort, KeyStore, SCRAM_ITERATIONS_MIN, SaltedPassword, SaslConfig,
    ScramMechanism, Secret, SecurityProtocol, SourceSecurity, TlsConfig, TlsStore,
};
use net::CertificateAuthority;
use protocol::error_code::ErrorCode;
use protocol::messages::alter_user_scram_credentials_request::{
    ScramCredentialDeletion, ScramCredentialUpsertion,
};
use protocol::messages::{AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse};

use crate::client_files::{ClientFiles, ClientSpec, plain_module, write_private};

/// The user as whom nodes log in to each other, and the name in their certificate.
const NODE_USER: &str = "heliograph-node";

const TIMEOUT: Duration = Duration::from_secs(60);

/// `--tls`, `--user` and `--acls`.
#[derive(Debug, Clone, Default)]
pub struct SecurityOptions {
    pub tls: bool,
    pub users: Vec<Credentials>,
    pub acls: bool,
}

/// The security that was set up for a cluster, with its generated files; by default none.
#[derive(Debug, Default)]
pub struct Security {
    pub(crate) protocol: SecurityProtocol,
    pub(crate) users: Vec<Credentials>,
    /// The users of an earlier run that are no longer declared.
    former_users: Vec<String>,
    directory: PathBuf,
    pub ca_certificate: Option<PathBuf>,
    /// Only if a listener requests certificates.
    client_keystore: Option<PathBuf>,
    pub http_token: Option<Secret>,
    /// The files of the first user, or of an anonymous client.
    pub client_files: Option<ClientFiles>,
    pub user_files: BTreeMap<String, ClientFiles>,
}

impl SecurityOptions {
    /// Generates what the options need, in the cluster's directory, and adds it to `spec`.
    ///
    /// # Errors
    /// The options are invalid, or the certificates or their directory cannot be created.
    pub fn apply(&self, spec: &mut DevSpec) -> Result<Security> {
        self.check()?;
        let protocol = match (self.tls, self.users.is_empty()) {
            (false, true) => {
                let http_token = self.add_token(spec, random_secret());
                return Ok(Security { http_token, ..Security::default() });
            }
            (true, true) => SecurityProtocol::Ssl,
            (false, false) => SecurityProtocol::SaslPlaintext,
            (true, false) => SecurityProtocol::SaslSsl,
        };
        spec.clients.security.protocol = protocol;
        let directory = std::path::absolute(spec.dir.join("security"))?;
        let failed = format!("cannot write to {}", directory.display());
        std::fs::create_dir_all(&directory).context(failed)?;
        let mut former_users = ClientFiles::users_in(&directory)?;
        former_users.retain(|name| self.users.iter().all(|user| user.username != *name));
        let token = kept_token(&directory.join("http.token"), former_users.is_empty())?;
        let http_token = self.add_token(spec, token);
        let mut security = Security {
            former_users,
            protocol,
            users: self.users.clone(),
            directory,
            http_token,
            ..Security::default()
        };
        if self.tls {
            security.add_certificates(spec).context("cannot create the certificates")?;
        }
        if let Some(first) = self.users.first() {
            security.add_logins(spec);
            if self.acls {
                set(spec, "authorizer.class.name", config::STANDARD_AUTHORIZER);
                let ours = format!("User:{};User:{NODE_USER}", first.username);
                let given = spec.overrides.entry("super.users".to_owned());
                given.and_modify(|given| *given = format!("{ours};{given}")).or_insert(ours);
            }
        }
        Ok(security)
    }

    /// The HTTP port can read and delete all topics, so it is open only if everything else is.
    fn add_token(&self, spec: &mut DevSpec, generated: Secret) -> Option<Secret> {
        let is_open = self.users.is_empty()
            && !requests_certificates(spec)
            && !spec.overrides.contains_key("console.token");
        if is_open {
            return None;
        }
        let token = spec.overrides.get("chaos.token").map_or(generated, Secret::new);
        set(spec, "chaos.token", token.reveal());
        Some(token)
    }

    pub(crate) fn check(&self) -> Result<()> {
        ensure!(!self.acls || !self.users.is_empty(), "ACLs need a user to be the super user");
        let mut names = BTreeSet::from([NODE_USER]);
        for Credentials { username: name, password } in &self.users {
            let is_plain = name.chars().all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c));
            ensure!(is_plain && !name.is_empty(), "a user's name takes letters, digits and -_.");
            ensure!(names.insert(name), "there is already a user {name}");
            let text = password.reveal();
            ensure!(
                !text.is_empty() && text.trim() == text && !text.contains(char::is_control),
                "user {name} needs a password, without control characters or spaces around it"
            );
        }
        Ok(())
    }
}

fn requests_certificates(spec: &DevSpec) -> bool {
    spec.overrides.keys().any(|key| key.ends_with("ssl.client.auth"))
}

impl Security {
    fn add_certificates(&mut self, spec: &mut DevSpec) -> Result<()> {
        let write = |name: &str, text: &str| {
            let path = self.directory.join(name);
            write_private(&path, text).map(|()| path)
        };
        let authority = authority(&self.directory.join("ca.key"))?;
        let truststore = write("ca.pem", &authority.certificate)?;
        let keystore =
            write("node.pem", authority.issue(NODE_USER, &hosts(&spec.clients)?)?.reveal())?;
        set(spec, "ssl.truststore.location", truststore.display());
        set(spec, "ssl.keystore.location", keystore.display());
        if requests_certificates(spec) {
            self.client_keystore =
                Some(write("client.pem", authority.issue("client", &[])?.reveal())?);
        }
        self.ca_certificate = Some(truststore);
        Ok(())
    }

    fn add_logins(&mut self, spec: &mut DevSpec) {
        let node = Credentials { username: NODE_USER.to_owned(), password: random_secret() };
        let all = [&self.users[..], std::slice::from_ref(&node)].concat();
        spec.clients.security.plain_users = Some(Secret::new(plain_module(&node, &all)));
        set(spec, "sasl.enabled.mechanisms", "PLAIN,SCRAM-SHA-256,SCRAM-SHA-512");
        set(spec, "sasl.mechanism.controller.protocol", "PLAIN");
        set(spec, "sasl.mechanism.inter.broker.protocol", "PLAIN");
    }

    /// Writes the files for clients, once the nodes have their ports.
    ///
    /// # Errors
    /// A file cannot be written.
    pub fn write_client_files(&mut self, bootstrap: &str) -> Result<()> {
        let write = |user| {
            let truststore = self.ca_certificate.as_deref();
            let keystore = self.client_keystore.as_deref();
            let spec =
                ClientSpec { bootstrap, protocol: self.protocol, truststore, keystore, user };
            spec.write(&self.directory).context("cannot write the files for clients")
        };
        for user in &self.users {
            self.user_files.insert(user.username.clone(), write(Some(user))?);
        }
        self.client_files = match self.users.first() {
            Some(first) => self.user_files.get(&first.username).cloned(),
            None => self.protocol.has_tls().then(|| write(None)).transpose()?,
        };
        Ok(())
    }

    /// How this process connects as a client: as the first user.
    pub fn of_own_client(&self) -> SourceSecurity {
        let store = |path: &PathBuf| TlsStore::File {
            path: path.display().to_string(),
            format: None,
            password: None,
        };
        let keystore = self.client_keystore.as_ref().map(store);
        let tls = TlsConfig {
            truststore: self.ca_certificate.as_ref().map(store),
            keystore: keystore.map(|store| KeyStore { store, key_password: None }),
            ..TlsConfig::default()
        };
        SourceSecurity {
            tls: self.protocol.has_tls().then_some(tls),
            sasl: self.users.first().cloned().map(SaslConfig::Plain),
        }
    }

    /// Gives the users their SCRAM credentials, revokes those of former users, and waits until
    /// every node has the change.
    ///
    /// # Errors
    /// The cluster refuses a user, or does not respond, or a node does not get the users in time.
    pub async fn create_credentials(&self, cluster: &DevCluster) -> Result<()> {
        let first = cluster.brokers().values().next().filter(|_| !self.users.is_empty());
        let Some(host) = first.map(|broker| &broker.host) else { return Ok(()) };
        let link = host.peers.link(host.node_id(), Plane::Data);
        if !self.former_users.is_empty() {
            // One of them may have logged in already, and a connection outlives its credentials.
            let from = Endpoint::Node(NodeRef::All);
            let to = Endpoint::Clients;
            let cut = Command::Cut { from, to, one_way: false, reset: true, dial: false };
            cluster.chaos().execute(cut).await?;
        }
        // A request may name a user only once.
        for mechanism in ScramMechanism::ALL {
            let users = self.users.clone();
            let upsertions = net::task::spawn_blocking(move || {
                users.iter().map(|user| upsertion(user, mechanism)).collect()
            })
            .await?;
            let mut revoked = self.former_users.clone();
            revoked.retain(|name| host.image().scram.get(name, mechanism).is_some());
            let deletions = revoked
                .into_iter()
                .map(|name| ScramCredentialDeletion { name, mechanism: mechanism.id() })
                .collect();
            let request = AlterUserScramCredentialsRequest { upsertions, deletions };
            let response = link.call(request.into(), TIMEOUT).await?;
            for result in AlterUserScramCredentialsResponse::try_from(response)?.results {
                let code = ErrorCode::from_code(result.error_code);
                ensure!(code.is_none(), "cannot create user {}: {}", result.user, code.message());
            }
        }
        let image = host.image();
        for (id, broker) in cluster.brokers() {
            let has_users = broker.host.wait_for_image(TIMEOUT, |own| own.scram == image.scram);
            ensure!(has_users.await, "node {id} did not get the users within {TIMEOUT:?}");
        }
        if self.former_users.is_empty() {
            return Ok(());
        }
        // Only now, because after a crash these files show whom to revoke.
        let files = self.former_users.iter().map(|name| ClientFiles::named(&self.directory, name));
        let files: Vec<_> = files.collect();
        net::task::spawn_blocking(move || files.iter().try_for_each(ClientFiles::remove))
            .await?
            .context("cannot remove a former user's files")?;
        cluster.chaos().execute(Command::UndoAll { timeout_ms: None }).await?;
        Ok(())
    }
}

/// Keeps the token of an earlier run if `may_reuse`, so that the console's address stays the same.
fn kept_token(file: &Path, may_reuse: bool) -> Result<Secret> {
    let new = random_secret();
    match std::fs::read_to_string(file) {
        Ok(old) if may_reuse && old.len() == new.reveal().len() => Ok(Secret::new(old)),
        Ok(_) | Err(_) => {
            write_private(file, new.reveal()).with_context(|| file.display().to_string())?;
            Ok(new)
        }
    }
}

/// Keeps the key of an earlier run, so that clients trust the cluster after its restart.
fn authority(key_file: &Path) -> Result<CertificateAuthority> {
    let authority = match std::fs::read_to_string(key_file) {
        Err(error) if error.kind() == ErrorKind::NotFound => CertificateAuthority::new(None)
            .and_then(|new| write_private(key_file, new.key.reveal()).map(|()| new)),
        key => key.and_then(|key| CertificateAuthority::new(Some(&key))),
    };
    authority.with_context(|| key_file.display().to_string())
}

/// Every name under which clients may know the nodes.
pub(crate) fn hosts(clients: &ClientAccess) -> Result<Vec<String>> {
    let mut hosts = BTreeSet::from(["localhost", "127.0.0.1", "::1"].map(str::to_owned));
    hosts.extend(clients.advertise.clone());
    hosts.extend(clients.containers.clone().map(|address| address.host));
    hosts.insert(bound_host(clients)?);
    Ok(hosts.into_iter().collect())
}

/// A name of the address that the listeners for clients bind.
pub(crate) fn bound_host(clients: &ClientAccess) -> Result<String> {
    match &clients.listen {
        Some(host) if HostPort::new(host, 0).is_wildcard() => Ok(net::host_name_blocking()?),
        Some(host) => Ok(host.clone()),
        None => Ok("127.0.0.1".to_owned()),
    }
}

fn upsertion(user: &Credentials, mechanism: ScramMechanism) -> ScramCredentialUpsertion {
    let password = user.password.reveal();
    let salted = SaltedPassword::new(mechanism, password, SCRAM_ITERATIONS_MIN, net::scram_salt());
    ScramCredentialUpsertion {
        name: user.username.clone(),
        mechanism: mechanism.id(),
        iterations: salted.iterations,
        salt: salted.salt.into(),
        salted_password: salted.hash.into(),
    }
}

fn set(spec: &mut DevSpec, key: &str, value: impl ToString) {
    spec.clients.security.settings.insert(key.to_owned(), value.to_string());
}

fn random_secret() -> Secret {
    Secret::new(format!("{:016x}{:016x}", Entropy::System.next_u64(), Entropy::System.next_u64()))
}
