//! Stands between a node and the followers that copy from it. It can block their replication, or
//! flip a bit in the header of a batch, while all other requests between the nodes pass.

use std::collections::BTreeSet;
use std::io;
use std::sync::{Arc, Mutex};

use actors::host::peers::PeerService;
use actors::request::broker::Broker;
use actors::runtime::entropy::Entropy;
use actors::runtime::runtimes::RuntimeHandles;
use bytes::{Bytes, BytesMut};
use net::{BoxFuture, BoxedStream};
use protocol::api::{Request, Response};
use protocol::batch;
use protocol::ids::NodeId;
use protocol::replication_stream::ToFollower;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, duplex, split};
use tokio_util::sync::CancellationToken;

/// One bit of a batch's header that the batch's checksum does not cover.
#[derive(Debug, Clone, Copy)]
pub struct HeaderBit {
    pub byte: usize,
    pub mask: u8,
}

impl HeaderBit {
    /// A bit of the base offset, the length, the leader epoch or the magic byte. Most are low
    /// bits, because a value that is nearly right is the hardest to notice.
    pub fn random(random: &Entropy) -> HeaderBit {
        let field = pick(random, &[0..8, 0..8, 8..12, 12..16, 16..17]);
        match random.next_u64() % 3 {
            0 => HeaderBit {
                byte: pick(random, &field.collect::<Vec<_>>()),
                mask: 1 << (random.next_u64() % 8),
            },
            _ => HeaderBit { byte: field.end - 1, mask: 1 << (random.next_u64() % 4) },
        }
    }
}

/// One of the choices.
pub fn pick<T: Clone>(random: &Entropy, choices: &[T]) -> T {
    choices[usize::try_from(random.next_u64() % choices.len() as u64).unwrap()].clone()
}

/// Where each batch begins.
pub fn batch_positions(batches: &Bytes) -> Vec<usize> {
    let sizes = batch::split(batches.clone()).map(|batch| batch.unwrap().bytes.len());
    sizes.scan(0, |next, size| Some(std::mem::replace(next, *next + size))).collect()
}

/// The links to one node. It must be kept until that node ends.
pub struct BadLink {
    leader: Arc<Broker>,
    random: Entropy,
    blocked: Mutex<BTreeSet<NodeId>>,
    /// Each of the next messages with batches gets one of these.
    flips: Mutex<Vec<HeaderBit>>,
}

impl BadLink {
    /// Takes the node's place for all calls, and for the streams that are opened from now on.
    pub fn before(leader: Arc<Broker>, random: Entropy) -> Arc<BadLink> {
        let host = Arc::clone(&leader.host);
        let link = Arc::new(BadLink {
            leader,
            random,
            blocked: Mutex::default(),
            flips: Mutex::default(),
        });
        let service: Arc<dyn PeerService> = link.clone();
        host.peers.neighbours().join(host.node_id(), Arc::downgrade(&service));
        link
    }

    /// Blocks the replication to exactly these followers.
    pub fn block(&self, followers: &[NodeId]) {
        *self.blocked.lock().unwrap() = followers.iter().copied().collect();
    }

    /// Damages one batch of a later message.
    pub fn flip(&self, bit: HeaderBit) {
        self.flips.lock().unwrap().push(bit);
    }

    /// Whether a flip still waits for its message.
    pub fn has_flips(&self) -> bool {
        !self.flips.lock().unwrap().is_empty()
    }

    fn is_blocked(&self, follower: NodeId) -> bool {
        self.blocked.lock().unwrap().contains(&follower)
    }

    fn damage(&self, batches: Bytes) -> Bytes {
        let positions = batch_positions(&batches);
        let Some(first) = positions.first() else {
            return batches;
        };
        let Some(last) = positions.last() else {
            return batches;
        };
        let Some(bit) = self.flips.lock().unwrap().pop() else { return batches };
        let position = pick(&self.random, &[*first, *last, pick(&self.random, &positions)]);
        let mut damaged = batches.to_vec();
        damaged[position + bit.byte] ^= bit.mask;
        damaged.into()
    }

    /// Passes the leader's messages on until the follower is blocked.
    async fn relay(
        &self,
        follower: NodeId,
        mut from_leader: impl AsyncRead + Unpin,
        mut to_follower: impl AsyncWrite + Unpin,
    ) -> io::Result<()> {
        loop {
            let mut frame = vec![0; from_leader.read_u32().await? as usize];
            from_leader.read_exact(&mut frame).await?;
            if self.is_blocked(follower) {
                return Ok(());
            }
            let mut out = BytesMut::new();
            match ToFollower::decode(frame.into()).unwrap() {
                ToFollower::Heartbeat => ToFollower::encode_heartbeat(&mut out),
                ToFollower::End(number) => ToFollower::encode_end(number, &mut out),
                ToFollower::Append(append, batches) => {
                    ToFollower::encode_append(&append, batches.len(), &mut out);
                    out.extend_from_slice(&self.damage(batches));
                }
            }
            to_follower.write_all(&out).await?;
        }
    }
}

impl PeerService for BadLink {
    fn runtimes(&self) -> &RuntimeHandles {
        self.leader.runtimes()
    }

    fn stopped(&self) -> &CancellationToken {
        self.leader.stopped()
    }

    fn serve(
        self: Arc<Self>,
        from: NodeId,
        request: Request,
        superseded: CancellationToken,
    ) -> BoxFuture<'static, Option<Response>> {
        if !matches!(request, Request::Fetch(_)) {
            return Arc::clone(&self.leader).serve(from, request, superseded);
        }
        Box::pin(async move {
            if self.is_blocked(from) {
                return None;
            }
            let response = Arc::clone(&self.leader).serve(from, request, superseded).await;
            let Response::Fetch(mut response) = response.filter(|_| !self.is_blocked(from))?
            else {
                panic!("the response is not for this request");
            };
            for data in response.responses.iter_mut().flat_map(|topic| &mut topic.partitions) {
                data.records = data.records.take().map(|batches| self.damage(batches));
            }
            Some(response.into())
        })
    }

    fn serve_stream(self: Arc<Self>, from: NodeId, stream: BoxedStream) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let (near, far) = duplex(1 << 16);
            let (from_leader, mut to_leader) = split(near);
            let (mut from_follower, to_follower) = split(stream);
            tokio::select! {
                biased;
                () = Arc::clone(&self.leader).serve_stream(from, Box::new(far)) => {}
                _ = tokio::io::copy(&mut from_follower, &mut to_leader) => {}
                _ = self.relay(from, from_leader, to_follower) => {}
            }
        })
    }
}
