//! Divides requests by the topics, partitions and groups that they name, builds the responses that
//! refuse them, and merges responses. Authorization and injected faults rely on it.
//!
//! The code for each API is generated from marks in its table in `schemas/`. The build fails if a
//! field looks like an item or an error and has no mark, or if a refusal would lose an item.
//!
//! | In a request | Meaning |
//! |---|---|
//! | `topic` | a topic's name or id |
//! | `partition`, `group`, `transaction`, `mirror` | a partition's index; the others' names |
//! | `resource` | the type and the name of a resource with settings |
//! | `key` | the type and the name of a coordinator's key |
//! | `plain` | neither this field nor any within it names an item, despite its name |
//! | `divisible` (message) | some items can fail while the others are served |
//! | `indivisible` (message) | the request is served or refused as a whole |
//! | `empty none` (divisible message) | an empty list of items stands for nothing |
//! | `empty all` (divisible message) | it stands for all, or all of a session |
//!
//! | In a response | Meaning |
//! |---|---|
//! | `per Topics` | a refusal has a result here for each entry of the request's `Topics` |
//! | `topic`, `partition`, … | repeats the request's field with that mark |
//! | `echo` | repeats the request's field of the same name |
//! | `error` | an error code or its message; above results, only for a failure of all |
//! | `sole-error` | a code that replaces the results below it, unless it is about topics |
//! | `refused -1` | the value beside an error, where that is not the default |
//! | `plain` | a code that refusals leave alone |
//! | `refusal by-hand` (message) | marks cannot express it: see `items/by_hand.rs` |
//! | `refusal none` (message) | it has no place for an error |
//!
//! A message that would be copied for every four bytes of a request is best `refused null`.

mod by_hand;

use std::collections::BTreeMap;

use uuid::Uuid;

use crate::api::{ApiKey, Request, Response};
use crate::error_code::ErrorCode;

/// The type of a coordinator's key that is a group id.
pub const GROUP_KEY_TYPE: i8 = 0;
/// The type of a coordinator's key that is a transactional id.
pub const TRANSACTION_KEY_TYPE: i8 = 1;
/// The type of a resource with settings that is a topic.
const TOPIC_RESOURCE_TYPE: i8 = 2;

/// The smallest part of a request that can fail by itself.
#[derive(Debug, Clone, Copy, Default)]
pub struct Item<'a> {
    /// A group id.
    pub group: Option<&'a str>,
    /// A transactional id.
    pub transaction: Option<&'a str>,
    /// A mirror's name.
    pub mirror: Option<&'a str>,
    /// Empty or absent in versions that use ids.
    pub topic: Option<&'a str>,
    /// Nil in versions that use names.
    pub topic_id: Uuid,
    /// An index within the topic.
    pub partition: Option<i32>,
    /// The type and the name of a resource with settings, unless it is a topic.
    pub resource: Option<(i8, &'a str)>,
    /// The type of the resource or the key whose name follows.
    kind: i8,
}

impl<'a> Item<'a> {
    fn set_resource(&mut self, name: &'a str) {
        match self.kind {
            TOPIC_RESOURCE_TYPE => self.topic = Some(name),
            kind => self.resource = Some((kind, name)),
        }
    }

    fn set_key(&mut self, key: &'a str) {
        match self.kind {
            GROUP_KEY_TYPE => self.group = Some(key),
            TRANSACTION_KEY_TYPE => self.transaction = Some(key),
            _ => {}
        }
    }
}

/// The error for a request, or for the items that were selected from one.
#[derive(Debug, Clone, Copy)]
pub struct ItemRefusal<'a> {
    /// Kafka's code, or one of mirroring.
    pub code: i16,
    /// The reason, for responses that have a place for it.
    pub message: &'a str,
    /// The version of the request.
    pub version: i16,
    /// The items were chosen one by one, so their group or request must not fail as a whole.
    pub by_item: bool,
}

impl ItemRefusal<'_> {
    /// Whether clients expect the code in a group's partitions, and not in the group.
    fn is_for_topics(self) -> bool {
        let code = ErrorCode::from_code(self.code);
        (self.by_item && code != ErrorCode::GroupAuthorizationFailed)
            || matches!(
                code,
                ErrorCode::UnstableOffsetCommit
                    | ErrorCode::UnknownTopicOrPartition
                    | ErrorCode::UnknownTopicId
                    | ErrorCode::TopicAuthorizationFailed
                    | ErrorCode::GroupSubscribedToTopic
            )
    }
}

impl ApiKey {
    /// Which of "topic", "partition" and "group" its items have; none if it is indivisible.
    pub const fn filters(self) -> &'static [&'static str] {
        generated::filters(self)
    }

    /// Whether a request can mean items that it does not name, which [`Request::select`] misses.
    pub const fn implies_items(self) -> bool {
        generated::implies_items(self)
    }

    /// Whether [`Request::mirror_topics`] finds the topics of its requests.
    pub const fn names_mirror_topics(self) -> bool {
        generated::names_mirror_topics(self)
    }

    /// Whether its response has a place for an error.
    pub fn can_be_refused(self) -> bool {
        generated::can_be_refused(self)
    }
}

impl Request {
    /// The item that the request names outside of its lists, such as the group that all its
    /// offsets belong to.
    pub fn scope(&self) -> Item<'_> {
        generated::scope(self, Item::default())
    }

    /// The topics that a request about a mirror names.
    pub fn mirror_topics(&self) -> Vec<&str> {
        let mut topics = Vec::new();
        generated::mirror_topics(self, &mut topics);
        topics
    }

    /// A copy with only the items to `keep`; `None` if there are none. An indivisible request is
    /// one item that names nothing.
    pub fn select(&self, version: i16, keep: &dyn Fn(Item<'_>) -> bool) -> Option<Request> {
        let mut selected = self.clone();
        generated::select(&mut selected, version, keep).then_some(selected)
    }

    /// The response that has the error wherever clients look for it.
    pub fn refused(&self, refusal: ItemRefusal<'_>) -> Response {
        generated::refuse(self, refusal)
    }

    /// The response that refuses all of it, in the newest version.
    pub fn refused_whole(&self, code: i16, message: &str) -> Response {
        let version = *self.api_key().versions().end();
        self.refused(ItemRefusal { code, message, version, by_item: false })
    }
}

impl Response {
    /// Adds the response to another part of the same request. Both must have only the fields of
    /// their version, so that they name topics alike.
    #[must_use]
    pub fn merge(mut self, more: Response) -> Response {
        generated::merge(&mut self, more);
        self
    }
}

/// Returns whether any element is left.
fn retain<T>(list: &mut Vec<T>, keep: impl FnMut(&mut T) -> bool) -> bool {
    list.retain_mut(keep);
    !list.is_empty()
}

/// Appends one result for each item, which `fill` sets up from the defaults.
fn each<I, R: Default>(
    items: impl IntoIterator<Item = I>,
    results: &mut Vec<R>,
    fill: impl Fn(I, &mut R),
) {
    for item in items {
        let mut result = R::default();
        fill(item, &mut result);
        results.push(result);
    }
}

/// Adds entries to a list, and combines those with the same key: some clients keep only one.
fn unite<T, K: Ord>(
    list: &mut Vec<T>,
    more: Vec<T>,
    key: impl Fn(&T) -> K,
    combine: impl Fn(&mut T, T),
) {
    // `collect` would compile a sort for each caller.
    let mut places = BTreeMap::<K, usize>::new();
    places.extend(list.iter().map(&key).zip(0..));
    for entry in more {
        match places.get(&key(&entry)) {
            Some(place) => combine(&mut list[*place], entry),
            None => list.push(entry),
        }
    }
}

#[allow(
    unused_mut,
    unused_parens,
    unused_variables,
    clippy::all,
    clippy::too_many_lines,
    clippy::wildcard_enum_match_arm,
    reason = "generated: one shape for all APIs, and no arm where the marks call for none"
)]
mod generated {
    use super::{Item, ItemRefusal, by_hand, each, retain, unite};
    use crate::api::{ApiKey, Request, Response};
    use crate::messages;

    include!(concat!(env!("OUT_DIR"), "/items.rs"));
}

#[cfg(test)]
mod tests {
    use crate::messages::create_topics_request::CreatableTopic;
    use crate::messages::{
        CreateTopicsRequest, CreateTopicsResponse, DeleteMirrorRequest, DeleteMirrorResponse,
        UnregisterBrokerRequest,
    };

    use super::*;

    fn refused(request: impl Into<Request>, error: ErrorCode) -> Response {
        let request: Request = request.into();
        let code = error.code();
        let version = *request.api_key().versions().end();
        request.refused(ItemRefusal { code, message: error.message(), version, by_item: false })
    }

    #[test]
    fn every_item_of_a_refused_request_gets_the_error() {
        let topic = |name: &str| CreatableTopic { name: name.to_owned(), ..Default::default() };
        let topics = vec![topic("a"), topic("b")];
        let request = CreateTopicsRequest { topics, ..CreateTopicsRequest::default() };
        let response = refused(request, ErrorCode::RequestTimedOut);
        let response = CreateTopicsResponse::try_from(response).unwrap();
        let refused_topics: Vec<_> =
            response.topics.iter().map(|topic| (topic.name.as_str(), topic.error_code)).collect();
        let code = ErrorCode::RequestTimedOut.code();
        assert_eq!(refused_topics, [("a", code), ("b", code)]);
    }

    #[test]
    fn a_request_without_items_has_one_error() {
        let error = ErrorCode::NotController;
        let response = refused(DeleteMirrorRequest::default(), error);
        let response = DeleteMirrorResponse::try_from(response).unwrap();
        assert_eq!(response.error_code, ErrorCode::NotController.code());
        let response = refused(UnregisterBrokerRequest { broker_id: 1 }, error);
        assert_eq!(response.error_code(), ErrorCode::NotController.code());
    }
}
