//! The assignors, which divide the partitions of subscribed topics among the members. They know
//! members and topics only by their positions in the input.

use std::collections::{BTreeMap, BTreeSet};

/// A topic's position and a partition of it.
pub(super) type PartitionSlot = (usize, i32);

/// A member, as an assignor sees it.
#[derive(Clone, Debug)]
pub(super) struct Subscriber {
    /// Ascending.
    pub topics: Vec<usize>,
    /// Its previous target, which may name partitions that it can no longer have.
    pub previous: Vec<PartitionSlot>,
}

/// A way to divide partitions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Assignor {
    /// Gives all members the same number of partitions, as far as their subscriptions allow, and
    /// moves as few as that takes.
    Uniform,
    /// Gives each subscriber of a topic a range of its partitions. Members with equal
    /// subscriptions get the same partitions of topics of equal size, as joins need.
    Range,
}

impl Assignor {
    /// The assignor with this name in Kafka's settings.
    #[must_use]
    pub fn named(name: &str) -> Option<Assignor> {
        [Assignor::Uniform, Assignor::Range].into_iter().find(|assignor| assignor.name() == name)
    }

    pub(super) fn name(self) -> &'static str {
        match self {
            Assignor::Uniform => "uniform",
            Assignor::Range => "range",
        }
    }

    /// The partitions of each member, given the number of partitions of each topic.
    pub(super) fn assign(self, sizes: &[i32], members: &[Subscriber]) -> Vec<Vec<PartitionSlot>> {
        let mut subscribers = vec![Vec::new(); sizes.len()];
        for (index, member) in members.iter().enumerate() {
            for topic in &member.topics {
                subscribers[*topic].push(index);
            }
        }
        match self {
            Assignor::Uniform => uniform(sizes, members, &subscribers),
            Assignor::Range => range(sizes, members.len(), &subscribers),
        }
    }
}

fn range(sizes: &[i32], members: usize, subscribers: &[Vec<usize>]) -> Vec<Vec<PartitionSlot>> {
    let mut shares = vec![Vec::new(); members];
    for (topic, subscribers) in subscribers.iter().enumerate() {
        let mut left = 0..sizes[topic];
        for (served, member) in subscribers.iter().enumerate() {
            let count = left.len().div_ceil(subscribers.len() - served);
            shares[*member].extend(left.by_ref().take(count).map(|index| (topic, index)));
        }
    }
    shares
}

fn uniform(
    sizes: &[i32],
    members: &[Subscriber],
    subscribers: &[Vec<usize>],
) -> Vec<Vec<PartitionSlot>> {
    let mut shares = Shares::new(members);
    let mut kept = BTreeSet::new();
    for (index, member) in members.iter().enumerate() {
        for &(topic, partition) in &member.previous {
            let is_valid = member.reads(topic) && (0..sizes[topic]).contains(&partition);
            if is_valid && kept.insert((topic, partition)) {
                shares.give(index, (topic, partition));
            }
        }
    }
    // Topics with few subscribers leave the least choice, so they go first.
    let mut topics: Vec<usize> = (0..sizes.len()).collect();
    topics.sort_by_key(|topic| subscribers[*topic].len());
    for topic in topics {
        let slots = (0..sizes[topic]).map(|partition| (topic, partition));
        let mut by_load: BTreeSet<_> =
            subscribers[topic].iter().map(|member| (shares.loads[*member], *member)).collect();
        for slot in slots.filter(|slot| !kept.contains(slot)) {
            let Some((load, lightest)) = by_load.pop_first() else { break };
            shares.give(lightest, slot);
            by_load.insert((load + 1, lightest));
        }
    }
    while shares.balance() {}
    shares.into_slots()
}

impl Subscriber {
    fn reads(&self, topic: usize) -> bool {
        self.topics.binary_search(&topic).is_ok()
    }
}

/// The uniform assignor's work in progress.
struct Shares<'a> {
    members: &'a [Subscriber],
    /// Each member's partitions by topic, the most recently given last.
    held: Vec<BTreeMap<usize, Vec<i32>>>,
    loads: Vec<usize>,
    /// Each member after its load.
    by_load: BTreeSet<(usize, usize)>,
}

impl<'a> Shares<'a> {
    fn new(members: &'a [Subscriber]) -> Shares<'a> {
        Shares {
            members,
            held: vec![BTreeMap::new(); members.len()],
            loads: vec![0; members.len()],
            by_load: (0..members.len()).map(|member| (0, member)).collect(),
        }
    }

    fn set_load(&mut self, member: usize, load: usize) {
        self.by_load.remove(&(self.loads[member], member));
        self.by_load.insert((load, member));
        self.loads[member] = load;
    }

    fn give(&mut self, member: usize, (topic, partition): PartitionSlot) {
        self.held[member].entry(topic).or_default().push(partition);
        self.set_load(member, self.loads[member] + 1);
    }

    fn take(&mut self, member: usize, topic: usize) -> PartitionSlot {
        let partitions = self.held[member].entry(topic).or_default();
        let partition = partitions.pop().expect("only topics with partitions are listed");
        if partitions.is_empty() {
            self.held[member].remove(&topic);
        }
        self.set_load(member, self.loads[member] - 1);
        (topic, partition)
    }

    /// The lightest member that can take a partition from `donor` and still have no more than it,
    /// with that partition's topic.
    fn receiver(&self, donor: usize) -> Option<(usize, usize)> {
        let mut lighter = self.by_load.iter().take_while(|(load, _)| load + 1 < self.loads[donor]);
        lighter.find_map(|&(_, member)| {
            let mut topics = self.held[donor].keys().rev();
            topics.find(|topic| self.members[member].reads(**topic)).map(|topic| (member, *topic))
        })
    }

    /// One pass that moves partitions from the heaviest members to the lightest. Returns whether
    /// any moved, which may have made other moves possible.
    fn balance(&mut self) -> bool {
        let mut donors = self.by_load.clone();
        let mut has_moved = false;
        while let Some((_, donor)) = donors.pop_last() {
            if let Some((receiver, topic)) = self.receiver(donor) {
                let slot = self.take(donor, topic);
                self.give(receiver, slot);
                donors.insert((self.loads[donor], donor));
                has_moved = true;
            }
        }
        has_moved
    }

    fn into_slots(self) -> Vec<Vec<PartitionSlot>> {
        let slots = |(topic, held): (usize, Vec<i32>)| {
            held.into_iter().map(move |partition| (topic, partition))
        };
        self.held.into_iter().map(|held| held.into_iter().flat_map(slots).collect()).collect()
    }
}
