//! Keeps out the words for which a Kafka engineer knows a more usual one.

use super::*;

/// Each pattern with what to write instead.
const RETIRED: [(&str, &str); 8] = [
    (r"(?i)patience|deadline\w*: (Option<)?Duration", "call a duration a timeout"),
    (r"(?i)push(ed)?-?back|pushed[ _]back|push_back[^(]", "say backfill or failback"),
    (r"\bt?here: &?(Admin|Fixture|Topic)\b", "say destination or source"),
    (r"(?i)(\b|_)rights(\b|_)|missing[ _]?right", "say permission"),
    (r"(?i)stranger", "say unauthenticated client"),
    (r"(?i)survey", "say scan"),
    (r"::Asking\b", "say what is awaited"),
    (r"\b(enum|struct|type) (Refusal|Step)\b", "say of what in the name"),
];

fn check_words(path: &str, text: &str) -> Vec<Fault> {
    let mut faults = Vec::new();
    for (pattern, fix) in RETIRED {
        for found in regex(pattern).find_iter(text) {
            let line = text[..found.start()].matches('\n').count() + 1;
            faults.push(fault(path, line, format!("`{}`: {fix}", found.as_str())));
        }
    }
    faults
}

#[test]
fn retired_words_stay_out() {
    let endings = [".rs", ".py", ".js", ".md", ".schema", ".script", ".txt"];
    assert_tidy(&each(&endings, |path, text| match path {
        "tests/tidy/words.rs" => Vec::new(),
        _ => check_words(path, text),
    }));
}

#[test]
fn only_retired_uses_of_a_word_are_found() {
    for (retired, correct) in [
        ("const CALL_DEADLINE: Duration", "deadline: Instant"),
        ("mod push_back;", "queue.push_back(item)"),
        ("a missing right", "the right node"),
        ("enum Step {", "enum SyncStep {"),
    ] {
        assert_eq!(check_words("a.rs", retired).len(), 1, "{retired}");
        assert!(check_words("a.rs", correct).is_empty(), "{correct}");
    }
}
