//! Decompresses the records of a stored batch in pieces, so that a reader needs memory for its
//! largest record, and not for all of them.

use std::fmt;
use std::io::Read;

use bytes::Bytes;

use super::{Compression, DECOMPRESSED_BYTES_MAX, Error, Reader};

/// Nearly all batches fit into one piece.
const PIECE_BYTES: usize = 4 << 20;

/// The part of a batch that is still compressed.
pub(crate) struct Pieces {
    compression: Compression,
    reader: Reader<Bytes>,
}

impl Pieces {
    /// The first piece of `compressed`, and the others if there may be any.
    pub(crate) fn first(
        compression: Compression,
        compressed: Bytes,
    ) -> Result<(Bytes, Option<Box<Pieces>>), Error> {
        if compression == Compression::None {
            return Ok((compressed, None));
        }

        let reader = compression.reader(compressed);
        let reader = reader.map_err(|source| Error::Corrupt { compression, source })?;
        Box::new(Pieces { compression, reader }).append_to(&[])
    }

    /// `unread` with the next piece, and the others if there may be any. The bytes at least
    /// double, so a long record is copied only a few times.
    pub(crate) fn append_to(
        mut self: Box<Self>,
        unread: &[u8],
    ) -> Result<(Bytes, Option<Box<Pieces>>), Error> {
        let compression = self.compression;
        if unread.len() >= DECOMPRESSED_BYTES_MAX {
            return Err(Error::TooLarge { compression, limit: DECOMPRESSED_BYTES_MAX });
        }

        let wanted = unread.len().max(PIECE_BYTES).min(DECOMPRESSED_BYTES_MAX - unread.len());
        let mut plain = unread.to_vec();
        let count = (&mut self.reader)
            .take(wanted as u64)
            .read_to_end(&mut plain)
            .map_err(|source| Error::Corrupt { compression, source })?;
        Ok((plain.into(), (count == wanted).then_some(self)))
    }
}

impl fmt::Debug for Pieces {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_tuple("Pieces").field(&self.compression).finish()
    }
}
