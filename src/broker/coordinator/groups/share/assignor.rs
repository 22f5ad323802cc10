//! The assignor of share groups. Every partition gets the same number of members, which is the
//! smallest number that leaves no member idle. Members keep their partitions as far as the balance
//! allows.

use crate::groups::modern::member::{MemberPartition, PartitionSet};

pub(super) const NAME: &str = "simple";

/// Returns the new partitions of each member. `previous` has their old ones, in the same order.
pub(super) fn assign(
    partitions: &[MemberPartition],
    previous: &[&PartitionSet],
) -> Vec<PartitionSet> {
    let mut targets = vec![PartitionSet::new(); previous.len()];
    if partitions.is_empty() || targets.is_empty() {
        return targets;
    }
    let members_per_partition = targets.len().div_ceil(partitions.len());
    let places = members_per_partition * partitions.len();
    // Each member gets `quota` partitions, and `spare` members get one more.
    let quota = places / targets.len();
    let mut spare = places % targets.len();
    let mut vacancies = vec![members_per_partition; partitions.len()];
    // First, members keep their previous partitions as far as their quota allows.
    for (target, previous) in targets.iter_mut().zip(previous) {
        for (partition, vacant) in partitions.iter().zip(&mut vacancies) {
            let limit = if spare > 0 { quota + 1 } else { quota };
            if target.len() < limit && *vacant > 0 && previous.contains(partition) {
                target.insert(*partition);
                *vacant -= 1;
            }
        }
        if target.len() > quota {
            spare -= 1;
        }
    }
    // Then each vacant place goes to the member with the fewest partitions.
    for (partition, vacant) in partitions.iter().zip(vacancies) {
        for _ in 0..vacant {
            let others = targets.iter_mut().filter(|target| !target.contains(partition));
            if let Some(target) = others.min_by_key(|target| target.len()) {
                target.insert(*partition);
            }
        }
    }
    targets
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn growing_and_shrinking_group_has_no_idle_member_and_no_unread_partition() {
        for size in 1..12 {
            let partitions: Vec<_> = (0..size).map(|index| (uuid::Uuid::nil(), index)).collect();
            let mut targets = Vec::new();
            for members in (1..15).chain((1..15).rev()) {
                targets.resize(members, PartitionSet::new());
                targets = assign(&partitions, &targets.iter().collect::<Vec<_>>());
                let members_per_partition = members.div_ceil(partitions.len());
                for partition in &partitions {
                    assert_eq!(
                        targets.iter().filter(|target| target.contains(partition)).count(),
                        members_per_partition
                    );
                }
                let quota = members_per_partition * partitions.len() / members;
                assert!(targets.iter().all(|target| (quota..=quota + 1).contains(&target.len())));
                targets.reverse();
                assert_eq!(
                    assign(&partitions, &targets.iter().collect::<Vec<_>>()),
                    targets,
                    "not sticky"
                );
            }
        }
    }
}
