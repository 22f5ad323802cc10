//! The names of the directories of logs: `<topic>-<partition>`, as in Kafka. A file system that
//! ignores case, as on macOS, has room for only one of `Foo-0` and `foo-0`: the log that is
//! created later gets `foo~1-0`. No topic has a `~` in its name.

use std::io;
use std::path::Path;

use protocol::ids::{PartitionIndex, TopicName};

use crate::disk::{DirectoryEntry, Disk};
use crate::log_id::LogId;

/// The name for the directory of a new log in `parent`.
pub(crate) fn for_new_log(disk: &Disk, parent: &Path, log: &LogId) -> io::Result<String> {
    let usual = log.directory_name();
    if !disk.exists(&parent.join(&usual))? {
        return Ok(usual);
    }
    Ok(first_free(log, &disk.list(parent)?))
}

/// The first name that is not another log's in a different case. An exact match is what remains of
/// a failed attempt to create this log.
fn first_free(log: &LogId, entries: &[DirectoryEntry]) -> String {
    let is_free = |name: &String| {
        let dirs = || entries.iter().filter(|entry| entry.is_dir).map(|entry| &entry.name);
        dirs().any(|dir| dir == name) || !dirs().any(|dir| dir.eq_ignore_ascii_case(name))
    };
    let numbered = (1..=entries.len()).map(|n| format!("{}~{n}-{}", log.topic, log.partition));
    let mut names = std::iter::once(log.directory_name()).chain(numbered);
    names.find(is_free).expect("there are more names than entries")
}

/// The log that a directory holds; `None` if it is not a log's.
pub(crate) fn parse(name: &str) -> Option<(TopicName, PartitionIndex)> {
    let (topic, digits) = name.rsplit_once('-')?;
    let topic = match topic.split_once('~') {
        Some((topic, number)) if is_number(number) => topic,
        Some(_) | None => topic,
    };
    if topic.is_empty() || !is_number(digits) {
        return None;
    }
    Some((TopicName::from(topic), PartitionIndex(digits.parse().ok()?)))
}

fn is_number(text: &str) -> bool {
    let is_canonical = text == "0" || !(text.is_empty() || text.starts_with('0'));
    is_canonical && text.bytes().all(|byte| byte.is_ascii_digit())
}

#[cfg(test)]
mod tests {
    use protocol::ids::TopicId;

    use super::*;

    #[test]
    fn only_log_directories_are_taken_for_logs() {
        for name in ["a-b-12", "a-b~3-12"] {
            assert_eq!(parse(name), Some((TopicName::from("a-b"), PartitionIndex(12))));
        }
        for name in ["a", "a-", "-1", "~1-1", "a-01", "a-x", "a-0.3-delete", "lost+found"] {
            assert_eq!(parse(name), None, "{name}");
        }
    }

    #[test]
    fn name_is_numbered_while_another_case_of_it_exists() {
        let topic = TopicName::from("foo");
        let partition = PartitionIndex(0);
        let log = LogId { topic, topic_id: TopicId::ZERO, partition, incarnation: None };
        let beside = |names: &[&str]| {
            let entry = |name: &&str| DirectoryEntry { name: (*name).to_owned(), is_dir: true };
            first_free(&log, &names.iter().map(entry).collect::<Vec<_>>())
        };
        assert_eq!(beside(&["Foo-1"]), "foo-0");
        assert_eq!(beside(&["Foo-0", "foo-0"]), "foo-0");
        assert_eq!(beside(&["Foo-0"]), "foo~1-0");
        assert_eq!(beside(&["Foo-0", "FOO~1-0"]), "foo~2-0");
    }
}
