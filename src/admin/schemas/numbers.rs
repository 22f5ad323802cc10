//! Keeps the numbers of a record from being rounded on their way from JSON text to the encoders.
//!
//! A [`Value`] holds a number as a double, unless it is an integer of 64 bits.

use serde_json::Value;

/// A double keeps this many significant digits of any number.
pub(crate) const EXACT_DIGITS: usize = 15;
/// From 2^53 on, a double no longer holds every integer.
const EXACT_INTEGER_LIMIT: f64 = 9_007_199_254_740_992.0;
/// The smallest positive double. It fits a float or a double, but no integer or usual decimal.
const ONLY_FLOATING_POINT: f64 = 5e-324;

/// Parses a valid number, boolean or null. Unlike `serde_json`, it finds the nearest double.
pub(crate) fn parse_literal(text: &str) -> Value {
    let value: Value = text.parse().expect("the literal was parsed before");
    let nearest = text.parse::<f64>().ok().filter(|number| value.is_f64() && number.is_finite());
    nearest.map_or(value, Value::from)
}

/// Like [`parse_literal`], but replaces a number that may have been rounded with one that only
/// the types which round anyway accept.
pub(crate) fn probe_literal(text: &str) -> Value {
    let value = parse_literal(text);
    let Some(number) = value.as_f64().filter(|_| value.is_f64()) else { return value };
    let is_exact = match significant_digits(text) {
        0 => true,
        1..=EXACT_DIGITS => number.is_normal() && number.abs() < EXACT_INTEGER_LIMIT,
        _ => false,
    };
    if is_exact { value } else { ONLY_FLOATING_POINT.into() }
}

/// Takes a float or a double. Widening a float itself would turn 0.1 into 0.10000000149011612.
pub(crate) fn floating_point(number: &impl ToString) -> Value {
    match number.to_string().parse().unwrap_or(f64::NAN) {
        f64::INFINITY => "Infinity".into(),
        f64::NEG_INFINITY => "-Infinity".into(),
        number if number.is_nan() => "NaN".into(),
        number => number.into(),
    }
}

pub(crate) fn significant_digits(number: &str) -> usize {
    let mantissa = number.split(['e', 'E']).next().unwrap_or(number);
    mantissa.trim_matches(['-', '0', '.']).bytes().filter(u8::is_ascii_digit).count()
}

#[cfg(test)]
mod tests {
    use crate::Format;
    use crate::testing::{assert_error, parse};

    #[test]
    fn number_that_would_be_rounded_must_be_quoted() {
        let decimal = "{'type':'bytes','logicalType':'decimal','precision':38,'scale':20}";
        let decimal = parse(Format::Avro, decimal, &[]).unwrap();
        for number in ["1234567890123456.78", "0.10000000000000000001"] {
            assert_error(decimal.encode_text(1, None, number), "in quotes");
            decimal.encode_text(1, None, &format!("\"{number}\"")).unwrap();
        }
        for number in ["0.0", "-1234567890123.4500", "123456789012345678"] {
            let quoted = decimal.encode_text(1, None, &format!("\"{number}\"")).unwrap();
            assert_eq!(decimal.encode_text(1, None, number), Ok(quoted));
        }
        let message = "syntax = 'proto3'; message M { int64 a = 1; double b = 2; float c = 3; }";
        let message = parse(Format::Protobuf, message, &[]).unwrap();
        for number in ["9007199254740993.0", "-9223372036854775809", "1.23456789012345e18"] {
            let text = format!(r#"{{"a":{number}}}"#);
            assert_error(message.encode_text(1, None, &text), "in quotes");
        }
        let text = r#"{"a":9007199254740993,"b":0.30000000000000004,"c":0.30000000000000004}"#;
        message.encode_text(1, None, text).unwrap();
    }

    #[test]
    fn double_keeps_all_of_its_digits() {
        let schema = parse(Format::Avro, "'double'", &[]).unwrap();
        for number in (1..1000).map(|index| f64::from(index).sqrt()).chain([f64::MAX]) {
            let record = schema.encode_text(1, None, &format!("{number:e}")).unwrap();
            assert_eq!(record[5..], number.to_le_bytes());
        }
    }

    #[test]
    fn json_record_keeps_its_numbers_as_written() {
        let schema = parse(Format::Json, "{'items':{'type':'number'}}", &[]).unwrap();
        let record = schema.encode_text(1, None, "[123456789012345678901, 1.10]").unwrap();
        assert_eq!(&record[5..], b"[123456789012345678901,1.10]");
        assert_error(schema.encode_text(1, None, "[true]"), "want number");
    }
}
