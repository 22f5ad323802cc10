//! The commands of KIP-1279's later drafts, as bytes on a socket.

use actors::host::peers::LinkMode;
use protocol::api::{ApiKey, Response};
use protocol::error_code::ErrorCode;
use protocol::frame::read_response;

use crate::fixture::{Fixture, OpenConnection};
use crate::mirroring::commands::MIRROR;

/// The topic `t`, with a nil id or without one. The first form has one partition.
const TOPICS_TO_START: &[u8] = b"\x02\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\x02t\0\0\0\x01\0";
const TOPICS_WITH_IDS: &[u8] = b"\x02\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\x02t\0";
const TOPICS_WITHOUT_IDS: &[u8] = b"\x02\x02t\0";

/// Each command with its topics, and its lists of patterns.
const COMMANDS: [(ApiKey, &[u8], &[u8]); 11] = [
    (ApiKey::StartMirrorTopics, TOPICS_WITHOUT_IDS, b""),
    (ApiKey::StopMirrorTopics, TOPICS_WITHOUT_IDS, b""),
    (ApiKey::StartMirrorTopics, TOPICS_TO_START, b"\x01\x01"),
    (ApiKey::StartMirrorTopics, b"\0", b"\x02\x03.*"),
    (ApiKey::StopMirrorTopics, TOPICS_WITH_IDS, b"\x01"),
    (ApiKey::StopMirrorTopics, TOPICS_WITHOUT_IDS, b"\x01"),
    (ApiKey::PauseMirrorTopics, TOPICS_WITH_IDS, b""),
    (ApiKey::PauseMirrorTopics, TOPICS_WITHOUT_IDS, b""),
    (ApiKey::ResumeMirrorTopics, TOPICS_WITH_IDS, b""),
    (ApiKey::ResumeMirrorTopics, TOPICS_WITHOUT_IDS, b""),
    (ApiKey::DeleteMirror, b"", b""),
];

/// Sends version 0 of a command, with these fields between the mirror's name and the empty tags.
async fn call(connection: &mut OpenConnection, key: ApiKey, fields: &[u8]) -> Option<Response> {
    let mut request = key.as_i16().to_be_bytes().to_vec();
    request.extend_from_slice(b"\0\0\0\0\0\x01\0\x02it\0");
    request.push(u8::try_from(MIRROR.len() + 1).unwrap());
    request.extend_from_slice(MIRROR.as_bytes());
    request.extend_from_slice(fields);
    request.push(0);
    let mut frame = u32::try_from(request.len()).unwrap().to_be_bytes().to_vec();
    frame.extend(request);
    let response = connection.exchange(&frame).await?;
    Some(read_response(response.into(), key, 0, usize::MAX).unwrap().1)
}

#[tokio::test(flavor = "multi_thread")]
async fn commands_of_later_drafts_are_refused_with_our_revision() {
    let settings = [("mirror.topic.num.partitions", "1")];
    let mut cluster = Fixture::start("destination", 1, LinkMode::Local, &settings).await;
    let mut connection = OpenConnection::open(cluster.any()).await;
    // Revision 205 would take the first byte of the second offset for the end of the request.
    let offsets = [(-1_i64).to_be_bytes(), 7_i64.to_be_bytes()];
    let timeouts = [Vec::new(), 60_000_i32.to_be_bytes().to_vec()];
    for (key, topics, patterns) in COMMANDS {
        for offset in &offsets {
            for timeout in &timeouts {
                let fields = [topics, patterns, offset.as_slice(), timeout.as_slice()].concat();
                let response = call(&mut connection, key, &fields).await;
                let response = response.unwrap_or_else(|| panic!("{key:?} {fields:?}: closed"));
                let code = ErrorCode::from_code(response.error_code());
                assert_eq!(code, ErrorCode::UnsupportedVersion, "{fields:?}: {response:?}");
                assert!(format!("{response:?}").contains("revision 205"), "{response:?}");
            }
        }
    }

    let served = call(&mut connection, ApiKey::PauseMirrorTopics, TOPICS_WITH_IDS).await.unwrap();
    assert!(!format!("{served:?}").contains("revision 205"), "{served:?}");
    let others = [ApiKey::CreateMirror, ApiKey::ListMirrors, ApiKey::DescribeMirrors];
    for key in COMMANDS.map(|(key, ..)| key).into_iter().chain(others) {
        let response = call(&mut connection, key, &[0xff; 7]).await;
        let code = response.map(|response| ErrorCode::from_code(response.error_code()));
        assert_eq!(code, Some(ErrorCode::UnsupportedVersion), "{key:?}");
    }
    let malformed = call(&mut connection, ApiKey::DescribeTransactions, &[0xff; 7]).await;
    assert!(malformed.is_none(), "{malformed:?}");
    cluster.cluster.stop().await;
}
