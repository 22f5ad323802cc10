//! Tests of the lines printed for small files made here, whole and damaged. Kafka's own tool is
//! the judge in `tests/interop/tools/test_dump_log.py`.

use std::path::Path;

use bytes::Bytes;
use mirror::problem::Problem;
use protocol::batch::BatchBuilder;
use protocol::control::mirror_pid_reset;
use protocol::ids::{LeaderEpoch, Offset, TimestampMs};
use protocol::messages::{Message, MirrorPartitionStateKey, MirrorPartitionStateValue};

use super::*;

/// Writes a segment, and returns what the tool prints for it and what it complains about.
fn dumped(name: &str, bytes: &[u8], options: &str) -> (String, String) {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join(name);
    std::fs::write(&path, bytes).unwrap();
    dump_file(&path, options)
}

fn dump_file(path: &Path, options: &str) -> (String, String) {
    use clap::{Args, FromArgMatches};
    let command = Arguments::augment_args(clap::Command::new("t").no_binary_name(true));
    let line = format!("--files {} {options}", path.display());
    let matches = command.try_get_matches_from(line.split_whitespace()).unwrap();
    let arguments = Arguments::from_arg_matches(&matches).unwrap();
    let mut text = Vec::new();
    let mut faults = Vec::new();
    let mut output = Output::new(&mut text, &mut faults);
    dump(&arguments, &mut output).unwrap();
    let has_faults = output.has_faults;
    let faults = String::from_utf8(faults).unwrap();
    assert_eq!(has_faults, !faults.is_empty() && !faults.starts_with("Non-consecutive"));
    (String::from_utf8(text).unwrap(), faults)
}

/// The key and value of a record.
type Fields<'a> = (Option<&'a [u8]>, Option<&'a [u8]>);

fn batch_at(offset: i64, records: &[Fields<'_>]) -> Bytes {
    let mut batch = BatchBuilder::new();
    for (key, value) in records {
        batch.append(TimestampMs(1_700), *key, *value, &[]);
    }
    let batch = protocol::batch::RecordBatch::parse(batch.build()).unwrap();
    batch.at(Offset(offset), LeaderEpoch(3)).bytes
}

const LOG: &str = "00000000000000000007.log";

/// The second record's line of a dump.
fn record_line(text: &str) -> &str {
    text.lines().find(|line| line.starts_with('|')).unwrap_or_default()
}

#[test]
fn batches_and_records_have_kafkas_layout() {
    let batch = batch_at(7, &[(Some(b"k"), Some(b"v")), (None, None)]);
    let (text, faults) = dumped(LOG, &batch, "--print-data-log");
    assert_eq!(faults, "");
    let lines: Vec<&str> = text.lines().collect();
    assert_eq!(lines[1], "Log starting offset: 7");
    assert!(lines[2].starts_with(
        "baseOffset: 7 lastOffset: 8 count: 2 baseSequence: -1 lastSequence: -1 producerId: -1 \
         producerEpoch: -1 partitionLeaderEpoch: 3 isTransactional: false isControl: false \
         deleteHorizonMs: OptionalLong.empty position: 0 CreateTime: 1700 size: "
    ));
    assert!(lines[2].ends_with(" isvalid: true"));
    assert_eq!(
        lines[3..],
        [
            "| offset: 7 CreateTime: 1700 keySize: 1 valueSize: 1 sequence: -1 headerKeys: [] \
             key: k payload: v",
            "| offset: 8 CreateTime: 1700 keySize: -1 valueSize: -1 sequence: -1 headerKeys: []",
        ]
    );
    let (text, _) = dumped(LOG, &batch, "--print-data-log --skip-record-metadata");
    assert_eq!(record_line(&text), "| key: k payload: v");
    assert_eq!(record_line(&dumped(LOG, &batch, "").0), "");
}

#[test]
fn offset_gaps_in_a_compacted_log_are_not_errors() {
    let batches = [3, 7, 9].map(|offset| batch_at(offset, &[(None, Some(b"a"))])).concat();
    let (_, note) = dumped(LOG, &batches, "--deep-iteration");
    assert!(note.ends_with("\n  3 is followed by 7, the first of 2 gaps\n"), "{note}");
}

#[test]
fn damage_is_reported_with_its_position() {
    let first = batch_at(7, &[(None, Some(b"a"))]);
    let second = batch_at(8, &[(None, Some(b"b"))]);
    let start = first.len();
    let both = [&first[..], &second[..]].concat();
    let torn = &both[..both.len() - 1];
    let (text, faults) = dumped(LOG, torn, "--deep-iteration");
    assert!(
        text.ends_with(&format!(
            "Found {} invalid bytes at the end of {LOG}\n",
            torn.len() - start
        ))
    );
    assert!(faults.contains(&format!("damaged at position {start}: ")), "{faults}");

    let mut changed = both.clone();
    changed[start - 1] ^= 1;
    let (text, faults) = dumped(LOG, &changed, "--deep-iteration");
    assert_eq!(text.matches("isvalid: false").count(), 1);
    assert_eq!(text.matches("isvalid: true").count(), 1, "what follows is printed");
    assert!(faults.contains("damaged at position 0: "), "{faults}");

    for hostile in [&[0; 100][..], &[0xff; 100], &[0; 5], b"no log"] {
        let (_, faults) = dumped(LOG, hostile, "--print-data-log");
        assert!(faults.contains("damaged at position 0: "), "{faults}");
    }
    assert_eq!(dumped(LOG, &[], "").1, "");
    for name in ["1.index", "1.timeindex", "1.txnindex", "1.snapshot", "x.index", "1.txt"] {
        assert_ne!(dumped(name, &[7; 11], "").1, "", "{name}");
    }
}

fn with_prefix(prefix: i16, message: &impl Message, version: i16) -> Vec<u8> {
    [&prefix.to_be_bytes()[..], &message.to_bytes(version).unwrap()].concat()
}

/// The example of KIP-1279, then a key as we write it with fields of our own.
#[test]
fn mirror_states_are_printed_for_both_layouts_of_keys() {
    let fields = MirrorPartitionStateKey {
        mirror_name: "my-mirror".to_owned(),
        ..MirrorPartitionStateKey::default()
    };
    let value = MirrorPartitionStateValue {
        topic_name: "my-topic".to_owned(),
        ..MirrorPartitionStateValue::default()
    };
    let print = |key: &[u8], value: Option<&[u8]>| {
        let (text, _) = dumped(LOG, &batch_at(7, &[(Some(key), value)]), "--mirror-state-decoder");
        record_line(&text).split_once("headerKeys: [] ").unwrap().1.to_owned()
    };
    let named = with_prefix(2, &fields, 0);
    assert_eq!(
        print(&named, Some(&with_prefix(0, &value, 0))),
        r#"key: {"type":"2","data":{"mirrorName":"my-mirror"}} "#.to_owned()
            + r#"payload: {"version":"0","data":{"topicName":"my-topic","partition":0,"state":0}}"#
    );
    let own = with_prefix(2, &MirrorPartitionStateKey { partition: 4, ..fields }, 1);
    let key = r#"key: {"type":"2","data":{"mirrorName":"my-mirror","#.to_owned()
        + r#""topicId":"AAAAAAAAAAAAAAAAAAAAAA","partition":4}} "#;
    assert_eq!(print(&own, None), key.clone() + "payload: <DELETE>");
    let value = MirrorPartitionStateValue {
        state: 2,
        reason: Some(Problem::other("it \"failed\"").encode()),
        transition: 9,
        ..value
    };
    assert_eq!(
        print(&own, Some(&with_prefix(0, &value, 0))),
        key + r#"payload: {"version":"0","data":{"topicName":"my-topic","partition":0,"state":2,"#
            + r#""reasonCode":"other","reason":"it \"failed\"","transition":9}}"#
    );
    let unreadable = print(&[0, 9, 1], None);
    assert_eq!(unreadable, "key: Error at offset 7, skipping. unknown record type 9");
}

#[test]
fn a_producer_reset_shows_its_source() {
    let reset = mirror_pid_reset("MkU3OEVBNTcwNTJENDM2Qk", TimestampMs(1));
    let (text, _) = dumped(LOG, &reset, "--deep-iteration");
    let expected = r#" MirrorPidReset {"version":0,"sourceClusterId":"MkU3OEVBNTcwNTJENDM2Qk"}"#;
    assert!(record_line(&text).ends_with(expected), "{text}");
}

#[test]
fn files_may_come_from_a_shell_glob() {
    let (text, _) = dump_file(Path::new("a.log"), "b.log,c.log --print-data-log");
    assert_eq!(text.matches("Dumping ").count(), 3, "{text}");
}
