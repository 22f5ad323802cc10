//! Which changes of a source's ACLs reach what has moved.

use protocol::ids::{MirrorIncarnation, TopicId};
use protocol::messages::RecordMirrorAclsRequest;
use uuid::Uuid;

use super::*;
use crate::metadata::acl::{ACL_INCLUDE, Operation};
use crate::metadata::features::bootstrap_records;
use crate::metadata::image::MetadataImage;
use crate::metadata::mirror_name::MirrorName;
use crate::metadata::mirrors::start::active_state;
use crate::metadata::records::{
    ConfigRecord, MetadataRecord, MirrorDesired, MirrorGroupMove, MirrorTopicState, ResourceKind,
    TopicRecord,
};

const TOPICS: [&str; 3] = ["orders", "orders-eu", "wages"];

/// A cluster whose mirror copies all topics, and the ACLs for one type of resource.
struct Destination {
    image: MetadataImage,
    resource_type: ResourceType,
    /// The groups that have moved by a commit.
    moved_groups: Vec<String>,
}

fn id(topic: &str) -> TopicId {
    let position = TOPICS.iter().position(|name| *name == topic).unwrap();
    TopicId(Uuid::from_u128(u128::try_from(position).unwrap() + 1))
}

impl Destination {
    fn new(resource_type: ResourceType) -> Destination {
        let mut records = bootstrap_records("here", Uuid::from_u128(1));
        for (key, value) in [("bootstrap.servers", "h:1"), (ACL_INCLUDE, "*")] {
            records.push(MetadataRecord::Config(ConfigRecord {
                resource: ResourceKind::Mirror,
                name: "m".to_owned(),
                key: key.to_owned(),
                value: Some(value.to_owned()),
            }));
        }
        for name in TOPICS {
            let topic = TopicRecord { name: name.into(), topic_id: id(name) };
            records.push(MetadataRecord::Topic(topic));
        }

        let mut image = MetadataImage::default();
        image.replay_batch(&records).unwrap();
        let mut destination = Destination { image, resource_type, moved_groups: Vec::new() };
        for name in TOPICS {
            destination.set(name, MirrorDesired::Active);
        }
        destination
    }

    fn set(&mut self, topic: &str, desired: MirrorDesired) {
        let active = active_state(id(topic), &MirrorName::from("m"), MirrorIncarnation(1));
        let record = MetadataRecord::MirrorTopicState(MirrorTopicState { desired, ..active });
        self.image.replay_batch(&[record]).unwrap();
    }

    fn move_billing(&mut self, number: i32, is_to_destination: bool) {
        let group = "billing".to_owned();
        let record = MirrorGroupMove { mirror: "m".into(), group, number, is_to_destination };
        self.image.replay(&MetadataRecord::MirrorGroupMove(record)).unwrap();
    }

    /// Copies ACLs for reading, and returns those that exist then. Each is written `user:name`. A
    /// `!` before it denies, and a `+` behind it makes the name a prefix.
    fn sync(&mut self, at_source: &str) -> String {
        let acls = at_source.split_whitespace().map(|text| {
            let (user, name) = text.trim_matches(['!', '+']).split_once(':').unwrap();
            let is_prefix = text.ends_with('+');
            Acl {
                resource_type: self.resource_type,
                pattern_type: if is_prefix { PatternType::Prefixed } else { PatternType::Literal },
                name: name.to_owned(),
                principal: format!("User:{user}"),
                host: "*".to_owned(),
                operation: Operation::Read,
                permission: if text.starts_with('!') {
                    Permission::Deny
                } else {
                    Permission::Allow
                },
            }
        });
        let request = RecordMirrorAclsRequest {
            mirror: "m".to_owned(),
            rules: vec!["*".to_owned()],
            acls: acls.map(Into::into).collect(),
            moved_groups: self.moved_groups.clone(),
            ..RecordMirrorAclsRequest::default()
        };
        let decision = self.image.decide_record_mirror_acls(&request).unwrap();
        self.image.replay_batch(&decision.records).unwrap();
        let again = self.image.decide_record_mirror_acls(&request).unwrap();
        assert!(again.records.is_empty(), "{:?}", again.records);

        let show = |acl: &Acl| {
            let sign = if acl.permission == Permission::Deny { "!" } else { "" };
            let end = if acl.pattern_type == PatternType::Prefixed { "+" } else { "" };
            format!("{sign}{}:{}{end}", &acl.principal[5..], acl.name)
        };
        let mut shown: Vec<_> = self.image.acls.iter().map(show).collect();
        shown.sort();
        shown.join(" ")
    }
}

#[test]
fn acls_of_a_moved_group_follow_the_source_only_once_it_has_returned() {
    for is_by_command in [true, false] {
        let mut destination = Destination::new(ResourceType::Group);
        let before = "!d:* a:billing b:bill+ c:audit";
        let after = "!a:* e:billing f:audit";
        assert_eq!(destination.sync(before), before);

        if is_by_command {
            destination.move_billing(1, true);
        } else {
            destination.moved_groups.push("billing".to_owned());
        }
        assert_eq!(destination.sync(after), "a:billing b:billing f:audit");

        destination.move_billing(2, false);
        destination.moved_groups.clear();
        assert_eq!(destination.sync(after), after);
    }
}

#[test]
fn deleted_pattern_remains_only_for_stopped_topics() {
    let mut destination = Destination::new(ResourceType::Topic);
    destination.sync("!d:* a:* b:orders+ c:orders-+ e:wages");

    destination.set("orders-eu", MirrorDesired::Stopped);
    assert_eq!(destination.sync(""), "!d:orders-eu a:orders-eu b:orders-eu c:orders-+");

    destination.set("orders-eu", MirrorDesired::Active);
    assert_eq!(destination.sync(""), "");
}

#[test]
fn new_denial_with_a_pattern_locks_nobody_out_of_a_stopped_topic() {
    let mut destination = Destination::new(ResourceType::Topic);
    destination.sync("a:orders");
    let at_source = "!a:* !b:* a:orders";

    destination.set("orders", MirrorDesired::Stopped);
    assert_eq!(destination.sync(at_source), "!a:orders-eu !a:wages !b:* a:orders");

    destination.set("orders", MirrorDesired::Active);
    assert_eq!(destination.sync(at_source), at_source);
}

#[test]
fn new_permission_reaches_a_stopped_topic_only_with_its_denial() {
    let mut destination = Destination::new(ResourceType::Topic);
    destination.sync("a:orders");
    destination.set("orders", MirrorDesired::Stopped);
    destination.set("orders-eu", MirrorDesired::Stopped);

    let at_source = "!a:orders-eu a:* a:orders";
    assert_eq!(destination.sync(at_source), at_source);
}
