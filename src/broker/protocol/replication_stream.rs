//! The messages of a replication stream, on which a leader sends new batches to an in-sync
//! follower without a request. The stream begins with OpenLink, version 0.
//!
//! Each message is one frame: a byte for its kind, then its fields in order, big-endian. They are
//! encoded by hand, because the batches of one message come in several pieces, and because each
//! write of a client costs four of these messages.

use bytes::{BufMut, Bytes, BytesMut};

use crate::error::Error;
use crate::frame::PREFIX_BYTES;
use crate::ids::{
    BrokerEpoch, LeaderEpoch, NodeId, Offset, PartitionIndex, TopicId, TopicIdPartition,
};
use crate::messages::fetch_response::{CompactionReach, EpochStart};
use crate::reader::Reader;

const HEARTBEAT: i8 = 0;
const HELLO: i8 = 1;
const FOLLOW: i8 = 2;
const APPEND: i8 = 3;
const APPENDED: i8 = 4;
const END: i8 = 5;

/// The number by which a stream's messages name a partition. The follower picks a new one for each
/// [`Follow`], so that late messages about an earlier one cannot be mistaken.
pub type FollowNumber = u64;

/// A message from a follower.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ToLeader {
    /// The first message.
    Hello(Hello),
    /// The reply to [`ToFollower::Heartbeat`].
    Heartbeat,
    /// Adds a partition to the stream.
    Follow(Follow),
    /// Acknowledges an [`AppendHeader`] with the bounds of the follower's log after it.
    Appended(FollowNumber, LogBounds),
    /// Removes a partition from the stream.
    End(FollowNumber),
}

/// A message from a leader.
#[derive(Debug, Clone, PartialEq)]
pub enum ToFollower {
    /// The reply to [`ToLeader::Hello`], which is repeated for as long as the stream lasts.
    Heartbeat,
    /// Continues a partition with these whole batches, which may be none.
    Append(AppendHeader, Bytes),
    /// Removes a partition from the stream. A Fetch tells the follower why.
    End(FollowNumber),
}

/// The follower's identity and limits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Hello {
    /// The follower's node.
    pub follower: NodeId,
    /// The epoch of its registration.
    pub broker_epoch: BrokerEpoch,
    /// How many fetchers it runs for this leader, each with a stream of its own.
    pub fetchers: u8,
    /// The leader sends no further batches while this many bytes are unacknowledged.
    pub window_bytes: i32,
    /// Maximum bytes of batches in one message, unless a single batch is larger.
    pub partition_bytes_max: i32,
    /// The longest pause between two heartbeats, in milliseconds.
    pub heartbeat_ms: i32,
}

/// A partition, and the position that a Fetch would name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Follow {
    /// Its number in later messages.
    pub number: FollowNumber,
    pub id: TopicIdPartition,
    /// The leader epoch that the follower knows.
    pub leader_epoch: LeaderEpoch,
    /// The epoch of the follower's last batch, −1 in an empty log.
    pub last_epoch: LeaderEpoch,
    /// The bounds of the follower's log.
    pub bounds: LogBounds,
}

/// Where a follower's log starts and ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LogBounds {
    /// Its first offset.
    pub start: Offset,
    /// One past its last offset.
    pub end: Offset,
}

/// The header before the batches of a partition.
#[derive(Debug, Clone, PartialEq)]
pub struct AppendHeader {
    pub number: FollowNumber,
    /// Whether the leader sends nothing more for it until [`ToLeader::Appended`].
    pub awaits_ack: bool,
    /// Where the follower's log must end.
    pub from: Offset,
    /// The leader's high watermark.
    pub high_watermark: Offset,
    /// The leader's first offset.
    pub log_start: Offset,
    /// The [`prefix_checksum`](crate::batch::prefix_checksum) of the batches.
    pub prefix_checksum: i32,
    /// As in the response to a Fetch at `from`.
    pub newer_epochs: Vec<EpochStart>,
    /// As in the response to a Fetch at `from`.
    pub compaction_reaches: Vec<CompactionReach>,
}

impl ToLeader {
    /// Appends its frame.
    pub fn encode(&self, out: &mut BytesMut) {
        match *self {
            ToLeader::Hello(hello) => put_frame(out, HELLO, 0, |out| {
                out.put_i32(hello.follower.0);
                out.put_i64(hello.broker_epoch.0);
                out.put_u8(hello.fetchers);
                out.put_i32(hello.window_bytes);
                out.put_i32(hello.partition_bytes_max);
                out.put_i32(hello.heartbeat_ms);
            }),
            ToLeader::Heartbeat => put_frame(out, HEARTBEAT, 0, |_| {}),
            ToLeader::Follow(follow) => put_frame(out, FOLLOW, 0, |out| {
                out.put_u64(follow.number);
                out.put_slice(follow.id.topic_id.0.as_bytes());
                out.put_i32(follow.id.partition.0);
                out.put_i32(follow.leader_epoch.0);
                out.put_i32(follow.last_epoch.0);
                follow.bounds.put(out);
            }),
            ToLeader::Appended(number, bounds) => put_frame(out, APPENDED, 0, |out| {
                out.put_u64(number);
                bounds.put(out);
            }),
            ToLeader::End(number) => put_frame(out, END, 0, |out| out.put_u64(number)),
        }
    }

    /// Decodes a frame without its prefix.
    ///
    /// # Errors
    /// The bytes are not exactly one message.
    pub fn decode(frame: Bytes) -> Result<ToLeader, Error> {
        let input = &mut Reader::new(frame);
        let message = match input.i8()? {
            HELLO => ToLeader::Hello(Hello {
                follower: NodeId(input.i32()?),
                broker_epoch: BrokerEpoch(input.i64()?),
                fetchers: input.i8()?.cast_unsigned(),
                window_bytes: input.i32()?,
                partition_bytes_max: input.i32()?,
                heartbeat_ms: input.i32()?,
            }),
            HEARTBEAT => ToLeader::Heartbeat,
            FOLLOW => ToLeader::Follow(Follow {
                number: read_number(input)?,
                id: TopicIdPartition {
                    topic_id: TopicId(input.uuid()?),
                    partition: PartitionIndex(input.i32()?),
                },
                leader_epoch: LeaderEpoch(input.i32()?),
                last_epoch: LeaderEpoch(input.i32()?),
                bounds: LogBounds::read(input)?,
            }),
            APPENDED => ToLeader::Appended(read_number(input)?, LogBounds::read(input)?),
            END => ToLeader::End(read_number(input)?),
            kind => return Err(Error::UnknownStreamMessage { kind }),
        };
        input.finish().map(|()| message)
    }
}

impl ToFollower {
    /// Appends the frame of [`ToFollower::Heartbeat`].
    pub fn encode_heartbeat(out: &mut BytesMut) {
        put_frame(out, HEARTBEAT, 0, |_| {});
    }

    /// Appends the frame of [`ToFollower::End`].
    pub fn encode_end(number: FollowNumber, out: &mut BytesMut) {
        put_frame(out, END, 0, |out| out.put_u64(number));
    }

    /// Appends the frame of [`ToFollower::Append`], except for the `batch_bytes` that end it.
    pub fn encode_append(append: &AppendHeader, batch_bytes: usize, out: &mut BytesMut) {
        put_frame(out, APPEND, batch_bytes, |out| {
            out.put_u64(append.number);
            out.put_u8(append.awaits_ack.into());
            out.put_i64(append.from.0);
            out.put_i64(append.high_watermark.0);
            out.put_i64(append.log_start.0);
            out.put_i32(append.prefix_checksum);
            out.put_i32(wire_length(append.newer_epochs.len()));
            for epoch in &append.newer_epochs {
                out.put_i32(epoch.leader_epoch);
                out.put_i64(epoch.start_offset);
            }
            out.put_i32(wire_length(append.compaction_reaches.len()));
            for reach in &append.compaction_reaches {
                out.put_i64(reach.end_offset);
                out.put_i32(reach.leader_epoch);
                out.put_u8(reach.at_source.into());
            }
        });
    }

    /// Decodes a frame without its prefix. The batches are not copied.
    ///
    /// # Errors
    /// The bytes are not exactly one message.
    pub fn decode(frame: Bytes) -> Result<ToFollower, Error> {
        let input = &mut Reader::new(frame);
        let message = match input.i8()? {
            HEARTBEAT => ToFollower::Heartbeat,
            APPEND => ToFollower::Append(read_append(input)?, input.slice(input.remaining())?),
            END => ToFollower::End(read_number(input)?),
            kind => return Err(Error::UnknownStreamMessage { kind }),
        };
        input.finish().map(|()| message)
    }
}

impl LogBounds {
    fn put(self, out: &mut BytesMut) {
        out.put_i64(self.start.0);
        out.put_i64(self.end.0);
    }

    fn read(input: &mut Reader) -> Result<LogBounds, Error> {
        Ok(LogBounds { start: Offset(input.i64()?), end: Offset(input.i64()?) })
    }
}

fn read_number(input: &mut Reader) -> Result<FollowNumber, Error> {
    input.i64().map(i64::cast_unsigned)
}

fn read_append(input: &mut Reader) -> Result<AppendHeader, Error> {
    Ok(AppendHeader {
        number: read_number(input)?,
        awaits_ack: input.bool()?,
        from: Offset(input.i64()?),
        high_watermark: Offset(input.i64()?),
        log_start: Offset(input.i64()?),
        prefix_checksum: input.i32()?,
        newer_epochs: read_list(input, |input| {
            Ok(EpochStart { leader_epoch: input.i32()?, start_offset: input.i64()? })
        })?,
        compaction_reaches: read_list(input, |input| {
            let end_offset = input.i64()?;
            let leader_epoch = input.i32()?;
            Ok(CompactionReach { end_offset, leader_epoch, at_source: input.bool()? })
        })?,
    })
}

/// The list grows with the entries that are read, not with the announced count.
fn read_list<T>(
    input: &mut Reader,
    read: impl Fn(&mut Reader) -> Result<T, Error>,
) -> Result<Vec<T>, Error> {
    (0..input.i32()?).map(|_| read(input)).collect()
}

/// Appends a frame whose last `further_bytes` the caller sends separately.
fn put_frame(
    out: &mut BytesMut,
    kind: i8,
    further_bytes: usize,
    fields: impl FnOnce(&mut BytesMut),
) {
    let start = out.len();
    out.put_i32(0);
    out.put_i8(kind);
    fields(out);
    let length = wire_length(out.len() - start - PREFIX_BYTES + further_bytes);
    out[start..start + PREFIX_BYTES].copy_from_slice(&length.to_be_bytes());
}

/// A length beyond 31 bits becomes one that every reader refuses.
fn wire_length(length: usize) -> i32 {
    i32::try_from(length).unwrap_or(-1)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::frame::FrameDecoder;

    /// The only frame in `out`, without its prefix.
    fn only_frame(mut out: BytesMut) -> Bytes {
        let frame = FrameDecoder::new(1024).decode(&mut out).unwrap().unwrap();
        assert!(out.is_empty());
        frame
    }

    #[test]
    fn messages_to_the_leader_round_trip_and_reject_other_lengths() {
        let bounds = LogBounds { start: Offset(3), end: Offset(9) };
        let topic_id = TopicId(uuid::Uuid::from_u128(77));
        let id = TopicIdPartition { topic_id, partition: PartitionIndex(4) };
        let leader_epoch = LeaderEpoch(6);
        let last_epoch = LeaderEpoch(5);
        let hello = Hello {
            follower: NodeId(2),
            broker_epoch: BrokerEpoch(8),
            fetchers: 3,
            window_bytes: 1000,
            partition_bytes_max: 100,
            heartbeat_ms: 500,
        };
        for message in [
            ToLeader::Hello(hello),
            ToLeader::Heartbeat,
            ToLeader::Follow(Follow { number: 1, id, leader_epoch, last_epoch, bounds }),
            ToLeader::Appended(u64::MAX, bounds),
            ToLeader::End(7),
        ] {
            let mut out = BytesMut::new();
            message.encode(&mut out);
            let frame = only_frame(out);
            assert_eq!(ToLeader::decode(frame.clone()), Ok(message));
            assert!(ToLeader::decode(frame.slice(..frame.len() - 1)).is_err());
            assert!(ToLeader::decode([&frame[..], &[0]].concat().into()).is_err());
        }
    }

    #[test]
    fn append_round_trips_with_batches_that_are_sent_separately() {
        let reach = CompactionReach { end_offset: 30, leader_epoch: 4, at_source: true };
        let append = AppendHeader {
            number: 3,
            awaits_ack: true,
            from: Offset(20),
            high_watermark: Offset(15),
            log_start: Offset(2),
            prefix_checksum: -9,
            newer_epochs: vec![EpochStart { leader_epoch: 5, start_offset: 22 }],
            compaction_reaches: vec![reach],
        };
        let mut out = BytesMut::new();
        ToFollower::encode_append(&append, 7, &mut out);
        out.put_slice(b"batches");
        let expected = ToFollower::Append(append, Bytes::from_static(b"batches"));
        assert_eq!(ToFollower::decode(only_frame(out)), Ok(expected));
    }

    #[test]
    fn message_for_the_other_side_is_refused() {
        let mut out = BytesMut::new();
        ToLeader::Appended(1, LogBounds { start: Offset(0), end: Offset(1) }).encode(&mut out);
        let refused = Err(Error::UnknownStreamMessage { kind: APPENDED });
        assert_eq!(ToFollower::decode(only_frame(out)), refused);
    }
}
