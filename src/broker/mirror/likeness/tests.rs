//! Tests which differences count, in both directions.

use super::Direction::{ToDestination, ToSource};
use super::Exemption::{Defaults, Excluded, Outdated, Own, Pending, Unsupported};
use super::*;

/// The exemption of the only difference, for a drain and for a failback.
fn exemptions<N: Name>(
    selection: &N::Selection,
    source: &Description<N>,
    destination: &Description<N>,
) -> [Option<Exemption>; 2] {
    [ToDestination, ToSource].map(|direction| {
        let differences = compare(direction, selection, source, destination);
        assert_eq!(differences.len(), 1);
        differences[0].exemption
    })
}

#[test]
fn setting_counts_if_the_mirror_copies_it() {
    let excluded = PatternSet::new(&["retention.bytes"]).unwrap();
    let cases = [
        ("flush.ms", ("1", true), ("2", false), [None, None]),
        ("flush.ms", ("1", false), ("2", true), [None, None]),
        ("flush.ms", ("1", false), ("2", false), [Some(Defaults); 2]),
        ("retention.ms", ("1", false), ("2", false), [None, None]),
        ("retention.bytes", ("1", false), ("2", false), [Some(Defaults); 2]),
        ("retention.bytes", ("1", true), ("2", false), [Some(Excluded); 2]),
        ("compression.type", ("new", true), ("zstd", true), [Some(Unsupported); 2]),
        ("cleanup.policy", ("delete", true), ("", true), [None, Some(Outdated)]),
    ];
    for (key, source, destination, expected) in cases {
        let [source, destination] = [source, destination]
            .map(|(value, is_explicit)| describe_settings([(key, value, is_explicit)]));
        assert_eq!(exemptions(&excluded, &source, &destination), expected, "{source:?}");
    }
    assert!(describe_settings([(DELETE_DELAY, "1", true)]).is_empty());
}

#[test]
fn spelling_of_a_value_is_no_difference() {
    assert!(is_same_setting("0", "0.0") && is_same_setting("compact,delete", "delete, compact"));
    assert!(!is_same_setting("9223372036854775807", "9223372036854775806"));
    assert!(!is_same_setting("", "delete"));
}

#[test]
fn offset_counts_if_the_clients_would_find_one_that_they_had_not_left() {
    let copied = TopicPatterns::new(&["g"], &[]).unwrap();
    let one = |group: &'static str, origin| {
        BTreeMap::from([(OffsetName { group, place: 0 }, Entry { value: 1_i64, origin })])
    };
    let none = BTreeMap::new();
    let cases = [
        (none.clone(), one("g", Origin::Copy), [None, Some(Pending)]),
        (none.clone(), one("g", Origin::Unknown), [None, Some(Pending)]),
        (none.clone(), one("g", Origin::Own), [Some(Own), Some(Pending)]),
        (one("g", Origin::Unknown), none.clone(), [Some(Pending), None]),
        (one("other", Origin::Unknown), none, [Some(Excluded); 2]),
    ];
    for (source, destination, expected) in cases {
        assert_eq!(exemptions(&copied, &source, &destination), expected, "{destination:?}");
    }
}

#[test]
fn quota_is_selected_by_any_part_of_its_entity() {
    let included = PatternSet::new(&["alice"]).unwrap();
    for (user, expected) in [(Some("alice"), None), (None, Some(Excluded))] {
        let parts = [("user", user), ("client-id", Some("billing"))];
        let entity = parts.map(|(kind, name)| (kind.to_owned(), name.map(str::to_owned)));
        let entity = BTreeMap::from(entity);
        let source = BTreeMap::from([(QuotaName { entity: &entity, key: "k" }, Entry::new(1.0))]);
        assert_eq!(exemptions(&included, &source, &BTreeMap::new()), [expected; 2]);
    }
}
