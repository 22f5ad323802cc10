//! Formats a record's timestamp as ISO 8601 in UTC.

use chrono::{DateTime, SecondsFormat};

/// `2026-12-23T21:04:05Z`, or the bare number if it is no date: producers may send anything.
pub fn utc(timestamp_ms: i64) -> String {
    match DateTime::from_timestamp_millis(timestamp_ms) {
        Some(date) if timestamp_ms >= 0 => date.to_rfc3339_opts(SecondsFormat::Secs, true),
        _ => timestamp_ms.to_string(),
    }
}

/// `21:04:05.999Z`, to compare with the lines of a log; the bare number if it is no date.
pub fn utc_time_of_day(timestamp_ms: i64) -> String {
    let date = DateTime::from_timestamp_millis(timestamp_ms);
    let text = date.map(|date| date.to_rfc3339_opts(SecondsFormat::Millis, true));
    let time = text.as_deref().and_then(|text| text.split_once('T'));
    time.map_or_else(|| timestamp_ms.to_string(), |(_, time)| time.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timestamp_in_range_is_formatted_as_a_date() {
        assert_eq!(utc(1_798_059_845_999), "2026-12-23T21:04:05Z");
        assert_eq!(utc(i64::MAX), i64::MAX.to_string());
        assert_eq!(utc(-1), "-1");
        assert_eq!(utc_time_of_day(1_798_059_845_000), "21:04:05.000Z");
    }
}
