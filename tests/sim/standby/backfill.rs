//! The client's backfill takes a topic home to a source that looks like Apache Kafka. A seed
//! chooses how the two logs differ, kills the tool, and loses and delays its requests. `promises`
//! then checks the records, the offsets and the groups.

pub mod command;
mod pipeline;
mod promises;
mod repetitions;
mod restoration;
mod source_faults;
mod stranded;

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use config::StartPosition;
use operations::request::{LocalRecordsPolicy, TopicRequest, TopicSelector};
use operations::wait::WaitOptions;
use operations::{start, stop};
use protocol::batch::BatchBuilder;
use protocol::ids::TopicPartition;
use standby::backfill::{self, Blocker};
use standby::failback::error::Error;
use tokio::join;
use tokio::time::sleep;

use self::command::{Command, Report};
use crate::harness::mirroring::clients::GROUPS;
use crate::harness::mirroring::operator::MIRROR;
use crate::harness::mirroring::pair::{self, Pair, restart_leader};
use crate::harness::mirroring::site::{Records, Site, TOPIC, retry};
use crate::harness::mirroring::tool::{FAULTS_MAX, QUIET_PERIOD};
use crate::harness::mirroring::workload::{Workload, group_offsets, settled_records};
use crate::harness::seeds::{check_seeds, seeds};
use crate::harness::simulation::{Crash, Snapshot, WAIT_TIMEOUT};

/// A topic that an application writes on the standby, and that cannot be backfilled.
const CHANGELOG: &str = "changelog";

/// How the source's log differs from its copy when the standby takes over.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Failover {
    /// The logs are equal.
    Planned,
    /// The source has records and commits that were not copied.
    UncopiedTail,
    /// The stop aborts a transaction that the source may commit.
    OpenTransaction,
    /// The source loses records that were copied, and may write others at their offsets.
    LostTail,
}

/// Why the changelog is in no mirror.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Changelog {
    New,
    /// It was mirrored, and is deleted and created again after the failover.
    Recreated,
}

/// The choices of a seed that shape the whole story.
#[derive(Debug)]
struct Plan {
    failover: Failover,
    /// Whether the copy leaves out the records from before its start.
    copies_from_end: bool,
    changelog: Option<Changelog>,
    /// Whether a producer writes to the source during a backfill.
    has_stray_writer: bool,
}

impl Plan {
    fn choose(pair: &Pair) -> Plan {
        let failover = match pair.below(7) {
            0 | 1 => Failover::UncopiedTail,
            2 => Failover::OpenTransaction,
            3 if pair.source.cluster.nodes().len() == 1 => Failover::LostTail,
            _ => Failover::Planned,
        };
        let changelog = match pair.below(14) {
            0 => Some(Changelog::New),
            1 => Some(Changelog::Recreated),
            _ => None,
        };
        let copies_from_end = pair.below(8) == 0;
        Plan { failover, copies_from_end, changelog, has_stray_writer: pair.below(6) == 0 }
    }
}

struct Story<'a> {
    pair: &'a mut Pair,
    plan: Plan,
    command: Command,
    /// The applications at the source while it is mirrored.
    mirrored: Workload,
    /// The applications on the standby after the failover.
    on_standby: Workload,
    /// The applications at the source whose records the standby does not get.
    only_at_source: Workload,
    /// The visible records that the source has deleted, by partition.
    deleted: BTreeMap<i32, Records>,
}

impl Story<'_> {
    fn new(pair: &mut Pair) -> Story<'_> {
        Story {
            plan: Plan::choose(pair),
            command: Command::new(pair),
            mirrored: Workload::new(pair, 1),
            on_standby: Workload::new(pair, 2),
            only_at_source: Workload::new(pair, 3),
            deleted: BTreeMap::new(),
            pair,
        }
    }

    async fn after_planned_failover(pair: &mut Pair) -> Story<'_> {
        let mut story = Story::new(pair);
        story.plan = Plan {
            failover: Failover::Planned,
            copies_from_end: false,
            changelog: None,
            has_stray_writer: false,
        };
        Box::pin(story.start_mirror()).await;
        Box::pin(story.fail_over()).await;
        story
    }

    fn workloads(&self) -> [&Workload; 3] {
        [&self.mirrored, &self.on_standby, &self.only_at_source]
    }

    fn mirrored_topics(&self) -> TopicSelector {
        let mut names = vec![TOPIC.to_owned()];
        if self.plan.changelog == Some(Changelog::Recreated) {
            names.push(CHANGELOG.to_owned());
        }
        TopicSelector::names(names)
    }

    async fn start_mirror(&mut self) {
        if self.plan.changelog == Some(Changelog::Recreated) {
            self.pair.source.create_topic(CHANGELOG, 1).await;
        }
        self.mirrored.run(&self.pair.source, 4, Duration::ZERO).await.unwrap();
        let topics = self.mirrored_topics();
        let from = self.plan.copies_from_end.then_some(StartPosition::Latest);
        let request = TopicRequest { from, ..TopicRequest::new(MIRROR, &topics) };
        self.start(&request, LocalRecordsPolicy::Keep).await;
    }

    async fn start(&self, request: &TopicRequest<'_>, policy: LocalRecordsPolicy) {
        let admin = self.command.tool.standby();
        retry("a start", async || match start::run(&admin, request, policy).await {
            Ok(outcome) if outcome.failures.is_empty() => Ok(()),
            refused => Err(format!("{refused:?}")),
        })
        .await;
        self.pair.row("MIRRORING", |row| row.state == "MIRRORING").await;
        self.wait_for_copy().await;
    }

    /// Waits until the standby has all records, and some offset for every group.
    async fn wait_for_copy(&self) {
        let Pair { source, standby, .. } = &*self.pair;
        for partition in self.pair.partitions() {
            retry("the copy", async || {
                for group in GROUPS {
                    standby.committed_by(group, partition).await.ok_or("a group has no offset")?;
                }
                let (_, original) = source.leader(partition).await;
                let (_, copy) = standby.leader(partition).await;
                let is_complete = copy.high_watermark() == original.log_end();
                if is_complete { Ok(()) } else { Err(format!("{copy:?} of {original:?}")) }
            })
            .await;
        }
    }

    async fn fail_over(&mut self) {
        let source = &self.pair.source;
        let failover = self.plan.failover;
        let backup = (failover == Failover::LostTail)
            .then(|| source.cluster.snapshot(source.cluster.nodes()[0]));
        self.mirrored.run(source, 3, Duration::ZERO).await.unwrap();
        for partition in self.pair.partitions() {
            settled_records(source, partition).await;
        }
        if failover == Failover::OpenTransaction {
            self.only_at_source.begin_transaction(source).await.unwrap();
        }
        self.wait_for_copy().await;
        // The last commits may or may not be copied.
        source.sleep_up_to(600).await;
        self.pair.standby.cluster.to_source.cut();
        let topics = self.mirrored_topics();
        let request = TopicRequest::new(MIRROR, &topics);
        let admin = self.command.tool.standby();
        let stopped =
            stop::run(&admin, &request, WaitOptions::silent(WAIT_TIMEOUT)).await.unwrap();
        assert!(stopped.outcome.failures.is_empty(), "{:?}", stopped.outcome);

        if failover == Failover::OpenTransaction {
            self.only_at_source.end_transaction(source).await;
        }
        if let Some(backup) = backup {
            restore(&mut self.pair.source, &backup).await;
        }
        if failover != Failover::Planned {
            self.only_at_source.run(&self.pair.source, 2, Duration::ZERO).await.unwrap();
        }
        self.pair.standby.cluster.to_source.heal();
    }

    /// Lets applications work on the standby, while the source's retention may delete records.
    async fn work_on_standby(&mut self) {
        self.on_standby.run(&self.pair.standby, 5, Duration::ZERO).await.unwrap();
        let source = &self.pair.source;
        for partition in self.pair.partitions().filter(|_| self.pair.below(5) == 0) {
            let visible = settled_records(source, partition).await;
            let end = source.leader(partition).await.1.log_end().0;
            let kept = self.pair.below(2) * self.pair.below(6);
            let start = (end - kept.cast_signed()).max(0);
            source.cluster.trace.note(&format!("partition {partition} is deleted up to {start}"));
            source.delete_records(partition, start).await;
            self.deleted.entry(partition).or_default().extend(visible.range(..start));
        }
    }

    /// The backfill must move no group until the operator agrees to leave the changelog behind.
    async fn leave_behind(&mut self, changelog: Changelog) {
        let Pair { source, standby, .. } = &*self.pair;
        if changelog == Changelog::Recreated {
            client::topic::delete(&standby.client, CHANGELOG).await.unwrap();
        }
        standby.create_topic(CHANGELOG, 1).await;
        let partition = TopicPartition::new(CHANGELOG, 0);
        standby.write(&partition, BatchBuilder::new(), &[0]).await.unwrap();
        let before = group_offsets(source, self.pair.partitions()).await;
        let ending = self.command.run().await;
        let Err(Error::Blocked(refusals)) = &ending else {
            panic!("the changelog was left behind without consent: {ending:?}");
        };
        assert!(matches!(refusals[0], Blocker::UnmirroredTopicsChanged { .. }), "{refusals:?}");
        assert_eq!(group_offsets(source, self.pair.partitions()).await, before);
        self.command.options.left_behind = vec![CHANGELOG.to_owned()];
    }

    /// A run with `--until copied`, after which the applications stay on the standby.
    async fn backfill_ahead(&mut self) {
        let backfilling = self.command.repeat(self.pair.below(FAULTS_MAX));
        let stray_writer = async {
            if self.plan.has_stray_writer {
                wait_for_stray_write(self.pair).await;
                self.pair.source.cluster.trace.note("a stray producer writes to the source");
                self.only_at_source.write_batch(&self.pair.source).await.unwrap();
            }
        };
        join!(Box::pin(backfilling), Box::pin(stray_writer));
    }

    /// A run up to the swap, which begins while the applications still run.
    async fn backfill_and_drain(&mut self) -> Report {
        self.command.end_before_swap();
        let backfilling = self.command.repeat(self.pair.below(FAULTS_MAX + 1));
        // An application that pauses for too long finds the topic read-only, and gives up.
        let pause_max = if self.pair.below(4) == 0 { QUIET_PERIOD * 3 } else { QUIET_PERIOD / 2 };
        let crashes_source = self.pair.below(8) == 0;
        let working = self.on_standby.run(&self.pair.standby, 3, pause_max);
        let crash = async {
            if crashes_source {
                self.pair.source.sleep_up_to(800).await;
                restart_leader(&mut self.pair.source).await;
            }
        };
        let (report, _, ()) = join!(Box::pin(backfilling), Box::pin(working), Box::pin(crash));
        self.on_standby.write_batch(&self.pair.standby).await.expect_err("the topic is read-only");
        report
    }

    /// The next start needs consent only for records that the source has deleted, and for a group
    /// that goes back in front of a late copy.
    async fn mirror_again(&self) {
        let policy = if self.deleted.is_empty() && !self.plan.copies_from_end {
            LocalRecordsPolicy::Keep
        } else {
            LocalRecordsPolicy::Discard
        };
        if self.command.follows_source.get() {
            self.wait_for_copy().await;
        } else {
            if self.deleted.is_empty() {
                assert_eq!(self.pair.standby.preview_start().await.records_to_truncate, 0);
            }
            self.start(&TopicRequest::new(MIRROR, &TopicSelector::parse(TOPIC)), policy).await;
        }

        for partition in self.pair.partitions() {
            let mut original = settled_records(&self.pair.source, partition).await;
            let mut copy = settled_records(&self.pair.standby, partition).await;
            let source_start = self.pair.source.leader(partition).await.1.log_start().0;
            let start =
                source_start.max(self.pair.standby.leader(partition).await.1.log_start().0);
            assert_eq!(copy.split_off(&start), original.split_off(&start), "the new copy");
        }
    }
}

/// Takes a site of one node back to a backup of its logs.
async fn restore(site: &mut Site, backup: &Snapshot) {
    site.cluster.crash(&[backup.node], Crash::Kill).await;
    site.cluster.restore(backup);
    site.cluster.heal().await;
}

/// Returns at a random moment of a backfill, or when that is about to write its last offset. If
/// that offset gets a filler, no later response shows that another writer has taken it.
async fn wait_for_stray_write(pair: &Pair) {
    let last_offset = pair.standby.leader(0).await.1.log_end().0 - 1;
    for _ in 0..pair.below(400) {
        if pair.source.leader(0).await.1.log_end().0 == last_offset {
            return;
        }
        sleep(Duration::from_millis(2)).await;
    }
}

async fn story(pair: &mut Pair) {
    let mut story = Story::new(pair);
    story.command.options.shifts_offsets = story.pair.below(6) == 0;
    Box::pin(story.start_mirror()).await;
    Box::pin(story.fail_over()).await;
    story.command.tool.note(&format!("{:?}", story.plan));
    Box::pin(story.work_on_standby()).await;
    if let Some(changelog) = story.plan.changelog {
        Box::pin(story.leave_behind(changelog)).await;
    }
    if story.plan.has_stray_writer || story.pair.below(5) == 0 {
        Box::pin(story.backfill_ahead()).await;
        Box::pin(story.work_on_standby()).await;
    }
    let report = Box::pin(story.backfill_and_drain()).await;
    Box::pin(story.check(&report)).await;
    Box::pin(story.mirror_again()).await;
}

fn run(seed: u64) {
    pair::run_with_kafka(seed, story);
}

#[test]
#[ignore = "slow: seconds of processor time"]
fn backfill_moves_every_record_once_and_no_group_skips_one() {
    // These need a stored checkpoint (1), leave a topic behind (2), have three nodes (7, 8), end
    // with a marker (12), delete a group's next record (13), put a stray record in the place of
    // the last filler (26), and have a group in front of a late copy (30). In 1237, the source
    // loses a commit marker, and deletes the records before it. Nobody uses the standby in
    // 400022, and in 400043 the source deletes stray records among the backfilled ones. In
    // 500744 and 501008, its first batch lies over records that it has lost.
    let seeds = [1, 2, 7, 8, 12, 13, 26, 30, 1237, 400_022, 400_043, 500_744, 501_008];
    check_seeds(seeds, run);
}

#[test]
#[ignore = "long: 2,000 seeds take minutes"]
fn many_seeds_of_backfills() {
    check_seeds(seeds(2_000), run);
}

/// The standby loses backfilled records, and applications write `rewritten` batches in their
/// place.
async fn lose_backfilled_records(pair: &mut Pair, rewritten: u64) {
    let mut story = Box::pin(Story::after_planned_failover(pair)).await;
    let write = async |pair: &Pair, values: Range<u64>| {
        for value in values {
            let partition = TopicPartition::new(TOPIC, 0);
            pair.standby.write(&partition, BatchBuilder::new(), &[value]).await.unwrap();
        }
    };
    write(story.pair, 0..1).await;
    let backup = story.pair.standby.cluster.snapshot(story.pair.standby.cluster.nodes()[0]);
    write(story.pair, 1..4).await;
    Box::pin(story.command.repeat(0)).await;
    restore(&mut story.pair.standby, &backup).await;
    write(story.pair, 4..4 + rewritten).await;

    story.command.end_before_swap();
    let cause = Box::pin(story.command.failure_in_partition()).await;
    assert!(matches!(cause, backfill::Error::StandbyLostRecords), "{cause:?}");
    let unsaved = story.pair.standby.preview_start().await.records_to_truncate;
    assert_eq!(unsaved, rewritten.cast_signed(), "a start needs consent for the new records");
}

#[test]
#[ignore = "slow: seconds of processor time"]
fn records_in_the_place_of_lost_ones_do_not_count_as_backfilled() {
    // The log ends below, at and above the offset up to which it was backfilled.
    for rewritten in [1, 3, 5] {
        pair::run_with_kafka(1, async |pair| {
            Box::pin(lose_backfilled_records(pair, rewritten)).await
        });
    }
}

#[test]
#[ignore = "slow: seconds of processor time"]
fn same_seed_repeats_a_backfill() {
    let trace = pair::run_with_kafka(2, story);
    assert_eq!(trace.difference(&pair::run_with_kafka(2, story)), None);
}
