//! Relays one connection without knowing its protocol. A call is what the client sends until the
//! server responds.

use std::io;

use parking_lot::Mutex;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::net::tcp::{ReadHalf, WriteHalf};

use super::gate::{CallExchange, CallPart, Fate, Gate, GateSide};

/// What each direction of a connection keeps in memory.
const BUFFER_BYTES: usize = 16 << 10;

pub async fn relay(client: &mut TcpStream, address: &str, gate: &Gate) -> io::Result<()> {
    let mut server = gate.reach(super::connect(address)).await?;
    let (from_client, to_client) = client.split();
    let (from_server, to_server) = server.split();
    // The current call, and the side that has last sent bytes.
    let state = Mutex::new((CallExchange::default(), GateSide::Response));
    let copy = async |mut from: ReadHalf<'_>, mut to: WriteHalf<'_>, side: GateSide| {
        let mut buffer = vec![0; BUFFER_BYTES];
        loop {
            let length = from.read(&mut buffer).await?;
            if length == 0 {
                // The other direction can still have something to deliver.
                to.shutdown().await.ok();
                return Ok(());
            }
            let fate = {
                let (exchange, last_side) = &mut *state.lock();
                if side == GateSide::Request {
                    let records = gate.ids.find([&buffer[..length]]);
                    let part = match last_side {
                        GateSide::Response => CallPart::Start,
                        GateSide::Request => CallPart::Continuation,
                    };
                    gate.note_call_part(exchange, part, records);
                }
                *last_side = side;
                gate.pass(exchange, side)
            };
            if fate.await != Fate::Pass {
                return Err(io::ErrorKind::ConnectionReset.into());
            }
            to.write_all(&buffer[..length]).await?;
        }
    };
    let requests = copy(from_client, to_server, GateSide::Request);
    tokio::try_join!(requests, copy(from_server, to_client, GateSide::Response)).map(drop)
}
