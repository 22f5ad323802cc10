//! The client of the chaos API. It makes the processes of one cluster look like one: each gets
//! every command, and applies the part that concerns its own nodes.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::bail;
use chaos_api::{ActorInfo, Command, Endpoint, Error, ErrorKind, NodeRef, Report, Rule, Status};
use client::settings::ClientSettings;
use client::wait::Wait;
use futures_util::future::join_all;
use net::JsonApi;
use serde::de::DeserializeOwned;
use tools::cluster;

use crate::running::{Dev, devs};

pub const CLIENT_ID: &str = "heliograph-chaos";
const API: &str = "/api/chaos";
const QUERY_TIMEOUT: Duration = Duration::from_secs(15);
/// Beyond a command's own timeout. Starting a node includes the recovery of its logs.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(180);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// A line for each cluster, with the option that selects it.
fn choices(devs: &[Dev]) -> String {
    let line = |dev: &Dev| {
        let address = dev.bootstrap.split(',').next().unwrap_or_default();
        format!("  --http {}   for the cluster at {address}", dev.url)
    };
    devs.iter().map(line).collect::<Vec<_>>().join("\n")
}

/// At least one process, all of the same cluster.
pub struct Processes {
    urls: Vec<JsonApi>,
    token: Option<String>,
    /// How to connect to their brokers.
    pub client_settings: ClientSettings,
}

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
            urls.iter_mut().for_each(|url| url.use_stores(stores));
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

    /// The nodes, faults and rules of all processes, with the hits of each rule added up.
    pub async fn status(&self) -> Result<Status, Error> {
        let mut parts = self.query::<Status>(API, &[]).await.into_iter();
        let mut all = parts.next().expect("there is at least one process")?;
        for part in parts {
            let part = part?;
            all.cluster_id = all.cluster_id.or(part.cluster_id);
            all.nodes.extend(part.nodes);
            all.mirrors.extend(part.mirrors);
            all.faults.extend(part.faults);
            for info in part.rules {
                match all.rules.iter_mut().find(|known| known.rule == info.rule) {
                    Some(known) => known.hits += info.hits,
                    None => all.rules.push(info),
                }
            }
        }
        all.nodes.sort_by_key(|node| node.id);
        all.mirrors.sort();
        Ok(Status { mirrors: distinct(all.mirrors), faults: distinct(all.faults), ..all })
    }

    pub async fn tree(&self) -> Result<Vec<ActorInfo>, Error> {
        let trees = self.query::<Vec<ActorInfo>>("/api/chaos/tree", &[]).await;
        Ok(trees.into_iter().collect::<Result<Vec<_>, _>>()?.concat())
    }

    /// Sends the command to all processes at once: an undo in one waits for nodes in the others.
    pub async fn execute(&self, mut command: Command) -> Result<Report, Error> {
        if let Command::AwaitRule { rule, hits, timeout_ms: Some(timeout) } = &command {
            self.await_rule(rule, *hits, Duration::from_millis((*timeout).into())).await?;
            // Each process still has to say whether its hold has expired.
            command = Command::AwaitRule { rule: rule.clone(), hits: Some(0), timeout_ms: None };
        }
        if self.urls.len() > 1 {
            for node in node_references(&mut command) {
                *node = self.resolve(node).await?;
            }
            if let Command::Kill { actors }
            | Command::Panic { actors }
            | Command::Pause { actors }
            | Command::Resume { actors } = &mut command
            {
                *actors = self.resolve_path(actors).await?;
            }
            if let Command::Inject(rule) = &mut command {
                prepare_shared_rule(rule, &self.status().await?)?;
            }
        }
        let own_timeout = Duration::from_millis(command.timeout_ms().unwrap_or(0).into());
        let timeout = COMMAND_TIMEOUT + own_timeout;
        let body = serde_json::to_string(&command).expect("a command is plain data");
        let send = |url| self.request(url, API, &[], Some(body.clone()), timeout);
        let results = join_all(self.urls.iter().map(send)).await;
        let mut report = merge(results.clone())?;
        if matches!(command, Command::RemoveRule { .. } | Command::UndoAll { .. }) {
            // A rule has missed only if it has hit no request in any process.
            report.warnings.retain(|warning| {
                results.iter().flatten().all(|one| one.warnings.contains(warning))
            });
        }
        Ok(report)
    }

    /// Replaces a name in a path, as in `node/leader:orders-0/edge`, with an id or `*`.
    pub async fn resolve_path(&self, path: &str) -> Result<String, Error> {
        let path = chaos_api::actor_path(path);
        let mut segments: Vec<String> = path.split('/').map(str::to_owned).collect();
        if let [root, name, ..] = segments.as_mut_slice()
            && root == "node"
            && let Ok(node) = name.parse::<NodeRef>()
        {
            let node = self.resolve(&node).await?;
            *name = if node == NodeRef::All { "*".to_owned() } else { node.to_string() };
        }
        Ok(segments.join("/"))
    }

    /// Resolves a role once, or a slow process would hit the successor of the node that a fast one
    /// has hit. The most frequent result wins, because an isolated process has stale metadata.
    async fn resolve(&self, node: &NodeRef) -> Result<NodeRef, Error> {
        if matches!(node, NodeRef::Id(_) | NodeRef::All) {
            return Ok(node.clone());
        }
        let name = node.to_string();
        let responses = self.query::<[i32; 1]>("/api/chaos/resolve", &[("node", &name)]).await;
        let best = responses.iter().max_by_key(|response| {
            (response.is_ok(), responses.iter().filter(|other| other == response).count())
        });
        best.expect("there is at least one process").clone().map(|[id]| NodeRef::Id(id))
    }

    /// Polls, because no process knows the hits in the others.
    async fn await_rule(
        &self,
        name: &str,
        hits: Option<u64>,
        timeout: Duration,
    ) -> Result<(), Error> {
        let wait = Wait::new(timeout, POLL_INTERVAL);
        loop {
            let rules = self.status().await?.rules;
            let Some(info) = rules.iter().find(|info| info.rule.name.as_deref() == Some(name))
            else {
                return Err(ErrorKind::NoMatch.because(format!("there is no rule '{name}'")));
            };
            let expected = hits.or(info.rule.count).unwrap_or(1);
            if info.hits >= expected {
                return Ok(());
            }
            if !wait.pause().await {
                return Err(ErrorKind::TimedOut.because(format!(
                    "rule '{name}' has hit {} of {expected} requests after {timeout:?}",
                    info.hits
                )));
            }
        }
    }

    /// The number of processes.
    pub fn count(&self) -> usize {
        self.urls.len()
    }

    /// Queries one process, whose index is below [`Processes::count`].
    pub async fn query_one<T: DeserializeOwned>(
        &self,
        index: usize,
        path: &str,
        query: &[(&str, &str)],
    ) -> Result<T, Error> {
        self.request(&self.urls[index], path, query, None, QUERY_TIMEOUT).await
    }

    async fn query<T: DeserializeOwned>(
        &self,
        path: &str,
        query: &[(&str, &str)],
    ) -> Vec<Result<T, Error>> {
        join_all(self.urls.iter().map(|url| self.request(url, path, query, None, QUERY_TIMEOUT)))
            .await
    }

    async fn request<T: DeserializeOwned>(
        &self,
        url: &JsonApi,
        path: &str,
        query: &[(&str, &str)],
        body: Option<String>,
        timeout: Duration,
    ) -> Result<T, Error> {
        let request = url.request(path, query, self.token.as_deref(), body);
        let (status, body) = tokio::time::timeout(timeout, request)
            .await
            .map_err(|_| {
                ErrorKind::TimedOut.because(format!("{url}: no response in {timeout:?}"))
            })?
            .map_err(|error| {
                let hint = "is that the HTTP port of a running Heliograph?";
                ErrorKind::Failed.because(format!("{url}: {error}; {hint}"))
            })?;
        let foreign = |_: serde_json::Error| {
            ErrorKind::Failed.because(format!("{url} is not Heliograph's API (status {status})"))
        };
        if status == 200 {
            return serde_json::from_slice(&body).map_err(foreign);
        }
        let mut error: Error = serde_json::from_slice(&body).map_err(foreign)?;
        if error.kind == ErrorKind::Unauthorized {
            error.message = format!("{url} needs its chaos.token in HELIOGRAPH_TOKEN");
        } else if self.urls.len() > 1 {
            error.message = format!("{url}: {error}");
        }
        Err(error)
    }
}

/// Parses the URL of a process, or that of its API as the banner of `dev` shows it.
pub fn parse_url(url: &str) -> std::io::Result<JsonApi> {
    url.strip_suffix(API).unwrap_or(url).parse()
}

fn node_references(command: &mut Command) -> Vec<&mut NodeRef> {
    match command {
        Command::Crash { node }
        | Command::Stop { node }
        | Command::Start { node }
        | Command::Restart { node }
        | Command::Freeze { node }
        | Command::Thaw { node }
        | Command::RemoveNode { node }
        | Command::MoveLeader { node, .. }
        | Command::MoveCoordinator { node, .. }
        | Command::Disk { node, .. } => vec![node],
        Command::Cut { from, to, .. }
        | Command::Slow { from, to, .. }
        | Command::Heal { from, to, .. } => [from, to]
            .into_iter()
            .filter_map(|end| if let Endpoint::Node(node) = end { Some(node) } else { None })
            .collect(),
        Command::Inject(rule) => rule.node.iter_mut().collect(),
        Command::Kill { .. }
        | Command::Panic { .. }
        | Command::Pause { .. }
        | Command::Resume { .. }
        | Command::AwaitRule { .. }
        | Command::Release { .. }
        | Command::DropHeld { .. }
        | Command::RemoveRule { .. }
        | Command::Rebalance { .. }
        | Command::ExpireMembers { .. }
        | Command::AwaitGroup { .. }
        | Command::Clear { .. }
        | Command::Produce { .. }
        | Command::Consume { .. }
        | Command::AwaitRecords { .. }
        | Command::AwaitIdle { .. }
        | Command::Redeliver { .. }
        | Command::Reset {}
        | Command::RunRetention { .. }
        | Command::RunCompaction { .. }
        | Command::ExpireOffsets { .. }
        | Command::ExpireTransactions { .. }
        | Command::AddNode {}
        | Command::UndoAll { .. } => Vec::new(),
    }
}

/// Gives a rule for several processes a name that is free in all, and refuses a count that each
/// of them would use up separately.
fn prepare_shared_rule(rule: &mut Rule, status: &Status) -> Result<(), Error> {
    if rule.limit().is_some() && !matches!(rule.node, Some(NodeRef::Id(_))) {
        return Err(ErrorKind::Invalid.because(
            "each process would count its own requests: add --node (such as leader:orders-0), \
             or use --share without --count",
        ));
    }
    let is_taken =
        |name: &String| status.rules.iter().any(|rule| rule.rule.name.as_ref() == Some(name));
    if let Some(name) = rule.name.as_ref().filter(|name| is_taken(name)) {
        return Err(ErrorKind::Invalid.because(format!("rule '{name}' exists already")));
    }
    let mut names = (1..=status.rules.len() + 1).map(|number| format!("rule-{number}"));
    rule.name = rule.name.take().or_else(|| names.find(|name| !is_taken(name)));
    Ok(())
}

/// "No match" is an error only if every process says so.
fn merge(results: Vec<Result<Report, Error>>) -> Result<Report, Error> {
    let hit = distinct(results.iter().flatten().flat_map(|report| report.hit.clone()).collect());
    let errors: Vec<&Error> = results.iter().filter_map(|result| result.as_ref().err()).collect();
    match errors.iter().copied().find(|error| error.kind != ErrorKind::NoMatch) {
        Some(error) if hit.is_empty() => Err(error.clone()),
        Some(error) => {
            Err(error.kind.because(format!("{error} (other processes hit {})", hit.join(", "))))
        }
        None if errors.len() == results.len() => {
            let messages: Vec<&str> = errors.iter().map(|error| error.message.as_str()).collect();
            Err(ErrorKind::NoMatch.because(messages.join("; ")))
        }
        None => {
            let reports = || results.iter().flatten();
            let warnings =
                distinct(reports().flat_map(|report| report.warnings.clone()).collect());
            Ok(Report {
                hit,
                warnings,
                records: reports().flat_map(|report| report.records.clone()).collect(),
            })
        }
    }
}

fn distinct(mut lines: Vec<String>) -> Vec<String> {
    let mut seen = BTreeSet::new();
    lines.retain(|line| seen.insert(line.clone()));
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hit(what: &str) -> Result<Report, Error> {
        Ok(vec![what.to_owned()].into())
    }

    #[test]
    fn no_match_is_an_error_only_if_no_process_matches() {
        let miss = || Err(ErrorKind::NoMatch.because("nothing"));
        assert_eq!(merge(vec![miss(), hit("1 -> 2"), hit("1 -> 2")]), hit("1 -> 2"));
        assert_eq!(merge(vec![miss(), miss()]).unwrap_err().kind, ErrorKind::NoMatch);
    }

    #[test]
    fn partial_failure_lists_the_affected_targets() {
        let error = merge(vec![hit("node/1"), Err(ErrorKind::Failed.because("refused"))]);
        assert_eq!(error.unwrap_err().message, "refused (other processes hit node/1)");
    }
}
