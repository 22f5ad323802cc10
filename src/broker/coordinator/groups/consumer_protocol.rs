//! The subscriptions and assignments that classic consumers embed in their requests.

use bytes::Bytes;
use protocol::messages::{ConsumerProtocolSubscription, JoinGroupRequest};
use protocol::{Message, Reader};

use crate::record_form;

/// The protocol type of consumers, in classic and consumer groups.
pub(super) const PROTOCOL_TYPE: &str = "consumer";

/// The most topics and partitions in a subscription or an assignment. They arrive as bytes, so the
/// limit for the entries of a request does not cover them.
const EMBEDDED_ENTRIES_MAX: usize = 1_000_000;

/// Decodes what classic consumers exchange: a version, then fields. Newer versions only add some.
pub(super) fn parse<M: Message>(bytes: &Bytes) -> Option<M> {
    parse_up_to(bytes, *M::VERSIONS.end())
}

/// Decodes only the fields that `version_max` has.
fn parse_up_to<M: Message>(bytes: &Bytes, version_max: i16) -> Option<M> {
    let (version, fields) = record_form::split(bytes);
    let version = Some(version.min(version_max)).filter(|version| *version >= 0)?;
    M::decode(&mut Reader::new(fields).with_entries_max(EMBEDDED_ENTRIES_MAX), version).ok()
}

pub(super) fn parse_subscription(bytes: &Bytes) -> Option<ConsumerProtocolSubscription> {
    parse(bytes)
}

/// The topics that a classic member subscribes to; none unless it is a consumer.
#[must_use]
pub fn topics_of_join(request: &JoinGroupRequest) -> Vec<String> {
    let Some(protocol) = request.protocols.first() else { return Vec::new() };
    topics_of_subscription(&request.protocol_type, &protocol.metadata)
}

/// The same, from a member's metadata.
#[must_use]
pub fn topics_of_subscription(protocol_type: &str, metadata: &Bytes) -> Vec<String> {
    if protocol_type != PROTOCOL_TYPE {
        return Vec::new();
    }
    // kafka-go declares version 1, but sends only the fields of version 0.
    let subscription: Option<ConsumerProtocolSubscription> = parse_up_to(metadata, 0);
    subscription.map(|subscription| subscription.topics).unwrap_or_default()
}
