//! Explains the patterns of a start that match no topic. They are often written for a shell, where
//! `order*` would match `orders`.

use operations::notice::Notice;
use operations::unmatched::UnmatchedPattern;

/// Says that the pattern matches nothing, and suggests what may have been meant.
pub fn explanation(unmatched: &UnmatchedPattern) -> Notice {
    let pattern = unmatched.pattern.clone();
    if unmatched.matches_excluded_topics {
        return Notice::OnlyExcludedTopics { pattern };
    }
    let topics: Vec<_> = unmatched.similar_topics.clone().into_iter().collect();
    let topics = Some(topics).filter(|topics| !topics.is_empty());
    let is_for_shell = !pattern.contains(['(', '[', '\\']);
    let as_regex = pattern.replace(".*", "*").replace('*', ".*");
    let regex = (is_for_shell && as_regex != pattern).then_some(as_regex);
    Notice::UnmatchedAtSource { pattern, topics, regex }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn explain(pattern: &str, similar: &[&str]) -> String {
        let unmatched = UnmatchedPattern {
            pattern: pattern.to_owned(),
            matches_excluded_topics: false,
            similar_topics: similar.iter().map(ToString::to_string).collect(),
        };
        explanation(&unmatched).to_string()
    }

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
