//! The texts of `heliograph rebalance`.

use std::collections::BTreeSet;

use client::admin::replicas::{PartitionSizes, Reassignment};
use client::text::plural;
use indicatif::DecimalBytes;

use super::{ClusterScan, plan};
use crate::layout::columns;
use crate::terminal_width;

/// A table of all moves, and their summary.
pub fn dry_run(scan: &ClusterScan, moves: &[Reassignment]) -> String {
    if moves.is_empty() && scan.running.is_empty() {
        return "Nothing has to move.\n".to_owned();
    }
    let all_moves = scan.running.iter().chain(moves);
    let rows: Vec<_> = all_moves.map(|reassignment| move_row(scan, reassignment)).collect();
    let table = columns(["PARTITION", "FROM", "TO", "COPIES"], &rows, &[0], terminal_width());
    format!("{table}\n{}Dry run: nothing was changed.\n", summary(scan, moves))
}

fn move_row(scan: &ClusterScan, reassignment: &Reassignment) -> [String; 4] {
    [
        reassignment.partition.to_string(),
        list(&reassignment.from),
        list(&reassignment.to),
        bytes(bytes_to_copy(reassignment, &scan.sizes)),
    ]
}

/// Describes what the plan has to leave out, and what to do about it.
pub fn obstacles(leaderless: &[Reassignment], hidden: &BTreeSet<String>) -> Option<String> {
    let leaderless = leaderless.first().map(|first| {
        format!(
            "{} cannot move, for lack of a leader; the first is {}. Start one of its brokers \
             ({}), elect another replica with 'kafka-leader-election --election-type unclean', \
             or delete the topic.",
            plural(leaderless.len(), "partition"),
            first.partition,
            list(&first.from)
        )
    });
    let hidden = hidden.first().map(|first| {
        format!(
            "The plan leaves out {} that you have no permission to describe, or that someone has \
             just deleted. The first such topic is {first}.",
            plural(hidden.len(), "topic")
        )
    });
    leaderless.into_iter().chain(hidden).reduce(|first, second| format!("{first}\n{second}"))
}

/// Lists what each broker holds before and after the moves, and how much is to be copied.
pub fn summary(scan: &ClusterScan, moves: &[Reassignment]) -> String {
    let layout = &scan.layout;
    let mut before = layout.replicas.clone();
    let mut after = layout.replicas.clone();
    before.extend(
        scan.running
            .iter()
            .map(|reassignment| (reassignment.partition.clone(), reassignment.from.clone())),
    );
    before.extend(
        moves
            .iter()
            .map(|reassignment| (reassignment.partition.clone(), reassignment.from.clone())),
    );
    after.extend(
        moves.iter().map(|reassignment| (reassignment.partition.clone(), reassignment.to.clone())),
    );
    let replicas = [&before, &after].map(|all| plan::count(all.values().flatten()));
    let leaders = [&before, &after]
        .map(|all| plan::count(all.values().filter_map(|replicas| replicas.first())));
    let brokers: BTreeSet<i32> =
        layout.racks.keys().chain(before.values().flatten()).copied().collect();
    let row = |id: i32| {
        let change =
            |[before, after]: &[plan::Counts; 2]| format!("{} -> {}", before.of(id), after.of(id));
        let (name, rack) = match layout.racks.get(&id) {
            Some(rack) => (id.to_string(), rack.as_deref()),
            None => (format!("{id} (down)"), None),
        };
        [name, rack.unwrap_or("-").to_owned(), change(&replicas), change(&leaders)]
    };
    let rows: Vec<_> = brokers.into_iter().map(row).collect();
    let header = ["BROKER", "RACK", "REPLICAS", "PREFERRED-LEADERS"];
    let all = || scan.running.iter().chain(moves);
    let running = match scan.running.len() {
        0 => String::new(),
        running => format!(" ({running} in progress)"),
    };
    let raised =
        moves.iter().filter(|reassignment| layout.grows(reassignment)).map(|reassignment| {
            format!(
                "Raises the replication factor of {} to {}.\n",
                reassignment.partition.topic,
                reassignment.to.len()
            )
        });
    let raised: String = raised.collect::<BTreeSet<_>>().into_iter().collect();
    format!(
        "{}\n{raised}{}{running}: {} to copy, about {}.\n",
        columns(header, &rows, &[1], terminal_width()),
        plural(all().count(), "reassignment"),
        plural(all().map(|reassignment| reassignment.adding().count()).sum::<usize>(), "replica"),
        bytes(all().map(|reassignment| bytes_to_copy(reassignment, &scan.sizes)).sum()),
    )
}

/// The last line of a run that has succeeded. `moves` is the plan for the cluster as it is now.
pub fn conclusion(scan: &ClusterScan, moves: &[Reassignment], drained: &BTreeSet<i32>) -> String {
    if !moves.is_empty() || !scan.running.is_empty() {
        return "The planned moves are done, but the cluster has changed meanwhile.\n\
                Run the command again to balance it.\n"
            .to_owned();
    }
    if drained.is_empty() {
        return "The cluster is balanced.\n".to_owned();
    }
    drained.iter().map(|id| drained_line(scan, *id)).collect()
}

fn drained_line(scan: &ClusterScan, id: i32) -> String {
    if scan.layout.racks.contains_key(&id) {
        format!("Broker {id} holds no replicas. While it runs, new topics can be placed on it.\n")
    } else {
        format!("Broker {id} holds no replicas of the topics that you may describe.\n")
    }
}

/// The partition's size, once for each new replica.
pub fn bytes_to_copy(reassignment: &Reassignment, sizes: &PartitionSizes) -> i64 {
    let size = sizes.get(&reassignment.partition).copied().unwrap_or(0);
    reassignment.adding().map(|_| size).sum()
}

/// A size such as `1.50 MB`.
pub fn bytes(bytes: i64) -> String {
    DecimalBytes(u64::try_from(bytes).unwrap_or(0)).to_string()
}

/// Broker ids, separated by commas.
pub fn list(brokers: &[i32]) -> String {
    brokers.iter().map(i32::to_string).collect::<Vec<_>>().join(",")
}
