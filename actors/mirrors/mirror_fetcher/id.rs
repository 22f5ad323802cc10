//! Tells a mirror's fetchers apart, and names their actors.

use chaos_api::ActorKind;

/// Identifies one fetcher of a mirror.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct FetcherId {
    /// The broker of the source.
    pub broker: i32,
    /// Which of the fetchers for that broker, from 0.
    pub index: u8,
    /// Whether it has the throttled partitions: they share no request with others.
    pub throttled: bool,
}

impl FetcherId {
    /// The name of its actor in the supervision tree.
    pub(in crate::mirrors) fn actor_name(self, mirror: &str) -> String {
        let FetcherId { broker, index, throttled } = self;
        let suffix = if throttled { "-throttled" } else { "" };
        ActorKind::MirrorFetcher.named(format_args!("{mirror}-{broker}-{index}{suffix}"))
    }
}
