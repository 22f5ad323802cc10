//! Parses `sasl.jaas.config` into a login module and its options, without interpreting them.
//! Errors never quote the text, because it holds secrets.

pub(crate) mod file;

use std::collections::BTreeMap;
use std::iter::Peekable;
use std::str::Chars;

use crate::security::secret::Secret;

/// A login module with its options.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct LoginModule {
    /// The class name.
    pub(crate) class: String,
    /// Options by name.
    pub(crate) options: BTreeMap<String, Secret>,
}

#[derive(Debug, PartialEq, Eq)]
enum Token {
    Word(String),
    Quoted(String),
    Equals,
    Semicolon,
    Open,
    Close,
}

/// Parses `class flag name="value" …;`. An error says what to correct.
pub(crate) fn parse(text: &str) -> Result<LoginModule, &'static str> {
    if text.trim_start().starts_with("${") {
        return Err("write the login module itself, with placeholders for its options' values");
    }
    let mut tokens = tokens(text, Syntax::Setting)?.into_iter();
    let module = module(&mut tokens)?;
    if tokens.next().is_some() {
        return Err("nothing may follow the semicolon: only one login module is possible");
    }
    Ok(module)
}

fn module(tokens: &mut impl Iterator<Item = Token>) -> Result<LoginModule, &'static str> {
    const FLAGS: [&str; 4] = ["required", "requisite", "sufficient", "optional"];
    let Some(Token::Word(class)) = tokens.next() else {
        return Err("it must begin with the class name of a login module");
    };
    match tokens.next() {
        Some(Token::Word(flag)) if FLAGS.contains(&flag.to_ascii_lowercase().as_str()) => {}
        _ => return Err("the word 'required' must follow the class name"),
    }
    let mut options = BTreeMap::new();
    loop {
        let name = match tokens.next() {
            Some(Token::Word(name)) => name,
            Some(Token::Semicolon) => break,
            None | Some(Token::Close) => return Err("it must end with a semicolon"),
            Some(Token::Quoted(_) | Token::Equals | Token::Open) => {
                return Err("after the word 'required' come options, name=\"value\" each");
            }
        };
        let value = match (tokens.next(), tokens.next()) {
            (Some(Token::Equals), Some(Token::Word(value) | Token::Quoted(value))) => value,
            _ => return Err("every option needs a value: name=\"value\""),
        };
        if options.insert(name, Secret::new(value)).is_some() {
            return Err("an option is given twice");
        }
    }
    Ok(LoginModule { class, options })
}

/// Where a JAAS text comes from.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Syntax {
    /// The value of `sasl.jaas.config`.
    Setting,
    /// A JAAS file, which also has braces and comments.
    File,
}

fn tokens(text: &str, syntax: Syntax) -> Result<Vec<Token>, &'static str> {
    let is_file = syntax == Syntax::File;
    let mut tokens = Vec::new();
    let mut chars = text.chars().peekable();
    while let Some(first) = chars.next() {
        tokens.push(match first {
            c if c.is_whitespace() => continue,
            '{' if is_file => Token::Open,
            '}' if is_file => Token::Close,
            '/' if is_file => {
                skip_comment(&mut chars);
                continue;
            }
            '=' => Token::Equals,
            ';' => Token::Semicolon,
            '"' | '\'' => Token::Quoted(quoted(first, &mut chars)?),
            first => {
                let mut word = String::from(first);
                let ends = if is_file { "=;\"'{}/" } else { "=;\"'" };
                while let Some(next) = chars.next_if(|c| !c.is_whitespace() && !ends.contains(*c))
                {
                    word.push(next);
                }
                Token::Word(word)
            }
        });
    }
    Ok(tokens)
}

/// Skips what follows a slash: a block comment, or the rest of the line.
fn skip_comment(chars: &mut Peekable<Chars<'_>>) {
    if chars.next_if_eq(&'*').is_some() {
        while chars.any(|c| c == '*') && chars.next_if_eq(&'/').is_none() {}
    } else {
        while chars.next_if(|c| *c != '\n').is_some() {}
    }
}

/// The text up to the closing quote, with Java's escapes resolved.
fn quoted(quote: char, chars: &mut Peekable<Chars<'_>>) -> Result<String, &'static str> {
    const OPEN: &str = "a value has no closing quote";
    let mut value = String::new();
    loop {
        match chars.next().ok_or(OPEN)? {
            c if c == quote => return Ok(value),
            '\\' => value.push(match chars.next().ok_or(OPEN)? {
                'n' => '\n',
                'r' => '\r',
                't' => '\t',
                first @ '0'..='7' => octal(first, chars),
                other => other,
            }),
            c => value.push(c),
        }
    }
}

/// The character with this octal code: three digits at most, and two if it would be above 255.
fn octal(first: char, chars: &mut Peekable<Chars<'_>>) -> char {
    let digits_max = if first <= '3' { 3 } else { 2 };
    let mut code = first.to_digit(8).unwrap_or(0);
    for _ in 1..digits_max {
        let Some(next) = chars.next_if(|c| c.is_digit(8)) else { break };
        code = code * 8 + next.to_digit(8).unwrap_or(0);
    }
    char::from_u32(code).unwrap_or(char::REPLACEMENT_CHARACTER)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn jaas_config_parses_as_in_java() {
        let module = parse(
            "org.example.Plain required\n  username=\"al=ice;\"\tpassword='q\"\\\\\\'\\101' n=1;",
        )
        .unwrap();
        assert_eq!(module.class, "org.example.Plain");
        let options: Vec<(&str, &str)> =
            module.options.iter().map(|(name, value)| (name.as_str(), value.reveal())).collect();
        assert_eq!(options, [("n", "1"), ("password", "q\"\\'A"), ("username", "al=ice;")]);
        assert_eq!(parse("a.B REQUIRED;").unwrap().options.len(), 0);
    }

    #[test]
    fn errors_describe_the_problem_without_quoting_the_input() {
        for (text, expected) in [
            ("", "class name"),
            ("a.B username=hunter2;", "'required'"),
            ("a.B required password=\"hunter2\"", "semicolon"),
            ("a.B required password=\"hunter2;", "closing quote"),
            ("a.B required password=\"hunter2\\", "closing quote"),
            ("a.B required password hunter2;", "needs a value"),
            ("a.B required password=;", "needs a value"),
            ("a.B required \"hunter2\";", "options"),
            ("a.B required p=hunter2 p=hunter2;", "twice"),
            ("a.B required p=hunter2; c.D required;", "only one"),
        ] {
            let fault = parse(text).unwrap_err();
            assert!(fault.contains(expected) && !fault.contains("hunter2"), "{text}: {fault}");
        }
    }
}
