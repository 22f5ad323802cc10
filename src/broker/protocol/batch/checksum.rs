//! The checksum of a batch.

use super::{ATTRIBUTES_AT, BatchHeader};

/// The CRC-32C (Castagnoli) of `bytes`.
#[must_use]
pub fn crc32c(bytes: &[u8]) -> u32 {
    crc_fast::crc32_iscsi(bytes)
}

/// The checksum of a batch whose records are added a few bytes at a time.
pub struct RunningChecksum(crc_fast::Digest);

impl RunningChecksum {
    /// The checksum of a batch with this header and no records yet.
    #[must_use]
    pub fn after(header: &BatchHeader) -> RunningChecksum {
        let mut checksum =
            RunningChecksum(crc_fast::Digest::new(crc_fast::CrcAlgorithm::Crc32Iscsi));
        checksum.add(&header.to_bytes()[ATTRIBUTES_AT..]);
        checksum
    }

    /// Adds the next bytes of the records.
    pub fn add(&mut self, bytes: &[u8]) {
        self.0.update(bytes);
    }

    /// The checksum if the batch ends here.
    #[must_use]
    pub fn value(&self) -> u32 {
        u32::try_from(self.0.finalize()).expect("a CRC of 32 bits fits")
    }
}
