//! Makes the event in a request older. Unlike a record, a request has no timestamp of its own, so
//! this changes the times in its text.

use std::sync::LazyLock;
use std::time::Duration;

use regex::{Captures, Regex};

/// A date with a time of day counts anywhere. A bare date, or the seconds since 1970 with any
/// digits of a finer unit, count only after a name that suggests a time.
static TIME: LazyLock<Regex> = LazyLock::new(|| {
    let pattern = r#"(?x)
        (?<name> (?: (?i: time|date|stamp|created|occurred ) \w* | (?i: \bts|_ts|_at ) | [a-z]At )
                 ["']? \s* [:=] \s* ["']? )?
        (?: (?<date> \d{4}-\d\d-\d\d ) (?<clock> [T\ ] \d\d:\d\d )?
          | \b (?<seconds> [12]\d{9} ) (?<finer> (?:\d{3}){0,3} ) \b )"#;
    Regex::new(pattern).expect("it is valid")
});

/// The text with all its times moved back by whole minutes. `None` if it has no time.
pub fn older(text: &str, age: Duration) -> Option<String> {
    let mut has_time = false;
    let changed = TIME.replace_all(text, |found: &Captures<'_>| {
        let moved = moved_back(found, age).inspect(|_| has_time = true);
        moved.unwrap_or_else(|| found[0].to_owned())
    });
    has_time.then(|| changed.into_owned())
}

fn moved_back(found: &Captures<'_>, age: Duration) -> Option<String> {
    let group = |name: &str| found.name(name).map(|part| part.as_str());
    let name = group("name");
    if let Some(seconds) = group("seconds") {
        let seconds = seconds.parse::<u64>().ok()?.checked_sub(age.as_secs())?;
        return Some(format!("{}{seconds}{}", name?, group("finer")?));
    }
    let (separator, clock) = group("clock").map_or(("", "00:00"), |clock| clock.split_at(1));
    let time = humantime::parse_rfc3339(&format!("{}T{clock}:00Z", group("date")?)).ok()?;
    let time = time.checked_sub(age).filter(|time| *time >= std::time::UNIX_EPOCH)?;
    let text = humantime::format_rfc3339_seconds(time).to_string();
    let (date, clock) = text.split_once('T')?;
    Some(match separator {
        "" => format!("{}{date}", name?),
        _ => format!("{}{date}{separator}{}", name.unwrap_or_default(), &clock[.."00:00".len()]),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY_AND_MINUTE: Duration = Duration::from_secs(24 * 60 * 60 + 60);

    #[test]
    fn each_time_keeps_its_form() {
        for (text, expected) in [
            (r#"{"x": "2026-03-01T00:00:07.5+02:00"}"#, r#"{"x": "2026-02-27T23:59:07.5+02:00"}"#),
            ("placed 2026-03-05 12:30:00", "placed 2026-03-04 12:29:00"),
            (r#"{"due_date":"2026-03-05"}"#, r#"{"due_date":"2026-03-03"}"#),
            (r#"{"ts": 1700086460.25}"#, r#"{"ts": 1700000000.25}"#),
            (r#"{"sentAt": "1700086460123"}"#, r#"{"sentAt": "1700000000123"}"#),
            ("sum=1700086460&time_us=1700086460123456", "sum=1700086460&time_us=1700000000123456"),
        ] {
            assert_eq!(older(text, DAY_AND_MINUTE).as_deref(), Some(expected));
        }
    }

    #[test]
    fn other_numbers_and_dates_are_no_times() {
        let text = r#"{"cents": 1700086460, "version": "2026-03-05", "date": "1970-01-01"}"#;
        assert_eq!(older(text, DAY_AND_MINUTE), None);
    }
}
