//! Makes sentences from codes, by tables such as `sentences.txt`, and escapes the names in them.

use std::borrow::Cow;
use std::sync::OnceLock;

/// The fields whose strings are names, which clients choose. Other strings are messages or values.
const NAME_FIELDS: [&str; 8] =
    ["group", "groups", "mirror", "name", "names", "principal", "topic", "topics"];

/// The words for the two clusters of a mirror.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Clusters {
    pub source: &'static str,
    pub destination: &'static str,
}

impl Clusters {
    /// The words of KIP-1279, for brokers, `kafka-mirrors` and the console.
    pub const MIRROR: Clusters = Clusters { source: "the source", destination: "the destination" };
    /// The words of the `standby` commands.
    pub const STANDBY: Clusters = Clusters { source: "Kafka", destination: "the standby" };

    /// Completes a sentence whose only placeholders are those for the clusters, such as
    /// `{Source}`.
    #[must_use]
    pub fn fill(self, template: &str) -> String {
        fill(template, &[], Style::new(self))
    }
}

/// How a value is shown.
#[derive(Clone, Copy)]
pub struct Style {
    pub clusters: Clusters,
    has_hints: bool,
    /// Whether the value is that of one of the [`NAME_FIELDS`].
    pub(super) is_name: bool,
    /// The text between the items of a list.
    pub(super) separator: &'static str,
    /// The text before the number of the items that a list leaves out.
    pub(super) last_separator: &'static str,
}

impl Style {
    pub fn new(clusters: Clusters) -> Style {
        Style { clusters, has_hints: true, is_name: false, separator: ", ", last_separator: " " }
    }
}

/// A value that can fill a placeholder.
pub trait Show {
    /// The value on one line, with all names escaped.
    fn show(&self, style: Style) -> String;

    /// The number that chooses between a singular and a plural.
    fn quantity(&self) -> usize {
        1
    }
}

/// The fields of a problem, by name.
pub type Arguments<'a> = [(&'static str, &'a dyn Show)];

/// The sentences of some codes, in the format that `sentences.txt` explains. It is parsed on first
/// use.
pub struct SentenceTable {
    text: &'static str,
    rows: OnceLock<Vec<SentenceRow>>,
}

impl SentenceTable {
    #[must_use]
    pub const fn new(text: &'static str) -> SentenceTable {
        SentenceTable { text, rows: OnceLock::new() }
    }

    /// The rows, in the order of the text.
    pub fn rows(&self) -> &[SentenceRow] {
        self.rows.get_or_init(|| parse(self.text))
    }

    /// The `text` or the `advice` of a code, if the table has one.
    pub fn render(
        &self,
        code: &str,
        column: &str,
        arguments: &Arguments<'_>,
        style: Style,
    ) -> Option<String> {
        let template = self.rows().iter().find(|row| row.code == code)?.column(column)?;
        Some(fill(template, arguments, style))
    }
}

/// One code of a table, or the heading of a section.
pub struct SentenceRow {
    pub code: &'static str,
    /// The templates by their keys, such as `text`.
    columns: Vec<(&'static str, String)>,
}

impl SentenceRow {
    pub fn column(&self, key: &str) -> Option<&str> {
        self.columns.iter().find(|(name, _)| *name == key).map(|(_, template)| template.as_str())
    }
}

fn parse(table: &'static str) -> Vec<SentenceRow> {
    let mut rows: Vec<SentenceRow> = Vec::new();
    for line in table.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
        let Some(indented) = line.strip_prefix("  ") else {
            rows.push(SentenceRow { code: line, columns: Vec::new() });
            continue;
        };
        let columns = &mut rows.last_mut().expect("a column follows its code").columns;
        if let Some(continuation) = indented.strip_prefix(' ') {
            let (_, template) = columns.last_mut().expect("a continuation follows its column");
            template.push_str(continuation);
        } else {
            let (key, template) = indented.split_once(": ").expect("a column has a key");
            columns.push((key, template.to_owned()));
        }
    }
    rows
}

/// Replaces the placeholders of a template. Panics if one is malformed, or names no argument.
pub fn fill(mut template: &str, arguments: &Arguments<'_>, style: Style) -> String {
    let mut sentence = String::new();
    while let Some((literal, rest)) = template.split_once('{') {
        let (placeholder, rest) = rest.split_once('}').expect("a placeholder is closed");
        sentence.push_str(literal);
        match placeholder {
            "source" => sentence.push_str(style.clusters.source),
            "destination" => sentence.push_str(style.clusters.destination),
            "Source" => sentence.extend(capitalized(style.clusters.source)),
            "Destination" => sentence.extend(capitalized(style.clusters.destination)),
            "hint" if style.has_hints => {}
            "hint" => return sentence,
            field => sentence.push_str(&show_field(field, arguments, style)),
        }
        template = rest;
    }
    sentence + template
}

fn capitalized(words: &str) -> impl Iterator<Item = char> {
    words.chars().take(1).flat_map(char::to_uppercase).chain(words.chars().skip(1))
}

fn show_field(placeholder: &str, arguments: &Arguments<'_>, outer: Style) -> String {
    let name_end = placeholder.find(|letter: char| !letter.is_ascii_lowercase());
    let (name, format) = placeholder.split_at(name_end.unwrap_or(placeholder.len()));
    let (_, value) =
        arguments.iter().find(|(field, _)| *field == name).expect("a placeholder names a field");
    let is_name = NAME_FIELDS.contains(&name);
    let style = Style { has_hints: outer.has_hints, is_name, ..Style::new(outer.clusters) };
    match format {
        "" => value.show(style),
        "!" => value.show(Style { has_hints: false, ..style }),
        ";" => value.show(Style { separator: "; ", last_separator: "; ", ..style }),
        "." => value.show(Style { separator: ". ", ..style }),
        "&" => value.show(Style { separator: ", and ", ..style }),
        "+" => value.show(Style { separator: " with ", ..style }),
        "," => value.show(Style { separator: ",", ..style }),
        "_" => value.show(Style { separator: " ", ..style }),
        "#" => value.quantity().to_string(),
        choice => {
            let (one, other) = choice[1..].split_once('|').expect("a choice has two forms");
            let is_first = if choice.starts_with('?') {
                !value.show(style).is_empty()
            } else {
                value.quantity() == 1
            };
            if is_first { one } else { other }.to_owned()
        }
    }
}

/// Escapes the characters with which a name could begin a line of its own, reorder the text around
/// it, or send commands to a terminal. Escaping twice changes nothing more.
#[must_use]
pub fn escape(name: &str) -> Cow<'_, str> {
    if !name.contains(is_unsafe) {
        return Cow::Borrowed(name);
    }
    let mut escaped = String::with_capacity(name.len());
    for character in name.chars() {
        if is_unsafe(character) {
            escaped.extend(character.escape_default());
        } else {
            escaped.push(character);
        }
    }
    Cow::Owned(escaped)
}

/// Like [`escape`], but a name with spaces becomes one quoted word. Otherwise it could pass for a
/// sentence, and choose where a terminal wraps the line.
#[must_use]
pub fn quote(name: &str) -> Cow<'_, str> {
    if !name.contains(' ') {
        return escape(name);
    }
    format!("\"{}\"", escape(name).replace('"', "\\\"").replace(' ', r"\x20")).into()
}

fn is_unsafe(character: char) -> bool {
    let is_invisible = matches!(
        character,
        '\u{ad}' | '\u{61c}' | '\u{115f}' | '\u{1160}' | '\u{180e}' | '\u{200b}'..='\u{200f}'
            | '\u{202a}'..='\u{202e}' | '\u{2060}'..='\u{206f}' | '\u{2800}' | '\u{3164}'
            | '\u{feff}' | '\u{ffa0}'
    );
    is_invisible || character.is_control() || (character.is_whitespace() && character != ' ')
}
