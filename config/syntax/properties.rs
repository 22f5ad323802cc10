//! Parses Java properties text, the format of Kafka's settings files: `key=value` lines with
//! comments, continuation lines and escapes.
//!
//! It reads what `java.util.Properties` reads, but refuses the pieces of a secret that has spilled
//! into further lines, and a secret that a stray backslash joins with another value. The crate
//! `java-properties` cannot replace it: that refuses a comment with `C:\users` and an escaped
//! surrogate pair, and drops a last line that ends in a backslash.

use std::collections::BTreeMap;

use crate::error::{ConfigFault, Error};
use crate::security::redaction::is_name_of_secret;
use crate::syntax::text::{NotText, Text, numbered_lines};

/// Raw settings by name.
pub type Properties = BTreeMap<String, String>;

/// All that counts as white space in this format.
const BLANKS: [char; 3] = [' ', '\t', '\x0c'];

const INVALID_ESCAPE: &str =
    "\\u must begin the code of a character, such as \\u00e4. Write a backslash as \\\\";

const JOINED_SECRET: &str =
    "its secret would join another value: remove the backslash that ends the line before it";

/// Parses a properties text. As in Java, a value keeps the spaces at its end, and the last value
/// of a key wins: scripts change a setting by appending a line.
pub fn parse_properties(text: &str) -> Result<Properties, Error> {
    parse(&Text::from(text))
}

/// Like [`parse_properties`], for the bytes of a file.
pub fn decode_properties(bytes: &[u8]) -> Result<Properties, Error> {
    parse(&Text::decode(bytes))
}

/// Like [`decode_properties`], for a file of Kafka's settings, whose values Kafka trims.
pub fn decode_settings(bytes: &[u8]) -> Result<Properties, Error> {
    let properties = decode_properties(bytes)?.into_iter();
    Ok(properties.map(|(key, value)| (key, value.trim().to_owned())).collect())
}

/// The value of one key in a provider's file of secrets. Other programs may share that file, so
/// its other entries are not judged.
///
/// Unlike in Java, white space at the end counts only if it is escaped. Nobody sees it in an
/// editor, and a running mirror's password must not gain it.
///
/// # Errors
/// The value is not text, or has an invalid escape. The fault quotes nothing of the file.
pub fn decode_provided_value(bytes: &[u8], key: &str) -> Result<Option<String>, ConfigFault> {
    let text = Text::decode(bytes);
    let has_key = |line: &LogicalLine| unescape(split_entry(&line.text).0).as_deref() == Some(key);
    let Some(line) = logical_lines(&text).into_iter().rfind(has_key) else { return Ok(None) };
    line.check()?;

    let value = without_trailing_blanks(split_entry(&line.text).1);
    unescape(value).map(Some).ok_or_else(|| line.fault(INVALID_ESCAPE))
}

fn without_trailing_blanks(value: &str) -> &str {
    let trimmed = value.trim_end();
    let escaped = value[trimmed.len()..].chars().next().filter(|_| ends_in_escape(trimmed));
    &value[..trimmed.len() + escaped.map_or(0, char::len_utf8)]
}

fn parse(text: &Text<'_>) -> Result<Properties, Error> {
    let mut entries: Vec<(String, String)> = Vec::new();
    let mut faults = Vec::new();
    for line in logical_lines(text) {
        line.check()?;

        let (key, value) = split_entry(&line.text);
        let Some((key, value)) = unescape(key).zip(unescape(value)) else {
            faults.push(line.fault(INVALID_ESCAPE));
            continue;
        };

        if let Some(line) = line.joined_secret.filter(|_| !is_name_of_secret(&key)) {
            faults.push(ConfigFault::Syntax { line, reason: JOINED_SECRET.to_owned() });
        }

        let spilled = spilled_secret(entries.last(), &line.text);
        faults.extend(spilled.map(|reason| line.fault(&reason)));
        entries.push((key, value));
    }

    Error::from_faults(faults).map(|()| entries.into_iter().collect())
}

/// Says what to correct if an entry is really a piece of a secret. Such a piece would be reported
/// as the name of an unknown setting.
fn spilled_secret(previous: Option<&(String, String)>, line: &str) -> Option<String> {
    let (key, value) = split_entry(line);
    let ends_pem = value.matches("-----END").count() > value.matches("-----BEGIN").count();
    if ends_pem || key.contains("-----END") || key.contains("-----BEGIN") {
        return Some(
            "PEM text needs a backslash at the end of every line but its last".to_owned(),
        );
    }

    let (name, start) = previous?;
    let start = start.trim();
    let is_spilled = if name.ends_with("sasl.jaas.config") {
        // A comment may follow the semicolon.
        let is_end = |after: &str| after.trim_start().starts_with('/');
        let is_finished = start.is_empty()
            || start.ends_with([';', '}'])
            || start.split(';').skip(1).any(is_end);
        !is_finished && (["username", "password"].contains(&key) || !resembles_entry(line))
    } else {
        let is_secret = name.ends_with(".password") || name.ends_with(".secret");
        is_secret && start.is_empty() && !resembles_entry(line)
    };

    is_spilled
        .then(|| format!("it seems to continue '{name}': end the line before it with a backslash"))
}

/// Whether a line looks like a key with its value, and not like a password on its own.
fn resembles_entry(line: &str) -> bool {
    let (key, value) = split_entry(line);
    let is_name = key.chars().all(|c| c.is_alphanumeric() || "._-/[]".contains(c));
    let has_value = !value.trim_matches(['=', ' ']).is_empty();
    // Base64 may end in `=` too, but has letters of both cases.
    let has_one_case = !key.contains(char::is_lowercase) || !key.contains(char::is_uppercase);
    let is_set_to_nothing = line.contains(['=', ':']) && has_one_case;

    is_name && (key.contains('.') || has_value || is_set_to_nothing)
}

/// The text that [`parse_properties`] reads back as these properties.
pub fn format_properties(properties: &Properties) -> String {
    let lines = properties
        .iter()
        .map(|(key, value)| escape(key, "\\=:#! ") + "=" + &escape(value, "\\") + "\n");
    lines.collect()
}

/// An entry, with its continuation lines joined.
#[derive(Default)]
struct LogicalLine {
    /// The number of its first line.
    number: usize,
    text: String,
    /// The first of its lines that is not text.
    damage: Option<NotText>,
    /// The first of its further lines that would set a secret if it stood alone.
    joined_secret: Option<usize>,
}

impl LogicalLine {
    fn check(&self) -> Result<(), ConfigFault> {
        self.damage.map_or(Ok(()), |damage| Err(damage.into()))
    }

    fn fault(&self, reason: &str) -> ConfigFault {
        ConfigFault::Syntax { line: self.number, reason: reason.to_owned() }
    }
}

/// Joins lines that end in an odd number of backslashes; drops blank lines and comments.
fn logical_lines(text: &Text<'_>) -> Vec<LogicalLine> {
    let mut lines = Vec::new();
    let mut joined = LogicalLine::default();
    for (line, raw) in numbered_lines(text.as_str()) {
        let content = raw.trim_start_matches(BLANKS);
        if joined.text.is_empty() {
            if content.is_empty() || content.starts_with(['#', '!']) {
                continue;
            }
            joined.number = line;
        } else if sets_secret(content) && !continues_list(&joined.text, content) {
            joined.joined_secret.get_or_insert(line);
        }
        if !text.is_intact(content) {
            joined.damage.get_or_insert(NotText { line });
        }

        joined.text.push_str(content);
        if ends_in_escape(content) {
            joined.text.pop();
        } else {
            lines.push(std::mem::take(&mut joined));
        }
    }

    if !joined.text.is_empty() {
        lines.push(joined);
    }
    lines
}

/// A comment counts too: after a backslash it is none, and may have an old password.
fn sets_secret(line: &str) -> bool {
    let (key, value) = split_entry(line.trim_start_matches(['#', '!']).trim_start());
    let is_lone_word = value.trim_end_matches('\\').is_empty() && !line.contains(['=', ':']);
    is_name_of_secret(key) && !is_lone_word
}

/// An element such as `TOKEN://:9094` only looks like a setting with a colon.
fn continues_list(before: &str, line: &str) -> bool {
    let first = line.split([',', '\\']).next().unwrap_or_default().trim_end();
    before.trim_end().ends_with(',') && !first.contains(['=', ' ', '\t'])
}

fn ends_in_escape(text: &str) -> bool {
    let backslashes = text.len() - text.trim_end_matches('\\').len();
    backslashes % 2 == 1
}

/// Splits at the first unescaped `=`, `:` or blank.
fn split_entry(line: &str) -> (&str, &str) {
    let mut escaped = false;
    for (at, c) in line.char_indices() {
        if escaped {
            escaped = false;
        } else if c == '\\' {
            escaped = true;
        } else if c == '=' || c == ':' || BLANKS.contains(&c) {
            let rest = line[at..].trim_start_matches(BLANKS);
            let rest = rest.strip_prefix(['=', ':']).unwrap_or(rest);
            return (&line[..at], rest.trim_start_matches(BLANKS));
        }
    }
    (line, "")
}

/// Returns `None` if a `\u` does not give a character. Each gives one unit of UTF-16, so that
/// some characters need two.
fn unescape(text: &str) -> Option<String> {
    let mut units = Vec::with_capacity(text.len());
    let mut chars = text.chars();
    while let Some(first) = chars.next() {
        let escaped = if first == '\\' { chars.next() } else { None };
        let character = match escaped {
            None => first,
            Some('t') => '\t',
            Some('n') => '\n',
            Some('f') => '\x0c',
            Some('r') => '\r',
            Some('u') => {
                let code =
                    (0..4).try_fold(0, |code, _| Some(code * 16 + chars.next()?.to_digit(16)?));
                units.push(u16::try_from(code?).ok()?);
                continue;
            }
            Some(other) => other,
        };
        units.extend_from_slice(character.encode_utf16(&mut [0; 2]));
    }

    String::from_utf16(&units).ok()
}

/// Escapes control characters, those in `special`, and whitespace at either end.
fn escape(text: &str, special: &str) -> String {
    let escaped = text.char_indices().map(|(index, c)| {
        let is_at_edge = index == 0 || index + c.len_utf8() == text.len();
        if c.is_control() || special.contains(c) || (c.is_whitespace() && is_at_edge) {
            format!("\\u{:04x}", u32::from(c))
        } else {
            c.to_string()
        }
    });
    escaped.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formatted_properties_parse_back() {
        let pairs = [("#a b=c", " =x\\n\r\ny=ä "), ("empty", ""), ("end", "\\")];
        let properties = Properties::from(pairs.map(|(key, value)| (key.into(), value.into())));
        assert_eq!(parse_properties(&format_properties(&properties)), Ok(properties));
    }

    #[test]
    fn properties_parse_as_in_kafka() {
        let text = "# comment\n! too\n\nnode.id=1\n listeners = A://:1,\\\n   B://:2\n\
                    a\\=b: c\\td\nflag\n";
        let read = parse_properties(text).unwrap();
        assert_eq!(read["node.id"], "1");
        assert_eq!(read["listeners"], "A://:1,B://:2");
        assert_eq!(read["a=b"], "c\td");
        assert_eq!(read["flag"], "");
    }

    #[test]
    fn pem_text_that_lacks_a_backslash_is_refused_without_being_quoted() {
        let whole = "key=\\\n-----BEGIN KEY----- \\\nsecret \\\nsecret\\\n-----END KEY-----";
        assert_eq!(parse_properties(whole).unwrap().len(), 1);
        for (at, _) in whole.match_indices('\\') {
            let broken = [&whole[..at], &whole[at + 1..]].concat();
            let error = parse_properties(&broken).unwrap_err().to_string();
            assert!(error.contains("backslash") && !error.contains("secret"), "{error}");
        }
    }

    #[test]
    fn spaces_line_ends_and_escapes_mean_what_they_mean_in_java() {
        for (text, value) in [
            ("k=: ", ": "),
            ("k=\\ ", " "),
            ("a=1\rk=2\r", "2"),
            ("k=a\\\r\n  #b\\\n\nc", "a#b"),
            ("k=\u{a0}a\\f", "\u{a0}a\x0c"),
            ("# C:\\users\\\nk=\\ud83d\\ude00", "😀"),
            ("k=a\\", "a"),
        ] {
            assert_eq!(parse_properties(text).unwrap()["k"], value, "{text:?}");
        }
        assert_eq!(decode_settings(b"k=a \t").unwrap()["k"], "a");
    }

    #[test]
    fn every_malformed_line_is_reported() {
        let error = parse_properties("a=1\nb=C:\\users\nc=\\ud83d\n").unwrap_err();
        let expected = format!("Line 2: {INVALID_ESCAPE}. Line 3: {INVALID_ESCAPE}.");
        assert_eq!(error.to_string(), expected);
    }

    #[test]
    fn bytes_of_another_encoding_are_refused_except_in_comments() {
        assert_eq!(decode_properties(b"# M\xfcller\nk=\xc3\xa4").unwrap()["k"], "ä");

        let files: [&[u8]; 3] = [b"a=1\nk=x\\\n\xe4", b"\xe4=1", b"k\0=\0v\0"];
        for (bytes, line) in files.into_iter().zip([3, 1, 1]) {
            let error = decode_properties(bytes).unwrap_err();
            assert_eq!(error, Error::from(ConfigFault::from(NotText { line })));
        }
    }

    #[test]
    fn secret_on_a_line_of_its_own_is_refused_without_being_quoted() {
        for text in [
            "ssl.key.password=\nhunter2",
            "ssl.key.password=\nhunter2Q==",
            "sasl.jaas.config=a.B required password=\n\"hunter2.x\";",
            "sasl.jaas.config=a.B required\n  password=\"hunter2\";",
        ] {
            let error = parse_properties(text).unwrap_err().to_string();
            assert!(
                error.starts_with("Line 2: it seems") && !error.contains("hunter2"),
                "{error}"
            );
        }
    }

    #[test]
    fn real_key_after_an_empty_password_or_a_whole_login_is_accepted() {
        for first in ["ssl.key.password=", "sasl.jaas.config=a.B required; // old"] {
            for second in ["acks=1", "password=other", "username=", "listeners=", "db/user: a"] {
                let read = parse_properties(&format!("{first}\n{second}"));
                assert_eq!(read.map(|properties| properties.len()), Ok(2), "{first} {second}");
            }
        }
    }

    #[test]
    fn secret_after_a_stray_backslash_is_refused_without_being_quoted() {
        for second in [
            "ssl.key.password=hunter2",
            "  ssl.key.password: hunter2",
            "listener.name.a.ssl.key.password hunter2",
            "# ssl.key.password=hunter2",
            "password=hunter2",
            "sasl.jaas.config=\\\n  a.B required token=hunter2;",
        ] {
            let text = format!("ssl.keystore.location=/a.jks\\\n{second}");
            let error = parse_properties(&text).unwrap_err().to_string();
            assert_eq!(error, format!("Line 2: {JOINED_SECRET}."), "{second}");
        }

        for text in [
            "sasl.jaas.config=a.B required \\\n password=\"a\" \\\n oauth.client.secret=\"b\";",
            "topics=a,\\\n  top.secret",
            "listeners=A://:9092, \\\n  OAUTH_TOKEN://:9094,\\\n  vault.secret:9092",
        ] {
            assert_eq!(parse_properties(text).map(|read| read.len()), Ok(1), "{text}");
        }
    }
}
