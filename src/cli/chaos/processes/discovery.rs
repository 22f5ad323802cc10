//! Finds the processes of the cluster that a chaos command is meant for.

use std::collections::BTreeSet;
use std::path::PathBuf;

use anyhow::bail;
use chaos_api::Status;
use net::JsonApi;
use tools::cluster;

use super::{API, CLIENT_ID, Processes};
use crate::running::{Dev, devs};

impl Processes {
    /// The processes at these URLs, or without any this user's only `heliograph dev`.
    pub async fn find(
        mut urls: Vec<JsonApi>,
        command_config: Option<PathBuf>,
    ) -> anyhow::Result<Processes> {
        if urls.is_empty() {
            match devs()?.as_slice() {
                [] => bail!("no `heliograph dev` is running: start one, or give --http URL"),
                [only] => urls.push(only.url.parse()?),
                all => bail!("several clusters are running, so choose one:\n{}", choices(all)),
            }
        }
        let token = std::env::var("HELIOGRAPH_TOKEN").ok().filter(|token| !token.is_empty());
        // This user's own `dev` needs no options, even if it is secured.
        let mut running = devs().into_iter().flatten();
        let dev = running
            .find(|dev| urls.iter().all(|url| url.to_string() == dev.url))
            .unwrap_or_default();
        let client_settings =
            cluster::read_settings(command_config.or(dev.command_config).as_deref(), CLIENT_ID)?;
        if let Some(stores) = &client_settings.security.tls {
            for url in &mut urls {
                url.use_stores(stores);
            }
        }
        let mut processes = Processes { urls, token: token.or(dev.token), client_settings };
        if processes.urls.len() > 1 {
            processes.urls = processes.distinct_urls().await?;
        }
        Ok(processes)
    }

    /// A process has a port for each of its nodes, but must get a command only once. One that does
    /// not respond stays listed: the command will report it, and still reach the others.
    async fn distinct_urls(&self) -> anyhow::Result<Vec<JsonApi>> {
        let mut clusters = BTreeSet::new();
        let mut hosted = BTreeSet::new();
        let mut urls = Vec::new();
        for (url, status) in self.urls.iter().zip(self.query::<Status>(API, &[]).await) {
            if let Ok(status) = status {
                clusters.extend(status.cluster_id);
                if !hosted.insert(status.nodes.iter().map(|node| node.id).collect::<Vec<_>>()) {
                    continue;
                }
            }
            urls.push(url.clone());
        }
        if clusters.len() > 1 {
            bail!("--http names processes of {} clusters: address one at a time", clusters.len());
        }
        Ok(urls)
    }
}

/// A line for each cluster, with the option that selects it.
fn choices(devs: &[Dev]) -> String {
    devs.iter()
        .map(|dev| {
            let address = dev.bootstrap.split(',').next().unwrap_or_default();
            format!("  --http {}   for the cluster at {address}", dev.url)
        })
        .collect::<Vec<_>>()
        .join("\n")
}
