//! Converts the values of Avro's logical types to and from readable text.

use apache_avro::schema::DecimalSchema;
use apache_avro::{BigDecimal, Decimal, Schema};
use chrono::{DateTime, NaiveDate, NaiveDateTime, NaiveTime};
use serde_json::Value;

use crate::document::SchemaDocument;

const ATTRIBUTES: [&str; 3] = ["logicalType", "precision", "scale"];
/// Limits decimals, because converting their digits takes quadratic time.
const MAX_DIGITS: u16 = 1000;
const MILLISECOND_NS: i128 = 1_000_000;
const MICROSECOND_NS: i128 = 1_000;
const SECOND_NS: i128 = 1_000_000_000;
const DAY_NS: i128 = 86_400 * SECOND_NS;

/// A date, a time or a timestamp, which is stored as a number of units since 1970 or midnight.
pub(super) struct Temporal {
    notation: Notation,
    unit_ns: i128,
}

enum Notation {
    Date,
    Time,
    Utc,
    Local,
}

impl Temporal {
    #[expect(clippy::wildcard_enum_match_arm, reason = "other types hold no time")]
    pub fn of(schema: &Schema) -> Option<Self> {
        let (notation, unit_ns) = match schema {
            Schema::Date => (Notation::Date, DAY_NS),
            Schema::TimeMillis => (Notation::Time, MILLISECOND_NS),
            Schema::TimeMicros => (Notation::Time, MICROSECOND_NS),
            Schema::TimestampMillis => (Notation::Utc, MILLISECOND_NS),
            Schema::TimestampMicros => (Notation::Utc, MICROSECOND_NS),
            Schema::TimestampNanos => (Notation::Utc, 1),
            Schema::LocalTimestampMillis => (Notation::Local, MILLISECOND_NS),
            Schema::LocalTimestampMicros => (Notation::Local, MICROSECOND_NS),
            Schema::LocalTimestampNanos => (Notation::Local, 1),
            _ => return None,
        };
        Some(Self { notation, unit_ns })
    }

    pub fn example(&self) -> &'static str {
        match self.notation {
            Notation::Date => "a date such as \"2025-01-31\"",
            Notation::Time => "a time such as \"14:30:00.250\"",
            Notation::Utc => "a timestamp such as \"2025-01-31T14:30:00.250Z\"",
            Notation::Local => "a local timestamp such as \"2025-01-31T14:30:00.250\"",
        }
    }

    /// Refuses a text that is more precise than the unit.
    pub fn parse(&self, text: &str) -> Option<i64> {
        let epoch = DateTime::UNIX_EPOCH.naive_utc();
        let elapsed = match self.notation {
            Notation::Date => text.parse::<NaiveDate>().ok()? - epoch.date(),
            Notation::Time => text.parse::<NaiveTime>().ok()? - epoch.time(),
            Notation::Utc => DateTime::parse_from_rfc3339(text).ok()?.naive_utc() - epoch,
            Notation::Local => text.parse::<NaiveDateTime>().ok()? - epoch,
        };
        let ns =
            i128::from(elapsed.num_seconds()) * SECOND_NS + i128::from(elapsed.subsec_nanos());
        i64::try_from(ns / self.unit_ns).ok().filter(|_| ns % self.unit_ns == 0)
    }

    /// Returns nothing for a number that the notation cannot express, such as the 25th hour.
    pub fn format(&self, units: i64) -> Option<String> {
        let ns = i128::from(units) * self.unit_ns;
        let seconds = ns.div_euclid(SECOND_NS).try_into().ok()?;
        let time = DateTime::from_timestamp(seconds, ns.rem_euclid(SECOND_NS).try_into().ok()?)?;
        let pattern = match self.notation {
            Notation::Date => "%F",
            Notation::Time => "%T%.f",
            Notation::Utc => "%FT%T%.fZ",
            Notation::Local => "%FT%T%.f",
        };
        Some(time.format(pattern).to_string()).filter(|text| self.parse(text) == Some(units))
    }
}

/// Copies a logical type to the layout.
pub(super) fn annotate(mut layout: Value, source: &SchemaDocument) -> Value {
    let is_copied = match source.get_str("logicalType") {
        None => false,
        // Java writes any string as a UUID, and the library would refuse such a record.
        Some("uuid") => layout["type"] == "fixed",
        Some(_) => true,
    };
    if is_copied {
        for key in ATTRIBUTES {
            if let Some(value) = source.get(key) {
                layout[key] = value.to_value();
            }
        }
    }
    layout
}

/// Removes the logical types whose values are to be treated as their base types'.
pub(super) fn remove_unconverted(layout: &mut Value) {
    let is_small = |key: &str| layout[key].as_u64() <= Some(MAX_DIGITS.into());
    let is_converted = match layout["logicalType"].as_str() {
        Some("big-decimal" | "duration") => false,
        Some("decimal") => is_small("precision") && is_small("size"),
        Some(_) | None => true,
    };
    if let Value::Object(entries) = layout {
        entries.retain(|key, _| is_converted || !ATTRIBUTES.contains(&key.as_str()));
        for value in entries.values_mut() {
            remove_unconverted(value);
        }
    } else if let Value::Array(items) = layout {
        for item in items {
            remove_unconverted(item);
        }
    }
}

/// Returns the unscaled number in two's complement, if it fits without rounding.
pub(super) fn parse_decimal(
    text: &str,
    schema: &DecimalSchema,
    size: Option<usize>,
) -> Option<Vec<u8>> {
    if text.len() > 2 * usize::from(MAX_DIGITS) {
        return None;
    }
    let number: BigDecimal = text.parse().ok()?;
    if number.fractional_digit_count().unsigned_abs() > u64::from(MAX_DIGITS) {
        return None;
    }
    let scaled = number.with_scale(schema.scale.try_into().ok()?);
    if scaled != number || usize::try_from(scaled.digits()).ok()? > schema.precision.get() {
        return None;
    }
    let bytes = scaled.into_bigint_and_exponent().0.to_signed_bytes_be();
    let sign = if *bytes.first()? < 0x80 { 0 } else { 0xff };
    let padding = size.unwrap_or(bytes.len()).checked_sub(bytes.len())?;
    Some([vec![sign; padding], bytes].concat())
}

pub(super) fn format_decimal(unscaled: &Decimal, schema: &DecimalSchema) -> Option<String> {
    let number = BigDecimal::new(unscaled.clone().into(), schema.scale.try_into().ok()?);
    let bits = number.as_bigint_and_scale().0.bits();
    (bits <= 4 * u64::from(MAX_DIGITS)).then(|| number.to_plain_string())
}
