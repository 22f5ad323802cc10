//! Tests the codes of the brokers and the tools.

use mirror::problem::field::ProblemField;
use mirror::problem::{Clusters, Item, Problem};
use operations::notice::Notice;
use operations::partitions::PartitionsByTopic;
use serde_json::{Value, json};

#[test]
fn notice_has_typed_fields_and_the_words_of_its_tool() {
    let partitions: PartitionsByTopic = [("a", 0), ("a", 1), ("b\n", 3)].into_iter().collect();
    let notice = Notice::AwaitsSourceEnds { partitions };
    assert_eq!(json!(notice)["fields"], json!({"partitions": {"a": [0, 1], "b\n": [3]}}));
    assert!(notice.text(Clusters::STANDBY).ends_with(r"Kafka did not report: a 0-1, b\n 3"));
    assert!(Notice::SourceTooSlow.to_string().starts_with("The source did not"));
}

#[test]
fn optional_field_chooses_by_its_presence_and_not_by_its_value() {
    let texts = [Some(0), Some(7), None].map(|id| Notice::DirectProducer { id }.to_string());
    assert_eq!(texts, ["id 0", "id 7", "some without an id"]);
}

/// Lines are only ever added to `released_codes.txt`.
#[test]
fn released_codes_stay_readable() {
    for line in include_str!("released_codes.txt").lines() {
        let (code, fields) = line.split_once(' ').unwrap();
        let json = json!({"code": code, "fields": fields.parse::<Value>().unwrap()});
        let is_unknown = [
            matches!(Problem::from_json(&json).unwrap(), Problem::Unknown(_)),
            matches!(Notice::from_json(&json).unwrap(), Notice::Unknown(_)),
            matches!(Item::from_json(&json).unwrap(), Item::Unknown(_)),
        ];
        assert!(is_unknown.contains(&false), "{line}");
    }
}
