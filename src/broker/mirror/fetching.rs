//! The engine of a mirror fetcher: the state of each partition that is copied from one broker of
//! the source. It takes an [`Event`] and returns [`Effect`]s. Connections, sizes and pauses belong
//! to the actor, `actors/mirrors/mirror_fetcher.rs`, whose session has exactly the partitions that
//! are [`State::Fetching`].
//!
//! Every request, query, timer and append has a [`Ticket`], and so has every change of state.
//! [`FetchEngine::awaits`] compares the two, and nothing else decides whether a result is stale.
//! So results may be late, lost or repeated, and may come from any connection. A response that
//! arrives during an append does not count yet, so the actor holds it back until then.

mod effects;
mod events;
mod partition;

use std::collections::BTreeMap;

use protocol::ids::TopicIdPartition;

pub use effects::{Append, Effect};
pub use events::{
    AppendFault, Continuation, Delivery, Event, LocalLog, Outcome, Receipt, SourceLeader,
};
pub use partition::{FetchedPartition, Gap, Position, State};

/// A moment in the life of one engine. A later ticket is greater; the default precedes all.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Ticket(u64);

/// The partitions of one fetcher.
#[derive(Debug)]
pub struct FetchEngine {
    broker: i32,
    last_ticket: Ticket,
    partitions: BTreeMap<TopicIdPartition, FetchedPartition>,
}

impl FetchEngine {
    /// An engine without partitions, for this broker of the source.
    #[must_use]
    pub fn new(broker: i32) -> FetchEngine {
        FetchEngine { broker, last_ticket: Ticket::default(), partitions: BTreeMap::new() }
    }

    /// A ticket for this moment, such as for a fetch with the present positions.
    pub fn next_ticket(&mut self) -> Ticket {
        self.last_ticket.advance()
    }

    /// Whether a result with this ticket still counts for a partition.
    #[must_use]
    pub fn awaits(&self, id: TopicIdPartition, ticket: Ticket) -> bool {
        self.partitions.get(&id).is_some_and(|partition| partition.awaits(ticket))
    }

    /// A partition that is assigned, or whose last append is still running.
    #[must_use]
    pub fn partition(&self, id: TopicIdPartition) -> Option<&FetchedPartition> {
        self.partitions.get(&id)
    }

    /// Applies an event to one partition, and returns what to do, in order.
    pub fn step(&mut self, id: TopicIdPartition, event: Event) -> Vec<Effect> {
        let partition = self.partitions.entry(id).or_default();
        let mut cx = EventContext {
            broker: self.broker,
            last_ticket: &mut self.last_ticket,
            effects: Vec::new(),
        };
        partition.apply(event, &mut cx);
        if partition.is_finished() {
            self.partitions.remove(&id);
        }
        cx.effects
    }
}

impl Ticket {
    fn advance(&mut self) -> Ticket {
        self.0 += 1;
        *self
    }
}

/// What a partition needs of its engine while it handles one event.
struct EventContext<'a> {
    broker: i32,
    last_ticket: &'a mut Ticket,
    effects: Vec<Effect>,
}

#[cfg(test)]
mod tests {
    mod faulty_network;
    mod scripted;
}
