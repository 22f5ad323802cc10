//! Parses Java properties text, the format of Kafka's settings files: `key=value` lines with
//! comments, continuation lines and escapes.

use std::collections::BTreeMap;

use crate::error::{ConfigFault, Error};

/// Raw settings by name.
pub type Properties = BTreeMap<String, String>;

/// Parses a properties text. As in Java, the last value of a key wins: scripts change a setting by
/// appending a line.
pub fn parse_properties(text: &str) -> Result<Properties, Error> {
    let mut properties = Properties::new();
    let mut faults = Vec::new();
    for (line, logical) in logical_lines(text) {
        let (key, value) = split_entry(&logical);
        let key = unescape(key);
        let value = unescape(value);
        if key.is_empty() {
            faults.push(ConfigFault::Syntax {
                line,
                reason: "it has a value but no key".to_owned(),
            });
        } else if value.matches("-----END").count() > value.matches("-----BEGIN").count()
            || key.contains("-----")
        {
            // The lines of a private key would be reported as the names of unknown settings.
            let reason = "PEM text needs a backslash at the end of every line but its last";
            faults.push(ConfigFault::Syntax { line, reason: reason.to_owned() });
        } else {
            properties.insert(key, value);
        }
    }
    Error::from_faults(faults).map(|()| properties)
}

/// The text that [`parse_properties`] reads back as these properties.
pub fn format_properties(properties: &Properties) -> String {
    let lines = properties
        .iter()
        .map(|(key, value)| escape(key, "\\=:#! ") + "=" + &escape(value, "\\") + "\n");
    lines.collect()
}

/// Joins lines that end in an odd number of backslashes; drops blank lines and comments.
fn logical_lines(text: &str) -> Vec<(usize, String)> {
    let mut lines = Vec::new();
    let mut open: Option<(usize, String)> = None;
    for (index, raw) in text.lines().enumerate() {
        let content = raw.trim_start();
        if open.is_none() && (content.is_empty() || content.starts_with(['#', '!'])) {
            continue;
        }
        let (line, mut joined) = open.take().unwrap_or((index + 1, String::new()));
        let slashes = content.len() - content.trim_end_matches('\\').len();
        if slashes % 2 == 1 {
            joined.push_str(&content[..content.len() - 1]);
            open = Some((line, joined));
        } else {
            joined.push_str(content.trim_end());
            lines.push((line, joined));
        }
    }
    lines.extend(open);
    lines
}

/// Splits at the first unescaped `=`, `:` or blank.
fn split_entry(line: &str) -> (&str, &str) {
    let mut escaped = false;
    for (at, c) in line.char_indices() {
        if escaped {
            escaped = false;
        } else if c == '\\' {
            escaped = true;
        } else if c == '=' || c == ':' || c.is_whitespace() {
            let rest = line[at..].trim_start();
            let rest = rest.strip_prefix(['=', ':']).unwrap_or(rest);
            return (&line[..at], rest.trim_start());
        }
    }
    (line, "")
}

fn unescape(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    let mut chars = text.chars();
    while let Some(c) = chars.next() {
        if c != '\\' {
            out.push(c);
            continue;
        }
        match chars.next() {
            Some('t') => out.push('\t'),
            Some('n') => out.push('\n'),
            Some('r') => out.push('\r'),
            Some('u') => {
                let digits: String = chars.by_ref().take(4).collect();
                let code = u32::from_str_radix(&digits, 16).ok().and_then(char::from_u32);
                out.push(code.unwrap_or(char::REPLACEMENT_CHARACTER));
            }
            Some(other) => out.push(other),
            None => {}
        }
    }
    out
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
    fn every_malformed_line_is_reported() {
        let error = parse_properties("a=1\n=2\n=3\n").unwrap_err();
        assert_eq!(
            error.to_string(),
            "Line 2: it has a value but no key. Line 3: it has a value but no key."
        );
    }
}
