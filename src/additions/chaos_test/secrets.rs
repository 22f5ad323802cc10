//! Keeps the passwords of URLs and the values of `--header` out of everything that a run reports.

use std::sync::LazyLock;

use regex::Regex;
use serde_json::Value;

use crate::history::event::Event;
use crate::plan::{Requests, TestPlan};

/// A word, because a shell would replace asterisks by the names of files.
const MASK: &str = "HIDDEN";

/// Each has a secret between its two groups: the password in `postgres://user:password@host` and in
/// Go's `user:password@tcp(host)`, the login of `curl -u`, and the value of an option, a
/// variable or a URL's parameter.
const PATTERNS: [&str; 5] = [
    r"(://[^\s/:@]*:)(?:[^\s/]+|\d*[^\s\d/]\S*)(@)",
    r"(\w:)[^\s:]+(@(?:tcp|unix)\()",
    r#"(?x)
        ( curl\b (?: \\\n | '[^']*' | "(?:\\.|[^"])*" | [^\n;|] )*?  # The same command.
          \s (?: -[a-zA-Z]*u\ * | --user[\ =]+ ) )
        (?: '[^']*' | "[^"]*" | [^$\s'"]\S* | \$[^\s:]*:[^$\s]\S* )
        ()"#,
    r#"(?i)((?:passw\w*|pwd|token|secret|(?:api|access).?key)=)(?:'[^']*'|"[^"]*"|[^$\s&;'"]+)()"#,
    r#"((?:--password|--token|Bearer) +)(?:'[^']*'|"[^"]*"|[^$\s&;'"]+)()"#,
];

/// A header's value is also hidden apart from its name, unless it is short enough to occur by
/// chance.
const SECRET_BYTES_MIN: usize = 8;

/// The words of the values of `--header`.
#[derive(Debug, Default)]
pub struct Secrets(Vec<String>);

impl Secrets {
    pub fn of(plan: &TestPlan) -> Secrets {
        let Some(Requests::Post { headers, .. }) = &plan.requests else {
            return Secrets::default();
        };
        // An application may print a token without the word "Bearer".
        let words = headers.iter().flat_map(|(_, value)| value.split_whitespace());
        let values = words.filter(|word| word.len() >= SECRET_BYTES_MIN).map(str::to_owned);
        Secrets(values.collect())
    }

    /// Hides them in the events that quote the user or the user's programs.
    #[expect(clippy::wildcard_enum_match_arm, reason = "the other events have our own words")]
    pub fn hide_in(&self, event: &mut Event) {
        match event {
            Event::Began { plan, .. } => {
                if let Some(Requests::Post { headers, .. }) = &mut plan.requests {
                    for (_, value) in headers {
                        MASK.clone_into(value);
                    }
                }
                for (_, value) in &mut plan.environment {
                    MASK.clone_into(value);
                }
                let mut value = serde_json::json!(plan);
                for_each_text(&mut value, &mut |text| *text = without_passwords(text));
                *plan = serde_json::from_value(value).expect("only texts have changed");
            }
            Event::Printed { lines, .. }
            | Event::LastLines(lines)
            | Event::Verified { failure: Some(lines) } => {
                for line in lines {
                    self.hide(line);
                }
            }
            Event::Ended { error: Some(text) } | Event::Declined { outcome: text, .. } => {
                self.hide(text);
            }
            _ => {}
        }
    }

    fn hide(&self, text: &mut String) {
        *text =
            self.0.iter().fold(without_passwords(text), |text, value| text.replace(value, MASK));
    }
}

pub fn without_passwords(text: &str) -> String {
    static COMPILED: LazyLock<[Regex; 5]> =
        LazyLock::new(|| PATTERNS.map(|pattern| Regex::new(pattern).expect("it is valid")));
    COMPILED.iter().fold(text.to_owned(), |text, pattern| {
        pattern.replace_all(&text, "${1}HIDDEN${2}").into_owned()
    })
}

/// Changes each string in a value of JSON.
pub fn for_each_text(value: &mut Value, change: &mut dyn FnMut(&mut String)) {
    match value {
        Value::String(text) => change(text),
        Value::Array(items) => {
            for item in items {
                for_each_text(item, change);
            }
        }
        Value::Object(fields) => {
            for field in fields.values_mut() {
                for_each_text(field, change);
            }
        }
        Value::Null | Value::Bool(_) | Value::Number(_) => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quotation_keeps_no_password_and_no_token() {
        let headers = vec![("Authorization".into(), "Bearer t0ken-4711".into())];
        let requests = Some(Requests::Post { url: String::new(), headers });
        let mut text = "postgres://shop:p@ss@{db}/a jdbc:x://h:5432/a?password=s3&user=u \
                        PGPASSWORD=s3 t0ken-4711 http://h:80/a@b \
                        pg://u:a/b@h u:pw@tcp(h) API_TOKEN='a b' --password x \
                        docker run -u 0:0 curl \\\n -su 'me:p $w' ; curl -u key: h"
            .to_owned();
        Secrets::of(&TestPlan { requests, ..TestPlan::default() }).hide(&mut text);
        let expected = "postgres://shop:*@{db}/a jdbc:x://h:5432/a?password=*&user=u \
                        PGPASSWORD=* * http://h:80/a@b \
                        pg://u:*@h u:*@tcp(h) API_TOKEN=* --password * \
                        docker run -u 0:0 curl \\\n -su * ; curl -u * h";
        assert_eq!(text.replace(MASK, "*"), expected);
    }

    #[test]
    fn login_of_curl_is_hidden_after_any_other_argument() {
        for (before, login) in [
            ("curl -H 'Content-Type: text/plain; charset=utf-8' -u ", "me:pw"),
            (r#"curl -d "{\"a\": \"b|c;\"}" --user "#, "me:pw"),
            ("curl --user=", "me:pw"),
            ("curl -u ", "$USER:pw"),
        ] {
            assert_eq!(
                without_passwords(&format!("{before}{login} h")),
                format!("{before}HIDDEN h")
            );
        }
        for harmless in ["curl -u $LOGIN h", "curl -u $USER:$PW h", "curl 'h' | sort -u ids"] {
            assert_eq!(without_passwords(harmless), harmless);
        }
    }
}
