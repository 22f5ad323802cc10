//! What ACLs allow, and how requests change them.

use mirror::acl_rules::AclRules;
use proptest::prelude::*;
use protocol::messages::create_acls_request::AclCreation;
use protocol::messages::delete_acls_request::DeleteAclsFilter;
use protocol::messages::{CreateAclsRequest, DeleteAclsRequest};

use super::Operation::*;
use super::Permission::{Allow, Deny};
use super::requests::CHANGES_MAX;
use super::*;
use crate::MetadataImage;

/// An ACL for alice on topics. A name that ends in `+` is a prefix.
fn acl(permission: Permission, operation: Operation, name: &str) -> AclCreation {
    AclCreation {
        resource_type: ResourceType::Topic.code(),
        resource_name: name.trim_end_matches('+').to_owned(),
        resource_pattern_type: if name.ends_with('+') { 4 } else { 3 },
        principal: "User:alice".to_owned(),
        host: "*".to_owned(),
        operation: operation.code(),
        permission_type: permission.code(),
    }
}

fn create(image: &mut MetadataImage, acls: &[AclCreation]) -> Vec<i16> {
    let decision = image.decide_create_acls(&CreateAclsRequest {
        creations: acls.to_vec(),
        copied_by_mirror: None,
    });
    image.replay_batch(&decision.records).unwrap();
    decision.response.results.iter().map(|result| result.error_code).collect()
}

fn image_of(acls: &[AclCreation]) -> MetadataImage {
    let mut image = MetadataImage::default();
    assert_eq!(create(&mut image, acls), vec![0; acls.len()]);
    image
}

fn alice(address: &str) -> AclCaller<'static> {
    AclCaller { principal: "User:alice", address: address.parse().unwrap() }
}

fn allowed(acls: &[AclCreation], topic: &str) -> Option<Operations> {
    image_of(acls).acls.operations(alice("10.1.2.3"), ResourceType::Topic, topic)
}

fn filter(pattern_type_filter: i8, name: Option<&str>) -> DeleteAclsFilter {
    DeleteAclsFilter {
        resource_type_filter: 1,
        resource_name_filter: name.map(str::to_owned),
        pattern_type_filter,
        principal_filter: None,
        host_filter: None,
        operation: 1,
        permission_type: 1,
    }
}

#[test]
fn permissions_imply_describe_and_denials_imply_nothing() {
    let only = |operations: &[Operation]| Some(Operations::of(operations));
    for operation in [Read, Write, Delete, Alter] {
        let allow = acl(Allow, operation, "t");
        let deny = acl(Deny, operation, "*");
        assert_eq!(allowed(std::slice::from_ref(&allow), "t"), only(&[operation, Describe]));
        assert_eq!(allowed(&[allow, deny], "t"), only(&[Describe]));
    }
    assert_eq!(allowed(&[acl(Allow, Create, "t")], "t"), only(&[Create]));
    let configs = only(&[AlterConfigs, DescribeConfigs]);
    assert_eq!(allowed(&[acl(Allow, AlterConfigs, "t")], "t"), configs);
    assert_eq!(allowed(&[acl(Allow, All, "t"), acl(Deny, All, "t+")], "t"), only(&[]));
}

#[test]
fn an_acl_for_another_principal_still_protects_its_resource() {
    let of = |name: &str| [AclCreation { principal: name.to_owned(), ..acl(Allow, All, "t") }];
    assert_eq!(allowed(&of("User:bob"), "t"), Some(Operations::NONE));
    assert_eq!(allowed(&of("User:bob"), "u"), None);
    assert_eq!(allowed(&of("Group:alice"), "t"), Some(Operations::NONE));
    assert_eq!(allowed(&of("User:*"), "t"), Some(Operations::ALL));
}

#[test]
fn hosts_match_by_address_or_network() {
    for (host, address, matches) in [
        ("10.1.2.3", "10.1.2.3", true),
        ("10.1.2.3", "10.1.2.4", false),
        ("10.1.0.9/16", "10.1.255.255", true),
        ("10.1.0.0/16", "10.2.0.0", false),
        ("0:0:0:0:0:0:0:1", "::1", true),
        ("2001:db8::/32", "2001:db8::7", true),
        ("0.0.0.0/0", "::1", false),
        ("localhost", "127.0.0.1", false),
    ] {
        let image = image_of(&[AclCreation { host: host.to_owned(), ..acl(Allow, All, "t") }]);
        let found = image.acls.operations(alice(address), ResourceType::Topic, "t").unwrap();
        assert_eq!(found.contains(Read), matches, "{host} for {address}");
    }
}

#[test]
fn some_topic_is_writable_unless_a_denial_covers_the_whole_permission() {
    for (allow, deny, expected) in [
        ("ab", "ab", false),
        ("ab", "a+", false),
        ("ab+", "a+", false),
        ("ab+", "*", false),
        ("ab+", "ab", true),
        ("a+", "ab+", true),
        ("*", "a+", true),
    ] {
        let image = image_of(&[acl(Allow, Write, allow), acl(Deny, All, deny)]);
        let found = image.acls.allows_on_any(alice("::1"), ResourceType::Topic, Write);
        assert_eq!(found, expected, "allow {allow}, deny {deny}");
    }
}

#[test]
fn some_topic_is_writable_only_by_the_callers_own_acls_and_only_until_they_are_deleted() {
    let to = |principal: &str, acl| AclCreation { principal: principal.to_owned(), ..acl };
    let may_write = |image: &MetadataImage| {
        image.acls.allows_on_any(alice("10.1.2.3"), ResourceType::Topic, Write)
    };
    let useless = [
        to("User:alic", acl(Allow, Write, "a")),
        to("User:alice2", acl(Allow, All, "a")),
        acl(Allow, Read, "a"),
        AclCreation { host: "10.1.2.4".to_owned(), ..acl(Allow, Write, "a") },
        AclCreation { resource_type: ResourceType::Group.code(), ..acl(Allow, All, "a") },
    ];
    assert!(!may_write(&image_of(&useless)));

    for useful in
        [acl(Allow, Write, "t"), acl(Allow, All, "t+"), to("User:*", acl(Allow, All, "t"))]
    {
        let mut image = image_of(&useless);
        create(&mut image, std::slice::from_ref(&useful));
        assert!(may_write(&image), "{useful:?}");

        let filters = vec![filter(1, Some("t"))];
        let deletion = image.decide_delete_acls(&DeleteAclsRequest { filters });
        image.replay_batch(&deletion.records).unwrap();
        assert_eq!(image.acls, image_of(&useless).acls);
    }
}

#[test]
fn operation_bits_match_kafka() {
    let types = [ResourceType::Topic, ResourceType::Cluster, ResourceType::Group];
    assert_eq!(types.map(|of| Operations::ALL.bits_for(of)), [3576, 8096, 3400]);
}

#[test]
fn invalid_acls_fail_alone_and_duplicates_are_stored_once() {
    let good = || acl(Allow, Read, "t");
    for bad in [
        acl(Allow, Read, ""),
        AclCreation { resource_type: 1, ..good() },
        AclCreation { resource_type: ResourceType::Cluster.code(), ..good() },
        AclCreation { resource_pattern_type: 2, ..good() },
        AclCreation { operation: 99, ..good() },
        AclCreation { permission_type: 0, ..good() },
        AclCreation { principal: "alice".to_owned(), ..good() },
        AclCreation { host: String::new(), ..good() },
        AclCreation { host: "10.0.0.0/33".to_owned(), ..good() },
    ] {
        let mut image = MetadataImage::default();
        assert_eq!(create(&mut image, &[good(), bad, good()]), [0, 42, 0]);
        assert_eq!(image.acls.iter().count(), 1);
        let again = CreateAclsRequest { creations: vec![good()], copied_by_mirror: None };
        assert!(image.decide_create_acls(&again).records.is_empty());
    }
}

#[test]
fn filters_select_by_pattern_and_find_mirrors_only_by_their_type() {
    let mut acls = Vec::from(["*", "ab", "b", "a+", "ab+"].map(|name| acl(Allow, Read, name)));
    acls.push(AclCreation { resource_type: 8, ..acl(Allow, Alter, "m") });
    let image = image_of(&acls);
    let names = |filter: DeleteAclsFilter| {
        let found = image.acls.matching(&filter, &mut 0).unwrap();
        found.iter().map(|acl| acl.name.as_str()).collect::<Vec<_>>().join(" ")
    };
    let all = || filter(1, None);
    assert_eq!(names(all()), "* ab b a ab");
    assert_eq!(names(filter(1, Some("ab"))), "ab ab");
    assert_eq!(names(filter(2, Some("ab"))), "* ab a ab");
    assert_eq!(names(filter(3, Some("*"))), "*");
    assert_eq!(names(filter(4, None)), "a ab");
    assert_eq!(names(DeleteAclsFilter { resource_type_filter: 8, ..all() }), "m");
    assert_eq!(names(DeleteAclsFilter { operation: Describe.code(), ..all() }), "");
    assert_eq!(names(DeleteAclsFilter { permission_type: Deny.code(), ..all() }), "");
    assert_eq!(names(DeleteAclsFilter { principal_filter: Some("User:*".into()), ..all() }), "");
    assert_eq!(names(DeleteAclsFilter { host_filter: Some("::1".into()), ..all() }), "");
    assert!(image.acls.matching(&filter(0, None), &mut 0).is_err());
}

#[test]
fn filters_with_a_principal_or_a_name_read_only_its_acls() {
    let to = |principal: &str, acl| AclCreation { principal: principal.to_owned(), ..acl };
    let image = image_of(&[
        acl(Deny, Write, "c"),
        acl(Allow, Read, "b"),
        acl(Allow, Write, "a"),
        to("User:alic", acl(Allow, Read, "*")),
        to("User:alice2", acl(Deny, Read, "b+")),
    ]);
    let search = |filter: DeleteAclsFilter| {
        let mut examined = 0;
        let found = image.acls.matching(&filter, &mut examined).unwrap();
        (found.iter().map(|acl| acl.name.as_str()).collect::<String>(), examined)
    };

    let of_alice =
        DeleteAclsFilter { principal_filter: Some("User:alice".into()), ..filter(1, None) };
    assert_eq!(search(of_alice), ("abc".to_owned(), 3));
    assert_eq!(search(filter(2, Some("b"))), ("*bb".to_owned(), 3));
    assert_eq!(search(filter(2, Some("*"))).0, "*");
}

#[test]
fn a_request_for_too_many_acls_changes_nothing() {
    let acls: Vec<_> = (0..=CHANGES_MAX).map(|n| acl(Allow, Read, &format!("t{n}"))).collect();
    let mut image = image_of(&acls[1..]);
    assert_eq!(create(&mut image, &acls)[0], 42);
    assert_eq!(create(&mut image, &acls[..1]), [0]);
    let decision = image.decide_delete_acls(&DeleteAclsRequest { filters: vec![filter(1, None)] });
    assert_eq!((decision.records.len(), decision.response.filter_results[0].error_code), (0, 42));
}

#[test]
fn filters_are_refused_once_a_request_has_searched_too_many_acls() {
    let acls: Vec<_> = (0..5_000).map(|n| acl(Allow, Read, &format!("t{n}"))).collect();
    let codes = |filter| {
        let request = DeleteAclsRequest { filters: vec![filter; 500] };
        let results = image_of(&acls).decide_delete_acls(&request).response.filter_results;
        [results[0].error_code, results[499].error_code]
    };
    assert_eq!(codes(filter(4, None)), [0, 42]);
    assert_eq!(codes(filter(3, Some("t1"))), [0, 0]);
}

#[test]
fn mirror_rules_match_each_field_and_bad_ones_are_refused() {
    let parse = |rule: &str| AclRules::parse(&[rule.to_owned()]);
    let one = Acl::try_from(&acl(Allow, DescribeConfigs, "orders-eu")).unwrap();
    for rule in ["*", "topic;orders-.*", "*;*;DescribeConfigs", "TOPIC;;;ALLOW;User:a.*"] {
        assert!(parse(rule).unwrap().select(one.as_name()), "{rule}");
    }
    for rule in ["GROUP", "TOPIC;orders", "*;*;ALL", "*;*;*;DENY", "*;*;*;*;alice"] {
        assert!(!parse(rule).unwrap().select(one.as_name()), "{rule}");
    }
    for rule in ["", "orders", "CLUSTER_MIRROR", "*;(", "*;*;EAT", "*;*;*;*;*;*;*"] {
        assert!(parse(rule).is_err(), "{rule}");
    }
    let of_mirror = Acl { resource_type: ResourceType::ClusterMirror, ..one };
    assert!(!parse("*").unwrap().select(of_mirror.as_name()));
}

#[test]
fn mirror_rules_know_every_part_of_an_acl_by_its_number() {
    let one = Acl::try_from(&acl(Allow, Read, "t")).unwrap();
    let mut all = vec![Acl { permission: Deny, ..one.clone() }];
    all.extend(Operation::VALUES.iter().map(|&operation| Acl { operation, ..one.clone() }));
    let types = ResourceType::VALUES.iter().filter(|kind| **kind != ResourceType::ClusterMirror);
    all.extend(types.map(|&resource_type| Acl { resource_type, ..one.clone() }));
    for acl in all {
        let rule = format!("{};t;{};{}", acl.resource_type, acl.operation, acl.permission);
        assert!(AclRules::parse(&[rule]).unwrap().select(acl.as_name()), "{acl:?}");
    }
}

#[test]
fn mirror_rules_may_use_kafkas_newer_syntax() {
    let one = Acl::try_from(&acl(Allow, DescribeConfigs, "orders-eu")).unwrap();
    let selects = |rule: &str| AclRules::parse(&[rule.to_owned()]).unwrap().select(one.as_name());
    for rule in [".*", "ANY;orders-eu;any;ANY", "GROUP||TOPIC", r"TOPIC;;;;;\*"] {
        assert!(selects(rule), "{rule}");
    }
    for rule in ["TOPIC;ANY", "GROUP||TOPIC;billing", "TOPIC;;;;;192.0.2.1"] {
        assert!(!selects(rule), "{rule}");
    }
}

proptest! {
    #[test]
    fn index_lookup_matches_a_full_scan_and_deletion_empties_the_index(
        patterns in prop::collection::vec((r"[aéè*]{1,4}\+?", 3..=15_i8), 0..120),
        topic in "[aéè]{0,5}",
    ) {
        let acls: Vec<_> = patterns.iter().map(|(name, operation)| {
            acl(Allow, Operation::from_code(*operation).unwrap(), name)
        }).collect();
        let mut image = image_of(&acls);
        let scanned = image.acls.iter().filter(|acl| acl.applies_to(&topic));
        let scanned = scanned.map(|acl| Operations::covered_by(acl.operation, Allow).0);
        prop_assert_eq!(allowed(&acls, &topic), scanned.reduce(|a, b| a | b).map(Operations));
        let request = DeleteAclsRequest { filters: vec![filter(1, None); 2] };
        image.replay_batch(&image.decide_delete_acls(&request).records).unwrap();
        prop_assert_eq!(image, MetadataImage::default());
    }
}
