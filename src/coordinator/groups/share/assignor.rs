//! The assignor of share groups. Every partition gets the same number of members: the lowest with
//! which no member is idle. Members keep their partitions as far as the balance allows.

use crate::groups::modern::member::{Partition, Partitions};

pub(super) const NAME: &str = "simple";

/// The partitions of each member, in the order of their `previous` ones.
pub(super) fn assign(partitions: &[Partition], previous: &[&Partitions]) -> Vec<Partitions> {
    let mut shares = vec![Partitions::new(); previous.len()];
    if partitions.is_empty() || shares.is_empty() {
        return shares;
    }
    let sharing = shares.len().div_ceil(partitions.len());
    let places = sharing * partitions.len();
    // `spare` members get one more than the quota.
    let (quota, mut spare) = (places / shares.len(), places % shares.len());
    let mut vacancies = vec![sharing; partitions.len()];
    for (share, previous) in shares.iter_mut().zip(previous) {
        for (partition, vacant) in partitions.iter().zip(&mut vacancies) {
            let has_room = share.len() < quota + usize::from(spare > 0);
            if has_room && *vacant > 0 && previous.contains(partition) {
                share.insert(*partition);
                *vacant -= 1;
            }
        }
        spare -= usize::from(share.len() > quota);
    }
    for (partition, vacant) in partitions.iter().zip(vacancies) {
        for _ in 0..vacant {
            let others = shares.iter_mut().filter(|share| !share.contains(partition));
            if let Some(share) = others.min_by_key(|share| share.len()) {
                share.insert(*partition);
            }
        }
    }
    shares
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn growing_and_shrinking_group_has_no_idle_member_and_no_unread_partition() {
        for size in 1..12 {
            let partitions = Vec::from_iter((0..size).map(|index| (uuid::Uuid::nil(), index)));
            let mut shares = Vec::new();
            for members in (1..15).chain((1..15).rev()) {
                shares.resize(members, Partitions::new());
                shares = assign(&partitions, &Vec::from_iter(&shares));
                let sharing = members.div_ceil(partitions.len());
                for partition in &partitions {
                    assert_eq!(shares.iter().filter(|it| it.contains(partition)).count(), sharing);
                }
                let quota = sharing * partitions.len() / members;
                assert!(shares.iter().all(|it| (quota..=quota + 1).contains(&it.len())));
                shares.reverse();
                assert_eq!(assign(&partitions, &Vec::from_iter(&shares)), shares, "not sticky");
            }
        }
    }
}
