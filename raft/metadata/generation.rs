//! The generations of a cluster: 0 when it is created, and a higher one after each rebuild of its
//! quorum. Each has its own instance id, from which any two nodes can tell which of them is
//! outdated.
//!
//! ```text
//! byte   generation 0 (UUID version 7)       later generations (UUID version 8)
//! 0..8   time of creation, and random bits   the same, except for the version
//! 8      random                              only the UUID's variant
//! 9      random                              the generation
//! 10..   random                              random
//! ```

use uuid::{Builder, Uuid, Version};

const GENERATION_BYTE: usize = 9;

/// The bits of a UUID's version in its first half.
const VERSION_BITS: u64 = 0xf000;

/// The generation that has this instance id.
pub fn of(instance_id: Uuid) -> u8 {
    let is_rebuilt = instance_id.get_version() == Some(Version::Custom);
    if is_rebuilt { instance_id.as_bytes()[GENERATION_BYTE] } else { 0 }
}

/// A new instance id for a `generation` of the cluster that had the id `former`.
pub fn new_instance_id(former: Uuid, generation: u8, random: Uuid) -> Uuid {
    let mut bytes = Uuid::from_u64_pair(former.as_u64_pair().0, 0).into_bytes();
    bytes[GENERATION_BYTE] = generation;
    bytes[GENERATION_BYTE + 1..].copy_from_slice(&random.as_bytes()[GENERATION_BYTE + 1..]);
    Builder::from_custom_bytes(bytes).into_uuid()
}

/// Whether two instance ids belong to the same cluster, in whichever generations.
pub fn is_same_cluster(id: Uuid, other: Uuid) -> bool {
    let origin = |id: Uuid| id.as_u64_pair().0 & !VERSION_BITS;
    origin(id) == origin(other)
}

/// Whether `id` is a later generation of the cluster `other`.
pub fn supersedes(id: Uuid, other: Uuid) -> bool {
    is_same_cluster(id, other) && of(id) > of(other)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_later_generation_of_the_same_cluster_supersedes() {
        let created = |millis| Builder::from_unix_timestamp_millis(millis, &[7; 10]).into_uuid();
        let first = new_instance_id(created(1), 1, Uuid::max());
        let from_same_backup = new_instance_id(created(1), 1, Uuid::nil());
        let second = new_instance_id(first, 2, Uuid::nil());
        assert_eq!([created(1), first, second].map(of), [0, 1, 2]);
        assert!(supersedes(first, created(1)) && supersedes(second, from_same_backup));
        assert_ne!(first, from_same_backup);
        for other in [from_same_backup, second, created(2), Uuid::nil()] {
            assert!(!supersedes(first, other), "{other}");
        }
    }
}
