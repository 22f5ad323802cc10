//! Names the partitions that are below their minimum ISR at the source.

use protocol::messages::check_mirror_source_response::SourcePartitionStatus;

use crate::text::places;

/// What is wrong with such partitions.
pub const PROBLEM: &str = "the source has fewer in-sync replicas than its min.insync.replicas, so \
    what is written there with acks=1 cannot be copied";

/// The same if that could not be found out.
pub const UNKNOWN: &str = "replicas at the source are out of sync, and its min.insync.replicas \
    cannot be read, so it may have records that cannot be copied. Check that the mirror's user \
    has DESCRIBE_CONFIGS on the topic";

/// A sentence that names the partitions whose minimum the mirror may not read, if there are any.
pub fn denial(partitions: &[SourcePartitionStatus]) -> Option<String> {
    let why = "replicas at the source are out of sync, and the mirror's user lacks \
               DESCRIBE_CONFIGS on the topic there to read its min.insync.replicas";
    sentence(partitions.iter().filter(|partition| partition.is_min_isr_denied), why)
}

/// A sentence that names those of `partitions` that are affected, if there are any.
pub fn problem(partitions: &[SourcePartitionStatus]) -> Option<String> {
    sentence(partitions.iter().filter(|partition| partition.is_below_min_isr), PROBLEM)
}

fn sentence<'a>(
    partitions: impl Iterator<Item = &'a SourcePartitionStatus>,
    problem: &str,
) -> Option<String> {
    let named =
        places(partitions.map(|status| (status.topic_name.as_str(), status.partition_index)));
    (!named.is_empty()).then(|| format!("{named}: {problem}"))
}
