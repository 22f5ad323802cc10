//! Parses the values of `--to-datetime` and `--by-duration`.

use anyhow::{Context, Result};
use chrono::{DateTime, NaiveDateTime};

const DATETIME: &str = "%Y-%m-%dT%H:%M:%S%.f";

/// Milliseconds since 1970, from `2026-12-23T21:04:05.000`. Without a zone it is UTC.
pub fn datetime_ms(text: &str) -> Result<i64> {
    let zoned =
        DateTime::parse_from_str(text, &format!("{DATETIME}%#z")).map(|time| time.to_utc());
    let parsed = zoned
        .or_else(|_| NaiveDateTime::parse_from_str(text, DATETIME).map(|time| time.and_utc()));
    let millis = parsed.ok().map(|time| time.timestamp_millis());
    // Negative timestamps have other meanings in ListOffsets.
    millis.map(|millis| millis.max(0)).with_context(|| {
        format!("--to-datetime {text} is not a time such as 2026-12-23T21:04:05.000")
    })
}

/// Milliseconds, from a duration of ISO 8601 such as `P1DT2H3M4.5S`.
pub fn duration_ms(text: &str) -> Result<i64> {
    parse_duration_ms(text)
        .with_context(|| format!("--by-duration {text} is not a duration such as PT1H30M or P2D"))
}

fn parse_duration_ms(text: &str) -> Option<i64> {
    let upper = text.to_ascii_uppercase();
    let rest = upper.strip_prefix('P').filter(|rest| rest.ends_with(['D', 'H', 'M', 'S']))?;
    let (days, time) = rest.split_once('T').unwrap_or((rest, ""));
    let time = sum(time, &[('H', 3_600_000), ('M', 60_000), ('S', 1_000)])?;
    sum(days, &[('D', 86_400_000)])?.checked_add(time)
}

/// Adds up numbers that are each followed by one of the units, in their order.
fn sum(mut text: &str, units: &[(char, i64)]) -> Option<i64> {
    let mut total: i64 = 0;
    for &(letter, unit_ms) in units {
        let Some((number, rest)) = text.split_once(letter) else { continue };
        let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
        let thousandths: u16 = format!("{fraction:0<3.3}").parse().ok()?;
        total += i64::from(whole.parse::<u32>().ok()?) * unit_ms;
        total += i64::from(thousandths) * unit_ms / 1000;
        text = rest;
    }
    text.is_empty().then_some(total)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_datetime_is_in_utc_unless_it_has_a_zone() {
        for text in ["21:04:05.999", "21:04:05.999Z", "22:04:05.999+01:00", "19:04:05.999-02"] {
            assert_eq!(datetime_ms(&format!("2026-12-23T{text}")).unwrap(), 1_798_059_845_999);
        }
        assert_eq!(datetime_ms("1960-01-01T00:00:00").unwrap(), 0);
        assert!(datetime_ms("2026-12-23").is_err());
    }

    #[test]
    fn a_duration_has_days_hours_minutes_and_seconds() {
        assert_eq!(duration_ms("P1DT2H3M4.5S").unwrap(), 93_784_500);
        assert_eq!(duration_ms("pt10m").unwrap(), 600_000);
        for text in ["", "P", "PT", "P1M", "PT1S1H", "PT-1H", "1h", "P99999999999D"] {
            assert!(duration_ms(text).is_err(), "{text}");
        }
    }
}
