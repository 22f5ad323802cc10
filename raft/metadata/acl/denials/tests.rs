//! Whom a source's denials reach, and what ends them.

use protocol::ids::{MirrorIncarnation, TopicName};
use protocol::messages::delete_acls_request::DeleteAclsFilter;
use protocol::messages::{DeleteAclsRequest, DescribeAclsRequest, RecordMirrorAclsRequest};
use uuid::Uuid;

use super::*;
use crate::metadata::acl::{AclCaller, TopicAwaitsAcls};
use crate::metadata::features::{HELIOGRAPH_VERSION, bootstrap_records};
use crate::metadata::image::MetadataImage;
use crate::metadata::mirrors::start::active_state;
use crate::metadata::records::{
    ConfigRecord, FeatureLevel, MetadataRecord, MirrorDesired, MirrorTopicState, RemoveTopic,
    ResourceKind, TopicRecord,
};

const MIRROR: &str = "m";

/// The mirror has the first two, and the last is the destination's own.
const TOPICS: [&str; 3] = ["orders", "orders-eu", "orders-local"];

struct Destination(MetadataImage);

fn id(topic: &str) -> TopicId {
    let position = TOPICS.iter().position(|name| *name == topic).unwrap();
    TopicId(Uuid::from_u128(u128::try_from(position).unwrap() + 1))
}

/// A name that ends in `+` is a prefix.
fn denial(user: &str, name: &str) -> Acl {
    let is_prefix = name.ends_with('+');
    Acl {
        resource_type: ResourceType::Topic,
        pattern_type: if is_prefix { PatternType::Prefixed } else { PatternType::Literal },
        name: name.trim_end_matches('+').to_owned(),
        principal: format!("User:{user}"),
        host: "*".to_owned(),
        operation: Operation::Read,
        permission: Permission::Deny,
    }
}

fn source_address(value: Option<&str>) -> MetadataRecord {
    MetadataRecord::Config(ConfigRecord {
        resource: ResourceKind::Mirror,
        name: MIRROR.to_owned(),
        key: "bootstrap.servers".to_owned(),
        value: value.map(str::to_owned),
    })
}

fn request(denial_changes: Vec<DenialChange>) -> RecordMirrorAclsRequest {
    RecordMirrorAclsRequest { mirror: MIRROR.to_owned(), denial_changes, ..Default::default() }
}

impl Destination {
    fn new() -> Destination {
        let mut destination = Destination(MetadataImage::default());
        destination.replay(&bootstrap_records("here", Uuid::from_u128(1)));
        destination.replay(&[source_address(Some("h:1"))]);
        for name in TOPICS {
            let topic = TopicRecord { name: TopicName::from(name), topic_id: id(name) };
            destination.replay(&[MetadataRecord::Topic(topic)]);
        }
        destination.set("orders", MirrorDesired::Active);
        destination.set("orders-eu", MirrorDesired::Active);
        destination
    }

    fn replay(&mut self, records: &[MetadataRecord]) {
        self.0.replay_batch(records).unwrap();
        let snapshot = MetadataImage::try_from(self.0.to_records()).unwrap();
        assert_eq!(snapshot.denials, self.0.denials);
    }

    fn set(&mut self, topic: &str, desired: MirrorDesired) {
        let active = active_state(id(topic), &MirrorName::from(MIRROR), MirrorIncarnation(1));
        self.replay(&[MetadataRecord::MirrorTopicState(MirrorTopicState { desired, ..active })]);
    }

    fn sync(&mut self, acls: &[Acl]) {
        self.sync_without("", acls);
    }

    fn sync_without(&mut self, deleted_topic: &str, acls: &[Acl]) {
        let changes = self
            .0
            .denial_changes(MIRROR, acls, |topic| topic.name.as_str() != deleted_topic)
            .unwrap();
        let decision = self.0.decide_denial_changes(&request(changes)).unwrap();
        self.replay(&decision.records);
    }

    /// Deletes what a user has on a topic, and returns how many entries that were.
    fn delete(&mut self, user: &str, topic: &str) -> usize {
        let filters = vec![DeleteAclsFilter {
            resource_type_filter: ResourceType::Topic.code(),
            resource_name_filter: Some(topic.to_owned()),
            pattern_type_filter: 1,
            principal_filter: Some(format!("User:{user}")),
            host_filter: None,
            operation: 1,
            permission_type: 1,
        }];
        let decision = self.0.decide_delete_acls(&DeleteAclsRequest { filters });
        self.replay(&decision.records);
        decision.response.filter_results[0].matching_acls.len()
    }

    /// The topics that a user at 10.1.2.3 is kept from reading.
    fn closed_to(&self, user: &str) -> String {
        let principal = format!("User:{user}");
        let caller = AclCaller { principal: &principal, address: [10, 1, 2, 3].into() };
        let closed = TOPICS.into_iter().filter(|topic| self.0.is_denied_by_source(caller, topic));
        closed.collect::<Vec<_>>().join(" ")
    }

    fn described(&self, copied_by_mirror: Option<&str>) -> Vec<String> {
        let response = self.0.describe_acls(DescribeAclsRequest {
            resource_type_filter: 1,
            resource_name_filter: None,
            pattern_type_filter: 1,
            principal_filter: None,
            host_filter: None,
            operation: 1,
            permission_type: 1,
            copied_by_mirror: copied_by_mirror.map(str::to_owned),
        });
        response.resources.into_iter().map(|resource| resource.resource_name).collect()
    }
}

#[test]
fn denial_reaches_only_its_principal_and_host_on_mirrored_topics() {
    let alice = || denial("alice", "orders");
    for (acl, closed) in [
        (alice(), "orders"),
        (denial("alice", "*"), "orders orders-eu"),
        (denial("alice", "orders-+"), "orders-eu"),
        (denial("*", "orders"), "orders"),
        (denial("bob", "*"), ""),
        (Acl { operation: Operation::All, ..alice() }, "orders"),
        (Acl { operation: Operation::Write, ..alice() }, ""),
        (Acl { permission: Permission::Allow, ..alice() }, ""),
        (Acl { resource_type: ResourceType::Group, ..alice() }, ""),
        (Acl { host: "10.1.0.0/16".to_owned(), ..alice() }, "orders"),
        (Acl { host: "10.1.2.4".to_owned(), ..alice() }, ""),
    ] {
        let mut destination = Destination::new();
        destination.sync(std::slice::from_ref(&acl));
        assert_eq!(destination.closed_to("alice"), closed, "{acl:?}");
        assert_eq!(destination.0.acls.iter().count(), 0);

        destination.sync(&[]);
        assert!(destination.0.denials.is_empty());
    }
}

#[test]
fn stopped_topic_keeps_its_denials_until_they_are_deleted_here() {
    let mut destination = Destination::new();
    destination.sync(&[denial("alice", "*"), denial("bob", "orders+")]);
    assert_eq!(destination.delete("alice", "orders"), 0, "the source still decides");

    destination.set("orders", MirrorDesired::Stopped);
    destination.sync(&[denial("carol", "*")]);
    destination.set("orders", MirrorDesired::Stopped);
    assert_eq!(destination.closed_to("alice"), "orders");
    assert_eq!(destination.closed_to("carol"), "orders-eu");

    destination.set("orders-eu", MirrorDesired::Stopped);
    destination.replay(&[source_address(None)]);
    assert_eq!(destination.delete("alice", "orders"), 1);
    assert_eq!(destination.closed_to("alice"), "");
    assert_eq!(destination.closed_to("bob"), "orders");

    for topic in TOPICS {
        destination.replay(&[MetadataRecord::RemoveTopic(RemoveTopic { topic_id: id(topic) })]);
    }
    assert!(destination.0.denials.is_empty());
}

#[test]
fn topic_that_starts_again_follows_its_source_again() {
    let mut destination = Destination::new();
    destination.sync(&[denial("alice", "orders")]);
    destination.set("orders", MirrorDesired::Stopped);
    destination.sync(&[denial("bob", "orders")]);

    for desired in [MirrorDesired::Active, MirrorDesired::Paused, MirrorDesired::Stopped] {
        destination.set("orders", desired);
        assert_eq!(destination.closed_to("alice"), "");
        assert_eq!(destination.closed_to("bob"), "orders");
    }
}

#[test]
fn topic_that_stops_while_it_awaits_its_acls_gets_the_denials_with_them() {
    let awaiting = |mirror: Option<&str>| {
        let mirror = mirror.map(MirrorName::from);
        MetadataRecord::TopicAwaitsAcls(TopicAwaitsAcls { topic: "orders".into(), mirror })
    };
    let mut destination = Destination::new();
    destination.replay(&[awaiting(Some(MIRROR))]);
    destination.set("orders", MirrorDesired::Stopped);

    destination.sync(&[denial("alice", "orders")]);
    destination.replay(&[awaiting(None)]);

    assert_eq!(destination.closed_to("alice"), "orders");
}

#[test]
fn denial_that_is_also_an_acl_here_is_neither_listed_twice_nor_kept() {
    let mut destination = Destination::new();
    destination.sync(&[denial("alice", "*")]);
    assert_eq!(destination.described(Some("")), ["orders", "orders-eu"]);
    assert!(destination.described(None).is_empty());

    destination.replay(&[MetadataRecord::Acl(denial("alice", "orders-+"))]);
    assert_eq!(destination.described(Some("")), ["orders"]);
    destination.set("orders-eu", MirrorDesired::Stopped);
    assert_eq!(destination.closed_to("alice"), "orders");
}

#[test]
fn copy_of_a_deleted_topic_keeps_the_denials_that_were_deleted_with_it() {
    let mut destination = Destination::new();
    destination.sync(&[denial("alice", "orders+")]);

    for _ in 0..2 {
        destination.sync_without("orders", &[]);
        assert_eq!(destination.closed_to("alice"), "orders");
    }
}

#[test]
fn delayed_change_leaves_a_newer_denial() {
    let mut destination = Destination::new();
    destination.sync(&[denial("alice", "orders")]);
    let delayed = destination.0.denial_changes(MIRROR, &[], |_| true).unwrap();
    destination.sync(&[denial("bob", "orders")]);

    let decision = destination.0.decide_record_mirror_acls(&request(delayed)).unwrap();

    assert!(decision.records.is_empty());
}

#[test]
fn denials_are_refused_below_level_3_and_beyond_the_limit() {
    let mut destination = Destination::new();
    let name = "u".repeat(30_000);
    let huge: Vec<_> = (0..200).map(|number| denial(&name, &format!("t{number}"))).collect();
    assert!(destination.0.denial_changes(MIRROR, &huge, |_| true).is_err());
    let changes = huge.iter().map(addition).collect();
    assert!(destination.0.decide_record_mirror_acls(&request(changes)).is_err());

    let level = FeatureLevel { name: HELIOGRAPH_VERSION.to_owned(), level: 2 };
    destination.replay(&[MetadataRecord::FeatureLevel(level)]);
    let changes = vec![addition(&denial("alice", "orders"))];
    assert!(destination.0.decide_record_mirror_acls(&request(changes)).is_err());
}

#[test]
fn denials_that_acls_repeat_do_not_count_towards_the_limit_of_a_listing() {
    let mut destination = Destination::new();
    let everywhere = denial(&"u".repeat(30_000), "*");
    destination.sync(std::slice::from_ref(&everywhere));
    let mut records = vec![MetadataRecord::Acl(everywhere)];
    for number in 100..1_300 {
        let topic_id = TopicId(Uuid::from_u128(number));
        let name = TopicName::from(format!("t{number}"));
        let state = active_state(topic_id, &MirrorName::from(MIRROR), MirrorIncarnation(1));
        records.push(MetadataRecord::Topic(TopicRecord { name, topic_id }));
        records.push(MetadataRecord::MirrorTopicState(state));
    }
    destination.replay(&records);

    let all = DeleteAclsFilter {
        resource_type_filter: 1,
        resource_name_filter: None,
        pattern_type_filter: 1,
        principal_filter: None,
        host_filter: None,
        operation: 1,
        permission_type: 1,
    };
    assert_eq!(destination.0.describe_denials(&all), Ok(Vec::new()));
    assert!(destination.0.matching_denials(&all, |_, _| true, &mut 0).is_err());
}
