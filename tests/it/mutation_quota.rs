//! `controller_mutation_rate` holds for the whole cluster, whichever broker a client uses.

use actors::host::peers::LinkMode;
use protocol::messages::alter_client_quotas_request::{EntityData, EntryData, OpData};
use protocol::messages::create_partitions_request::CreatePartitionsTopic;
use protocol::messages::create_topics_request::CreatableTopic;
use protocol::messages::{
    AlterClientQuotasRequest, CreatePartitionsRequest, CreateTopicsRequest, DeleteTopicsRequest,
};

use crate::admin_apis::call;
use crate::fixture::Fixture;

const QUOTA_EXCEEDED: i16 = 89;

/// The quota is one partition in this time, so the time that the test takes does not matter.
const PARTITION_MS: i32 = 10_000_000;

/// The partitions that a throttle time stands for.
fn debt(throttle_time_ms: i32) -> i32 {
    (throttle_time_ms + PARTITION_MS / 2) / PARTITION_MS
}

fn creation(names: &[&str], validate_only: bool) -> CreateTopicsRequest {
    let topics = names.iter().map(|name| CreatableTopic {
        name: (*name).to_owned(),
        num_partitions: 2,
        replication_factor: 1,
        ..CreatableTopic::default()
    });
    CreateTopicsRequest { topics: topics.collect(), validate_only, ..Default::default() }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn mutations_beyond_the_quota_are_refused_or_in_old_versions_throttled() {
    let fixture = Fixture::start("mutations", 3, LinkMode::Local, &[]).await;
    let entity = [("user", "ANONYMOUS"), ("client-id", "it")].map(|(kind, name)| EntityData {
        entity_type: kind.to_owned(),
        entity_name: Some(name.to_owned()),
    });
    let value = 1000.0 / f64::from(PARTITION_MS);
    let ops = vec![OpData { key: "controller_mutation_rate".to_owned(), value, remove: false }];
    let entries = vec![EntryData { entity: entity.to_vec(), ops }];
    let quota = AlterClientQuotasRequest { entries, validate_only: false, copied_by_mirror: None };
    let set = call(&fixture, 1, 0, quota).await;
    assert_eq!(set.entries[0].error_code, 0);

    for (version, request, expected) in [
        (6, creation(&["a", "b"], false), (vec![0, QUOTA_EXCEEDED], 2)),
        (6, creation(&["b"], true), (vec![0], 0)),
        (5, creation(&["b"], false), (vec![0], 4)),
    ] {
        let created = call(&fixture, 1, version, request).await;
        let codes: Vec<_> = created.topics.iter().map(|topic| topic.error_code).collect();
        assert_eq!((codes, debt(created.throttle_time_ms)), expected);
    }
    for (version, expected) in [(3, (QUOTA_EXCEEDED, 4)), (2, (0, 5))] {
        let topics =
            vec![CreatePartitionsTopic { name: "a".to_owned(), count: 3, assignments: None }];
        let request = CreatePartitionsRequest { topics, ..Default::default() };
        let grown = call(&fixture, 2, version, request).await;
        assert_eq!((grown.results[0].error_code, debt(grown.throttle_time_ms)), expected);
    }
    for (version, name, expected) in [(4, "a", (0, 8)), (5, "b", (QUOTA_EXCEEDED, 8))] {
        let request =
            DeleteTopicsRequest { topic_names: vec![name.to_owned()], ..Default::default() };
        let deleted = call(&fixture, 3, version, request).await;
        assert_eq!((deleted.responses[0].error_code, debt(deleted.throttle_time_ms)), expected);
    }
}
