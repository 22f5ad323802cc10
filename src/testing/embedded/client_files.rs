//! The settings files with which clients connect to a secured development cluster.

use std::io::{self, Write};
use std::path::{Path, PathBuf};

use config::{Credentials, SecurityProtocol};
use serde::Serialize;

const LIBRDKAFKA_SUFFIX: &str = ".librdkafka.conf";

/// The paths of one client's settings, `key=value` on each line, including `bootstrap.servers`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct ClientFiles {
    /// For Java's clients, `--command-config` and `--mirror-config`.
    pub java: PathBuf,
    /// For clients built on librdkafka, and `kcat -F`.
    pub librdkafka: PathBuf,
}

impl ClientFiles {
    pub(super) fn named(directory: &Path, stem: &str) -> ClientFiles {
        ClientFiles {
            java: directory.join(format!("{stem}.properties")),
            librdkafka: directory.join(format!("{stem}{LIBRDKAFKA_SUFFIX}")),
        }
    }

    /// The users for whom any run has written files into `directory`.
    pub(super) fn users_in(directory: &Path) -> io::Result<Vec<String>> {
        let mut users = Vec::new();
        for entry in std::fs::read_dir(directory)? {
            let name = entry?.file_name();
            users
                .extend(name.to_string_lossy().strip_suffix(LIBRDKAFKA_SUFFIX).map(str::to_owned));
        }
        Ok(users)
    }

    pub(super) fn remove(&self) -> io::Result<()> {
        std::fs::remove_file(&self.librdkafka)?;
        std::fs::remove_file(&self.java)
    }
}

/// The contents of one client's files.
pub(super) struct ClientSpec<'a> {
    pub bootstrap: &'a str,
    pub protocol: SecurityProtocol,
    pub truststore: Option<&'a Path>,
    pub keystore: Option<&'a Path>,
    pub user: Option<&'a Credentials>,
}

impl ClientSpec<'_> {
    /// Writes both files into `directory`, named after the user.
    ///
    /// # Errors
    /// A file cannot be written.
    pub fn write(&self, directory: &Path) -> io::Result<ClientFiles> {
        let servers = self.bootstrap;
        let protocol = self.protocol.name();
        let mut java = format!("bootstrap.servers={servers}\nsecurity.protocol={protocol}\n");
        let mut native = java.clone();
        if let Some(path) = self.truststore.map(Path::display) {
            java += &format!("ssl.truststore.type=PEM\nssl.truststore.location={path}\n");
            native += &format!("ssl.ca.location={path}\n");
        }
        if let Some(path) = self.keystore.map(Path::display) {
            java += &format!("ssl.keystore.type=PEM\nssl.keystore.location={path}\n");
            native += &format!("ssl.certificate.location={path}\nssl.key.location={path}\n");
        }
        if let Some(user) = self.user {
            let name = &user.username;
            let password = user.password.reveal();
            java +=
                &format!("sasl.mechanism=PLAIN\nsasl.jaas.config={}\n", plain_module(user, &[]));
            native +=
                &format!("sasl.mechanism=PLAIN\nsasl.username={name}\nsasl.password={password}\n");
        }
        let stem = self.user.map_or("client", |user| &user.username);
        let files = ClientFiles::named(directory, stem);
        write_private(&files.java, &escape_properties(&java))?;
        write_private(&files.librdkafka, &native)?;
        Ok(files)
    }
}

/// `sasl.jaas.config` for PLAIN: one's `own` login, and on a listener the `users` that it accepts.
pub(super) fn plain_module(own: &Credentials, users: &[Credentials]) -> String {
    let mut module = format!("{} required", config::PLAIN_MODULE);
    module += &format!(" username=\"{}\" password=\"{}\"", own.username, escaped_password(own));
    for user in users {
        module += &format!(" user_{}=\"{}\"", user.username, escaped_password(user));
    }
    module + ";"
}

/// The password as it is written between the quotes of a JAAS configuration.
fn escaped_password(user: &Credentials) -> String {
    user.password.reveal().replace('\\', r"\\").replace('"', "\\\"")
}

/// Java reads properties as Latin-1, with backslashes as escapes.
fn escape_properties(text: &str) -> String {
    let escaped = text.encode_utf16().map(|unit| match u8::try_from(unit) {
        Ok(b'\\') => r"\\".to_owned(),
        Ok(byte) if byte.is_ascii() => char::from(byte).to_string(),
        _ => format!("\\u{unit:04x}"),
    });
    escaped.collect()
}

/// Replaces a file in one step by one that only its owner can read.
pub(super) fn write_private(path: &Path, text: &str) -> io::Result<()> {
    let mut file = tempfile::NamedTempFile::new_in(path.parent().unwrap_or(path))?;
    file.write_all(text.as_bytes())?;
    Ok(file.persist(path).map(drop)?)
}
