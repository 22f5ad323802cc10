//! Translates groups' offsets when a failback swaps a partition's log for a copy of the source's,
//! in which the backfilled records may have other offsets.
//!
//! The failback looks up the offsets that groups have committed, and the record of the swap
//! carries the result. Any other offset is treated like the nearest known one below it. A group
//! that the failback has not seen may therefore read records again, but it skips none.
//!
//! A request carries a translation as these big-endian fields: `equal_end` (8 bytes), the number
//! of points (2 bytes), each point's old and new offset (8 bytes each), and then for each
//! exception its point, the length of the group id (2 bytes), and the group id.

use std::collections::BTreeMap;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use serde::{Deserialize, Serialize};

/// The maximum size of an encoded translation. Every node keeps translations in memory.
pub const TRANSLATION_BYTES_MAX: usize = 32 << 10;

const HEADER_BYTES: usize = size_of::<i64>() + size_of::<u16>();
const POINT_BYTES: usize = 2 * size_of::<i64>();

/// An offset in the old log, and the offset in the new log at which its reader resumes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Point {
    /// The offset before the swap.
    pub old: i64,
    /// The offset after the swap.
    pub new: i64,
}

/// Where groups resume in one partition after a swap.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Translation {
    /// The old log's records below this offset have the same offsets in the new log.
    equal_end: i64,
    /// Both offsets rise from each point to the next.
    points: Vec<Point>,
    /// The groups that do not resume where the points say, for example because their offset at
    /// the source counts.
    exceptions: BTreeMap<String, Point>,
}

impl Translation {
    /// A translation that keeps the offsets up to `equal_end`, and lowers all others to it.
    #[must_use]
    pub fn equal_up_to(equal_end: i64) -> Translation {
        Translation { equal_end, ..Translation::default() }
    }

    /// Builds a translation from `points` that are right for any reader, and from where each of
    /// the `groups` resumes. Only what changes a result is stored. What exceeds
    /// [`TRANSLATION_BYTES_MAX`] is left out, which makes no group skip a record of the old log.
    #[must_use]
    pub fn new<'a>(
        equal_end: i64,
        points: impl IntoIterator<Item = Point>,
        groups: impl IntoIterator<Item = (&'a str, Point)>,
    ) -> Translation {
        let mut translation = Translation::equal_up_to(equal_end);
        let mut points: Vec<_> = points.into_iter().collect();
        points.sort_unstable();
        points.dedup_by_key(|point| point.old);
        for point in points {
            if point.new > translation.by_points(point.old) {
                translation.points.push(point);
            }
        }
        // The highest points stay, because groups that have caught up are the ones in use.
        let points_max = (TRANSLATION_BYTES_MAX - HEADER_BYTES) / POINT_BYTES;
        translation.points.drain(..translation.points.len().saturating_sub(points_max));
        let mut room = TRANSLATION_BYTES_MAX - translation.encoded_len();
        for (group, point) in groups {
            if point.new != translation.by_points(point.old) && exception_bytes(group) <= room {
                room -= exception_bytes(group);
                translation.exceptions.insert(group.to_owned(), point);
            }
        }
        translation
    }

    /// The offset below which the old log's records have the same offsets in the new log.
    #[must_use]
    pub fn equal_end(&self) -> i64 {
        self.equal_end
    }

    /// The offset in the new log for a group that has committed `offset` in the old one.
    #[must_use]
    pub fn translate(&self, group: &str, offset: i64) -> i64 {
        // An exception is not valid for a group that was rewound after the failback had seen it.
        let exception = self.exceptions.get(group).filter(|point| point.old <= offset);
        exception.map_or_else(|| self.by_points(offset), |point| point.new)
    }

    /// Whether [`Translation::translate`] is known to return the offset of the same record.
    #[must_use]
    pub fn keeps_record(&self, group: &str, offset: i64) -> bool {
        let has_point = self.points.binary_search_by_key(&offset, |point| point.old).is_ok();
        (offset <= self.equal_end || has_point)
            && self.translate(group, offset) == self.by_points(offset)
    }

    /// The groups that have an offset of their own.
    pub fn named_groups(&self) -> impl Iterator<Item = &str> {
        self.exceptions.keys().map(String::as_str)
    }

    /// The highest offset that any group can get. The new log must reach it.
    #[must_use]
    pub fn highest_offset(&self) -> i64 {
        self.all_points().map(|point| point.new).fold(self.equal_end, i64::max)
    }

    /// The size of the result of [`Translation::encode`].
    #[must_use]
    pub fn encoded_len(&self) -> usize {
        let exceptions: usize = self.exceptions.keys().map(|group| exception_bytes(group)).sum();
        HEADER_BYTES + self.points.len() * POINT_BYTES + exceptions
    }

    /// Its form in a request.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        let mut bytes = BytesMut::with_capacity(self.encoded_len());
        bytes.put_i64(self.equal_end);
        bytes.put_u16(encoded_length(self.points.len()));
        for point in &self.points {
            point.encode(&mut bytes);
        }
        for (group, point) in &self.exceptions {
            point.encode(&mut bytes);
            bytes.put_u16(encoded_length(group.len()));
            bytes.put_slice(group.as_bytes());
        }
        debug_assert_eq!(bytes.len(), self.encoded_len());
        bytes.freeze()
    }

    /// Returns `None` if the bytes are malformed or too many, if an offset is negative, or if the
    /// points are out of order.
    #[must_use]
    pub fn decode(mut bytes: &[u8]) -> Option<Translation> {
        if bytes.len() > TRANSLATION_BYTES_MAX {
            return None;
        }
        let mut translation = Translation::equal_up_to(bytes.try_get_i64().ok()?);
        for _ in 0..bytes.try_get_u16().ok()? {
            translation.points.push(Point::decode(&mut bytes)?);
        }
        while !bytes.is_empty() {
            let point = Point::decode(&mut bytes)?;
            let length = usize::from(bytes.try_get_u16().ok()?);
            let (group, rest) = bytes.split_at_checked(length)?;
            translation.exceptions.insert(std::str::from_utf8(group).ok()?.to_owned(), point);
            bytes = rest;
        }
        translation.is_valid().then_some(translation)
    }

    fn is_valid(&self) -> bool {
        self.equal_end >= 0
            && self.all_points().all(|point| point.old >= 0 && point.new >= 0)
            && self.points.is_sorted_by(|low, high| low.old < high.old && low.new < high.new)
    }

    fn all_points(&self) -> impl Iterator<Item = &Point> {
        self.points.iter().chain(self.exceptions.values())
    }

    fn by_points(&self, offset: i64) -> i64 {
        let passed = &self.points[..self.points.partition_point(|point| point.old <= offset)];
        let equal = offset.min(self.equal_end);
        passed.last().map_or(equal, |point| point.new.max(equal))
    }
}

impl Point {
    fn encode(self, bytes: &mut BytesMut) {
        bytes.put_i64(self.old);
        bytes.put_i64(self.new);
    }

    fn decode(bytes: &mut &[u8]) -> Option<Point> {
        Some(Point { old: bytes.try_get_i64().ok()?, new: bytes.try_get_i64().ok()? })
    }
}

fn exception_bytes(group: &str) -> usize {
    POINT_BYTES + size_of::<u16>() + group.len()
}

fn encoded_length(length: usize) -> u16 {
    u16::try_from(length).expect("the size of a translation is bounded")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn point(old: i64, new: i64) -> Point {
        Point { old, new }
    }

    fn example() -> Translation {
        let points = [point(30, 27), point(5, 5), point(15, 20)];
        Translation::new(10, points, [("ahead", point(5, 12)), ("usual", point(15, 20))])
    }

    #[test]
    fn unknown_offset_is_translated_like_the_nearest_known_one_below_it() {
        let found = [-1, 7, 14, 15, 29, 30, 99].map(|offset| example().translate("g", offset));
        assert_eq!(found, [-1, 7, 10, 20, 20, 27, 27]);
        assert_eq!(example().highest_offset(), 27);
    }

    #[test]
    fn exception_applies_unless_its_group_was_rewound() {
        assert_eq!([4, 5, 6].map(|offset| example().translate("ahead", offset)), [4, 12, 12]);
        assert_eq!((example().points.len(), example().exceptions.len()), (2, 1));
    }

    #[test]
    fn translation_of_too_many_groups_is_bounded_and_skips_nothing() {
        let points = (1..=5_000).map(|old| point(old, old + 7));
        let translation = Translation::new(0, points, [("ahead", point(1, 9_000))]);
        assert_eq!(Translation::decode(&translation.encode()).as_ref(), Some(&translation));
        assert!((1..=5_000).all(|old| translation.translate("ahead", old) <= old + 7));
        assert_eq!(translation.translate("g", 5_000), 5_007);
    }

    #[test]
    fn decode_rejects_truncated_negative_and_unordered_input() {
        let bytes = example().encode();
        assert_eq!(Translation::decode(&bytes), Some(example()));
        assert_eq!(Translation::decode(&bytes[..bytes.len() - 1]), None);
        assert_eq!(Translation::decode(&[]), None);
        for points in [vec![point(1, -1)], vec![point(2, 2), point(1, 3)]] {
            assert_eq!(Translation::decode(&Translation { points, ..example() }.encode()), None);
        }
    }
}
