//! What a mirror's hostile source can send. The first byte chooses who receives the rest.

mod log;
mod machine;

use std::sync::LazyLock;

use bytes::{Bytes, BytesMut};
use config::{Credentials, ScramMechanism, Secret};
use protocol::Reader;
use protocol::api::{ApiKey, ResponseHeader};
use protocol::frame::{PREFIX_BYTES, read_response, response_frame};
use tokio::runtime::{Builder, Runtime};

use crate::scram::Scram;
use crate::vectors::{self, Message};

const DECODER: u8 = 0;
const LOG: u8 = 1;
const MACHINE: u8 = 2;
const LOGIN: u8 = 3;

pub fn run(input: Bytes) -> Option<()> {
    let receiver = *input.first()?;
    let rest = input.slice(1..);
    match receiver {
        DECODER => decode(Reader::new(rest)),
        LOG => log::run(Reader::new(rest)),
        MACHINE => machine::run(Reader::new(rest)),
        LOGIN => log_in(&rest),
        _ => None,
    }
}

/// Decodes a response. The input is an API key, a version and a frame.
fn decode(mut input: Reader) -> Option<()> {
    let key = ApiKey::from_i16(input.i16().ok()?)?;
    let version = input.i16().ok()?;
    let canonical = |frame| {
        let (_, response) = read_response(frame, key, version, usize::MAX).ok()?;
        let frame = response_frame(&response, version, 0).expect("what we decode encodes");
        Some(frame.slice(PREFIX_BYTES..))
    };
    let frame = canonical(input.slice(input.remaining()).ok()?)?;
    assert_eq!(canonical(frame.clone()), Some(frame));
    Some(())
}

/// Logs in with SCRAM. The input has the server's two messages, one on each line, and a `$` in it
/// stands for our nonce.
fn log_in(input: &[u8]) -> Option<()> {
    static RUNTIME: LazyLock<Runtime> =
        LazyLock::new(|| Builder::new_current_thread().build().expect("a runtime starts"));
    let mut lines = input.split(|byte| *byte == b'\n');
    let challenge = lines.next()?;
    let last = lines.next()?;
    // A higher iteration count would reach no other code, and only slow the fuzzer down.
    if challenge.split(|byte| !byte.is_ascii_digit()).any(|digits| digits.len() > 4) {
        return None;
    }
    let user = Credentials { username: "user".to_owned(), password: Secret::new("password") };
    let scram = Scram::new(ScramMechanism::Sha256, &user);
    let first = scram.first_message();
    let nonce = first.split_once(",r=")?.1;
    let challenge =
        challenge.split(|byte| *byte == b'$').collect::<Vec<_>>().join(nonce.as_bytes());
    let proof = RUNTIME.block_on(scram.prove(challenge.into())).ok()?;
    assert!(proof.message.contains(nonce));
    assert!(proof.signature.verify(last).is_err(), "a server without the password is believed");
    Some(())
}

pub fn seeds() -> Vec<Vec<u8>> {
    let responses = vectors::messages("response").into_iter().map(|message| {
        let Message { key, version, body } = message;
        let mut head =
            BytesMut::from([key.as_i16(), version].map(i16::to_be_bytes).as_flattened());
        ResponseHeader { correlation_id: 0 }.encode(key, version, &mut head);
        (DECODER, [&head[..], &body].concat())
    });
    responses
        .chain(log::seeds().into_iter().map(|seed| (LOG, seed)))
        .chain([(MACHINE, vec![0; 256]), (LOGIN, b"r=$x,s=AQ==,i=4096\nv=AQ==".to_vec())])
        .map(|(receiver, seed)| [vec![receiver], seed].concat())
        .collect()
}

/// Reads a number. Most are small, or near the limits of a type, where arithmetic goes wrong.
fn number(input: &mut Reader) -> Option<i64> {
    Some(match i64::from(input.i8().ok()?) {
        small @ -2..96 => small,
        near @ 96..112 => i64::from(i32::MAX) - 104 + near,
        near @ 112.. => i64::MAX - (127 - near),
        near @ ..-112 => i64::MIN + (128 + near),
        _ => input.i64().ok()?,
    })
}
