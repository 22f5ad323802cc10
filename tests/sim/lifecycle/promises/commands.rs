//! A command can be repeated, and one that exits with 0 has done what it says. Following the
//! manual or a message works.

use std::collections::BTreeMap;
use std::process::ExitCode;

use mirror::MirroringState::{Mirroring, Paused};

use super::{Promise, Rest, Violation};
use crate::lifecycle::command_line::CommandLine;
use crate::lifecycle::ledger::{Event, Ledger};
use crate::lifecycle::names::{Cluster, Group, Partition};
use crate::lifecycle::observation::{CommandResult, Outcome, PartitionView, RecordId};
use crate::lifecycle::quirks::Quirk;
use crate::lifecycle::steps::HistoryStep;

/// The manual says that these can be repeated.
const REPEATABLE: [&str; 6] = ["--start", "--pause", "--resume", "--stop", "failover", "create"];

/// The exit code of `--verify` for a difference.
const DIFFERENT: u8 = 2;

#[derive(Default)]
pub struct Commands {
    /// The last step, if it was a command that has succeeded.
    last_success: Option<HistoryStep>,
    /// The last step was a check, so the copies have caught up, and no change is under way.
    is_rested: bool,
    /// Whether the last command for a running copy has paused or resumed it.
    is_paused: BTreeMap<(Cluster, Partition), bool>,
    /// Whether any cluster has had a denial.
    has_denied: bool,
}

/// A command that has ended.
struct Run<'a> {
    event: &'a Event<'a>,
    ledger: &'a Ledger,
    cluster: Cluster,
    command: &'a CommandLine,
    result: &'a CommandResult,
}

impl Promise for Commands {
    fn after_step(&mut self, event: &Event<'_>, ledger: &Ledger) -> Vec<Violation> {
        let is_repetition = self.last_success.take().as_ref() == Some(event.step);
        let was_rested =
            std::mem::replace(&mut self.is_rested, matches!(event.outcome, Outcome::Checked(_)));
        self.has_denied |= matches!(event.step, HistoryStep::Deny(..));
        let Some((cluster, command, result)) = event.command() else {
            return check_creation(event, ledger).into_iter().collect();
        };
        let run = Run { event, ledger, cluster, command, result };

        self.note_pauses(&run);

        let mut broken = Vec::new();
        if result.has_succeeded() {
            self.last_success = Some(event.step.clone());
            broken
                .extend(run.selected().filter_map(|(partition, view)| run.check(partition, view)));
            broken.extend(run.check_drain());
            broken.extend(run.check_left_out());
            broken.extend(run.check_failover());
            broken.extend(run.check_restore());
            broken.extend(run.check_removal());
        } else if matches!(event.step, HistoryStep::Run(..))
            && ledger.faults.is_healthy(cluster)
            && !run.meets_revived_member()
        {
            if event.is_advised && !run.asks_question() && !run.meets_transaction() {
                broken.push(format!("advised-{}-fails:{}", command.action(), result.error()));
            } else if is_repetition && command.does(&REPEATABLE) && !command.has("--wait") {
                broken.push(format!("repeated-{}-fails", command.action()));
            }
            broken.extend(run.check_wait());
        }
        // Histories have only ACLs on topics. Denials apply whether or not ACLs are copied.
        let selects_none =
            ["", "GROUP"].contains(&event.before.setting(cluster, "mirror.acl.include"));
        if selects_none && !self.has_denied && result.staying_subjects().contains(&"acls") {
            broken.push("refusal-over-uncopied-acls".to_owned());
        }
        if was_rested {
            broken.extend(run.check_unchanged());
            broken.extend(run.check_verification());
        }

        let details = format!("`{command}` on {cluster} has printed: {}", result.messages.trim());
        let violation = |rule: String| {
            Violation::new(format!("commands/{}", rule.replace("---", "-")), details.clone())
        };
        broken.into_iter().map(violation).collect()
    }

    fn at_rest(&self, rest: &Rest<'_>, _: &Ledger) -> Vec<Violation> {
        let mut violations = Vec::new();
        for (&(cluster, partition), &is_paused) in &self.is_paused {
            let (wrong, action) =
                if is_paused { (Mirroring, "pause") } else { (Paused, "resume") };
            if rest.view.get(cluster, partition).is_some_and(|view| view.is(wrong)) {
                let details = format!("{partition} on {cluster} is {wrong}");
                violations
                    .push(Violation::new(format!("commands/{action}-has-no-effect"), details));
            }
        }
        violations
    }
}

impl Commands {
    fn note_pauses(&mut self, run: &Run<'_>) {
        let Run { event, cluster, command, result, .. } = *run;
        if command.only_reads() {
            return;
        }
        self.is_paused
            .retain(|(other, one), _| *other != cluster || !command.selects(one.topic()));
        if result.has_succeeded() && command.does(&["--pause", "--resume"]) {
            let copies = event.before.on(cluster).filter(|(_, view)| view.is_copy());
            for (partition, _) in copies.filter(|(one, _)| command.selects(one.topic())) {
                self.is_paused.insert((cluster, partition), command.does(&["--pause"]));
            }
        }
    }
}

impl<'a> Run<'a> {
    /// The partitions that the command has named, as they were before it.
    fn selected(&self) -> impl Iterator<Item = (Partition, &'a PartitionView)> {
        let command = self.command;
        let partitions = self.event.before.on(self.cluster.source());
        partitions.filter(move |(partition, _)| command.selects(partition.topic()))
    }

    /// A drain names the selected topics that it has left read-only.
    fn check_left_out(&self) -> Option<String> {
        let printed = format!("{}{}", self.result.messages, self.result.json);
        let is_unnamed = self.event.after.on(self.cluster).any(|(partition, after)| {
            let was_copy =
                self.event.before.get(self.cluster, partition).is_some_and(PartitionView::is_copy);
            let topic = partition.topic();
            was_copy
                && after.is_copy()
                && self.command.selects(topic)
                && !printed.contains(topic.name())
        });
        (self.command.has("--drain") && self.command.drains() && is_unnamed)
            .then(|| "drain-omits-topic".to_owned())
    }

    /// Whether a failback or a restore has stopped because the operator must choose something.
    fn asks_question(&self) -> bool {
        let questions = [
            "lost-values-overtaken",
            "source-compacts-more",
            "topics-exist-at-source",
            "unmirrored-topics-changed",
        ];
        if self.result.error() == "differences-stay" {
            let subjects = self.result.staying_subjects();
            return !subjects.is_empty()
                && subjects.iter().all(|subject| self.differs_in(subject));
        }
        questions.contains(&self.result.error())
    }

    /// Whether Kafka has something of a subject that a failback may be unable to remove.
    fn differs_in(&self, subject: &str) -> bool {
        let differs = |standby: &PartitionView, kafka: &PartitionView| match subject {
            "records" => {
                standby.log.start > kafka.log.start
                    || !kafka.log.readable_ids().is_subset(&standby.log.readable_ids())
            }
            "keys" => standby.log.table() != kafka.log.table(),
            "groups" => kafka.offsets.keys().any(|group| !standby.offsets.contains_key(group)),
            // An observation shows who may read, but not the ACLs.
            "acls" => !self.ledger.has_own_acls.is_empty(),
            _ => false,
        };
        [self.event.before, self.event.after].into_iter().any(|view| {
            view.on(self.cluster.source()).any(|(partition, kafka)| {
                let Some(standby) = view.get(self.cluster, partition) else {
                    // A topic that the standby has deleted counts among the records.
                    let topic = (self.cluster, partition.topic());
                    return subject == "records" && self.ledger.deleted_topics.contains(&topic);
                };
                differs(standby, kafka)
            })
        })
    }

    /// Whether a transaction was open. After a power cut, one can hang even without a mirror.
    fn meets_transaction(&self) -> bool {
        let mut writable = self.event.before.all().filter(|(.., view)| view.is_writable());
        writable.any(|(.., view)| view.log.stable_end < view.log.end)
    }

    /// What a successful command must have done to one partition of its source.
    fn check(&self, partition: Partition, original: &PartitionView) -> Option<String> {
        let Run { event, ledger, cluster, command, .. } = *self;
        let before = event.before.get(cluster, partition);
        let after = event.after.get(cluster, partition)?;
        let was_deleted = ledger.deleted_topics.contains(&(cluster.source(), partition.topic()));

        if command.does(&["--stop", "failover", "switchover"]) {
            let is_left = before.is_some_and(PartitionView::is_copy) && !after.is_writable();
            return (is_left && !was_deleted).then(|| "stopped-topic-not-writable".to_owned());
        }
        if command.does(&["failback"]) && !command.has("--until") {
            let was_stopped = before?.state.is_some() && before?.is_writable();
            let is_excluded = event.before.excludes_topic(cluster, partition);
            let is_left = was_stopped && !is_excluded && !after.is_copy();
            return is_left.then(|| "failback-leaves-topic-stopped".to_owned());
        }

        let waits = (command.does(&["--start"]) && command.has("--wait"))
            || (command.does(&["create"]) && !event.before.has_mirror(cluster));
        // Applications may have written while a command ran that could be interrupted.
        let is_behind = after.is(Mirroring)
            && after.log.end < original.log.stable_end
            && !matches!(event.step, HistoryStep::Interrupt(..));
        // An excluded topic goes on running, but no pattern selects it.
        let is_left_out = command.has(".*") && event.after.excludes_topic(cluster, partition);
        (waits && is_behind && !is_left_out && !command.has("--unattended"))
            .then(|| "caught-up-while-behind".to_owned())
    }

    /// A restore puts back what the source has lost, and the topics that were deleted there.
    fn check_restore(&self) -> Option<String> {
        let Run { event, ledger, cluster, command, result } = *self;
        let restored = event.after.held(cluster.source());
        let is_incomplete = event.before.on(cluster).any(|(partition, copy)| {
            let was_missing = event.before.get(cluster.source(), partition).is_none();
            let is_back =
                command.has("--topics") || event.after.get(cluster.source(), partition).is_some();
            let is_owed = |id: &RecordId| {
                let is_deleted = ledger.deleted.contains(id) && !(was_missing && is_back);
                let is_given_up = ledger.expired.contains(id) || ledger.exported.contains(id);
                !is_deleted && !is_given_up && !ledger.is_compactable(*id)
            };
            let is_selected = copy.is_copy() && command.selects(partition.topic());
            is_selected && copy.log.readable_ids().difference(&restored).any(is_owed)
        });
        let has_restored = command.does(&["restore"]) && result.json["result"] == "done";
        (has_restored && is_incomplete).then(|| "restore-leaves-records-out".to_owned())
    }

    fn check_removal(&self) -> Option<String> {
        let is_left = self.command.does(&["--delete", "remove"])
            && self.event.after.has_mirror(self.cluster);
        is_left.then(|| "deleted-mirror-remains".to_owned())
    }

    /// A drain waits for the source's open transactions.
    fn check_drain(&self) -> Option<String> {
        let Run { event, cluster, command, .. } = *self;
        let is_cut_off = |(partition, original): (Partition, &PartitionView)| {
            let later = event.after.get(cluster.source(), partition)?;
            let is_open = original.log.stable_end < original.log.end
                && later.log.stable_end == original.log.stable_end;
            let has_moved = event.before.get(cluster, partition)?.is_copy()
                && event.after.get(cluster, partition)?.is_writable();
            (is_open && has_moved).then(|| "drain-ends-amid-transaction".to_owned())
        };
        self.selected().filter(|_| command.drains()).find_map(is_cut_off)
    }

    /// Leaving a Kafka that works needs `--force`.
    fn check_failover(&self) -> Option<String> {
        let Run { event, ledger, cluster, command, .. } = *self;
        let was_running = event.before.on(cluster).all(|(_, view)| view.is_copy());
        let is_busy = ledger.faults.quirks.contains(&Quirk::Busy);
        // The source may have restarted while a command ran that could be interrupted.
        let source_works = ledger.faults.reaches_source(cluster)
            && !ledger.has_lossy_source(cluster)
            && !is_busy
            && !matches!(event.step, HistoryStep::Interrupt(..));
        let has_stopped = event.after.on(cluster).any(|(_, view)| view.is_writable());
        let is_unforced = command.does(&["failover"]) && !command.has("--force");
        (is_unforced && was_running && has_stopped && source_works)
            .then(|| "failover-from-working-source".to_owned())
    }

    /// A coordinator cannot tell a revived member from a live one, so the command times out and
    /// names its group.
    fn meets_revived_member(&self) -> bool {
        let Run { ledger, command, result, .. } = *self;
        let printed = format!("{}{}", result.messages, result.json);
        ["consumers-at-source", "standby-not-drained"].contains(&result.error())
            && printed.contains(Group::Billing.name())
            && ledger.revived_members.iter().any(|(_, topic)| command.selects(*topic))
    }

    /// A failback waits only for the applications of the topics that it moves.
    fn check_wait(&self) -> Option<String> {
        let Run { ledger, command, result, .. } = *self;
        let has_timed_out = result.exit_code.is_none()
            || ["consumers-at-source", "standby-not-drained"].contains(&result.error());
        let has_members = ledger.members.iter().any(|(_, topic)| command.selects(*topic));

        let is_unhindered =
            command.does(&["failback"]) && !has_members && !self.meets_transaction();
        (is_unhindered && has_timed_out).then(|| "failback-waits-for-nothing".to_owned())
    }

    /// A dry run, a query and a refused command change no topic's role.
    fn check_unchanged(&self) -> Option<String> {
        let Run { event, cluster, command, result, .. } = *self;
        let is_refused = result.is_refusal() && !command.does(&["failback", "restore"]);
        let has_changed = event.before.on(cluster).any(|(partition, before)| {
            let after = event.after.get(cluster, partition);
            after.is_none_or(|after| before.is_writable() && after.is_copy())
                || after.is_some_and(|after| before.is_copy() && after.is_writable())
        });
        let may_fail_over = event.before.forwards(cluster);
        ((command.only_reads() || is_refused) && has_changed && !may_fail_over)
            .then(|| "change-without-success".to_owned())
    }

    /// Whether the copy has a key of which its source no longer has any record.
    fn has_missed_tombstone(&self) -> bool {
        let log = |cluster| Some(&self.event.after.get(cluster, Partition::Table)?.log);
        log(self.cluster).zip(log(self.cluster.source())).is_some_and(|(copy, original)| {
            let is_gone = |key: &u64| original.records.values().all(|record| record.key != *key);
            copy.table().keys().any(is_gone)
        })
    }

    /// `--verify` says EQUAL only of an equal copy, and DIFFERENT only of another one.
    fn check_verification(&self) -> Option<String> {
        let Run { event, ledger, cluster, command, result } = *self;
        let differs = |(partition, original): (Partition, &PartitionView)| {
            let copy = event.after.get(cluster, partition)?;
            let is_complete = copy.log.stable_end == original.log.stable_end;
            let keys_differ = partition == Partition::Table
                && is_complete
                && !ledger.differing_keys(&copy.log, &original.log).is_empty();
            let differs = keys_differ || copy.log.first_conflict(&original.log).is_some();
            (copy.is_copy() && differs).then_some(())
        };
        if !command.does(&["--verify"]) || command.has("--complete") {
            return None;
        }
        let has_difference = self.selected().find_map(differs).is_some();
        let is_false_alarm = result.exit_code == Some(ExitCode::from(DIFFERENT))
            && !has_difference
            && !self.has_missed_tombstone()
            && !ledger.may_diverge(cluster);
        let rule = if result.has_succeeded() && has_difference {
            "verify-misses-difference"
        } else {
            is_false_alarm.then_some("verify-invents-difference")?
        };
        Some(rule.to_owned())
    }
}

/// CreateTopics must not take a name that the mirror is about to copy.
fn check_creation(event: &Event<'_>, ledger: &Ledger) -> Option<Violation> {
    let HistoryStep::CreateTopic(cluster, topic) = *event.step else { return None };
    let partition = topic.partitions().next()?;
    event.before.get(cluster.source(), partition)?;
    let is_selected = event.before.selects_topic(cluster, partition)
        && !ledger.deleted_topics.contains(&(cluster, topic));
    let is_taken = event.is_done() && event.after.get(cluster, partition)?.is_writable();
    let details = format!("{cluster} has created its own {topic}, which its source has");
    (is_taken && is_selected && ledger.faults.is_healthy(cluster))
        .then(|| Violation::new("commands/creation-takes-mirrored-name", details))
}
