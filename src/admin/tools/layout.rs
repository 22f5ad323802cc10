//! Fits tables and paragraphs to the width of a terminal. Knows nothing about what it shows.

use wording::table::{aligned, widths};
use wording::text::printable;

/// Names are never shortened below this width.
const NAME_WIDTH_MIN: usize = 8;

/// A [`table`] of a header and rows.
pub fn columns<const N: usize>(
    header: [&str; N],
    rows: &[[String; N]],
    names: &[usize],
    terminal: Option<usize>,
) -> String {
    let lines = [header.map(str::to_owned)].into_iter().chain(rows.iter().cloned());
    table(lines.collect(), names, terminal)
}

/// Aligns lines. If the terminal is too narrow, the longest cells of the `names` columns keep only
/// their right end.
pub fn table<const N: usize>(
    mut lines: Vec<[String; N]>,
    names: &[usize],
    terminal: Option<usize>,
) -> String {
    let mut widths = widths(&lines);
    let between = N.saturating_sub(1);
    while terminal.is_some_and(|terminal| widths.iter().sum::<usize>() + between > terminal) {
        let widest = names.iter().copied().max_by_key(|name| widths[*name]);
        let Some(widest) = widest.filter(|name| widths[*name] > NAME_WIDTH_MIN) else { break };
        widths[widest] -= 1;
    }
    for (cell, width) in lines.iter_mut().flat_map(|line| line.iter_mut().zip(widths)) {
        *cell = shorten(cell, width);
    }
    aligned(&lines)
}

/// Keeps the right end of a long value, with `...` in front.
fn shorten(text: &str, width: usize) -> String {
    let length = text.chars().count();
    if length <= width {
        return text.to_owned();
    }
    let kept: String = text.chars().skip(length - (width - 3)).collect();
    format!("...{kept}")
}

/// Wraps a paragraph at words to fit the terminal, and indents all lines but the first.
pub fn paragraph(text: &str, terminal: Option<usize>) -> String {
    let text = printable(text);
    let Some(terminal) = terminal else {
        return format!("{text}\n");
    };
    let mut out = String::new();
    let mut used = 0;
    for word in text.split(' ') {
        let length = word.chars().count();
        if used > 0 && used + 1 + length > terminal {
            out.push_str("\n  ");
            used = 2;
        } else if used > 0 {
            out.push(' ');
            used += 1;
        }
        // A name can be longer than a line.
        for character in word.chars() {
            if used >= terminal.max(NAME_WIDTH_MIN) {
                out.push_str("\n  ");
                used = 2;
            }
            out.push(character);
            used += 1;
        }
    }
    out.push('\n');
    out
}

/// Wraps the lines of a text that are too wide for the terminal, and leaves the others alone.
pub fn fit(text: &str, terminal: Option<usize>) -> String {
    text.lines()
        .map(|line| paragraph(line, terminal.filter(|width| line.chars().count() > *width)))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn padded_name_does_not_wrap_into_a_heading() {
        for space in [" ", "\u{a0}", "\u{2800}"] {
            let padding = space.repeat(70);
            let name = format!("x{padding}On the standby, run:{padding}evil");
            let item = mirror::problem::Item::transactional_id(&name);
            let text = format!("{item}, {}", wording::text::some_of(&[name]));
            for width in 40..200 {
                assert!(!fit(&text, Some(width)).contains("On the"), "{width}");
            }
        }
    }

    fn rows(name: &str) -> [[String; 3]; 1] {
        [[name.to_owned(), "10".to_owned(), "MIRRORING".to_owned()]]
    }

    #[test]
    fn columns_are_as_wide_as_their_content() {
        let text = columns(["TOPIC", "LAG", "STATE"], &rows("orders-eu"), &[0], None);
        assert_eq!(text, "TOPIC     LAG STATE\norders-eu 10  MIRRORING\n");
    }

    #[test]
    fn names_are_shortened_on_a_narrow_terminal() {
        let name = format!("{}-eu", "orders".repeat(9));
        let header = ["TOPIC", "LAG", "STATE"];
        let text = columns(header, &rows(&name), &[0], Some(40));
        let lines: Vec<&str> = text.lines().collect();
        assert_eq!(lines[1].len(), 40);
        assert!(lines[1].starts_with("...") && lines[1].contains("orders-eu 10  MIRRORING"));
        assert!(columns(header, &rows(&name), &[0], Some(160)).contains(&name));
        let tiny = columns(header, &rows(&name), &[0], Some(1));
        assert!(tiny.contains("...rs-eu 10  MIRRORING"), "{tiny}");
    }

    #[test]
    fn control_characters_in_remote_names_are_escaped() {
        let text = columns(["TOPIC", "LAG", "STATE"], &rows("\u{1b}[2Jorders"), &[0], None);
        assert!(text.ends_with("\n\\u{1b}[2Jorders 10  MIRRORING\n"), "{text}");
        assert_eq!(paragraph("gone\r\nand back", None), "gone\\r\nand back\n");
    }

    #[test]
    fn paragraph_wraps_at_word_boundaries() {
        assert_eq!(paragraph("one two three", Some(9)), "one two\n  three\n");
        assert_eq!(paragraph("one two three", None), "one two three\n");
    }
}
