//! Lets `heliograph chaos` find this user's running `dev` processes. Each one keeps its URL in a
//! private temporary directory, which counts only while that process holds its lock.

use std::path::PathBuf;
use std::{env, fs, io};

use anyhow::{Context, Result};
use embedded::temporary::{self, DirectoryOwner, TemporaryDir};
use serde::{Deserialize, Serialize};

const FILE: &str = "dev.json";

/// How to reach a running `dev`.
#[derive(Default, PartialEq, Serialize, Deserialize)]
pub struct Dev {
    /// The addresses for Kafka clients, by which its user knows it.
    pub bootstrap: String,
    /// Its HTTP API.
    pub url: String,
    /// The token for that, if it has users.
    pub token: Option<String>,
    /// The settings for clients, if it is secured.
    pub command_config: Option<PathBuf>,
}

/// Lists this process until the result is dropped.
pub fn register_dev(dev: &Dev) -> io::Result<TemporaryDir> {
    let directory = TemporaryDir::create(&env::temp_dir(), "running")?;
    let partial = directory.path().join("partial");
    fs::write(&partial, serde_json::to_vec(dev)?)?;
    fs::rename(partial, directory.path().join(FILE))?;
    Ok(directory)
}

/// This user's `dev` processes that are ready and have the same `TMPDIR`.
pub fn devs() -> Result<Vec<Dev>> {
    let parent = env::temp_dir();
    let running = temporary::list(&parent, DirectoryOwner::Running)
        .with_context(|| format!("cannot search {} for a running dev", parent.display()))?;
    let mut devs: Vec<Dev> = running
        .iter()
        .filter_map(|path| serde_json::from_slice(&fs::read(path.join(FILE)).ok()?).ok())
        .collect();
    devs.sort_by(|a, b| a.bootstrap.cmp(&b.bootstrap));
    Ok(devs)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dev_cluster_is_listed_only_while_registered() {
        let url = format!("http://127.0.0.1:1/{}", std::process::id());
        let dev = Dev { url, ..Dev::default() };
        let registration = register_dev(&dev).unwrap();
        assert!(devs().unwrap().contains(&dev));
        drop(registration);
        assert!(!devs().unwrap().contains(&dev));
    }
}
