//! The cases of the APIs of transactions. Transactional ids are named like groups.

use protocol::messages::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use protocol::messages::*;
use raft::acl::Operation::*;
use raft::acl::ResourceType::*;

use super::cases::{Case, Inputs, case, listing, missing};
use super::{GROUP, TOPIC, build, each};

fn init(transactional_id: &str) -> Case {
    let request = build(|request: &mut InitProducerIdRequest| {
        request.transactional_id = Some(transactional_id.to_owned());
        request.transaction_timeout_ms = 30_000;
    });
    case(&[(TransactionalId, Write)], request)
}

/// Requests of version 4 that create the coordinators, and an id for them to list.
pub fn preparations() -> [Case; 2] {
    let find = build(|request: &mut FindCoordinatorRequest| {
        (request.key_type, request.coordinator_keys) = (1, vec![GROUP.to_owned()]);
    });
    [case(&[(TransactionalId, Describe)], find), init(GROUP)]
}

pub fn cases(of: &Inputs) -> Vec<Case> {
    let topic = |(name, _): &(String, _)| AddPartitionsToTxnTopic {
        name: name.clone(),
        partitions: vec![0],
    };
    let add_partitions = if of.version < 4 {
        let request = build(|request: &mut AddPartitionsToTxnRequest| {
            request.v3_and_below_transactional_id = missing(GROUP);
            request.v3_and_below_topics = of.topics.iter().map(topic).collect();
        });
        case(&[(TransactionalId, Write), (Topic, Write)], request)
    } else {
        let request = build(|request: &mut AddPartitionsToTxnRequest| {
            each(&mut request.transactions, &of.topics[..1], |transaction, first| {
                (transaction.transactional_id, transaction.topics) =
                    (missing(GROUP), vec![topic(first)]);
            });
        });
        case(&[(Cluster, ClusterAction)], request)
    };
    let add_offsets = build(|request: &mut AddOffsetsToTxnRequest| {
        (request.transactional_id, request.group_id) = (missing(GROUP), GROUP.to_owned());
    });
    let end = build(|request: &mut EndTxnRequest| request.transactional_id = missing(GROUP));
    let describe = DescribeTransactionsRequest { transactional_ids: of.groups.clone() };
    let mut cases = vec![
        init(GROUP),
        add_partitions,
        case(&[(TransactionalId, Write), (Group, Read)], add_offsets),
        case(&[(TransactionalId, Write)], end),
        case(&[(TransactionalId, Describe)], describe),
        listing(GROUP, &[(TransactionalId, Describe)], ListTransactionsRequest::default()),
    ];
    cases.extend(writes(of));
    cases
}

/// The requests that transactions send to partitions and group coordinators.
fn writes(of: &Inputs) -> Vec<Case> {
    let commit = build(|request: &mut TxnOffsetCommitRequest| {
        (request.transactional_id, request.group_id) = (missing(GROUP), GROUP.to_owned());
        each(&mut request.topics, &of.topics, |topic, (name, id)| {
            (topic.name, topic.topic_id) = (name.clone(), id.0);
            // A missing partition, so that no transaction coordinator is needed.
            each(&mut topic.partitions, [9], |partition, index| partition.partition_index = index);
        });
    });
    let describe = build(|request: &mut DescribeProducersRequest| {
        each(&mut request.topics, &of.topics, |topic, (name, _)| {
            (topic.name, topic.partition_indexes) = (name.clone(), vec![0]);
        });
    });
    let markers = build(|request: &mut WriteTxnMarkersRequest| {
        each(&mut request.markers, [missing(TOPIC)], |marker, name| {
            each(&mut marker.topics, [&name], |topic, name| {
                (topic.name, topic.partition_indexes) = (name.clone(), vec![0]);
            });
        });
    });
    vec![
        case(&[(TransactionalId, Write), (Group, Read), (Topic, Read)], commit),
        case(&[(Topic, Read)], describe),
        case(&[(Cluster, Alter)], markers.clone()),
        case(&[(Cluster, ClusterAction)], markers),
    ]
}
