//! Commands for tests, in builds with fail points only: reads one a line from standard input and
//! answers each with a line on standard output. Owns their syntax; `actors` executes them. Ends
//! with the input.
//!
//! ```text
//! crash-node 2                     like kill -9
//! stop-node 2                      a clean shutdown
//! start-node 2
//! kill-partition orders 0 2        kills the actor of orders-0 on node 2
//! ```

use actors::cluster::ClusterHandle;
use actors::node::StopScope;
use anyhow::{Context, Result, bail};
use protocol::ids::NodeId;

use crate::cli::say;

/// Commands read but not yet executed.
const COMMANDS_PENDING_MAX: usize = 16;

/// Executes commands one after the other until the input ends.
pub async fn run(cluster: ClusterHandle) {
    let (sender, mut lines) = tokio::sync::mpsc::channel(COMMANDS_PENDING_MAX);
    // Reads on its own thread, so that shutdown does not wait for the next line.
    std::thread::spawn(move || {
        let lines = std::io::stdin().lines().map_while(Result::ok);
        lines.take_while(|line| sender.blocking_send(line.clone()).is_ok()).for_each(drop);
    });
    while let Some(line) = lines.recv().await {
        match execute(&cluster, &line).await {
            Ok(()) => say(&format!("done: {line}\n")),
            Err(error) => say(&format!("refused: {line}: {error:#}\n")),
        }
    }
}

async fn execute(cluster: &ClusterHandle, line: &str) -> Result<()> {
    let words: Vec<&str> = line.split_whitespace().collect();
    match words.as_slice() {
        ["crash-node", node] => cluster.crash_node(self::node(node)?).await,
        ["stop-node", node] => cluster.stop_node(self::node(node)?, StopScope::Node).await,
        ["start-node", node] => {
            cluster.start_node(self::node(node)?).await?;
        }
        ["kill-partition", topic, partition, node] => {
            let actors = format!("node/{node}/partition/{topic}-{partition}");
            let chaos = actors::chaos::Chaos::new(cluster.clone());
            chaos.execute(control::Command::Kill { actors }).await?;
        }
        _ => bail!("unknown command"),
    }
    Ok(())
}

fn node(word: &str) -> Result<NodeId> {
    Ok(NodeId(word.parse().context("not a node id")?))
}
