//! Quotas are changed, looked up and described.

use protocol::messages::alter_client_quotas_request::{EntityData, EntryData, OpData};
use protocol::messages::describe_client_quotas_request::ComponentData;
use protocol::messages::{AlterClientQuotasRequest, DescribeClientQuotasRequest};

use super::*;
use crate::MetadataImage;

const RATE: &str = "producer_byte_rate";
const CONNECTIONS: &str = "connection_creation_rate";

/// In `user=a client-id`, the type without a name stands for the default.
fn parts(text: &str) -> impl Iterator<Item = (String, Option<String>)> {
    text.split_whitespace().map(|part| match part.split_once('=') {
        Some((kind, name)) => (kind.to_owned(), Some(name.to_owned())),
        None => (part.to_owned(), None),
    })
}

fn request(entity: &str, changes: &[(&str, Option<f64>)]) -> AlterClientQuotasRequest {
    let entity =
        parts(entity).map(|(entity_type, entity_name)| EntityData { entity_type, entity_name });
    let ops = changes.iter().map(|&(key, value)| OpData {
        key: key.to_owned(),
        value: value.unwrap_or_default(),
        remove: value.is_none(),
    });
    let entries = vec![EntryData { entity: entity.collect(), ops: ops.collect() }];
    AlterClientQuotasRequest { entries, validate_only: false, copied_by_mirror: None }
}

fn alter(image: &mut MetadataImage, entity: &str, key: &str, value: Option<f64>) -> i16 {
    let decision = image.decide_alter_quotas(&request(entity, &[(key, value)]));
    image.replay_batch(&decision.records).unwrap();
    decision.response.entries[0].error_code
}

/// Entities in the order of precedence, with the user and client id that share their quota.
const LEVELS: [(&str, Option<&str>, Option<&str>); 8] = [
    ("user=u client-id=c", Some("u"), Some("c")),
    ("user=u client-id", Some("u"), Some("c")),
    ("user=u", Some("u"), None),
    ("user client-id=c", Some("u"), Some("c")),
    ("user client-id", Some("u"), Some("c")),
    ("user", Some("u"), None),
    ("client-id=c", None, Some("c")),
    ("client-id", None, Some("c")),
];

/// The value of each level is its number, from 1.
fn all_levels() -> MetadataImage {
    let mut image = MetadataImage::default();
    for ((entity, ..), value) in LEVELS.into_iter().zip(1..) {
        assert_eq!(alter(&mut image, entity, RATE, Some(f64::from(value))), 0);
    }
    image
}

#[test]
fn most_specific_quota_applies() {
    let mut image = all_levels();
    let key = QuotaKey::ProducerByteRate;
    assert_eq!(image.quotas.of_client(QuotaKey::ConsumerByteRate, "u", "c"), None);
    assert_eq!(image.quotas.of_client(key, "other", "other").unwrap().value, 5.0);
    for ((entity, user, client_id), value) in LEVELS.into_iter().zip(1..) {
        let value = f64::from(value);
        let group = QuotaGroup::Clients { user, client_id };
        assert_eq!(image.quotas.of_client(key, "u", "c"), Some(Quota { key, value, group }));
        alter(&mut image, entity, RATE, None);
    }
    assert!(image.quotas.is_empty());
}

#[test]
fn address_quota_applies_in_any_spelling_and_before_the_default() {
    let mut image = MetadataImage::default();
    alter(&mut image, "ip", CONNECTIONS, Some(1.0));
    alter(&mut image, "ip=0:0:0:0:0:0:0:1", CONNECTIONS, Some(2.0));
    let rate = |address: &str| image.quotas.of_address(address.parse().unwrap()).unwrap().value;
    assert_eq!((rate("::1"), rate("::2")), (2.0, 1.0));
}

#[test]
fn invalid_entities_keys_and_values_change_nothing() {
    let mut image = MetadataImage::default();
    for entity in ["", "rack=a", "user=", "user=a user=b", "ip user", "ip"] {
        assert_eq!(alter(&mut image, entity, RATE, Some(1.0)), 42, "{entity}");
    }
    for value in [0.0, -1.0, 1.5, 1e19, f64::NAN, f64::INFINITY] {
        assert_eq!(alter(&mut image, "user", RATE, Some(value)), 42, "{value}");
    }
    assert_eq!(alter(&mut image, "ip=host", CONNECTIONS, Some(1.0)), 42);
    assert_eq!(alter(&mut image, "user", CONNECTIONS, Some(1.0)), 42);
    assert!(image.quotas.is_empty());
    let set = (RATE, Some(1.0));
    let validated = AlterClientQuotasRequest { validate_only: true, ..request("user", &[set]) };
    for request in [validated, request("user", &[set, set]), request("user", &[set, ("x", set.1)])]
    {
        assert_eq!(image.decide_alter_quotas(&request).records, []);
    }
}

#[test]
fn filters_select_by_name_default_or_type() {
    let image = all_levels();
    // The name `*` stands for any.
    let describe = |filter: &str, strict: bool| {
        let components = parts(filter).map(|(entity_type, name)| ComponentData {
            entity_type,
            match_type: name.as_ref().map_or(1, |name| if name == "*" { 2 } else { 0 }),
            r#match: name.filter(|name| name != "*"),
        });
        let components = components.collect();
        let request = DescribeClientQuotasRequest { components, strict, copied_by_mirror: None };
        let response = image.quotas.describe(&request);
        let entries = response.entries.ok_or(response.error_code)?;
        Ok(entries.iter().rev().map(|entry| entry.values[0].value.to_string()).collect::<String>())
    };
    for (filter, loose, strict) in [
        ("", "12345678", ""),
        ("user=u", "123", "3"),
        ("user", "456", "6"),
        ("client-id=*", "124578", "78"),
        ("user=* client-id=c", "14", "14"),
        ("user=other", "", ""),
    ] {
        assert_eq!(describe(filter, false), Ok(loose.to_owned()), "{filter}");
        assert_eq!(describe(filter, true), Ok(strict.to_owned()), "{filter}");
    }
    for (filter, code) in [("rack", 35_i16), ("user user", 42), ("user ip", 42), ("=a", 42)] {
        assert_eq!(describe(filter, false), Err(code), "{filter}");
    }
}
