//! Runs the golden script of the rules that choose a group's offset.
//!
//! A command is the history of the offset on the standby, followed by the source's offset and any
//! special circumstances. The output has the finding, and whose offset counts with each option.

use golden::Golden;
use protocol::ids::TimestampMs;

use super::*;
use crate::backfill::offsets::{source, standby};

const GOLDEN: Golden = Golden::of(env!("CARGO_MANIFEST_DIR"));

/// The group's coordinator on the standby stores an offset.
fn store(position: &mut Position<'_>, how: &str, offset: i64) -> bool {
    let (origin, never) = (position.origin, TimestampMs::NONE);
    let copy = OffsetOrigin::of_copy(offset, never);
    position.origin = match how {
        "copied" => copy,
        "raised" => OffsetOrigin { may_be_raised: true, ..copy },
        "forwarded" => OffsetOrigin { is_forwarded: true, ..copy },
        "transaction" => OffsetOrigin {
            transaction_offset: offset,
            ..origin.after_commit_while_forwarding(never)
        },
        "while-mirrored" => origin.after_commit_while_mirrored(never),
        "after-failover" => {
            OffsetOrigin { transaction_offset: -1, ..origin.after_commit_while_writable() }
        }
        _ => return false,
    };
    position.on_standby = standby(offset);
    true
}

fn run(command: &str) -> String {
    let mut position = Position { group: "g", divergence: standby(100), ..Position::default() };
    let (mut known, mut time) = (KnownOffsets::default(), CommitTime::Unknown);
    for word in command.split_whitespace() {
        let (name, number) = word.split_once('=').unwrap_or((word, "0"));
        let number = number.parse().unwrap();
        match name {
            _ if store(&mut position, name, number) => {}
            "kafka" => [position.at_source, position.read_at_source] = [source(number); 2],
            "acknowledged" => position.read_at_source = source(number),
            "before-failover" => time = CommitTime::BeforeFailover,
            "since-failover" => time = CommitTime::SinceFailover,
            "share" => position.is_share = true,
            "copy-start" => position.copy_start = standby(number),
            "stranded" => position.first_stranded = Some(standby(number)),
            "kafka-in-use" => position.is_source_in_use = true,
            "kafka-lost-records" => position.has_source_lost_records = true,
            "kafka-ends" => known.note_first_seen(position.at_source, source(number)),
            "moved" => known.note_moved([("g", source(number))].into_iter()),
            _ => panic!("unknown word {word}"),
        }
    }
    let finding = compare(&position, &known);
    let on_both = finding == Finding::MovedOnBoth && has_worked_on_both(&position, time);
    let name = |preferred| match finding.cluster(on_both, preferred) {
        Cluster::Source => "Kafka's",
        Cluster::Standby => "the standby's",
    };
    assert_eq!(name(Some(Cluster::Standby)), name(None));
    let (usual, with_option) = (name(None), name(Some(Cluster::Source)));
    let result = match (on_both, usual == with_option) {
        (true, false) => "the operator must choose".to_owned(),
        (false, false) => format!("{usual} offset, or {with_option} with --offsets kafka"),
        (_, true) => format!("{usual} offset"),
    };
    format!("{finding:?}: {result}\n")
}

#[test]
fn each_history_leads_to_the_offset_in_the_script() {
    GOLDEN.run("choice_of_offsets.script", run);
}
