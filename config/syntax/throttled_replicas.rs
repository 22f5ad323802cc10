//! Parses the setting that lists a topic's throttled replicas. The rate is a broker setting.

use std::collections::BTreeSet;

/// Replicas of one topic.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ThrottledReplicas {
    /// Every replica.
    All,
    /// These pairs of a partition and a broker.
    Listed(BTreeSet<(i32, i32)>),
}

impl Default for ThrottledReplicas {
    fn default() -> ThrottledReplicas {
        ThrottledReplicas::Listed(BTreeSet::new())
    }
}

impl ThrottledReplicas {
    /// Reads `*` alone, or `partition:broker` pairs.
    pub(crate) fn parse(entries: &[String]) -> Result<ThrottledReplicas, String> {
        if let [all] = entries
            && all == "*"
        {
            return Ok(ThrottledReplicas::All);
        }
        let pairs: Option<BTreeSet<(i32, i32)>> =
            entries.iter().map(|entry| parse_pair(entry)).collect();
        pairs
            .map(ThrottledReplicas::Listed)
            .ok_or_else(|| "it must be * or a list of partition:broker pairs".to_owned())
    }

    /// Whether a partition's replica on a broker is throttled.
    pub fn contains(&self, partition: i32, broker: i32) -> bool {
        match self {
            ThrottledReplicas::All => true,
            ThrottledReplicas::Listed(pairs) => pairs.contains(&(partition, broker)),
        }
    }
}

/// Parses `partition:broker`.
fn parse_pair(entry: &str) -> Option<(i32, i32)> {
    let (partition, broker) = entry.split_once(':')?;
    Some((parse_id(partition)?, parse_id(broker)?))
}

/// Parses a number without a sign.
fn parse_id(text: &str) -> Option<i32> {
    if !text.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    text.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::schema::split_list;

    #[test]
    fn pair_matches_one_replica_and_wildcard_matches_all() {
        let read = |raw: &str| ThrottledReplicas::parse(&split_list(raw));
        let listed = read("0:4, 1:5").unwrap();
        assert!(listed.contains(0, 4) && listed.contains(1, 5));
        assert!(!listed.contains(0, 5) && !listed.contains(4, 0));
        assert!(read("*").unwrap().contains(7, 1));
        assert_eq!(read("").unwrap(), ThrottledReplicas::default());
        for wrong in ["*,0:1", "0", "0:1:2", "a:1", "0:-1", "+0:1", "0:99999999999", ":"] {
            assert!(read(wrong).is_err(), "{wrong}");
        }
    }
}
