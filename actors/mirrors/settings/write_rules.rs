//! Compares the topic settings that decide which writes a source and this cluster accept.

use raft::ExplicitSettings;

const TIMESTAMP_LIMITS: [&str; 2] =
    ["message.timestamp.after.max.ms", "message.timestamp.before.max.ms"];

/// Before Kafka 3.6, this was the only limit on timestamps. Until 4.0, it was the fallback for the
/// two newer limits.
pub const OLD_TIMESTAMP_LIMIT: &str = "message.timestamp.difference.max.ms";

const DECOMPRESSED_LIMIT: &str = "max.decompressed.message.bytes";

/// Adds the limits that are in force at an older source, under the names that Heliograph uses.
pub fn add_implied_limits(effective: &mut ExplicitSettings, explicit: &ExplicitSettings) {
    if let Some(old_limit) = effective.get(OLD_TIMESTAMP_LIMIT).cloned() {
        for key in TIMESTAMP_LIMITS {
            if !explicit.contains_key(key) && limit(effective, key) == i64::MAX {
                effective.insert(key.to_owned(), old_limit.clone());
            }
        }
    }
    // A source without this setting has no limit, which matches our default: the highest value.
    let definition = config::topic_keys().iter().find(|key| key.name == DECOMPRESSED_LIMIT);
    if let Some(highest) = definition.and_then(|key| key.default) {
        effective.entry(DECOMPRESSED_LIMIT.to_owned()).or_insert_with(|| highest.to_owned());
    }
}

/// Whether the local value of `key` can make this cluster refuse a write that the source accepts.
/// Both maps must hold all settings in force, including defaults.
pub fn refuses_more(key: &str, local: &ExplicitSettings, source: &ExplicitSettings) -> bool {
    let Some(local_value) = local.get(key) else {
        return false;
    };
    let Some(source_value) = source.get(key) else {
        return false;
    };
    let is_lower = || limit(local, key) < limit(source, key);
    match key {
        // Compacted topics refuse records without a key.
        "cleanup.policy" => local_value.contains("compact") && !source_value.contains("compact"),
        // A batch that is recompressed may grow, and is checked against the size limit again.
        "compression.type" => local_value != source_value && local_value != "producer",
        "max.message.bytes" | DECOMPRESSED_LIMIT => is_lower(),
        // A batch has to fit into one segment.
        "segment.bytes" => is_lower() && limit(local, key) < limit(source, "max.message.bytes"),
        "message.timestamp.type" => {
            checks_timestamps(local)
                && !checks_timestamps(source)
                && TIMESTAMP_LIMITS.iter().any(|key| limit(local, key) < i64::MAX)
        }
        _ => TIMESTAMP_LIMITS.contains(&key) && checks_timestamps(local) && is_lower(),
    }
}

fn checks_timestamps(settings: &ExplicitSettings) -> bool {
    settings.get("message.timestamp.type").is_none_or(|value| value != "LogAppendTime")
}

/// The value of a numeric setting. One that is missing or invalid counts as unlimited.
fn limit(settings: &ExplicitSettings, key: &str) -> i64 {
    settings.get(key).and_then(|value| value.trim().parse().ok()).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    const AFTER: &str = TIMESTAMP_LIMITS[0];

    fn settings(pairs: &[(&str, &str)]) -> ExplicitSettings {
        pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
    }

    #[test]
    fn local_setting_refuses_more_writes_only_if_stricter_than_the_source() {
        for (key, strict, lenient) in [
            ("cleanup.policy", "compact,delete", "delete"),
            ("compression.type", "uncompressed", "producer"),
            ("max.message.bytes", "900", "1000"),
            ("segment.bytes", "1000000", "9000000"),
            ("message.timestamp.type", "CreateTime", "LogAppendTime"),
            (AFTER, "900", "1000"),
        ] {
            let with =
                |value| settings(&[("max.message.bytes", "2000000"), (AFTER, "5"), (key, value)]);
            assert!(refuses_more(key, &with(strict), &with(lenient)), "{key}");
            assert!(!refuses_more(key, &with(lenient), &with(strict)), "{key}");
        }
    }

    #[test]
    fn old_timestamp_limit_is_the_fallback_for_unset_limits() {
        let mut effective = settings(&[(OLD_TIMESTAMP_LIMIT, "7"), (AFTER, "5")]);
        add_implied_limits(&mut effective, &settings(&[]));
        assert_eq!(TIMESTAMP_LIMITS.map(|key| limit(&effective, key)), [5, 7]);
    }
}
