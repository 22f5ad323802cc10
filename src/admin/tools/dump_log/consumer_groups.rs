//! The records of consumer, share and streams groups as Kafka's JSON.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use coordinator::{UnreadableRecord, record_form};
use protocol::inspect::Inspect;
use protocol::messages::consumer_group_member_metadata_value::ClassicMemberMetadata;
use protocol::messages::{self, ConsumerGroupMemberMetadataValue, Message};

use super::json::{DecodedRecord, Object, array, object};

/// Decodes a record of `__consumer_offsets`; `None` if it is of another type.
pub(super) fn decode(
    key: &Bytes,
    value: Option<&Bytes>,
) -> Option<Result<DecodedRecord, UnreadableRecord>> {
    let record_type = record_form::split(key).0;
    let print_value = match record_type {
        5 => |record_type, value: &Bytes| record_form::read_value(record_type, value).map(member),
        3 => print::<messages::ConsumerGroupMetadataValue>,
        4 => print::<messages::ConsumerGroupPartitionMetadataValue>,
        6 | 12 | 20 => print::<messages::ConsumerGroupTargetAssignmentMetadataValue>,
        7 | 13 => print::<messages::ConsumerGroupTargetAssignmentMemberValue>,
        8 => print::<messages::ConsumerGroupCurrentMemberAssignmentValue>,
        10 => print::<messages::ShareGroupMemberMetadataValue>,
        11 => print::<messages::ShareGroupMetadataValue>,
        14 => print::<messages::ShareGroupCurrentMemberAssignmentValue>,
        15 => print::<messages::ShareGroupStatePartitionMetadataValue>,
        16 => print::<messages::ConsumerGroupRegularExpressionValue>,
        17 => print::<messages::StreamsGroupMetadataValue>,
        19 => print::<messages::StreamsGroupMemberMetadataValue>,
        21 => print::<messages::StreamsGroupTargetAssignmentMemberValue>,
        22 => print::<messages::StreamsGroupCurrentMemberAssignmentValue>,
        23 => print::<messages::StreamsGroupTopologyValue>,
        _ => return None,
    };
    let key = match record_type {
        5 | 7 | 8 | 10 | 13 | 14 | 19 | 21 | 22 => {
            print_key::<messages::ConsumerGroupMemberMetadataKey>(key)
        }
        16 => print_key::<messages::ConsumerGroupRegularExpressionKey>(key),
        _ => print_key::<messages::ConsumerGroupMetadataKey>(key),
    };
    let value = value.map(|value| print_value(record_type, value)).transpose();
    Some(key.and_then(|key| Ok((record_type, key, value?))))
}

fn print_key<M: Message + Inspect>(key: &Bytes) -> Result<Object, UnreadableRecord> {
    let (record_type, fields) = record_form::split(key);
    Ok(object(record_type, &record_form::read::<M>(record_type, 0, fields)?))
}

fn print<M: Message + Inspect>(
    record_type: i16,
    value: &Bytes,
) -> Result<Object, UnreadableRecord> {
    Ok(object(record_type, &record_form::read_value::<M>(record_type, value)?))
}

/// The only record with bytes, which cannot be inspected.
fn member(value: ConsumerGroupMemberMetadataValue) -> Object {
    let object = Object::new()
        .field("instanceId", value.instance_id)
        .field("rackId", value.rack_id)
        .field("clientId", value.client_id)
        .field("clientHost", value.client_host)
        .field("subscribedTopicNames", value.subscribed_topic_names)
        .field("subscribedTopicRegex", value.subscribed_topic_regex)
        .field("rebalanceTimeoutMs", value.rebalance_timeout_ms)
        .field("serverAssignor", value.server_assignor);
    match value.classic_member_metadata {
        None => object.json("classicMemberMetadata", "null"),
        Some(classic) if classic == ClassicMemberMetadata::default() => object,
        Some(classic) => object.json("classicMemberMetadata", classic_member(classic)),
    }
}

fn classic_member(classic: ClassicMemberMetadata) -> Object {
    let protocols = classic.supported_protocols.into_iter().map(|protocol| {
        let metadata = STANDARD.encode(protocol.metadata);
        Object::new().field("name", protocol.name).field("metadata", metadata)
    });
    Object::new()
        .field("sessionTimeoutMs", classic.session_timeout_ms)
        .json("supportedProtocols", array(protocols))
}
