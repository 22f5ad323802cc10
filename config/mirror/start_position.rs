//! Where the copy of a new topic begins: `mirror.start.position`, and the tools' `--from`.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use chrono::{DateTime, SecondsFormat, Utc};

/// Where the copy of a new topic begins.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum StartPosition {
    /// At the source's log start.
    #[default]
    Earliest,
    /// At the source's last stable offset.
    Latest,
    /// At the first record that is at most this old.
    Age(Duration),
    /// At the first record whose timestamp is this time or later.
    Time(DateTime<Utc>),
}

/// Why a text is not a [`StartPosition`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StartPositionError {
    /// The text is probably meant as an offset.
    #[error("offsets are not supported: write earliest to copy everything")]
    Offset,
    /// The text has none of the supported forms.
    #[error(
        "write earliest, latest, a duration such as 1h, or a time such as 2026-12-23T21:00:00Z"
    )]
    Malformed,
}

impl StartPosition {
    /// The timestamp to look up for an age or a time. It is never negative, because negative
    /// timestamps have special meanings in ListOffsets.
    pub fn timestamp_ms(self, now_ms: i64) -> Option<i64> {
        match self {
            Self::Earliest | Self::Latest => None,
            Self::Age(age) => {
                Some(i64::try_from(age.as_millis()).map_or(0, |age| (now_ms - age).max(0)))
            }
            Self::Time(time) => Some(time.timestamp_millis().max(0)),
        }
    }
}

impl FromStr for StartPosition {
    type Err = StartPositionError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text.trim() {
            "earliest" => Ok(Self::Earliest),
            "latest" => Ok(Self::Latest),
            // This would parse as the age 0, which skips all records.
            "0" => Err(StartPositionError::Offset),
            text => parse_time(text)
                .map(Self::Time)
                .or_else(|| humantime::parse_duration(text).ok().map(Self::Age))
                .ok_or(StartPositionError::Malformed),
        }
    }
}

/// Parses an RFC 3339 time. The time zone defaults to UTC, and the time of day to midnight.
fn parse_time(text: &str) -> Option<DateTime<Utc>> {
    let default_suffixes = ["", "Z", "T00:00:00Z"];
    default_suffixes
        .iter()
        .find_map(|suffix| DateTime::parse_from_rfc3339(&format!("{text}{suffix}")).ok())
        .map(DateTime::from)
}

impl fmt::Display for StartPosition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Earliest => f.write_str("earliest"),
            Self::Latest => f.write_str("latest"),
            Self::Age(age) => humantime::format_duration(*age).fmt(f),
            Self::Time(time) => f.write_str(&time.to_rfc3339_opts(SecondsFormat::AutoSi, true)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn start_position_parses_to_its_timestamp_and_round_trips_through_display() {
        for (text, expected) in [
            ("earliest", None),
            ("latest", None),
            ("1m 30s", Some(10_000)),
            ("90years", Some(0)),
            ("1970-01-02", Some(86_400_000)),
            ("1970-01-01T00:00:01.5", Some(1_500)),
            ("1970-01-01T02:00:07+02:00", Some(7_000)),
            ("1969-12-31T23:59:59.999Z", Some(0)),
        ] {
            let position: StartPosition = text.parse().unwrap();
            assert_eq!(position.timestamp_ms(100_000), expected, "{text}");
            assert_eq!(position.to_string().parse(), Ok(position));
        }
        for text in ["", "0", "500", "-1h", "yesterday"] {
            assert!(text.parse::<StartPosition>().is_err(), "{text}");
        }
    }
}
