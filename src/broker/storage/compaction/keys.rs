//! The newest offset of each key, in bounded memory. Keeps a hash of each key instead of the key.
//! Never reads a log.

use std::hash::{BuildHasher, RandomState};

use protocol::ids::Offset;

/// Slots of an empty table.
const SLOTS_MIN: usize = 1_024;

/// One key, or nothing if the hash is 0.
#[derive(Debug, Clone, Copy, Default)]
struct Slot {
    hash: [u64; 2],
    offset: i64,
}

/// The memory has no room for another key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Full;

/// The newest offset of each key, in a hash table with open addressing.
///
/// The hash has 128 bits and a random seed, so that nobody can choose keys that collide.
pub(super) struct LatestOffsets {
    slots: Vec<Slot>,
    used: usize,
    slots_max: usize,
    load_factor: f64,
    seeds: [RandomState; 2],
    end: Offset,
}

impl LatestOffsets {
    /// An empty table that takes at most `bytes`, and fills its slots up to `load_factor`. It
    /// grows with the keys, unless the number of `records` suggests that they need all the memory.
    pub(super) fn new(bytes: usize, load_factor: f64, records: usize) -> Self {
        // One slot always stays empty.
        let slots_max = (bytes / size_of::<Slot>()).max(2);
        // While a table grows, its memory is needed twice.
        let slots = if records > slots_max / 2 { slots_max } else { SLOTS_MIN.min(slots_max) };
        Self {
            slots: vec![Slot::default(); slots],
            used: 0,
            slots_max,
            load_factor,
            seeds: [RandomState::new(), RandomState::new()],
            end: Offset::ZERO,
        }
    }

    /// The records from here on are not in the table.
    pub(super) fn end(&self) -> Offset {
        self.end
    }

    pub(super) fn set_end(&mut self, end: Offset) {
        self.end = end;
    }

    /// Records a key's offset. Offsets must rise.
    pub(super) fn put(&mut self, key: &[u8], offset: Offset) -> Result<(), Full> {
        let hash = self.hash(key);
        let mut index = find(&self.slots, hash);
        if self.slots[index].hash == [0, 0] {
            if !self.has_room() {
                self.grow()?;
                index = find(&self.slots, hash);
            }
            self.used += 1;
        }
        self.slots[index] = Slot { hash, offset: offset.0 };
        Ok(())
    }

    /// The newest offset of a key, if the table has it.
    pub(super) fn get(&self, key: &[u8]) -> Option<Offset> {
        let hash = self.hash(key);
        let slot = self.slots[find(&self.slots, hash)];
        (slot.hash == hash).then_some(Offset(slot.offset))
    }

    fn hash(&self, key: &[u8]) -> [u64; 2] {
        let [first, second] = &self.seeds;
        [first.hash_one(key), second.hash_one(key) | 1]
    }

    /// Whether one more slot may be used. One always stays empty, which ends every search.
    fn has_room(&self) -> bool {
        let slots = self.slots.len();
        #[expect(
            clippy::cast_possible_truncation,
            clippy::cast_precision_loss,
            clippy::cast_sign_loss,
            reason = "a share of a table that fits memory"
        )]
        let allowed = (slots as f64 * self.load_factor) as usize;
        self.used < allowed.clamp(1, slots.max(2) - 1)
    }

    /// Moves everything to a larger table. Both fit the limit together.
    fn grow(&mut self) -> Result<(), Full> {
        let slots = (self.slots.len() * 2).min(self.slots_max.saturating_sub(self.slots.len()));
        if slots <= self.slots.len() + self.slots.len() / 4 {
            return Err(Full);
        }
        let mut larger = vec![Slot::default(); slots];
        for slot in self.slots.iter().filter(|slot| slot.hash != [0, 0]) {
            let index = find(&larger, slot.hash);
            larger[index] = *slot;
        }
        self.slots = larger;
        Ok(())
    }
}

/// The slot of a hash, or the empty one where it belongs.
fn find(slots: &[Slot], hash: [u64; 2]) -> usize {
    let scaled = (u128::from(hash[0]) * slots.len() as u128) >> u64::BITS;
    let mut index = usize::try_from(scaled).expect("below the number of slots");
    while slots[index].hash != hash && slots[index].hash != [0, 0] {
        index = (index + 1) % slots.len();
    }
    index
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_offset_of_each_key_is_found_until_the_memory_is_full() {
        for (bytes, records) in [(48, 9), (100, 9), (10_000, 1), (100_000, 1), (100_000, 9_999)] {
            let mut latest = LatestOffsets::new(bytes, 0.9, records);
            let mut keys = 0u32;
            while latest.put(&keys.to_be_bytes(), Offset(i64::from(keys))).is_ok() {
                keys += 1;
            }
            assert!(latest.slots.len() * size_of::<Slot>() <= bytes);
            let slots = u32::try_from(bytes / size_of::<Slot>()).unwrap();
            let least = if records > 1 { slots * 4 / 5 } else { slots / 3 };
            assert!(keys >= least.max(1), "{bytes} bytes hold {keys} keys");
            for key in 0..keys {
                latest.put(&key.to_be_bytes(), Offset(i64::from(key) + 100_000)).unwrap();
            }
            for key in 0..keys {
                let newest = Offset(i64::from(key) + 100_000);
                assert_eq!(latest.get(&key.to_be_bytes()), Some(newest));
            }
            assert_eq!(latest.get(&keys.to_be_bytes()), None);
            assert_eq!(latest.get(b"another"), None);
        }
    }
}
