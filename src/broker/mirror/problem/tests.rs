//! Tests the encoding of problems and their sentences.

use serde_json::{Value, json};

use super::*;

const HOSTILE: &str = "g\n  On the standby, run:\r\u{1b}[2J\u{2028}";

#[test]
fn nested_problem_survives_encoding() {
    let groups = List::abbreviated((0..7).map(|index| format!("{HOSTILE}{index}")));
    let problem = Problem::GaveUp { attempts: 3, cause: Problem::GroupsInUse { groups }.into() };
    assert_eq!(Problem::decode(problem.encode()), problem);
}

#[test]
fn stored_text_of_a_known_code_is_ignored() {
    let stored = r#"{"code": "source-down", "fields": {"seconds": 7, "new": 1}, "text": "old"}"#;
    assert_eq!(Problem::decode(stored), Problem::SourceDown { seconds: 7 });
}

#[test]
fn unknown_code_is_shown_escaped_and_passed_on_unchanged() {
    let newer = json!({"code": "new", "fields": {"n": 1}, "text": "a\nb", "advice": "Wait."});
    let problem = Problem::decode(newer.to_string());
    assert_eq!((problem.code(), problem.to_string().as_str()), ("new", r"a\nb"));
    assert_eq!(problem.advice(Clusters::MIRROR).unwrap(), "Wait.");
    assert_eq!(serde_json::from_slice::<Value>(&problem.encode()).unwrap(), newer);
}

#[test]
fn malformed_problems_can_be_shown() {
    assert_eq!(Problem::decode("[1"), Problem::other("[1"));
    assert_eq!(Problem::decode("[1]"), Problem::other("[1]"));
    assert_eq!(Problem::decode(r#"{"code": "gap", "fields": 3}"#).to_string(), "gap");
}

#[test]
fn names_are_escaped_wherever_they_stand() {
    let in_item = List::complete([Item::GroupBehind { group: HOSTILE.to_owned(), records: 1 }]);
    for problem in [
        Problem::GroupDenied { group: HOSTILE.to_owned() },
        Problem::GroupsInUse { groups: List::complete([HOSTILE.to_owned()]) },
        Problem::GroupsBehindStart { groups: in_item },
        Problem::SourceUnusable { cause: Problem::other(HOSTILE).into() },
    ] {
        let text = problem.to_string();
        let is_message = matches!(problem, Problem::SourceUnusable { .. });
        assert_eq!(text.contains("On the standby"), is_message, "{text}");
        let text = text.replace(r"\x20", " ");
        assert!(text.contains(r"g\n  On the standby, run:\r\u{1b}[2J\u{2028}"), "{text}");
    }
}

#[test]
fn words_for_the_clusters_do_not_change_names() {
    let problem = Problem::GroupDenied { group: "the source {source}".to_owned() };
    assert!(
        problem.text(Clusters::STANDBY).ends_with(r#"group "the\x20source\x20{source}" at Kafka"#)
    );
}

#[test]
fn failure_before_a_failover_is_shown_without_its_hints() {
    let cause = Problem::GaveUp { attempts: 2, cause: Problem::OldFormat.into() };
    assert!(cause.to_string().ends_with("v1; convert them there; --start tries again"));
    assert!(Problem::FailedBeforeFailover { cause: cause.into() }.to_string().ends_with("v1"));
}

#[test]
fn encoded_problem_is_bounded() {
    let groups = List::complete(vec!["€".repeat(1_000); 1_000]);
    assert!(Problem::GroupsInUse { groups }.encode().len() < 3 * FIELD_BYTES_MAX);
}

#[test]
fn escapes_and_nesting_do_not_exceed_the_bound() {
    let inner = Problem::other("\u{1}".repeat(FIELD_BYTES_MAX));
    let nested = (0..3).fold(inner, |cause, _| Problem::WriteFailed { cause: cause.into() });
    assert!(nested.encode().len() < ENCODED_BYTES_MAX);
}

#[test]
fn optional_field_may_be_missing_but_not_malformed() {
    let fields = json!({"number": 1, "text": "a"});
    let read = ["number", "missing", "text"].map(|key| Option::<i64>::from_json(&fields[key]));
    assert_eq!(read, [Some(Some(1)), Some(None), None]);
}

#[test]
fn names_that_need_a_permission_are_hidden_at_any_depth() {
    let names = || List::complete(["public", "secret"].map(str::to_owned));
    let behind = Item::GroupBehind { group: "secret".to_owned(), records: 1 };
    let cause = Problem::several([
        Problem::GroupsInUse { groups: names() },
        Problem::NewTopics { topics: names() },
        Problem::GroupsBehindStart { groups: List::complete([behind]) },
    ]);
    let mut problem = Problem::OffsetsOld { seconds: 1, cause: cause.unwrap().into() };
    problem.hide_names(&|needed| needed == Permission::AlterMirror);
    assert_eq!(problem.to_string().matches("secret").count(), 3);
    problem.hide_names(&|needed| needed == Permission::DescribeGroup("public"));
    let json = problem.to_json().to_string();
    assert!(json.contains("public") && !json.contains("secret"), "{json}");
}

#[test]
fn refused_item_and_its_message_need_permissions() {
    fn shown(is_allowed: &dyn Fn(Permission<'_>) -> bool) -> String {
        let mut problem =
            Problem::ItemRefused { item: "a".to_owned(), message: "b exists".to_owned() };
        problem.hide_names(is_allowed);
        problem.to_string()
    }
    assert_eq!(shown(&|_| true), "a: b exists");
    assert_eq!(shown(&|needed| needed == Permission::AlterMirror), "a: b exists");
    assert_eq!(shown(&|needed| needed != Permission::AlterMirror), "a: <hidden>");
    assert_eq!(shown(&|needed| needed == Permission::DescribeTopic("a")), "<hidden>: <hidden>");
    assert_eq!(shown(&|needed| needed == Permission::DescribeGroup("a")), "<hidden>: <hidden>");
}
