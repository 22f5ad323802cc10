//! The quirks of the input: ways in which a record can differ from the usual ones, and still be
//! one that any producer may write. Those of one family share a scenario.

use std::time::Duration;

use protocol::compression::Compression;

/// How many records have a quirk. At least two of them have the same generated key.
pub const QUIRK_RECORDS: usize = 3;

/// How far a producer's clock is ahead. The test waits for as long, because a watermark in the
/// future would make an application drop the records of all later scenarios.
const CLOCK_SKEW: Duration = Duration::from_secs(2);

const ONE_MINUTE: Duration = Duration::from_secs(60);
const OVER_A_YEAR: Duration = Duration::from_secs(400 * 24 * 60 * 60);

const KEY_CURE: &str = "Handle a record whose key is null or empty, or send it to a topic for \
                        dead letters.";
const HEADER_CURE: &str = "Read only the headers that you need. A header's value can be null or \
                           binary, and its name can repeat.";
const CODEC_CURE: &str = "Install your client library's support for that codec. Each producer \
                          chooses its own, unless the topic sets compression.type.";

#[derive(Debug)]
pub struct Quirk {
    /// Identifies it in the events of a run.
    pub name: &'static str,
    pub family: Family,
    /// What follows the word "records".
    pub description: &'static str,
    pub change: Change,
    pub cure: &'static str,
}

/// A user who accepts a finding for one family still has the others tested.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Family {
    Transactions,
    Keys,
    Contents,
    Codecs,
    Timestamps,
}

/// How its records differ from their sample.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Change {
    /// The rest of the round's input is written in transactions, so it always ends with a marker.
    Transactional,
    Key(Option<&'static [u8]>),
    /// They have the key of an earlier record, but are in another partition.
    MovedKey,
    Headers(&'static [(&'static str, Option<&'static [u8]>)]),
    /// This text is inserted so often behind the opening brace of a JSON object.
    Insertion(&'static str, usize),
    /// Each is written twice.
    Repetition,
    Compression(Compression),
    /// All have one timestamp, which is so far behind the clock.
    Behind(Duration),
    Ahead(Duration),
}

/// Those of a family are tried in this order.
pub const ALL: &[Quirk] = &[
    Quirk {
        name: "committed",
        family: Family::Transactions,
        description: "in committed transactions, each of which ends with a marker",
        change: Change::Transactional,
        cure: "Do not wait for a record at a certain offset. The marker of a transaction has an \
               offset too, and can be the last one in its partition.",
    },
    Quirk {
        name: "no-key",
        family: Family::Keys,
        description: "without a key",
        change: Change::Key(None),
        cure: KEY_CURE,
    },
    Quirk {
        name: "empty-key",
        family: Family::Keys,
        description: "with an empty key",
        change: Change::Key(Some(b"")),
        cure: KEY_CURE,
    },
    Quirk {
        name: "moved-key",
        family: Family::Keys,
        description: "whose key was in another partition before",
        change: Change::MovedKey,
        cure: "Compare offsets only within one partition. A key moves when its topic grows, or \
               when a producer has another partitioner.",
    },
    Quirk {
        name: "equal-timestamps",
        family: Family::Contents,
        description: "that all have the same timestamp",
        change: Change::Behind(Duration::ZERO),
        cure: "Do not identify or order records by their timestamps. Use an id of their own.",
    },
    Quirk {
        name: "null-header",
        family: Family::Contents,
        description: "with a header whose value is null",
        change: Change::Headers(&[("x-note", None)]),
        cure: HEADER_CURE,
    },
    Quirk {
        name: "binary-header",
        family: Family::Contents,
        description: "with a header whose value is not text",
        change: Change::Headers(&[("x-trace", Some(b"\x00\xff\xfe\x80"))]),
        cure: HEADER_CURE,
    },
    Quirk {
        name: "repeated-header",
        family: Family::Contents,
        description: "with two headers of the same name",
        change: Change::Headers(&[("x-via", Some(b"first")), ("x-via", Some(b"second"))]),
        cure: HEADER_CURE,
    },
    Quirk {
        name: "unknown-field",
        family: Family::Contents,
        description: "with a further field in their JSON",
        change: Change::Insertion(r#""added_later":{"tags":[]},"#, 1),
        cure: "Ignore the fields that you do not know, so that a producer can add one.",
    },
    Quirk {
        name: "large-value",
        family: Family::Contents,
        description: "whose JSON is padded to 300 kB",
        change: Change::Insertion(" ", 300_000),
        cure: "Allow for records of up to the topic's max.message.bytes, or send those that are \
               too large to a topic for dead letters.",
    },
    Quirk {
        name: "written-twice",
        family: Family::Contents,
        description: "that their producer has written twice",
        change: Change::Repetition,
        cure: "Expect the same id at another offset. Treat a conflict with a stored result as \
               success.",
    },
    Quirk {
        name: "gzip",
        family: Family::Codecs,
        description: "compressed with gzip",
        change: Change::Compression(Compression::Gzip),
        cure: CODEC_CURE,
    },
    Quirk {
        name: "snappy",
        family: Family::Codecs,
        description: "compressed with Snappy",
        change: Change::Compression(Compression::Snappy),
        cure: CODEC_CURE,
    },
    Quirk {
        name: "lz4",
        family: Family::Codecs,
        description: "compressed with LZ4",
        change: Change::Compression(Compression::Lz4),
        cure: CODEC_CURE,
    },
    Quirk {
        name: "zstd",
        family: Family::Codecs,
        description: "compressed with Zstandard",
        change: Change::Compression(Compression::Zstd),
        cure: CODEC_CURE,
    },
    Quirk {
        name: "old",
        family: Family::Timestamps,
        description: "whose timestamps are 400 days old",
        change: Change::Behind(OVER_A_YEAR),
        cure: "Process a record whatever its age, or send it to a topic for dead letters, and \
               resume by offset instead of by time. An outage, a replay or a mirror delivers old \
               records.",
    },
    Quirk {
        name: "earlier",
        family: Family::Timestamps,
        description: "whose timestamps are a minute before those of their predecessors",
        change: Change::Behind(ONE_MINUTE),
        cure: "Order records by their offsets, or by a version of their own. Timestamps come \
               from the clocks of producers, and can go back.",
    },
    Quirk {
        name: "future",
        family: Family::Timestamps,
        description: "whose timestamps are two seconds in the future",
        change: Change::Ahead(CLOCK_SKEW),
        cure: "Allow for a producer whose clock is ahead: a record's age can be negative, and \
               the next record can have an earlier timestamp.",
    },
];

pub fn named(name: &str) -> Option<&'static Quirk> {
    ALL.iter().find(|quirk| quirk.name == name)
}
