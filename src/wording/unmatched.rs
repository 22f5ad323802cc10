//! Explains the patterns of a start that match no topic. They are often written for a shell, where
//! `order*` would match `orders`.

use client::mirrors::unmatched::UnmatchedPattern;

use crate::text::some_of;

/// Says that the pattern matches nothing, and suggests what may have been meant.
pub fn explanation(unmatched: &UnmatchedPattern) -> String {
    let pattern = &unmatched.pattern;
    if unmatched.matches_excluded_topics {
        return format!(
            "Pattern '{pattern}' matches only topics that are excluded from mirroring."
        );
    }
    explain(pattern, &Vec::from_iter(unmatched.similar_topics.iter().map(String::as_str)))
}

fn explain(pattern: &str, similar: &[&str]) -> String {
    let mut sentences = vec![format!("Pattern '{pattern}' matches no topic of the source.")];
    if !similar.is_empty() {
        sentences.push(format!("Did you mean {}?", some_of(similar)));
    }
    let is_for_shell = !pattern.contains(['(', '[', '\\']);
    let as_regex = pattern.replace(".*", "*").replace('*', ".*");
    if is_for_shell && as_regex != pattern {
        sentences.push(format!("Patterns are regular expressions, so try '{as_regex}'."));
    }
    sentences.join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_shell_pattern_is_translated() {
        assert!(explain("order*", &["orders"]).ends_with(
            "Did you mean orders? Patterns are regular expressions, so try 'order.*'."
        ));
        for pattern in ["order.*", "order[0-9]*"] {
            assert!(explain(pattern, &[]).ends_with("matches no topic of the source."));
        }
    }
}
