//! Prints options as `NAME = VALUE`. The library's text format would list the entries of a map in
//! a random order, which must not enter a schema's identity.

use std::sync::LazyLock;

use prost_reflect::prost_types::UninterpretedOption;
use prost_reflect::{DynamicMessage, Kind, Value};
use regex_automata::meta::Regex;

/// A declaration's options, sorted by name. The values of a repeated option keep their order.
pub(super) fn print(declared: &DynamicMessage, undeclared: &[UninterpretedOption]) -> Vec<String> {
    let mut options = entries(declared, ['(', ')']);
    options.extend(undeclared.iter().map(undeclared_entry));
    options.sort_by(|left, right| left.0.cmp(&right.0));
    options.iter().map(|(name, value)| format!("{name} = {value}")).collect()
}

/// The names and values in a message. `brackets` enclose the name of an extension.
fn entries(message: &DynamicMessage, brackets: [char; 2]) -> Vec<(String, String)> {
    let mut entries = Vec::new();
    let mut add = |name: &str, kind: Kind, value| {
        entries
            .extend(literals(value, &kind).into_iter().map(|literal| (name.to_owned(), literal)));
    };
    for (field, value) in message.fields() {
        add(field.name(), field.kind(), value);
    }
    let [open, close] = brackets;
    for (extension, value) in message.extensions() {
        add(&format!("{open}{}{close}", extension.full_name()), extension.kind(), value);
    }
    entries
}

/// One literal, or one for each element of a list or a map.
pub(super) fn literals(value: &Value, kind: &Kind) -> Vec<String> {
    let literal = match value {
        Value::Bool(_) | Value::I32(_) | Value::I64(_) | Value::U32(_) | Value::U64(_) => {
            value.to_string()
        }
        Value::F32(number) => format!("{number:?}").to_lowercase(),
        Value::F64(number) => format!("{number:?}").to_lowercase(),
        Value::String(text) => quote(text.as_bytes()),
        Value::Bytes(bytes) => quote(bytes),
        Value::EnumNumber(number) => {
            match kind.as_enum().and_then(|enumeration| enumeration.get_value(*number)) {
                Some(known) => known.name().to_owned(),
                None => number.to_string(),
            }
        }
        Value::Message(message) => {
            let entries = entries(message, ['[', ']']).into_iter();
            let entries: Vec<_> =
                entries.map(|(name, literal)| format!("{name}: {literal}")).collect();
            format!("{{ {} }}", entries.join(", "))
        }
        Value::List(list) => {
            return list.iter().flat_map(|element| literals(element, kind)).collect();
        }
        Value::Map(map) => {
            let entry = kind.as_message().expect("the entries of a map are messages");
            let kind = entry.map_entry_value_field().kind();
            let mut pairs = Vec::new();
            for (key, value) in map {
                let key = literals(&key.clone().into(), &kind).concat();
                let value = literals(value, &kind).concat();
                pairs.push(format!("{{ key: {key}, value: {value} }}"));
            }
            pairs.sort();
            return pairs;
        }
    };
    vec![literal]
}

pub(super) fn undeclared_entry(option: &UninterpretedOption) -> (String, String) {
    let parts = option.name.iter().map(|part| {
        if part.is_extension { format!("({})", part.name_part) } else { part.name_part.clone() }
    });
    let values = [
        option.identifier_value.clone(),
        option.positive_int_value.map(|number| number.to_string()),
        option.negative_int_value.map(|number| number.to_string()),
        option.double_value.map(|number| format!("{number:?}")),
        option.string_value.as_deref().map(quote),
        option.aggregate_value.as_ref().map(|aggregate| format!("{{ {aggregate} }}")),
    ];
    (parts.collect::<Vec<_>>().join("."), values.into_iter().flatten().collect())
}

/// Turns each `= [...]` in a file into `= { values: [...] }`. Confluent's registry accepts a list
/// as the value of an option, but the library's parser does not.
pub(super) fn wrap_lists(text: &str) -> String {
    // Strings and comments are matched so that the brackets in them are skipped.
    static TOKEN: LazyLock<Regex> = LazyLock::new(|| {
        Regex::new(r#""(\\.|[^"\\\n])*"?|'(\\.|[^'\\\n])*'?|//.*|/\*(?s:.*?)(\*/|$)|(=\s*)?\[|\]"#)
            .expect("the pattern is valid")
    });
    let mut wrapped = String::new();
    let mut copied = 0;
    let mut open_brackets = Vec::new();
    for found in TOKEN.find_iter(text) {
        let token = &text[found.range()];
        let is_list = token.starts_with('=');
        if is_list || token == "[" {
            open_brackets.push(is_list);
        }
        if is_list || (token == "]" && open_brackets.pop() == Some(true)) {
            wrapped += &text[copied..found.end() - 1];
            wrapped += if is_list { "{ values: [" } else { "] }" };
            copied = found.end();
        }
    }
    wrapped + &text[copied..]
}

/// A string literal.
pub(super) fn quote(bytes: &[u8]) -> String {
    let mut text = String::new();
    for chunk in bytes.utf8_chunks() {
        for character in chunk.valid().chars() {
            match character {
                '"' | '\\' | '\n' | '\t' => text.extend(character.escape_default()),
                '\0'..' ' => text += &format!("\\{:03o}", u32::from(character)),
                _ => text.push(character),
            }
        }
        text.extend(chunk.invalid().iter().map(|byte| format!("\\{byte:03o}")));
    }
    format!("\"{text}\"")
}

/// How deeply an option is nested. The parser has put its strings in double quotes and ASCII, and
/// has removed its comments. Any other value counts as too deep.
pub(super) fn depth(option: &UninterpretedOption) -> usize {
    let mut depth = 0_usize;
    let mut deepest = 0;
    let mut is_in_string = false;
    if !option.aggregate_value().is_ascii() {
        return usize::MAX;
    }
    let mut bytes = option.aggregate_value().bytes();
    while let Some(byte) = bytes.next() {
        match byte {
            b'\\' => _ = bytes.next(),
            b'"' => is_in_string = !is_in_string,
            _ if is_in_string => {}
            b'{' | b'<' | b'[' => depth += 1,
            b'}' | b'>' | b']' => depth = depth.saturating_sub(1),
            // Only a forged descriptor has these, which could hide brackets from this count.
            b'\'' | b'#' => return usize::MAX,
            _ => {}
        }
        deepest = deepest.max(depth);
    }
    option.name.len() + deepest
}
