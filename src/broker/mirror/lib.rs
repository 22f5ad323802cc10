//! The rules of cluster mirroring (KIP-1279), as pure code: what a mirror partition does next,
//! where its log and the source's agree, when a leader epoch must rise, what patterns and names
//! mean. It never reads a clock, a file or a socket, and never runs anything.
//!
//! **If you have come from the KIP, skip [`standby`].** It has the rules of `heliograph standby`,
//! and none of them is in the KIP. Start with [`machine`],
//! which leads a partition from PREPARING to STOPPED.
//!
//! # Where the KIP's rules are
//!
//! | In KIP-1279 | Here |
//! |---|---|
//! | The states of a mirror partition, and their valid transitions | `states.rs`, `machine.rs` |
//! | MirrorCoordinator: the partition of `__mirror_state` for a key | `keys.rs` |
//! | What `__mirror_state` stores; the crate `coordinator` encodes it | `stored.rs` |
//! | StartMirrorTopics, PREPARING | `machine/preparing.rs` |
//! | Failback: truncation to the last mirror epoch (LME) | `truncation.rs` |
//! | BumpLeaderEpochs: choosing `MinLeaderEpoch` | `epochs.rs` |
//! | EPOCH_FENCING | `machine/fencing.rs` |
//! | MIRRORING | `machine/mirroring.rs` |
//! | MirrorFetcherThread: what to fetch next, and from which offset | `fetching.rs` |
//! | PauseMirrorTopics and ResumeMirrorTopics, PAUSING and PAUSED | `machine/pausing.rs` |
//! | Failover: StopMirrorTopics, STOPPING and STOPPED | `machine/stopping.rs` |
//! | Exactly-Once Semantics: ABORT markers for open transactions | `machine/stopping.rs` |
//! | Idempotent Producer: the MIRROR_PID_RESET record | `machine/stopping.rs` |
//! | FAILED, and `mirror.failed.retry.*` | `machine/failed.rs`, `retry.rs` |
//! | DescribeMirrors: source offset, destination offset and lag | `describe.rs` |
//! | Mirror Configuration: the patterns to include and exclude | `patterns.rs`, `acl_rules.rs` |
//! | CreateMirror: INVALID_MIRROR_NAME | `names.rs` |
//!
//! The machine only decides. It is a part of the leader in `src/broker/replica/`.
//! `actors/partition/mirror.rs` carries out its effects, and `actors/mirrors.rs` has a table like
//! this one for the running parts.
//!
//! The other modules are what Heliograph adds for every mirror. [`overlap`], [`removal`] and
//! `machine/diverged.rs` keep a truncation from losing records unnoticed, and [`producer_order`]
//! keeps retried batches in order after a failover. [`problem`], [`sync_step`] and [`bootstrap`]
//! define what `kafka-mirrors` reports. [`empty_fetch`] says when a reader may skip offsets.
//! [`verdict`] says whether applications could fail over now, with [`protection`] and
//! [`availability`]. [`deletion`] delays the source's deletions, and [`loss`] keeps a disaster
//! from being copied. [`deleted_keys`] finds the keys whose tombstones a copy has missed, by the
//! rule in [`key_fate`], with [`key_table`] and [`external_sort`].
//! [`likeness`] says what a planned move must not leave different.
//! [`watermarks`] holds back the offsets of groups until their records have arrived.
//!
//! # Decisions
//!
//! How this cluster mirrors, and why. The rules are in this crate; the controller
//! (`raft/metadata/mirrors`) and the actors around it apply them. The records in
//! `actors/decisions/` name the alternatives that were rejected.
//!
//! **Desired and actual state.** The controller's log holds what the operator wants of a topic:
//! active, paused or stopped. The actual state is decided by each partition's
//! leader and stored in `__mirror_state`, whose coordinators refuse writes from deposed leaders. A
//! leader acts on a state only once it is stored, so that the next leader can continue from there.
//! STOPPED goes to the controller's log as well. A failed-over partition therefore never needs
//! `__mirror_state` again: each new leader accepts writes immediately.
//!
//! **Where logs are truncated.** A stop stores where the copy ended. The most recent stop, ours or
//! the source's, limits what both logs have in common, whatever either has deleted since.
//! Comparing the logs can lower that limit, and records that are not shown to be common count as
//! local ([`truncation`]). A start truncates the log there; below its log start, the log is
//! emptied and begins again there. Below what compaction has read, the log is copied again beside
//! the old one, and replaced. Before a truncation, the controller records it and raises the
//! leader epoch, so that groups and connected consumers rewind to it: other records will take
//! those offsets.
//!
//! **Epochs of the same number.** An epoch is unique only within a cluster. Two clusters that both
//! had failovers can have written different records in epochs of the same number. So the
//! epochs only limit what two logs have in common, and their last records below that limit are
//! compared too ([`overlap`]). If those differ, a bisection finds the last ones that agree.
//!
//! **A source that lost records.** If the source's log diverges below our log end while mirroring,
//! this may be the last copy of the records above. The logs are compared again in PREPARING, and
//! the partition becomes FAILED rather than truncate any of the clients' records. No offsets or
//! settings are copied for it meanwhile. A start can explicitly allow one such truncation. With
//! `mirror.follow.truncation` they are always allowed, as in KIP-1279. The same consent is needed
//! to replace a compacted copy that the source's loss has left without some keys.
//!
//! **Local records.** A log that was never mirrored, in either direction, is not truncated: its
//! partition becomes FAILED, and the reason says how many records block the start. Records that
//! only this cluster has, such as those written after a failover, cannot be merged with the
//! source's. A start can also remove others ([`removal`]): those that the source has deleted, and
//! all of a log that is copied again. Our own tool first previews what a start would remove, and
//! then starts the topic so that a partition fails rather than remove any. Starts without that
//! request, as KIP-1279's tools send them, do remove them. Every truncation is logged, counted and
//! shown by describe.
//!
//! **Leader epochs.** Copied batches keep the source's leader epochs, and epochs must never fall
//! within a log. Our own must therefore be at least as high; also, a consumer that has seen a
//! higher epoch considers our metadata stale. If ours is less than 3 above the source's, the
//! controller raises it to 11 above. That margin saves a bump per election at the source, and
//! nothing rises while the source's epoch stands still.
//!
//! **Fetching.** The leader fetches like a consumer and appends the batches byte for byte, without
//! the checks on clients' records. Offsets committed at the source thus stay valid here, and the
//! logs can be compared again for a failback.
//!
//! **Stopping.** The source may be gone, so no step contacts it. Every step can be repeated, and a
//! new leader takes over at any point.
//!
//! 1. STOPPING is stored and the fetcher removed, so that nothing more is copied.
//! 2. The whole log is committed; missing followers leave the ISR. After that no election can
//!    change the last mirror epoch and offset, so they are stored.
//! 3. The leader epoch is raised above the last mirror epoch if necessary: this separates local
//!    records from copied ones.
//! 4. Open transactions are aborted. Their producers cannot end them here, and they would block
//!    consumers that read only committed records.
//! 5. A record resets all producer ids, because this cluster may assign the source's ids again.
//! 6. STOPPED is stored, then recorded by the controller. Now clients may write.
//!
//! **Failures.** A source that is unreachable for 30 s makes its partitions FAILED. It is probed
//! without limit, and they resume by themselves. A missing permission is retried every minute;
//! other errors back off from 1 s to 5 min, for 100 attempts by default. Two kinds need an
//! operator: a topic that was deleted at the source, and a source that has lost records. Only a
//! start retries them. But a source that has just restarted may not know its topics yet. If it has
//! the topic again under the same id, the partition resumes. A new leader at the source is not a
//! failure. STOPPING never fails but retries, because a failover must always be possible.
//!
//! **Periodic sync.** One broker per mirror, its coordinator, scans the whole source every 30 s.
//! New topics that match the patterns are started, unless the name is taken here. Partitions are
//! added, and topic settings are set and unset to match the source, except those that the mirror
//! excludes; defaults of the source that decide what a topic keeps count as set. Each second, the
//! offsets of the source's groups are committed here as far as the log goes, for groups without
//! members here. They move backwards only after a start, or when they change at the source.
//!
//! **Log start.** A copy has no retention of its own. Its log start follows the source's, up to
//! the high watermark, so that both logs hold the same offsets. Records that the source deletes
//! before they are copied are reported as a gap, except on the first copy.
//!
//! **Other commands.** Until a partition is STOPPED, only its source changes it: Produce and
//! CreatePartitions fail with POLICY_VIOLATION. While a new leader does not know the state yet,
//! Produce gets the retriable NOT_LEADER_OR_FOLLOWER, since a fatal error would end an idempotent
//! producer. DeleteTopics works; a later start ignores the states of the deleted topic.
//!
//! **Lag.** Describe shows how far the source's high watermark is ahead of our log end. The lag of
//! a partition that should be copying is unknown (−1) if the source has not responded for 5 s, or
//! not since fetching last ended: the old number would hide what was written since. So describe
//! queries the source about partitions that are paused or rarely fetched. The lag of a stopped one
//! is the number of offsets that had not been copied at the stop.

pub mod acks;
pub mod acl_rules;
pub mod availability;
pub mod bootstrap;
pub mod deleted_keys;
pub mod deletion;
pub mod describe;
pub mod empty_fetch;
pub mod epochs;
pub mod external_sort;
pub mod fetching;
pub mod key_fate;
pub mod key_table;
pub mod keys;
pub mod likeness;
pub mod loss;
pub mod machine;
pub mod names;
pub mod offset_ownership;
pub mod overlap;
pub mod patterns;
pub mod problem;
pub mod producer_order;
pub mod protection;
pub mod removal;
pub mod retry;
pub mod states;
pub mod stored;
pub mod sync_step;
pub mod truncation;
pub mod verdict;
pub mod watermarks;

pub mod standby;

pub use machine::{
    ControllerRecord, FetchEvent, LeadershipEvent, LogEvent, MirrorEffect, MirrorEvent,
    PartitionMirror, SourceError, SourceEvent, SourceFacts, StopEvent, StoreEvent, WriteAccess,
    next,
};
pub use states::{DesiredState, MirroringState};
pub use stored::{NEVER_COMPARED, StoredState};

#[cfg(test)]
const GOLDEN: golden::Golden = golden::Golden::of(env!("CARGO_MANIFEST_DIR"));
