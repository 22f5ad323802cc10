//! Which ACLs and denials of its source a mirror creates, deletes and leaves alone.

use super::*;
use crate::mirroring::commands::MIRROR_CONFIG;
use protocol::messages::DeleteTopicsRequest;

const INCLUDE: &str = "mirror.acl.include";

/// A source on which the mirror's anonymous user may do everything that no ACL restricts, and a
/// standby that is just as open.
async fn clusters(name: &str) -> (Fixture, Fixture) {
    let open = ("allow.everyone.if.no.acl.found", "true");
    let source = secured(name, 1, LinkMode::Local, &[open, ("super.users", "User:admin")]).await;
    grant(&source, "ANONYMOUS", &[(Topic, All)]).await;
    source.create(TOPIC, 1, 1).await;
    let settings = [open, ("mirror.metadata.refresh.interval.ms", "1000")];
    let destination = secured(&format!("{name}-standby"), 1, LinkMode::Local, &settings).await;
    destination.create_mirror_named(MIRROR, &source.cluster.bootstrap()).await;
    (source, destination)
}

async fn delete_acls(fixture: &Fixture, user: &str) {
    call(&caller(fixture.any(), ADMIN, false), 3, revoke(user).into()).await.unwrap();
}

/// Waits until exactly these users have ACLs, also in a snapshot.
async fn wait_for_users(fixture: &Fixture, expected: &str) {
    eventually(expected, async || {
        let image = fixture.any().host.image();
        assert_eq!(raft::MetadataImage::try_from(image.to_records()).unwrap().acls, image.acls);
        let mut users: Vec<_> = image.acls.iter().map(|acl| &acl.principal[5..]).collect();
        users.sort_unstable();
        users.join(" ") == expected
    })
    .await;
}

async fn wait_for_report(fixture: &Fixture, part: &str) {
    eventually(part, async || {
        fixture.syncs().await.remove("ACLs").flatten().is_some_and(|text| text.contains(part))
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_mirror_deletes_only_its_own_copies_and_keeps_them_after_a_stop() {
    let (source, destination) = clusters("acl-copies").await;
    source.create("other", 1, 1).await;
    for user in ["a", "b", "c", "d", "e", "unselected"] {
        grant(&source, user, &[(Topic, Read), (ClusterMirror, Alter)]).await;
    }
    grant(&source, "g", &[(Group, Read)]).await;
    grant(&destination, "a", &[(Topic, Read)]).await;
    destination.set(MIRROR_CONFIG, MIRROR, INCLUDE, Some("*;*;*;*;User:.")).await;
    destination.start_mirroring_in(MIRROR, TOPIC).await;
    destination.start_mirroring_in(MIRROR, "other").await;
    wait_for_users(&destination, "a b c d e g").await;

    // a and b are created here too, and a second mirror copies c before it loses the source.
    grant(&destination, "b", &[(Topic, Read)]).await;
    destination.create_mirror_named("second", &source.cluster.bootstrap()).await;
    destination.set(MIRROR_CONFIG, "second", INCLUDE, Some("TOPIC;ord.*;Read;ALLOW;User:c")).await;
    destination
        .wait_for_images("c is shared", |image| image.acls.copied_by("second").count() == 1)
        .await;
    destination.set(MIRROR_CONFIG, "second", "bootstrap.servers", Some("127.0.0.1:1")).await;
    for user in ["a", "b", "c", "d"] {
        delete_acls(&source, user).await;
    }
    wait_for_users(&destination, "a b c e g").await;
    destination.set(MIRROR_CONFIG, "second", INCLUDE, None).await;

    destination.stop_mirroring_in(MIRROR, TOPIC).await;
    grant(&source, "f", &[(Topic, Read)]).await;
    delete_acls(&source, "e").await;
    wait_for_report(&destination, "1 ACL is gone at the source").await;
    destination.stop_mirroring_in(MIRROR, "other").await;
    delete_acls(&source, "g").await;
    let delete = async |name: &str| {
        let request = DeleteMirrorRequest { mirror_name: name.to_owned() };
        destination.call(1, request).await.error_code == 0
    };
    assert!(delete("second").await);
    destination.wait_for_syncs(2).await;
    eventually("the mirror is deleted", async || delete(MIRROR).await).await;
    wait_for_users(&destination, "a b c e g").await;
    assert_eq!(destination.any().host.image().acls.copied_by(MIRROR).count(), 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_error_at_the_source_deletes_nothing_and_keeps_new_topics_unreadable() {
    let (source, destination) = clusters("acl-errors").await;
    grant(&source, "a", &[(Group, Read)]).await;
    destination.set(MIRROR_CONFIG, MIRROR, INCLUDE, Some("GROUP")).await;
    wait_for_users(&destination, "a").await;
    let alice = caller(destination.any(), "alice", false);
    let read = async || fetch_error(&destination, &alice).await;
    for is_repaired in [true, false] {
        // This closes the cluster to everyone else.
        grant(&source, "auditor", &[(Cluster, Describe)]).await;
        destination.start_mirroring_in(MIRROR, TOPIC).await;
        wait_for_report(&destination, "DESCRIBE on the source cluster; new topics such as orders")
            .await;
        wait_for_users(&destination, "a").await;
        destination.stop_mirroring_in(MIRROR, TOPIC).await;
        assert_eq!(read().await, 29, "a stop does not open the topic");
        assert!(!alice.access().allows(Write, Topic, TOPIC));
        let delete = DeleteMirrorRequest { mirror_name: MIRROR.to_owned() };
        grant(&destination, "auditor", &[(Cluster, Describe)]).await;
        assert_eq!(call(&alice, 0, delete.into()).await.unwrap().error_code(), 31);
        delete_acls(&destination, "auditor").await;
        if is_repaired {
            delete_acls(&source, "auditor").await;
        } else {
            destination.set(MIRROR_CONFIG, MIRROR, INCLUDE, None).await;
        }
        eventually("the topic is readable", async || read().await == 0).await;
        assert!(alice.access().allows(Write, Topic, TOPIC));
        let deletion = sample(&destination, ApiKey::DeleteTopics, 6);
        destination.call(1, DeleteTopicsRequest::try_from(deletion).unwrap()).await;
    }
    wait_for_users(&destination, "a").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn denials_are_copied_with_their_permissions_or_reported() {
    let (source, destination) = clusters("acl-denials").await;
    source.create("orders-eu", 1, 1).await;
    destination.set(MIRROR_CONFIG, MIRROR, INCLUDE, Some("*;*;*;*;User:[a-z]")).await;
    destination.start_mirroring_in(MIRROR, TOPIC).await;
    destination.start_mirroring_in(MIRROR, "orders-eu").await;
    destination
        .wait_for_images("a sync", |image| image.acls.pending_topics(MIRROR).count() == 0)
        .await;
    destination.stop_mirroring_in(MIRROR, "orders-eu").await;
    let deny = |user: &str, topic: &str| AclCreation {
        resource_name: topic.to_owned(),
        permission_type: Permission::Deny.code(),
        ..allow(user, (Topic, Write))
    };
    let mut creations = Vec::from(["a", "b"].map(|user| deny(user, "orders-eu")));
    creations.extend([deny("*", TOPIC), deny("*", "other"), deny("unselected", TOPIC)]);
    creations.push(allow("a", (Topic, Write)));
    source.call(1, CreateAclsRequest { creations, copied_by_mirror: None }).await;
    wait_for_users(&destination, "a a").await;
    wait_for_report(&destination, "1 denial is not copied").await;

    // The old topic is closed to c, who already writes to the new one.
    let creations = vec![allow("c", (Topic, Write))];
    source.call(1, CreateAclsRequest { creations, copied_by_mirror: None }).await;
    wait_for_users(&destination, "a a c").await;
    let wider = AclCreation { host: "127.0.0.1".to_owned(), ..allow("c", (Topic, Write)) };
    let creations = vec![deny("c", "orders-eu"), wider];
    source.call(1, CreateAclsRequest { creations, copied_by_mirror: None }).await;
    wait_for_users(&destination, "a a c c").await;
    wait_for_report(&destination, "2 denials are on stopped topics").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn copy_stays_closed_when_its_last_copied_acl_is_deleted() {
    let (source, destination) = clusters("acl-last").await;
    grant(&source, "a", &[(Topic, Read)]).await;
    destination.set(MIRROR_CONFIG, MIRROR, INCLUDE, Some("*;*;*;*;User:.")).await;
    destination.start_mirroring_in(MIRROR, TOPIC).await;
    wait_for_users(&destination, "a").await;

    delete_acls(&source, "a").await;
    wait_for_users(&destination, "heliograph-nobody").await;
    destination.wait_for_syncs(2).await;
    for user in ["a", "b"] {
        assert!(!caller(destination.any(), user, false).access().allows(Read, Topic, TOPIC));
    }

    grant(&source, "b", &[(Topic, Read)]).await;
    wait_for_users(&destination, "b").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn copy_of_a_deleted_topic_keeps_its_denials_and_stays_closed() {
    let (source, destination) = clusters("acl-deleted-topic").await;
    source.create("orders-eu", 1, 1).await;
    let denial =
        AclCreation { permission_type: Permission::Deny.code(), ..allow("d", (Topic, Delete)) };
    source.call(1, CreateAclsRequest { creations: vec![denial], copied_by_mirror: None }).await;
    grant(&source, "a", &[(Topic, Read)]).await;
    destination.set(MIRROR_CONFIG, MIRROR, INCLUDE, Some("*;*;*;*;User:.")).await;
    destination.start_mirroring_in(MIRROR, TOPIC).await;
    destination.start_mirroring_in(MIRROR, "orders-eu").await;
    destination
        .wait_for_images("a sync", |image| image.acls.pending_topics(MIRROR).count() == 0)
        .await;

    let deletion = sample(&source, ApiKey::DeleteTopics, 6);
    source.call(1, DeleteTopicsRequest::try_from(deletion).unwrap()).await;
    for user in ["a", "d"] {
        delete_acls(&source, user).await;
    }

    wait_for_users(&destination, "d heliograph-nobody").await;
    let image = destination.any().host.image();
    assert!(image.acls.has_placeholder("orders-eu"));
    assert!(!caller(destination.any(), "a", false).access().allows(Read, Topic, TOPIC));
}

/// The error of a user's fetch from the topic.
async fn fetch_error(fixture: &Fixture, user: &RequestContext) -> i16 {
    let response = call(user, 17, sample(fixture, ApiKey::Fetch, 17)).await.unwrap();
    FetchResponse::try_from(response).unwrap().responses[0].partitions[0].error_code
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn denial_of_the_source_applies_from_the_start_along_a_chain_and_after_the_stop() {
    let (source, destination) = clusters("acl-source-denials").await;
    let denial =
        AclCreation { permission_type: Permission::Deny.code(), ..allow("alice", (Topic, All)) };
    source.call(1, CreateAclsRequest { creations: vec![denial], copied_by_mirror: None }).await;
    destination.create("orders-own", 1, 1).await;
    let alice = caller(destination.any(), "alice", false);
    let bob = caller(destination.any(), "bob", false);

    // The denial precedes the topic in the metadata log.
    destination.start_mirroring_in(MIRROR, TOPIC).await;
    assert_eq!(fetch_error(&destination, &alice).await, 29);
    assert!(bob.access().allows(Read, Topic, TOPIC));
    assert!(alice.access().allows(Read, Topic, "orders-own"));

    let open = [("allow.everyone.if.no.acl.found", "true")];
    let third = secured("acl-source-denials-third", 1, LinkMode::Local, &open).await;
    third.create_mirror_named(MIRROR, &destination.cluster.bootstrap()).await;
    third.start_mirroring_in(MIRROR, TOPIC).await;
    assert_eq!(fetch_error(&third, &caller(third.any(), "alice", false)).await, 29);

    destination.stop_mirroring_in(MIRROR, TOPIC).await;
    delete_acls(&source, "alice").await;
    destination.wait_for_syncs(2).await;
    assert_eq!(fetch_error(&destination, &alice).await, 29);
    delete_acls(&destination, "alice").await;
    eventually("alice reads", async || fetch_error(&destination, &alice).await == 0).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn existing_topic_joins_a_mirror_only_once_the_sources_denials_are_known() {
    let (mut source, destination) = clusters("acl-unknown-denials").await;
    destination.start_mirroring_in(MIRROR, TOPIC).await;
    destination.stop_mirroring_in(MIRROR, TOPIC).await;
    let mut start = crate::mirroring::commands::start("second", TOPIC);
    start.topics[0].topic_id = destination.any().host.image().topics.id_of(TOPIC).unwrap().0;
    start.topics[0].num_partitions = 1;

    // This closes the cluster to everyone else. Copying ACLs closes only new topics.
    grant(&source, "auditor", &[(Cluster, Describe)]).await;
    destination.create_mirror_named("second", &source.cluster.bootstrap()).await;
    destination.set(MIRROR_CONFIG, "second", INCLUDE, Some("GROUP")).await;
    let error = async || destination.call(1, start.clone()).await.error_code;
    assert_eq!(error().await, 44);

    source.cluster.stop().await;
    assert_eq!(error().await, 8);
}
