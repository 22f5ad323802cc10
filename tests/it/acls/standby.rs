//! No client of a forwarding standby gains a permission of the mirror's user, who may do
//! everything at the source.

use actors::api::standby::effects::{RequestEffect, effect};

use super::matrix::{insufficient, user};
use super::*;
use crate::mirroring::commands::MIRROR_CONFIG;

async fn clusters(name: &str, settings: &[(&str, &str)]) -> (Fixture, Fixture) {
    let source = Fixture::start(name, 1, LinkMode::Local, &[]).await;
    source.create(TOPIC, 2, 1).await;
    let standby = secured(&format!("{name}-standby"), 1, LinkMode::Local, &[]).await;
    standby.create_mirror_named(MIRROR, &source.cluster.bootstrap()).await;
    for (key, value) in [("mirror.writes", "forward")].iter().chain(settings) {
        standby.set(MIRROR_CONFIG, MIRROR, key, Some(value)).await;
    }
    standby.start_mirroring_in(MIRROR, TOPIC).await;
    standby.wait_for_replicas(TOPIC, 2).await;
    (source, standby)
}

/// The APIs that the source has received and that could have changed it, with their counts. The
/// mirror's own scans use Metadata, and its check of permissions uses Heartbeat.
fn changes_received(source: &Fixture) -> Vec<(ApiKey, u64)> {
    let own = [ApiKey::Metadata, ApiKey::Heartbeat];
    let all = source.any().request_totals.requested();
    let changes = all.filter(|(api, _)| effect(*api) != RequestEffect::None && !own.contains(api));
    changes.map(|(api, totals)| (api, totals.requests.get())).collect()
}

#[test]
fn only_the_apis_of_nodes_are_classified_as_such() {
    for &key in ApiKey::ALL {
        assert_eq!(
            effect(key) == RequestEffect::BetweenNodes,
            api::callers(key).are_nodes(),
            "{key:?}"
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_forwarded_apis_reach_the_source_and_only_with_the_callers_permissions() {
    let (source, standby) = clusters("acl-effects", &[("mirror.transactional.ids", ".*")]).await;
    standby.set(MIRROR_CONFIG, MIRROR, "mirror.topics.include", Some("orders.*")).await;
    let send = async |user: &str, version, request| {
        call(&caller(standby.any(), user, false), version, request).await
    };
    let topics = vec![(TOPIC.to_owned(), standby.id(TOPIC, 0).topic_id)];
    let mut inputs = Inputs { version: 0, topics, groups: vec![GROUP.to_owned()] };
    let before = changes_received(&source);
    send(ADMIN, 4, sample(&standby, ApiKey::FindCoordinator, 4)).await;
    for &api in ApiKey::ALL.iter().filter(|api| effect(**api) != RequestEffect::BetweenNodes) {
        inputs.version = *api.versions().end();
        for case in cases::cases(api, &inputs) {
            if effect(api) != RequestEffect::Forwarded {
                send(ADMIN, inputs.version, case.request).await;
            } else if case.hides.is_none() {
                for permissions in insufficient(&case) {
                    grant(&standby, &user(&permissions), &permissions).await;
                    send(&user(&permissions), inputs.version, case.request.clone()).await;
                }
            }
            assert_eq!(changes_received(&source), before, "{api:?}");
        }
    }

    let lookup = build(|request: &mut MetadataRequest| {
        request.allow_auto_topic_creation = true;
        each(request.topics.insert(Vec::new()), ["orders-new"], |topic, name| {
            topic.name = Some(name.into())
        });
    });
    let creates = async || {
        send("alice", 12, lookup.clone().into()).await;
        source.any().host.image().topics.by_name("orders-new").is_some()
    };
    grant(&standby, "alice", &[(Topic, Write)]).await;
    eventually("a forwarded write", async || {
        produce_code(send("alice", 13, sample(&standby, ApiKey::Produce, 13)).await) == 0
    })
    .await;
    assert_ne!(changes_received(&source), before);
    assert!(!creates().await);
    grant(&standby, "alice", &[(Topic, Create)]).await;
    eventually("the new topic", creates).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn topic_whose_denials_may_be_missing_cannot_be_changed_at_the_source() {
    // The source has no authorizer, so the topic's ACLs never arrive.
    let (source, standby) = clusters("acl-awaited", &[("mirror.acl.include", "*")]).await;
    grant(&standby, "alice", &[(Topic, All)]).await;
    let alice = caller(standby.any(), "alice", false);
    let before = changes_received(&source);
    for api in [ApiKey::DeleteRecords, ApiKey::CreatePartitions] {
        let response = call(&alice, 2, sample(&standby, api, 2)).await;
        assert!(format!("{response:?}").contains("error_code: 29"), "{response:?}");
    }
    assert_eq!(changes_received(&source), before);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_an_administrator_opens_further_groups_of_the_source_to_clients() {
    let key = "mirror.groups.include";
    let (_source, standby) = clusters("acl-groups", &[(key, "readers-1,readers-2")]).await;
    let include = async |groups: &str| {
        let request = build(|request: &mut IncrementalAlterConfigsRequest| {
            each(&mut request.resources, [MIRROR], |resource, name| {
                (resource.resource_type, resource.resource_name) = (MIRROR_CONFIG, name.into());
                each(&mut resource.configs, [groups], |setting, value| {
                    (setting.name, setting.value) = (key.into(), Some(value.into()));
                });
            });
        });
        let response = call(&caller(standby.any(), "alice", false), 1, request.into()).await;
        let response = IncrementalAlterConfigsResponse::try_from(response.unwrap()).unwrap();
        response.responses[0].error_code == 0
    };
    grant(&standby, "alice", &[(ClusterMirror, All), (Group, Read)]).await;
    assert!(include("readers-1").await);
    assert!(!include("readers.*").await);
    grant(&standby, "alice", &[(Cluster, Alter)]).await;
    assert!(include("readers.*").await);
}
