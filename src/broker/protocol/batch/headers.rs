//! Reads only the headers of the batches in a buffer.

use super::{BatchHeader, crc32c, prefix};

/// The headers of the batches in `bytes`, up to the first that is malformed.
pub fn headers(mut bytes: &[u8]) -> impl Iterator<Item = BatchHeader> {
    std::iter::from_fn(move || {
        let header = BatchHeader::parse(bytes).ok()?;
        bytes = bytes.get(header.size_in_bytes()..).unwrap_or_default();
        Some(header)
    })
}

/// As [`headers`], but without that of a last batch which is incomplete. Unlike [`super::split`],
/// this counts no reference to the buffer for each batch.
pub fn whole_headers(bytes: &[u8]) -> impl Iterator<Item = BatchHeader> {
    headers(bytes).scan(bytes.len(), |left, header| {
        *left = left.checked_sub(header.size_in_bytes())?;
        Some(header)
    })
}

/// A checksum of what the CRCs of these batches do not cover: their base offsets, lengths and
/// leader epochs. A wrong magic byte changes it too. Leaders send it to their followers.
///
/// Each piece holds whole batches, and the result does not depend on where they are divided. It is
/// 0 without a batch.
#[must_use]
pub fn prefix_checksum(pieces: &[impl AsRef<[u8]>]) -> i32 {
    let headers = pieces.iter().flat_map(|piece| headers(piece.as_ref()));
    let prefixes =
        headers.map(|header| prefix(header.base_offset, header.batch_length, header.leader_epoch));
    prefixes.map(|prefix| crc32c(&prefix)).fold(0, u32::wrapping_add).cast_signed()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::batch::{BatchBuilder, PREFIX_BYTES};
    use crate::ids::{Offset, TimestampMs};

    #[test]
    fn prefix_checksum_changes_with_every_bit_before_the_crc() {
        let batches = [7, 8].map(|base| {
            BatchBuilder::new()
                .base_offset(Offset(base))
                .record(TimestampMs(1), None, None)
                .build()
        });
        let intact = prefix_checksum(&batches);
        assert_eq!(prefix_checksum(&[batches.concat()]), intact);
        for start in [0, batches[0].len()] {
            for bit in 0..8 * (PREFIX_BYTES + 1) {
                let mut damaged = batches.concat();
                damaged[start + bit / 8] ^= 1 << (bit % 8);
                assert_ne!(prefix_checksum(&[damaged]), intact, "bit {bit} from byte {start}");
            }
        }
    }
}
