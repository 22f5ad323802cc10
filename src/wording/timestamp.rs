//! Formats a record's timestamp as ISO 8601 in UTC.

use chrono::{DateTime, SecondsFormat};

/// `2026-12-23T21:04:05Z`, or the bare number if it is no date: producers may send anything.
pub fn utc(timestamp_ms: i64) -> String {
    match DateTime::from_timestamp_millis(timestamp_ms) {
        Some(date) if timestamp_ms >= 0 => date.to_rfc3339_opts(SecondsFormat::Secs, true),
        _ => timestamp_ms.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timestamp_in_range_is_formatted_as_a_date() {
        assert_eq!(utc(1_798_059_845_999), "2026-12-23T21:04:05Z");
        assert_eq!(utc(i64::MAX), i64::MAX.to_string());
        assert_eq!(utc(-1), "-1");
    }
}
