//! Runs the golden scripts of the rules. A command is a list of words, most of them with a number.

use golden::Golden;
use protocol::ids::TimestampMs;
use protocol::offset_origin::OffsetOrigin;

use super::choice::{GroupFinding, OffsetPair, compare, may_skip_or_repeat};
use super::lowering::lowered;
use super::placement::{LogStarts, TranslatedOffset, place};
use super::resumption::{SwapOffsets, after_swap};
use crate::backfill::checkpoint::known_offsets::KnownOffsets;
use crate::backfill::checkpoint::{Checkpoint, Fillers, Shift};
use crate::backfill::offsets::{source, standby};
use crate::backfill::options::BackfillCluster;

const GOLDEN: Golden = Golden::of(env!("CARGO_MANIFEST_DIR"));

fn words(command: &str) -> impl Iterator<Item = (&str, i64)> {
    command.split_whitespace().map(|word| {
        let (name, number) = word.split_once('=').unwrap_or((word, "0"));
        (name, number.parse().unwrap())
    })
}

/// The group's coordinator on the standby stores an offset.
fn store(pair: &mut OffsetPair<'_>, how: &str, offset: i64) -> bool {
    let origin = pair.origin;
    let never = TimestampMs::NONE;
    let copy = OffsetOrigin::of_copy(offset, never);
    pair.origin = match how {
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
    pair.on_standby = standby(offset);
    true
}

/// A command is the history of the offset on the standby, followed by the source's offset and any
/// special circumstances. The output has the finding, and whose offset counts with each option.
fn choose(command: &str) -> String {
    let mut pair = OffsetPair {
        group: "g",
        divergence: standby(100),
        own_end: source(100),
        ..OffsetPair::default()
    };
    let mut known = KnownOffsets::default();
    let mut source_start = source(0);
    for (name, number) in words(command) {
        match name {
            _ if store(&mut pair, name, number) => {}
            "kafka" => [pair.at_source, pair.read_at_source] = [source(number); 2],
            "acknowledged" => pair.read_at_source = source(number),
            "share" => pair.is_share = true,
            "copy-start" => pair.copy_start = standby(number),
            "stranded" => pair.first_stranded = Some(standby(number)),
            "left-out" => pair.is_transaction_left_out = true,
            "kafka-start" => source_start = source(number),
            "own-records-to" => pair.own_end = source(number),
            "kafka-lost-records" => pair.has_source_lost_records = true,
            "intact-to" => known.note_first_seen(pair.at_source, source(number)),
            "moved-earlier" => known.note_moved([("g", source(number))].into_iter()),
            _ => panic!("unknown word {name}"),
        }
    }
    let finding = compare(&pair, &known);
    let on_both = finding == GroupFinding::MovedOnBoth && may_skip_or_repeat(&pair, source_start);
    let name = |preferred| match finding.cluster(on_both, preferred) {
        BackfillCluster::Source => "Kafka's",
        BackfillCluster::Standby => "the standby's",
    };
    assert_eq!(name(Some(BackfillCluster::Standby)), name(None));
    let usual = name(None);
    let with_option = name(Some(BackfillCluster::Source));
    let result = match (on_both, usual == with_option) {
        (true, false) => "the operator must choose".to_owned(),
        (false, false) => format!("{usual} offset, or {with_option} with --offsets kafka"),
        (_, true) => format!("{usual} offset"),
    };
    format!("{finding:?}: {result}\n")
}

#[test]
fn each_history_leads_to_the_offset_in_the_script() {
    GOLDEN.run("choice_of_offsets.script", choose);
}

fn lower(command: &str) -> String {
    let mut checkpoint = Checkpoint::new(standby(100), source(100));
    let mut log = source(0)..source(100);
    let mut offset = source(0);
    let mut mirrored_end = standby(100);
    let mut fillers = Fillers::Always;
    for (name, number) in words(command) {
        match name {
            "kafka" => offset = source(number),
            "lost-to" => checkpoint.known_offsets.note_loss(source(100), source(number)),
            "mirrored-to" => mirrored_end = standby(number),
            "compacted" => fillers = Fillers::Limited,
            "shifted" => checkpoint.shift = Some(Shift::Requested),
            "own-records-to" => [checkpoint.origin, log.end] = [source(number); 2],
            "kafka-start" => log.start = source(number),
            "kafka-end" => log.end = source(number),
            _ => panic!("unknown word {name}"),
        }
    }
    match lowered(&checkpoint, mirrored_end, fillers, log, offset) {
        Some(offset) => format!("lowered to {offset}\n"),
        None => "unchanged\n".to_owned(),
    }
}

#[test]
fn only_offsets_that_the_copy_would_make_wrong_are_lowered() {
    GOLDEN.run("lowering_of_offsets.script", lower);
}

fn place_group(command: &str) -> String {
    let mut checkpoint =
        Checkpoint { after_last: source(120), ..Checkpoint::new(standby(100), source(100)) };
    let mut starts = LogStarts { source: source(0), copy: Some(standby(0)) };
    let mut translation = TranslatedOffset::exact(source(0));
    let mut at_source = None;
    for (name, number) in words(command) {
        match name {
            "translated" => translation.offset = source(number),
            "deleted" => translation.deleted = number,
            "kafka" => at_source = Some(source(number)),
            "kafka-start" => starts.source = source(number),
            "copy-start" => starts.copy = Some(standby(number)),
            "exported-to" => checkpoint.exported_end = source(number),
            "stranded" => checkpoint.first_stranded = Some(standby(number)),
            _ => panic!("unknown word {name}"),
        }
    }
    let placed = place(&checkpoint, starts, translation, at_source);
    let remarks = [
        placed.held_back_from.map(|offset| format!("held back from {offset}")),
        (placed.unavailable != 0).then(|| format!("{} unavailable", placed.unavailable)),
        placed.reads_exported.then(|| "reads exported records".to_owned()),
        placed.skips_exported.then(|| "skips exported records".to_owned()),
        placed.repeats_stranded.then(|| "repeats stranded records".to_owned()),
    ];
    let remarks: String = remarks.iter().flatten().map(|remark| format!(", {remark}")).collect();
    format!("resumes at {}{remarks}\n", placed.offset)
}

#[test]
fn group_resumes_inside_the_sources_log_and_skips_only_exported_records() {
    GOLDEN.run("placement_of_offsets.script", place_group);
}

fn resume(command: &str) -> String {
    let mut offsets =
        SwapOffsets { group: "g", source_end: source(200), ..SwapOffsets::default() };
    let mut pair = OffsetPair::default();
    let mut known = KnownOffsets::default();
    let mut preferred = None;
    for (name, number) in words(command) {
        match name {
            _ if store(&mut pair, name, number) => offsets.translated = source(number),
            "translated" => offsets.translated = source(number),
            "kafka" => offsets.at_source = Some(source(number)),
            "moved" => offsets.moved = Some(source(number)),
            "moved-earlier" => known.note_moved([("g", source(number))].into_iter()),
            "prefers-kafka" => preferred = Some(BackfillCluster::Source),
            _ => panic!("unknown word {name}"),
        }
    }
    (offsets.on_standby, offsets.origin) = (pair.on_standby, pair.origin);
    format!("resumes at {}\n", after_swap(&offsets, &known, preferred))
}

#[test]
fn group_skips_no_unread_record_in_a_failover_right_after_the_swap() {
    GOLDEN.run("offsets_after_a_swap.script", resume);
}
