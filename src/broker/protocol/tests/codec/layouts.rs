//! Compares the schema tables with the layouts in Kafka's jars. They must be equal except for the
//! differences listed here, and the tests fail once Kafka uses a key, version or code of cluster
//! mirroring.

use crate::kafka_libs;
use crate::schema::{self, Field, Kind, Message, Versions};
use protocol::error_code::{ErrorCode, MirrorErrorCode};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

/// Messages that Kafka does not have.
pub const ONLY_OURS: &[&str] = &[
    "ApplyDrainLeaseRequest",
    "ApplyDrainLeaseResponse",
    "AttachMirrorTopicsRequest",
    "AttachMirrorTopicsResponse",
    "AwaitTopicsRequest",
    "AwaitTopicsResponse",
    "BindMirrorSourceRequest",
    "BindMirrorSourceResponse",
    "BumpLeaderEpochsRequest",
    "BumpLeaderEpochsResponse",
    "CheckForwardedTransactionsRequest",
    "CheckForwardedTransactionsResponse",
    "CheckMirrorRequest",
    "CheckMirrorResponse",
    "CheckMirrorSourceRequest",
    "CheckMirrorSourceResponse",
    "CopyMirrorOffsetsRequest",
    "CopyMirrorOffsetsResponse",
    "CountStopRemovalsRequest",
    "CountStopRemovalsResponse",
    "CreateMirrorRequest",
    "CreateMirrorResponse",
    "DeleteMirrorRequest",
    "DeleteMirrorResponse",
    "DescribeBootstrapPortRequest",
    "DescribeBootstrapPortResponse",
    "DescribeMirrorDetailsRequest",
    "DescribeMirrorDetailsResponse",
    "DescribeMirrorsRequest",
    "DescribeMirrorsResponse",
    "DescribeStagedTopicsRequest",
    "DescribeStagedTopicsResponse",
    "FailOverMirrorRequest",
    "FailOverMirrorResponse",
    "FetchMetadataRequest",
    "FetchMetadataResponse",
    "FindTransactionRequest",
    "FindTransactionResponse",
    "ForwardRequest",
    "ForwardResponse",
    "FreezeMirrorTopicsRequest",
    "FreezeMirrorTopicsResponse",
    "InspectStagingLogsRequest",
    "InspectStagingLogsResponse",
    "JoinQuorumRequest",
    "JoinQuorumResponse",
    "LastMirrorEpochsKey",
    "LastMirrorEpochsValue",
    "LeaseMirrorDrainRequest",
    "LeaseMirrorDrainResponse",
    "ListMirrorsRequest",
    "ListMirrorsResponse",
    "LocateOffsetsRequest",
    "LocateOffsetsResponse",
    "MirrorPartitionStateKey",
    "MirrorPartitionStateValue",
    "MirrorPidReset",
    "MoveMirrorGroupsRequest",
    "MoveMirrorGroupsResponse",
    "OpenLinkRequest",
    "OpenLinkResponse",
    "PauseMirrorTopicsRequest",
    "PauseMirrorTopicsResponse",
    "PollSourceSilenceRequest",
    "PollSourceSilenceResponse",
    "PreviewMirrorStartRequest",
    "PreviewMirrorStartResponse",
    "PreviewMirrorStopRequest",
    "PreviewMirrorStopResponse",
    "PreviewTruncationsRequest",
    "PreviewTruncationsResponse",
    "ProbeRequest",
    "ProbeResponse",
    "QuorumHelloRequest",
    "QuorumHelloResponse",
    "RaftRpcRequest",
    "RaftRpcResponse",
    "ReadMirrorStatesRequest",
    "ReadMirrorStatesResponse",
    "RecordMirrorAclsRequest",
    "RecordMirrorAclsResponse",
    "RecordMirrorEventsRequest",
    "RecordMirrorEventsResponse",
    "RecordMirrorQuotasRequest",
    "RecordMirrorQuotasResponse",
    "RecordMirrorStatusRequest",
    "RecordMirrorStatusResponse",
    "RecordMirrorStopsRequest",
    "RecordMirrorStopsResponse",
    "RecordSourceClusterIdRequest",
    "RecordSourceClusterIdResponse",
    "RepairPartitionRequest",
    "RepairPartitionResponse",
    "ResolveTransactionRequest",
    "ResolveTransactionResponse",
    "ResumeMirrorTopicsRequest",
    "ResumeMirrorTopicsResponse",
    "RetryMirrorTopicsRequest",
    "RetryMirrorTopicsResponse",
    "ScanMirrorLogsRequest",
    "ScanMirrorLogsResponse",
    "StageMirrorTopicsRequest",
    "StageMirrorTopicsResponse",
    "StartMirrorTopicsRequest",
    "StartMirrorTopicsResponse",
    "StartMirroringRequest",
    "StartMirroringResponse",
    "StopMirrorTopicsRequest",
    "StopMirrorTopicsResponse",
    "StopMirroringRequest",
    "StopMirroringResponse",
    "SwapMirrorTopicsRequest",
    "SwapMirrorTopicsResponse",
    "UpdateBackfillRequest",
    "UpdateBackfillResponse",
    "WriteMirrorStatesRequest",
    "WriteMirrorStatesResponse",
];

/// The one version of each message that only we have.
pub const OUR_VERSIONS: [(&str, i16); 6] = [
    ("CreateTopicsRequest", 8),
    ("CreateTopicsResponse", 8),
    ("FetchRequest", 19),
    ("FetchResponse", 19),
    ("FindCoordinatorRequest", 7),
    ("FindCoordinatorResponse", 7),
];

/// Fields that only we have: in those versions, or under a tag that Kafka skips.
const OUR_FIELDS: [(&str, &str); 57] = [
    ("AlterClientQuotasRequest", "CopiedByMirror"),
    ("BrokerHeartbeatRequest", "ReplicaReports"),
    ("BrokerHeartbeatRequest", "IncompleteLeaders"),
    ("BrokerRegistrationRequest", "CompleteReplicas"),
    ("CreateAclsRequest", "CopiedByMirror"),
    ("CreateTopicsRequest", "MirrorInfo"),
    ("DescribeAclsRequest", "CopiedByMirror"),
    ("DescribeClientQuotasRequest", "CopiedByMirror"),
    ("DescribeShareGroupOffsetsRequest", "IncludeOrigins"),
    ("DescribeShareGroupOffsetsResponse", "Origin"),
    ("FetchRequest", "CompareFrom"),
    ("FetchRequest", "FetcherIndex"),
    ("FetchRequest", "FetcherCount"),
    ("FetchRequest", "MirrorLeaderEpoch"),
    ("FetchResponse", "MirrorLeaderEpoch"),
    ("FetchResponse", "CompactionReaches"),
    ("FetchResponse", "NewerEpochs"),
    ("FetchResponse", "PrefixChecksum"),
    ("FetchResponse", "IsComparison"),
    ("FetchResponse", "IsCopyStart"),
    ("FetchResponse", "CopyStart"),
    ("FetchResponse", "MayKeepDeletedKeys"),
    ("InitializeShareGroupStateRequest", "IsCopy"),
    ("InitializeShareGroupStateRequest", "IsRaised"),
    ("InitializeShareGroupStateRequest", "Truncation"),
    ("InitializeShareGroupStateRequest", "ClaimedMove"),
    ("WriteShareGroupStateRequest", "ClaimedMove"),
    ("AlterShareGroupOffsetsRequest", "IsRaised"),
    ("AlterShareGroupOffsetsRequest", "Truncation"),
    ("ListGroupsRequest", "IncludeForwarding"),
    ("ListGroupsResponse", "LocalVersion"),
    ("ListGroupsResponse", "ConflictingGroups"),
    ("ListGroupsResponse", "DeniedGroups"),
    ("OffsetCommitValue", "origin"),
    ("OffsetCommitValue", "truncation"),
    ("OffsetCommitRequest", "IsRaised"),
    ("OffsetCommitRequest", "Truncation"),
    ("OffsetCommitRequest", "MetadataEnd"),
    ("OffsetCommitRequest", "LocalVersion"),
    ("OffsetCommitRequest", "MissingMs"),
    ("OffsetFetchRequest", "IncludeOrigins"),
    ("OffsetFetchResponse", "Origin"),
    ("OffsetFetchResponse", "LocalVersion"),
    ("OffsetFetchResponse", "CommitTimeMs"),
    ("OffsetFetchResponse", "CommitAgeMs"),
    ("OffsetFetchResponse", "RefusedGroups"),
    ("ReadShareGroupStateRequest", "EpochStarts"),
    ("ReadShareGroupStateSummaryResponse", "Origin"),
    ("ShareSnapshotValue", "Origin"),
    ("ShareSnapshotValue", "Truncation"),
    ("TransactionLogValue", "MirrorTruncations"),
    ("TransactionLogValue", "PreviousProducerEpoch"),
    ("TransactionLogValue", "Issuer"),
    ("TransactionLogValue", "ForwardingMirror"),
    ("TransactionLogValue", "IsAwaitingSource"),
    ("TransactionLogValue", "FirstOffsets"),
    ("AddPartitionsToTxnResponse", "ForwardingMirror"),
];

/// The key that cluster mirroring shares with Kafka's UnregisterController.
const SHARED_KEY: i16 = 94;

fn tables() -> Vec<Message> {
    let mut messages = Vec::new();
    for entry in std::fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/schemas")).unwrap() {
        let path = entry.unwrap().path();
        let text = std::fs::read_to_string(&path).unwrap();
        messages.extend(schema::parse(&path.to_string_lossy(), &text).unwrap());
    }
    messages
}

fn versions(layout: &Value, name: &str) -> Versions {
    match layout.get(name) {
        Some(Value::String(text)) => Versions::parse(text).unwrap(),
        _ => Versions::NONE,
    }
}

fn versions_of_ours(message: &Message) -> Versions {
    let mut versions = message.versions;
    if let Some((_, ours)) = OUR_VERSIONS.iter().find(|(name, _)| *name == message.name) {
        assert_eq!(versions.last, *ours, "{}", message.name);
        versions.last -= 1;
    }
    versions
}

/// A field's default as written, or the zero value of its type.
fn default_of(kind: &str, default: Option<&str>) -> String {
    match default {
        None | Some("") => match kind {
            "bool" => "false".to_owned(),
            "records" => "null".to_owned(),
            "int8" | "int16" | "uint16" | "int32" | "int64" | "float64" => "0".to_owned(),
            _ => String::new(),
        },
        Some(default) => default.to_ascii_lowercase(),
    }
}

fn json_default(layout: &Value) -> Option<String> {
    match layout.get("default") {
        // Kafka's generator takes only the text "null" for that default.
        None | Some(Value::Null) => None,
        Some(Value::String(text)) => Some(text.clone()),
        Some(other) => Some(other.to_string()),
    }
}

fn is_true(layout: &Value) -> bool {
    layout == &Value::Bool(true) || layout == &Value::String("true".to_owned())
}

/// A tagged field may name its versions only as `taggedVersions`.
fn field_versions(field: &Value) -> Versions {
    versions(field, if field.get("versions").is_some() { "versions" } else { "taggedVersions" })
}

/// A line that describes all of a field except its nested fields.
fn json_line(field: &Value, within: Versions) -> String {
    let kind = field["type"].as_str().unwrap();
    format!(
        "{} {kind} {} nullable {} tag {:?} default {:?} ignorable {}",
        field["name"].as_str().unwrap(),
        field_versions(field).intersect(within),
        versions(field, "nullableVersions").intersect(within),
        field.get("tag").and_then(Value::as_u64),
        default_of(kind, json_default(field).as_deref()),
        field.get("ignorable").is_some_and(is_true),
    )
}

fn our_line(field: &Field, within: Versions) -> String {
    let kind = field.kind.to_string();
    format!(
        "{} {kind} {} nullable {} tag {:?} default {:?} ignorable {}",
        field.name,
        field.versions.intersect(within),
        field.nullable.intersect(within),
        field.tag.map(u64::from),
        default_of(&kind, field.default.as_deref()),
        field.ignorable,
    )
}

fn json_lines(fields: &Value, within: Versions, depth: usize, lines: &mut Vec<String>) {
    for field in fields.as_array().into_iter().flatten() {
        lines.push(format!("{}{}", "  ".repeat(depth), json_line(field, within)));
        if field.get("taggedVersions").is_some() {
            let tagged = versions(field, "taggedVersions");
            assert_eq!(tagged, field_versions(field), "a tag in some versions only");
        }
        json_lines(&field["fields"], within, depth + 1, lines);
    }
}

fn our_lines(
    message: &str,
    fields: &[Field],
    within: Versions,
    depth: usize,
    lines: &mut Vec<String>,
) {
    for field in fields {
        if OUR_FIELDS.contains(&(message, &field.name)) {
            let is_skipped = field.tag.is_some_and(|tag| tag >= 10_000);
            assert!(is_skipped || field.versions.intersect(within).is_empty(), "{}", field.name);
            continue;
        }
        lines.push(format!("{}{}", "  ".repeat(depth), our_line(field, within)));
        our_lines(message, &field.fields, within, depth + 1, lines);
    }
}

fn compare(message: &Message, layout: &Value) {
    let name = &message.name;
    let within = versions_of_ours(message);
    assert_eq!(versions(layout, "validVersions"), within, "{name}: versions");
    let flexible = versions(layout, "flexibleVersions");
    assert_eq!(flexible.intersect(within), message.flexible.intersect(within), "{name}: flexible");
    let key = layout.get("apiKey").and_then(Value::as_i64);
    assert_eq!(key, message.key.map(i64::from), "{name}: key");
    let unstable = layout.get("latestVersionUnstable").is_some_and(is_true);
    assert_eq!(message.unstable, unstable.then_some(within.last), "{name}: unstable");
    let mut theirs = Vec::new();
    let mut ours = Vec::new();
    json_lines(&layout["fields"], within, 0, &mut theirs);
    our_lines(name, &message.fields, within, 0, &mut ours);
    assert_eq!(ours.join("\n"), theirs.join("\n"), "{name}: fields");
    let structs: BTreeMap<&str, &Value> = layout["commonStructs"]
        .as_array()
        .into_iter()
        .flatten()
        .map(|each| (each["name"].as_str().unwrap(), each))
        .collect();
    assert_eq!(structs.len(), message.structs.len(), "{name}: structs");
    for each in &message.structs {
        let mut theirs = Vec::new();
        let mut ours = Vec::new();
        let layout = structs[each.name.as_str()];
        assert_eq!(versions(layout, "versions"), each.versions, "{name}: {}", each.name);
        json_lines(&layout["fields"], within, 0, &mut theirs);
        our_lines(name, &each.fields, within, 0, &mut ours);
        assert_eq!(ours.join("\n"), theirs.join("\n"), "{name}: {}", each.name);
    }
}

/// Other implementations skip a tag that they do not know, and serve the request without it.
#[test]
fn requests_to_start_stop_and_describe_mirrors_have_no_tagged_field() {
    fn has_tag(fields: &[Field]) -> bool {
        fields.iter().any(|field| field.tag.is_some() || has_tag(&field.fields))
    }
    let tables = tables();
    for name in ["StartMirrorTopicsRequest", "StopMirrorTopicsRequest", "DescribeMirrorsRequest"] {
        let message = tables.iter().find(|message| message.name == name).unwrap();
        assert!(!has_tag(&message.fields), "{name}");
    }
}

#[test]
#[ignore = "java: needs a JDK and Kafka's jars"]
fn tables_equal_kafkas_layouts() {
    let layouts = kafka_libs::layouts();
    let mut without = BTreeSet::new();
    for message in tables() {
        match layouts.get(&message.name) {
            Some(layout) => compare(&message, layout),
            None => drop(without.insert(message.name)),
        }
    }
    let listed: BTreeSet<String> = ONLY_OURS.iter().map(|name| (*name).to_owned()).collect();
    assert_eq!(without, listed, "messages that the jars do not have");
}

#[test]
#[ignore = "java: needs a JDK and Kafka's jars"]
fn our_api_keys_do_not_collide_with_kafka_except_the_shared_one() {
    let ours: BTreeMap<i16, String> = tables()
        .into_iter()
        .filter(|message| message.kind == Kind::Request)
        .filter(|message| ONLY_OURS.contains(&message.name.as_str()))
        .map(|message| (message.key.unwrap(), message.name))
        .collect();
    let mut shared = Vec::new();
    for (name, layout) in kafka_libs::layouts() {
        let key = layout.get("apiKey").and_then(Value::as_i64);
        let request = layout["type"] == "request" || layout["type"] == "response";
        let Some(key) = key.filter(|_| request) else { continue };
        let key = i16::try_from(key).unwrap();
        if key == SHARED_KEY {
            shared.push(name);
        } else if let Some(taken) = ours.get(&key) {
            panic!("Kafka's {name} has key {key}, which is our {taken}");
        }
    }
    assert_eq!(shared, ["UnregisterControllerRequest", "UnregisterControllerResponse"]);
}

/// Kafka counts its tags from 0, so its next fields cannot collide with ours.
#[test]
fn our_tags_start_at_10000() {
    for message in tables() {
        let name = message.name.as_str();
        let shared = message.structs.iter().flat_map(|each| &each.fields);
        let mut fields: Vec<&Field> = message.fields.iter().chain(shared).collect();
        while let Some(field) = fields.pop() {
            fields.extend(&field.fields);
            let is_ours =
                ONLY_OURS.contains(&name) || OUR_FIELDS.contains(&(name, field.name.as_str()));
            // KIP-1279 defines the tags of MirrorLeaderEpoch.
            if is_ours && field.name != "MirrorLeaderEpoch" {
                assert!(field.tag.is_none_or(|tag| tag >= 10_000), "{name}.{}", field.name);
            }
        }
    }
}

/// `NOT_COORDINATOR` from `NotCoordinator`.
fn upper_snake(name: &str) -> String {
    let mut out = String::new();
    for letter in name.chars() {
        if letter.is_ascii_uppercase() && !out.is_empty() {
            out.push('_');
        }
        out.push(letter.to_ascii_uppercase());
    }
    out
}

/// Rows of the HTML table that Kafka's error enum prints: name, code, retriable.
fn kafkas_errors() -> Vec<(String, i16, bool)> {
    let output = kafka_libs::java()
        .arg("org.apache.kafka.common.protocol.Errors")
        .output()
        .expect("`java` comes with the JDK that `scripts/kafka.sh fetch` installs");
    let text = String::from_utf8(output.stdout).unwrap();
    let cells: Vec<&str> = text
        .split("<td>")
        .skip(1)
        .map(|cell| cell.split("</td>").next().unwrap_or_default())
        .collect();
    let (rows, _) = cells.as_chunks();
    rows.iter()
        .map(|&[name, code, retriable, _]| {
            (name.to_owned(), code.parse().unwrap(), retriable == "True")
        })
        .collect()
}

#[test]
#[ignore = "java: needs a JDK and Kafka's jars"]
fn error_codes_match_kafka_and_ours_do_not_collide() {
    let theirs = kafkas_errors();
    let ours: Vec<(String, i16, bool)> = ErrorCode::ALL
        .iter()
        .map(|code| (upper_snake(&format!("{code:?}")), code.code(), code.is_retriable()))
        .collect();
    assert_eq!(ours, theirs);
    let shared: Vec<(i16, &str)> = theirs
        .iter()
        .filter(|(_, code, _)| MirrorErrorCode::known(*code).is_some())
        .map(|(name, code, _)| (*code, name.as_str()))
        .collect();
    let known = [
        (134, "GROUP_DELETION_FAILED"),
        (135, "STREAMS_TOPOLOGY_DESCRIPTION_UPDATE_FAILED"),
        (136, "CONTROLLER_ID_NOT_REGISTERED"),
    ];
    assert_eq!(shared, known, "codes that Kafka and cluster mirroring both use");
}
