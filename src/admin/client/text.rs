//! Plurals, for the messages of errors and for the client's users.

use std::fmt::Display;

/// A count and a regular noun: `1 record`, `at least 1 record`, `2 records`.
pub fn plural(count: impl Display, noun: &str) -> String {
    let count = count.to_string();
    let ending = if count.rsplit(' ').next() == Some("1") { "" } else { "s" };
    format!("{count} {noun}{ending}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_count_of_one_is_singular() {
        let texts = ["0", "1", "11", "at least 1"].map(|count| plural(count, "topic"));
        assert_eq!(texts, ["0 topics", "1 topic", "11 topics", "at least 1 topic"]);
    }
}
