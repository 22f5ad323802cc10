//! What the commands take from the machine that they run on. The simulation has machines of its
//! own, so that it can run the same commands in virtual time.

use std::path::PathBuf;

use anyhow::Result;
use client::settings::ClientSettings;
use net::Client;
use protocol::ids::TimestampMs;
use tools::interrupt::Interrupt;

/// The network, the clock, the signals, the output and the directories of a command.
pub trait Machine: Send + Sync {
    /// A client for the brokers at these comma-separated addresses.
    fn client(&self, servers: &str, settings: &ClientSettings) -> Client;

    /// The wall time.
    fn now(&self) -> TimestampMs;

    /// Begins to handle Ctrl-C, which ends the process until then.
    fn listen_for_interrupt(&self) -> Result<Interrupt>;

    /// Writes to standard output.
    fn print(&self, text: &str);

    /// Writes to standard error.
    fn eprint(&self, text: &str);

    /// The value of an environment variable, unless it is empty.
    fn variable(&self, name: &str) -> Option<String>;

    /// The user's configuration directory; `None` without a home directory.
    fn configuration_directory(&self) -> Option<PathBuf>;

    /// The path of a file in the working directory.
    fn working_file(&self, name: &str) -> PathBuf;
}

/// The machine that this process runs on.
pub struct LocalMachine;

impl Machine for LocalMachine {
    fn client(&self, servers: &str, settings: &ClientSettings) -> Client {
        settings.client(servers)
    }

    fn now(&self) -> TimestampMs {
        tools::now()
    }

    fn listen_for_interrupt(&self) -> Result<Interrupt> {
        Interrupt::listen(|| {})
    }

    fn print(&self, text: &str) {
        tools::say(text);
    }

    fn eprint(&self, text: &str) {
        eprint!("{text}");
    }

    fn variable(&self, name: &str) -> Option<String> {
        std::env::var(name).ok().filter(|value| !value.is_empty())
    }

    fn configuration_directory(&self) -> Option<PathBuf> {
        let configured = std::env::var_os("XDG_CONFIG_HOME").map(PathBuf::from);
        let configured = configured.filter(|path| path.is_absolute());
        configured.or_else(|| Some(std::env::home_dir()?.join(".config")))
    }

    fn working_file(&self, name: &str) -> PathBuf {
        name.into()
    }
}
