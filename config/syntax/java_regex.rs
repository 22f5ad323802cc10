//! Translates the syntax of `java.util.regex`, which Kafka's tools take, into that of the `regex`
//! crate. Whatever it does not know is passed on, for that crate to accept or refuse.
//!
//! Possessive quantifiers and atomic groups become ordinary ones. They exist to save backtracking,
//! which this engine never does; they only differ in also matching names that need it.

mod simplify;

use regex_syntax::ast::parse::Parser;
use regex_syntax::hir::translate::Translator;

pub use self::simplify::simplify;

/// Java's names of the POSIX character classes, which cover ASCII only.
const POSIX_CLASSES: [&str; 13] = [
    "ASCII", "Alnum", "Alpha", "Blank", "Cntrl", "Digit", "Graph", "Lower", "Print", "Punct",
    "Space", "Upper", "XDigit",
];

const VERTICAL_SPACE: &str = r"\n-\r\x85\u2028\u2029";

/// A trusted pattern for the `regex` crate: translated, and with Java's meaning of `(?i)`.
///
/// # Errors
/// It is invalid, or needs look-around or back-references.
pub fn for_regex_crate(pattern: &str) -> Result<String, String> {
    let text = translate(pattern);
    let mut ast = Parser::new().parse(&text).map_err(|error| error.kind().to_string())?;
    // With one of these flags, Java ignores the case of all letters too.
    let mut groups = pattern.split('(').skip(1);
    if !groups.any(|mut group| take_flags(&mut group).is_some_and(|on| turns_on(on, "uU"))) {
        simplify(&mut ast, &mut false);
    }

    // The translated form is no use for printing: it turns `(?:a+)?` into the lazy `a+?`.
    Translator::new().translate(&text, &ast).map_err(|error| error.kind().to_string())?;
    Ok(ast.to_string())
}

/// The pattern in the syntax of the `regex` crate. [`simplify`] corrects the meaning of `(?i)`.
#[must_use]
pub fn translate(pattern: &str) -> String {
    let mut translated = String::with_capacity(pattern.len());
    let mut rest = pattern;
    let mut class_depth = 0usize;
    let mut has_unicode_classes = false;
    while let Some(first) = take_char(&mut rest) {
        if first == '\\' {
            translated.push_str(&escape(&mut rest, has_unicode_classes));
            continue;
        }

        translated.push(first);
        match first {
            '[' => {
                class_depth += 1;
                // A bracket that comes first does not close the class.
                if let Some(start) = ["]", "^]"].iter().find(|start| rest.starts_with(**start)) {
                    translated.push_str(start);
                    rest = &rest[start.len()..];
                }
            }
            ']' => class_depth = class_depth.saturating_sub(1),
            _ if class_depth > 0 => {}
            '*' | '+' | '?' | '}' => rest = rest.strip_prefix('+').unwrap_or(rest),
            '(' if rest.starts_with("?>") => {
                translated.push_str("?:");
                rest = &rest[2..];
            }
            '(' => {
                if let Some(flags) = take_flags(&mut rest) {
                    has_unicode_classes |= turns_on(flags, "U");
                    translated.push_str(&translate_flags(flags));
                }
            }
            _ => {}
        }
    }

    translated
}

/// Takes the `?i-s` of `(?i-s)` or `(?i-s:`, and returns it without the question mark.
fn take_flags<'a>(rest: &mut &'a str) -> Option<&'a str> {
    let text = rest.strip_prefix('?')?;
    let (flags, after) = text.split_at(text.find(|letter| !"idmsuxU-".contains(letter))?);
    if flags.is_empty() || !after.starts_with([')', ':']) {
        return None;
    }

    *rest = after;
    Some(flags)
}

/// Whether one of the `letters` comes before the minus sign.
fn turns_on(flags: &str, letters: &str) -> bool {
    flags.chars().take_while(|flag| *flag != '-').any(|flag| letters.contains(flag))
}

/// The crate's `U` swaps greedy and lazy, and it has no `d`. Its `u` is always on, and so keeps
/// the group from being empty.
fn translate_flags(flags: &str) -> String {
    let shared = flags.replace(['d', 'u', 'U'], "");
    format!("?u{}", shared.trim_end_matches('-'))
}

/// Takes what follows a backslash, and translates the whole escape sequence.
fn escape(rest: &mut &str, has_unicode_classes: bool) -> String {
    let Some(letter) = take_char(rest) else { return "\\".to_owned() };
    let not = if letter.is_uppercase() { "^" } else { "" };
    match letter {
        'Q' => regex_syntax::escape(take_until(rest, "\\E")),
        'w' | 'W' | 'd' | 'D' | 's' | 'S' if has_unicode_classes => format!("\\{letter}"),
        // ASCII as in Java. With all of Unicode, `\w{32}` would be too large to compile.
        'w' | 'W' => format!("[[:{not}word:]]"),
        'd' | 'D' => format!("[[:{not}digit:]]"),
        's' | 'S' => format!("[[:{not}space:]]"),
        'h' | 'H' => format!("[[:{not}blank:]]"),
        'Z' => "\\z".to_owned(),
        'e' => "\\x1b".to_owned(),
        'v' | 'V' => format!("[{not}{VERTICAL_SPACE}]"),
        'R' => format!("(?:\\r\\n|[{VERTICAL_SPACE}])"),
        '0' if rest.starts_with(|digit: char| digit.is_digit(8)) => octal(rest),
        'c' if let Some(control) = take_char(rest) => {
            format!("\\x{{{:x}}}", u32::from(control) ^ 64)
        }
        _ if "<>".contains(letter) || !letter.is_ascii() => letter.to_string(),
        // A back-reference by name is refused like one by number.
        'k' => "\\1".to_owned(),
        'p' | 'P' | 'x' if rest.starts_with('{') && rest.contains('}') => {
            match &take_until(rest, "}")[1..] {
                name if letter != 'x' && POSIX_CLASSES.contains(&name) => {
                    format!("[[:{not}{}:]]", name.to_lowercase())
                }
                name => format!("\\{letter}{{{}}}", name.trim_start_matches("java")),
            }
        }
        _ => format!("\\{letter}"),
    }
}

/// Takes as many as three octal digits, as long as they fit into a byte.
fn octal(rest: &mut &str) -> String {
    let digits = rest.chars().take(3).take_while(|digit| digit.is_digit(8)).count();
    let code = |length: usize| Some((length, u8::from_str_radix(&rest[..length], 8).ok()?));
    let (length, code) = (1..=digits).rev().find_map(code).unwrap_or_default();
    *rest = &rest[length..];
    format!("\\x{code:02x}")
}

fn take_char(rest: &mut &str) -> Option<char> {
    let first = rest.chars().next()?;
    *rest = &rest[first.len_utf8()..];
    Some(first)
}

/// Takes the text before `end` and skips `end`, or takes everything.
fn take_until<'a>(rest: &mut &'a str, end: &str) -> &'a str {
    let (taken, after) = rest.split_once(end).unwrap_or((rest, ""));
    *rest = after;
    taken
}
