//! Where a group's offset in a mirror topic comes from: a client of this cluster, or the mirror's
//! source. It is stored with committed offsets and with the start offsets of share groups.
//!
//! Records and messages carry the origin in a tagged field: the author (1 byte), the copied offset
//! (8 bytes), the time of the stop (8 bytes), the missing time (8 bytes), the transaction's offset
//! (8 bytes), and four flags (1 byte each). If there is anything to say about the commit's
//! metadata, its end (8 bytes) and a fifth flag follow. From level 3 of `heliograph.version` on,
//! the number of a move (4 bytes) and a sixth flag may follow those. All offsets in ordinary
//! topics have the default origin, which is encoded as an empty field.

use bytes::{Buf, BufMut, Bytes, BytesMut};

use crate::ids::TimestampMs;

/// The origin of a stored offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OffsetAuthor {
    /// A client. The source is not known to have this offset.
    Client = 0,
    /// The mirror, which copied it from the source, or forwarded it there.
    Mirror = 2,
}

/// The [`OffsetOrigin::missing_ms`] with which a mirror has a copy removed at once.
pub const MISSING_FOR_GOOD: i64 = i64::MAX;

/// The history of one group's offset in one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OffsetOrigin {
    /// The author of the current offset.
    pub author: OffsetAuthor,
    /// The last offset that the mirror stored; -1 if it never did.
    pub copied_offset: i64,
    /// The time of the partition's last stop, or `NONE` if there was none. It is recorded whenever
    /// the offset is copied, or is committed during mirroring. If the partition's latest stop is
    /// later than this, the offset predates the mirror's last start.
    pub stopped_at: TimestampMs,
    /// For how long a reachable source has lacked this offset. Always 0 unless it is a copy.
    pub missing_ms: i64,
    /// The last offset that a transaction committed here while writes were forwarded, after
    /// `stopped_at`; -1 if there is none, or if a client has rewound the group since.
    pub transaction_offset: i64,
    /// Whether `copied_offset` may be above the source's, because the log here began later, or
    /// because a swap has translated the group's own progress.
    pub may_be_raised: bool,
    /// Whether `copied_offset` comes from the swap of a failback, and not from a sync.
    pub is_swapped: bool,
    /// Whether the group has committed here since the sync's last copy, while the mirror forwarded
    /// writes. The source may then have a commit that was in flight at a stop.
    pub is_forwarded: bool,
    /// Whether the group has made progress here during mirroring that the source knows nothing of:
    /// it is a share group, or the mirror did not forward writes. A group that such a mirror
    /// leaves out has it after a stop too.
    pub has_local_progress: bool,
    /// For a copy whose metadata may describe records that were not copied yet, the end of the
    /// source's log at that time; otherwise -1. If the copy ends earlier, the metadata is invalid.
    pub metadata_end: i64,
    /// Whether a client has committed `copied_offset` again, with metadata that may list more
    /// finished records.
    pub has_new_metadata: bool,
    /// With `has_local_progress`, the number of the group's last move before that progress.
    pub move_number: i32,
    /// With `has_local_progress`, whether the source had yet to say that it lacks the group.
    pub is_provisional: bool,
}

impl Default for OffsetOrigin {
    fn default() -> Self {
        Self {
            author: OffsetAuthor::Client,
            copied_offset: -1,
            stopped_at: TimestampMs::NONE,
            missing_ms: 0,
            transaction_offset: -1,
            may_be_raised: false,
            is_swapped: false,
            is_forwarded: false,
            has_local_progress: false,
            metadata_end: -1,
            has_new_metadata: false,
            move_number: 0,
            is_provisional: false,
        }
    }
}

impl OffsetOrigin {
    /// The origin of an offset that a mirror has copied. `stopped_at` is the time of the
    /// partition's last stop.
    #[must_use]
    pub fn of_copy(copied_offset: i64, stopped_at: TimestampMs) -> Self {
        Self { author: OffsetAuthor::Mirror, copied_offset, stopped_at, ..Self::default() }
    }

    /// The origin after a client's commit during mirroring that stays on this cluster.
    #[must_use]
    pub fn after_commit_while_mirrored(self, stopped_at: TimestampMs) -> Self {
        Self { has_local_progress: true, stopped_at, ..self.after_commit_while_writable() }
    }

    /// The origin after a client's commit that may reach the source, such as a transaction's.
    #[must_use]
    pub fn after_commit_while_forwarding(self, stopped_at: TimestampMs) -> Self {
        Self {
            is_forwarded: true,
            has_local_progress: false,
            stopped_at,
            ..self.after_commit_while_writable()
        }
    }

    /// The origin after a client's commit in a writable partition.
    #[must_use]
    pub fn after_commit_while_writable(self) -> Self {
        Self { author: OffsetAuthor::Client, missing_ms: 0, metadata_end: -1, ..self }
    }

    /// Whether the group has committed here during mirroring, since the sync's last copy.
    #[must_use]
    pub fn has_run_here(self) -> bool {
        self.is_forwarded || self.has_local_progress
    }

    /// Whether the source had this offset when it was stored.
    #[must_use]
    pub fn is_copy(self) -> bool {
        self.author == OffsetAuthor::Mirror
    }

    /// Encodes the origin as the content of the tagged field.
    #[must_use]
    pub fn encode(self) -> Bytes {
        if self == Self::default() {
            return Bytes::new();
        }

        let mut bytes = BytesMut::new();
        bytes.put_u8(self.author as u8);
        bytes.put_i64(self.copied_offset);
        bytes.put_i64(self.stopped_at.0);
        bytes.put_i64(self.missing_ms);
        bytes.put_i64(self.transaction_offset);
        bytes.put_u8(self.may_be_raised.into());
        bytes.put_u8(self.is_swapped.into());
        bytes.put_u8(self.is_forwarded.into());
        bytes.put_u8(self.has_local_progress.into());
        let has_ownership = self.move_number != 0 || self.is_provisional;
        if self.metadata_end >= 0 || self.has_new_metadata || has_ownership {
            bytes.put_i64(self.metadata_end);
            bytes.put_u8(self.has_new_metadata.into());
        }
        if has_ownership {
            bytes.put_i32(self.move_number);
            bytes.put_u8(self.is_provisional.into());
        }
        bytes.freeze()
    }

    /// Decodes the tagged field. Returns the default if the field is empty or invalid.
    #[must_use]
    pub fn decode(bytes: &[u8]) -> Self {
        Self::try_decode(bytes).unwrap_or_default()
    }

    fn try_decode(mut bytes: &[u8]) -> Option<Self> {
        let code = bytes.try_get_u8().ok()?;
        let authors = [OffsetAuthor::Client, OffsetAuthor::Mirror];
        Some(Self {
            author: authors.into_iter().find(|author| *author as u8 == code)?,
            copied_offset: bytes.try_get_i64().ok()?,
            stopped_at: TimestampMs(bytes.try_get_i64().ok()?),
            missing_ms: bytes.try_get_i64().ok()?,
            transaction_offset: bytes.try_get_i64().ok()?,
            may_be_raised: bytes.try_get_u8().ok()? != 0,
            is_swapped: bytes.try_get_u8().ok()? != 0,
            is_forwarded: bytes.try_get_u8().ok()? != 0,
            has_local_progress: bytes.try_get_u8().ok()? != 0,
            metadata_end: bytes.try_get_i64().unwrap_or(-1),
            has_new_metadata: bytes.try_get_u8().is_ok_and(|flag| flag != 0),
            move_number: bytes.try_get_i32().unwrap_or(0),
            is_provisional: bytes.try_get_u8().is_ok_and(|flag| flag != 0),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn local_progress_is_remembered_after_a_commit_in_a_writable_partition() {
        let copy = OffsetOrigin::of_copy(10, TimestampMs::NONE);
        let moved = copy.after_commit_while_mirrored(TimestampMs(5)).after_commit_while_writable();
        assert_eq!((moved.has_local_progress, moved.copied_offset), (true, 10));
        assert_eq!(copy.after_commit_while_writable().author, OffsetAuthor::Client);
        assert_eq!(OffsetOrigin::decode(&moved.encode()), moved);
    }

    #[test]
    fn end_of_copied_metadata_is_stored_until_a_client_commits() {
        let copy = OffsetOrigin { metadata_end: 0, ..OffsetOrigin::of_copy(0, TimestampMs::NONE) };
        assert_eq!(OffsetOrigin::decode(&copy.encode()), copy);
        let commit = OffsetOrigin { has_new_metadata: true, ..copy.after_commit_while_writable() };
        assert_eq!(commit.metadata_end, -1);
        assert_eq!(OffsetOrigin::decode(&commit.encode()), commit);
    }

    #[test]
    fn ownership_extends_the_earlier_layout() {
        let local = OffsetOrigin::default().after_commit_while_mirrored(TimestampMs(5));
        let moved = OffsetOrigin { move_number: 2, ..local };
        for origin in [moved, OffsetOrigin { is_provisional: true, ..local }] {
            assert!(origin.encode().starts_with(&local.encode()));
            assert_eq!(OffsetOrigin::decode(&origin.encode()), origin);
        }
    }

    #[test]
    fn origin_in_an_ordinary_topic_takes_no_space() {
        assert!(OffsetOrigin::default().after_commit_while_writable().encode().is_empty());
        assert_eq!(OffsetOrigin::decode(&[]), OffsetOrigin::default());
    }
}
