//! Tests the assignors: complete, balanced and sticky, for any subscriptions.

use std::collections::BTreeSet;

use proptest::prelude::*;

use crate::groups::consumer::assignor::{Assignor, PartitionSlot, Subscriber};

fn subscribers(topics: usize, shares: Vec<Vec<PartitionSlot>>) -> Vec<Subscriber> {
    let subscriber = |previous| Subscriber { topics: (0..topics).collect(), previous };
    shares.into_iter().map(subscriber).collect()
}

/// How many partitions their previous owners lose.
fn moved(members: &[Subscriber], shares: &[Vec<PartitionSlot>]) -> usize {
    let lost = |(member, share): (&Subscriber, &Vec<PartitionSlot>)| {
        member.previous.iter().filter(|slot| !share.contains(slot)).count()
    };
    members.iter().zip(shares).map(lost).sum()
}

#[test]
fn members_that_join_one_by_one_take_only_their_share() {
    let sizes = [100; 10];
    let mut shares = Vec::new();
    for count in 1..=101 {
        shares.push(Vec::new());
        let members = subscribers(sizes.len(), shares);
        shares = Assignor::Uniform.assign(&sizes, &members);
        let least = 1_000 / count;
        let most = 1_000_usize.div_ceil(count);
        assert!(shares.iter().all(|share| (least..=most).contains(&share.len())));
        assert_eq!(moved(&members, &shares), if count == 1 { 0 } else { least });
    }
    shares.remove(7);
    let members = subscribers(sizes.len(), shares);
    assert_eq!(moved(&members, &Assignor::Uniform.assign(&sizes, &members)), 0);
}

#[test]
fn range_gives_a_member_the_same_partitions_of_each_topic() {
    let shares = Assignor::Range.assign(&[3, 3], &subscribers(2, vec![Vec::new(); 2]));
    assert_eq!(shares, [vec![(0, 0), (0, 1), (1, 0), (1, 1)], vec![(0, 2), (1, 2)]]);
}

fn any_subscriber() -> impl Strategy<Value = Subscriber> {
    let topics = proptest::collection::btree_set(0..4_usize, 0..=4);
    let previous = proptest::collection::vec((0..4_usize, -1..12_i32), 0..12);
    (topics, previous).prop_map(|(topics, previous)| Subscriber {
        topics: topics.into_iter().collect(),
        previous,
    })
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn each_subscribed_partition_is_assigned_to_one_subscriber(
        sizes in proptest::collection::vec(1..10_i32, 4),
        members in proptest::collection::vec(any_subscriber(), 0..7),
    ) {
        let topics: BTreeSet<usize> =
            members.iter().flat_map(|member| member.topics.clone()).collect();
        let slots = |topic: usize| (0..sizes[topic]).map(move |index| (topic, index));
        let expected: Vec<PartitionSlot> = topics.into_iter().flat_map(slots).collect();
        for assignor in [Assignor::Uniform, Assignor::Range] {
            let shares = assignor.assign(&sizes, &members);
            for (member, share) in members.iter().zip(&shares) {
                prop_assert!(share.iter().all(|(topic, _)| member.topics.contains(topic)));
            }
            let mut all = shares.concat();
            all.sort_unstable();
            prop_assert_eq!(&all, &expected);
        }
    }

    #[test]
    fn uniform_assignment_is_balanced_and_stable(
        sizes in proptest::collection::vec(1..10_i32, 4),
        mut members in proptest::collection::vec(any_subscriber(), 0..7),
    ) {
        let shares = Assignor::Uniform.assign(&sizes, &members);
        for heavy in &shares {
            for (member, light) in members.iter().zip(&shares) {
                let could_take = heavy.iter().any(|(topic, _)| member.topics.contains(topic));
                prop_assert!(!could_take || heavy.len() <= light.len() + 1);
            }
        }
        members.iter_mut().zip(shares).for_each(|(member, share)| member.previous = share);
        prop_assert_eq!(moved(&members, &Assignor::Uniform.assign(&sizes, &members)), 0);
    }
}
