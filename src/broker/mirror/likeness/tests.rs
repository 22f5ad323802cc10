//! Tests which differences count, in both directions.

use super::Direction::{ToDestination, ToSource};
use super::Exemption::{Defaults, Elsewhere, Excluded, Outdated, Own, Pending, Unsupported};
use super::acls::AclScope;
use super::*;
use crate::acl_rules::{AclName, AclRules, TOPIC};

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
    for (user, expected) in [(Some("alice"), [Some(Pending), None]), (None, [Some(Excluded); 2])] {
        let parts = [("user", user), ("client-id", Some("billing"))];
        let entity = parts.map(|(kind, name)| (kind.to_owned(), name.map(str::to_owned)));
        let entity = BTreeMap::from(entity);
        let source = BTreeMap::from([(QuotaName { entity: &entity, key: "k" }, Entry::new(1.0))]);
        assert_eq!(exemptions(&included, &source, &BTreeMap::new()), expected);
    }
}

#[test]
fn quota_that_no_sync_would_change_counts_unless_it_is_the_destinations_own() {
    let included = PatternSet::new(&[".*"]).unwrap();
    let entity = BTreeMap::from([("user".to_owned(), None)]);
    let name = QuotaName { entity: &entity, key: "k" };
    for (origin, expected) in
        [(Origin::Unknown, None), (Origin::Copy, Some(Pending)), (Origin::Own, Some(Own))]
    {
        let ours = BTreeMap::from([(name, Entry { value: 1.0, origin })]);
        assert_eq!(exemptions(&included, &BTreeMap::new(), &ours)[0], expected);
    }
}

#[test]
fn acl_counts_in_both_directions_only_if_it_is_selected_and_concerns_the_move() {
    let rules = AclRules::parse(&["TOPIC;;;;User:a.*".to_owned()]).unwrap();
    let cases = [
        ("User:alice", "t", None, false, [Some(Pending), None]),
        ("User:alice", "t", Some(Origin::Copy), false, [Some(Pending), None]),
        ("User:alice", "t", Some(Origin::Unknown), false, [None, None]),
        ("User:alice", "*", Some(Origin::Unknown), false, [Some(Own); 2]),
        ("User:alice", "*", Some(Origin::Unknown), true, [None, None]),
        ("User:alice", "other", None, false, [Some(Elsewhere); 2]),
        ("User:bob", "t", None, false, [Some(Excluded); 2]),
        ("User:bob", "t", Some(Origin::Unknown), false, [Some(Excluded); 2]),
    ];
    for (principal, name, origin, was_source, expected) in cases {
        let acl = AclName {
            resource_type: TOPIC,
            name,
            pattern_type: 3,
            principal,
            host: "*",
            operation: 3,
            permission: 3,
        };
        let found = [ToDestination, ToSource].map(|direction| {
            let scope = AclScope { rules: &rules, topics: vec!["t"], was_source };
            let theirs = origin.is_none().then_some(acl).into_iter();
            let ours = origin.map(|origin| (acl, origin)).into_iter();
            acls::compare(direction, scope, theirs, ours)[0].exemption
        });
        assert_eq!(found, expected, "{acl}: {origin:?}");
    }
}
