//! Lets `heliograph chaos` find this user's running `dev` processes. Each one keeps its URL in a
//! private temporary directory, which counts only while that process holds its lock.

use std::{env, fs, io};

use anyhow::{Context, Result};

use crate::temporary::{self, Owner, TemporaryDir};

const URL_FILE: &str = "dev-url";

/// Lists this process under `url` until the result is dropped.
pub fn register_dev(url: &str) -> io::Result<TemporaryDir> {
    let directory = TemporaryDir::create(&env::temp_dir(), "running")?;
    let partial = directory.path().join("partial");
    fs::write(&partial, url)?;
    fs::rename(partial, directory.path().join(URL_FILE))?;
    Ok(directory)
}

/// The `http` URLs of this user's `dev` processes that are ready and have the same `TMPDIR`.
pub fn dev_urls() -> Result<Vec<String>> {
    let parent = env::temp_dir();
    let running = temporary::list(&parent, Owner::Running)
        .with_context(|| format!("cannot search {} for a running dev", parent.display()))?;
    let mut urls: Vec<String> =
        running.iter().filter_map(|path| fs::read_to_string(path.join(URL_FILE)).ok()).collect();
    urls.sort();
    Ok(urls)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_dev_is_listed_only_while_it_is_registered() {
        let url = format!("http://127.0.0.1:1/{}", std::process::id());
        let registration = register_dev(&url).unwrap();
        assert!(dev_urls().unwrap().contains(&url));
        drop(registration);
        assert!(!dev_urls().unwrap().contains(&url));
    }
}
