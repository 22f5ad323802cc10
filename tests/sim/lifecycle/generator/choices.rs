//! The random choices of a phrase, which may depend on what the clusters look like.

use actors::runtime::entropy::Entropy;

use crate::lifecycle::names::{Cluster, Feature, Group, Partition, Topic};
use crate::lifecycle::observation::Observation;
use crate::lifecycle::steps::{HistoryStep, Setup};

/// Makes a few steps that belong together.
pub type Phrase = fn(&Choices<'_>) -> Vec<HistoryStep>;

pub struct Choices<'a> {
    pub random: &'a Entropy,
    pub setup: &'a Setup,
    pub view: &'a Observation,
    /// The phrases that the seed has turned on, with their weights.
    pub phrases: &'a [(Phrase, u64)],
    /// Those of them that applications make.
    pub activities: &'a [(Phrase, u64)],
}

impl Choices<'_> {
    pub fn below(&self, limit: u64) -> u64 {
        self.random.next_u64() % limit
    }

    pub fn one_in(&self, chances: u64) -> bool {
        self.below(chances) == 0
    }

    /// Some steps, with one chance in `chances`.
    pub fn maybe(
        &self,
        chances: u64,
        steps: impl FnOnce() -> Vec<HistoryStep>,
    ) -> Vec<HistoryStep> {
        if self.one_in(chances) { steps() } else { Vec::new() }
    }

    pub fn pick<T: Clone>(&self, items: &[T]) -> T {
        items[usize::try_from(self.below(items.len() as u64)).unwrap()].clone()
    }

    /// Any phrase that is turned on.
    pub fn phrase(&self) -> Vec<HistoryStep> {
        self.weighted(self.phrases)
    }

    /// One to four phrases of applications.
    pub fn activity(&self) -> Vec<HistoryStep> {
        (0..=self.below(4)).flat_map(|_| self.weighted(self.activities)).collect()
    }

    fn weighted(&self, phrases: &[(Phrase, u64)]) -> Vec<HistoryStep> {
        let mut rest = self.below(phrases.iter().map(|(_, weight)| weight).sum());
        for (phrase, weight) in phrases {
            if rest < *weight {
                return phrase(self);
            }
            rest -= weight;
        }
        unreachable!("the weights add up")
    }

    /// Each seed has a favourite, so that its steps often meet.
    pub fn favour<T: Copy>(&self, items: &[T], salt: u64) -> T {
        let favourite = usize::try_from(self.setup.seed / salt % items.len() as u64).unwrap();
        if self.one_in(4) { self.pick(items) } else { items[favourite] }
    }

    pub fn partition(&self) -> Partition {
        let exists =
            |partition: &Partition| self.view.all().any(|(_, other, _)| other == *partition);
        let existing: Vec<_> = Partition::ALL.iter().copied().filter(exists).collect();
        let partitions = if existing.is_empty() { Partition::ALL } else { &existing };
        self.favour(partitions, 1)
    }

    pub fn topic(&self) -> Topic {
        self.partition().topic()
    }

    pub fn group(&self) -> Group {
        self.favour(Group::ALL, 4)
    }

    /// All topics, or only one, which is often not the favourite.
    pub fn topics(&self) -> String {
        if self.one_in(3) {
            self.pick(&[self.topic(), self.pick(Topic::ALL)]).to_string()
        } else {
            ".*".to_owned()
        }
    }

    /// A or B.
    pub fn cluster(&self) -> Cluster {
        self.pick(&[Cluster::A, Cluster::B])
    }

    /// Where a partition's applications belong.
    pub fn home(&self, partition: Partition) -> Cluster {
        let own = self.view.get(Cluster::B, partition);
        if own.is_some_and(|view| view.is_writable()) { Cluster::B } else { Cluster::A }
    }

    /// Mostly B, but also the other clusters that have a mirror.
    pub fn destination(&self) -> Cluster {
        let cluster = self.pick(&[Cluster::A, Cluster::B, Cluster::B, Cluster::C]);
        if self.view.has_mirror(cluster) { cluster } else { Cluster::B }
    }

    pub fn has_failed_over(&self) -> bool {
        self.view.on(Cluster::B).any(|(_, view)| view.state.is_some() && view.is_writable())
    }

    pub fn is_standby(&self) -> bool {
        self.setup.has(Feature::Standby)
    }
}
