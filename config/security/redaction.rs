//! Decides how much of a user's text a message may quote. After a typo, a password can be part of
//! a setting's name, or of the value of another setting.

/// The name of a setting or an option whose value is secret ends in one of these.
const SECRET_NAMES: [&str; 8] = [
    "password",
    "passphrase",
    "secret",
    "secret.key",
    "jaas.config",
    "keystore.key",
    "user.info",
    ".token",
];

/// Text for a message, from a place where a name or `NAME=VALUE` was expected. It ends with the
/// name, also if the separator after a secret's name is missing.
pub fn shown_name(text: &str) -> String {
    let name = text.trim_start();
    let separator = name.find(|c: char| c.is_whitespace() || "=:\"'".contains(c));
    // Other names go on after such a word, as `mirror.secrets.allowed.paths` does.
    let goes_on = |rest: &str| rest == "s" || rest.starts_with('.') || rest.starts_with("s.");
    let secret = secret_name_ends(name).into_iter().find(|end| !goes_on(&name[*end..]));

    let before_value = separator.filter(|at| name[*at..].chars().count() > 1);
    let before_secret = secret.filter(|end| *end < name.len());
    let end = before_value.into_iter().chain(before_secret).min();
    end.map_or_else(|| text.to_owned(), |end| format!("{}…", &name[..end]))
}

/// An invalid value for a message. If it has swallowed the next setting, as after a stray
/// backslash, it ends before that setting's secret.
pub fn shown_value(value: &str) -> String {
    // A colon also follows ordinary words, and the paths in placeholders.
    let is_separator = |word: &str, next| next == '=' || (next == ':' && word.contains('.'));
    let separator = find_separator(value, is_separator);
    separator.map_or_else(|| value.to_owned(), |at| format!("{}[hidden]", &value[..=at]))
}

/// Whether a value has a whole setting with a secret in it. The word alone, as in a URL's
/// `password=`, is not the name of a setting.
pub(crate) fn has_swallowed_secret(value: &str) -> bool {
    let is_separator = |word: &str, next| {
        let name = word.rsplit(['?', '&']).next().unwrap_or_default();
        next == '=' && (name.contains('.') || name.contains("KAFKA_"))
    };
    find_separator(value, is_separator).is_some()
}

/// The position of the first separator after the name of a secret. `is_separator` gets the word
/// that ends in that name, and the next character.
fn find_separator(value: &str, is_separator: impl Fn(&str, char) -> bool) -> Option<usize> {
    secret_name_ends(value).into_iter().find_map(|end| {
        let rest = value[end..].trim_start();
        let word = value[..end].rsplit([' ', '/']).next().unwrap_or_default();
        is_separator(word, rest.chars().next()?).then_some(value.len() - rest.len())
    })
}

/// Whether the setting with this name has a secret as its value.
pub(crate) fn is_name_of_secret(name: &str) -> bool {
    secret_name_ends(name).last() == Some(&name.len())
}

/// Whether the text names a secret, so that what follows it may be one.
pub fn names_secret(text: &str) -> bool {
    !secret_name_ends(text).is_empty()
}

/// The position after each name of a secret, in ascending order.
fn secret_name_ends(text: &str) -> Vec<usize> {
    // Environment variables spell the same names with capitals and underscores.
    let text = text.to_ascii_lowercase().replace('_', ".");
    let found = SECRET_NAMES.into_iter().flat_map(|name| text.match_indices(name));

    let mut ends: Vec<usize> = found.map(|(at, name)| at + name.len()).collect();
    ends.sort_unstable();
    ends
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn name_ends_before_its_value_whatever_separates_them() {
        let names = [
            "ssl.key.password",
            "KAFKA_SASL_JAAS_CONFIG",
            "chaos.token",
            "delegation.token.secret.key",
        ];

        for name in names {
            for separator in ["", "=", ":", " ", "\t", "-", ";", "＝", "\""] {
                assert_eq!(shown_name(&format!("{name}{separator}hunter2")), format!("{name}…"));
            }
            assert_eq!(shown_name(name), name);
        }
        assert_eq!(shown_name("ssl.key.pasword=hunter2"), "ssl.key.pasword…");
        assert_eq!(shown_name("mirror.secrets.allowed.path"), "mirror.secrets.allowed.path");
    }

    #[test]
    fn value_ends_before_the_secret_of_a_swallowed_setting() {
        assert_eq!(shown_value("3 ssl.key.password: hunter2"), "3 ssl.key.password:[hidden]");
        assert_eq!(shown_value("3 chaos.token=hunter2"), "3 chaos.token=[hidden]");

        for harmless in ["secret.*", "${file:/run/secret:path}", "a=b"] {
            assert_eq!(shown_value(harmless), harmless);
        }
    }

    #[test]
    fn only_the_name_of_a_setting_counts_as_swallowed() {
        for value in ["/a.jksssl.key.password=x", "SSL KAFKA_SSL_KEY_PASSWORD = x"] {
            assert!(has_swallowed_secret(value), "{value}");
        }
        for value in ["https://a.b/c.d?client_secret=x", "vault.secret:9092", "RULE:secret=a/b/"] {
            assert!(!has_swallowed_secret(value), "{value}");
        }
    }
}
