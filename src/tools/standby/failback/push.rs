//! The first three steps of a failback: the push-back's dry run, the question, and the real run.

use std::cell::{Cell, RefCell};
use std::path::PathBuf;
use std::time::Duration;

use anyhow::anyhow;
use client::mirrors::export::file::ExportFile;
use client::mirrors::push_back::{
    self, Cluster, Drain, Ending, Error, Event, PushBack, Refusal, Report, Right, Stage, Warning,
};
use client::mirrors::request::TopicSelector;
use client::standby::applications::SCHEMAS_TOPIC;
use client::standby::failback::Failback;
use client::standby::new_topics::Creation;
use client::text::plural;
use wording::remedy::{self, Command};

use super::backlog::BacklogDialog;
use super::{changes, leftovers, new_topics};
use crate::mirrors::push_back::command::QUIET_PERIOD;
use crate::mirrors::push_back::reasons::{open_transaction_advice, shift_reason, short_list};
use crate::mirrors::push_back::view::View;
use crate::mirrors::push_back::{notes, report};
use crate::progress::with_spinner;
use crate::standby::connection::{Connection, Kafka};
use crate::standby::dialog::{Dialog, Halt, Step};
use crate::standby::paste::Paste;

/// The options that decide how records and groups are taken to Kafka.
#[derive(clap::Args)]
#[group(id = "push")]
pub struct Options {
    /// Allow records to get different offsets on Kafka than on the standby. This needs fewer
    /// permissions, and is much faster with many small transactions
    #[arg(long)]
    shift_offsets: bool,
    /// If a group has committed on both clusters, leave its offsets on Kafka as they are
    #[arg(long)]
    keep_kafka_offsets: bool,
    /// Continue even though schemas were registered on both clusters since the failover
    #[arg(long)]
    force: bool,
}

/// The push-back of one failback.
pub struct Push<'a> {
    pub dialog: &'a Dialog,
    pub connection: &'a Connection,
    pub failback: &'a Failback,
    pub options: &'a Options,
    /// Where the records that only Kafka has are saved.
    pub export_path: PathBuf,
}

impl Push<'_> {
    /// Returns once Kafka has all records and groups, and the topics are read-only on the standby.
    /// The result says what to do with the applications' state before they start again.
    pub async fn run(&self, kafka: &Kafka) -> Step<Vec<String>> {
        let Connection { admin, mirror, .. } = self.connection;
        let Failback { stopped_topics, new_topics, left_behind, .. } = self.failback;
        let mut options = push_back::Options {
            mirror: mirror.clone(),
            topics: Some(TopicSelector::names(stopped_topics.clone())),
            shifts_offsets: self.options.shift_offsets,
            preferred_offsets: None,
            // The dry run cannot open the new topics, because Kafka does not have them yet.
            left_behind: [left_behind.clone(), new_topics.names()].concat(),
            rate_mb: None,
            drain: Some(Drain { quiet_period: QUIET_PERIOD, timeout: Duration::MAX }),
        };
        let view = RefCell::new(View::new());
        let on_event = |event: Event<'_>| view.borrow_mut().show(event);
        let opened = self.open(kafka, &options, &on_event).await?;
        let plan = Box::pin(opened.dry_run(true)).await.map_err(explain)?;
        let creation = Box::pin(new_topics.plan(admin, &kafka.admin, stopped_topics)).await?;
        self.refuse_if_unsafe(&plan, &creation, kafka)?;
        Box::pin(leftovers::warn(self.dialog, self.connection, kafka, &plan)).await?;
        self.show_plan(&plan, kafka);
        self.dialog.say_all(new_topics::plan_line(self.failback, &creation));
        Box::pin(changes::show(self.dialog, self.connection, kafka, stopped_topics)).await;
        self.dialog.confirm(&format!("Fail back to Kafka at {}?", kafka.servers)).await?;

        Box::pin(leftovers::wait_until_gone(kafka, &plan)).await?;
        Box::pin(new_topics::create(self.connection, kafka, self.failback, &creation)).await?;
        let all_topics = [stopped_topics.clone(), new_topics.names()].concat();
        options.topics = Some(TopicSelector::names(all_topics));
        options.left_behind.clone_from(left_behind);
        options.preferred_offsets = Some(match self.options.keep_kafka_offsets {
            true => Cluster::Source,
            false => Cluster::Standby,
        });
        Box::pin(self.execute(kafka, &options)).await
    }

    async fn open<'p>(
        &'p self,
        kafka: &Kafka,
        options: &'p push_back::Options,
        on_event: &'p dyn Fn(Event<'_>),
    ) -> Step<PushBack<'p>> {
        let admin = &self.connection.admin;
        let now = self.connection.machine.now();
        let opening = PushBack::open(admin, kafka.admin.clone(), options, now, on_event);
        with_spinner("Opening the topics", Box::pin(opening)).await.map_err(explain)
    }

    fn refuse_if_unsafe(&self, plan: &Report, creation: &Creation, kafka: &Kafka) -> Step {
        let refusals = match &plan.ending {
            Ending::Refused(refusals) => &refusals[..],
            Ending::Failed(error) => return Err(anyhow!(error_text(error)).into()),
            Ending::Complete | Ending::Undrained => &[],
        };
        // Offsets shift anyway where Kafka has records of its own.
        let could_keep_offsets = !self.failback.new_topics.returning.is_empty()
            || plan.partitions.iter().any(|partition| {
                partition.shift.is_none_or(|shift| shift == push_back::Shift::NoRight)
            });
        let needs_fillers = plan.lacks_filler_right && could_keep_offsets;
        let mut lines = new_topics::refusal_lines(self.failback, creation);
        lines.extend(self.refusal_lines(refusals, &creation.denied, needs_fillers, kafka));
        let has_conflicting_schemas = plan.partitions.iter().any(|partition| {
            let totals = partition.totals;
            partition.id.topic.as_str() == SCHEMAS_TOPIC
                && totals.records > 0
                && totals.only_at_source > 0
        });
        if has_conflicting_schemas && !self.options.force {
            lines.push(format!(
                "Both clusters have written to {SCHEMAS_TOPIC}. Two different schemas may now \
                 have the same schema id. Records would then be decoded wrongly without any \
                 error. Compare the newest schemas on both clusters. If no id stands for two \
                 different schemas, add --force."
            ));
        }
        if lines.is_empty() {
            return Ok(());
        }
        lines.push("Nothing was changed.".to_owned());
        Err(Halt::Refused(lines.join("\n")))
    }

    fn refusal_lines(
        &self,
        refusals: &[Refusal],
        denied_topics: &[String],
        needs_fillers: bool,
        kafka: &Kafka,
    ) -> Vec<String> {
        let principal = kafka.principal();
        let mut grants = Vec::from_iter(new_topics::grant(principal.as_deref(), denied_topics));
        let mut lines = Vec::new();
        for refusal in refusals {
            match refusal {
                Refusal::MissingRight { right, names } => {
                    grants.push(grant(principal.as_deref(), *right, names));
                }
                Refusal::TopicsStayBehind(topics) => {
                    lines.push(new_topics::staying_text(self.failback, topics.names()))
                }
                Refusal::OpenTransaction(partition) => {
                    lines.push(open_transaction_advice(partition))
                }
                // The command always saves such records, and chooses between two offsets.
                Refusal::UnsavedRecords(_) | Refusal::OffsetConflicts(_) => {}
            }
        }
        if needs_fillers {
            let mut command = remedy::grant(principal.as_deref(), &["ClusterAction"]);
            command.words.push("--cluster".to_owned());
            grants.push(command);
        }
        if !grants.is_empty() {
            lines.push("The login on Kafka needs more rights for a failback.".to_owned());
            let is_kafka_secured = kafka.security.has_login() || kafka.security.tls.is_some();
            lines.extend(Paste { connection: self.connection, is_kafka_secured }.lines(&grants));
        }
        if needs_fillers {
            lines.push(
                "A user with ClusterAction is as powerful as a broker, so revoke ClusterAction \
                 after the failback. The failback needs ClusterAction to give the copied records \
                 the same offsets on Kafka as on the standby. If you cannot grant ClusterAction, \
                 add --shift-offsets to let those offsets differ."
                    .to_owned(),
            );
        }
        lines
    }

    fn show_plan(&self, plan: &Report, kafka: &Kafka) {
        let totals = || plan.partitions.iter().map(|partition| partition.totals);
        let records: usize = totals().map(|totals| totals.records).sum();
        let only_on_kafka: u64 = totals().map(|totals| totals.only_at_source).sum();
        self.dialog.set("recordsToCopy", records);
        self.dialog.set("recordsOnlyOnKafka", only_on_kafka);
        let mut lines = vec![format!(
            "The standby has {} to copy to Kafka at {}. Applications on the standby can keep \
             running until this command tells you to stop them.",
            plural(records, "new record"),
            kafka.servers
        )];
        if only_on_kafka > 0 {
            lines.push(format!(
                "- Kafka has {} that the standby never got. Those records will be saved to a \
                 file, and groups will resume after them.",
                plural(only_on_kafka, "record")
            ));
        }
        let shifted = plan.partitions.iter().filter(|partition| partition.shift.is_some());
        if let Some(shift) = plan.partitions.iter().find_map(|partition| partition.shift) {
            lines.push(format!(
                "- Records will get other offsets in {}, because {}. The offsets of groups are \
                 translated for you.",
                short_list(shifted.map(|partition| &partition.id)),
                shift_reason(shift).replace("the source", "Kafka")
            ));
        }
        lines.extend(state_advice(plan));
        lines.extend(transaction_lines(plan));
        self.dialog.set("newTopics", self.failback.new_topics.names());
        lines.extend(self.conflict_line(plan));
        self.dialog.say_all(lines);
    }

    fn conflict_line(&self, plan: &Report) -> Option<String> {
        let Ending::Refused(refusals) = &plan.ending else { return None };
        let conflicts = refusals.iter().find_map(|refusal| {
            if let Refusal::OffsetConflicts(conflicts) = refusal { Some(conflicts) } else { None }
        })?;
        let groups = short_list(conflicts.iter().map(|conflict| &conflict.group));
        let choice = match self.options.keep_kafka_offsets {
            true => "These groups will resume on Kafka from the offsets they committed there.",
            false => {
                "These groups will resume on Kafka from where they left off on the standby, \
                 unless you add --keep-kafka-offsets."
            }
        };
        Some(format!("- These groups have committed on both clusters: {groups}. {choice}"))
    }

    async fn execute(&self, kafka: &Kafka, options: &push_back::Options) -> Step<Vec<String>> {
        let view = RefCell::new(View::new());
        let has_shown_export = Cell::new(false);
        let on_event = |event: Event<'_>| match event {
            Event::Began(Stage::Pushing) if !has_shown_export.replace(true) => {
                self.show_export();
                view.borrow_mut().show(event);
            }
            Event::Draining => self.dialog.say(
                "2/4  Kafka has nearly all records. Stop your applications on the standby now.",
            ),
            Event::MakingReadOnly => {}
            Event::Began(_)
            | Event::Ended(_)
            | Event::Progress(_)
            | Event::Retrying { .. }
            | Event::WaitingForTransaction { .. }
            | Event::NotCatchingUp { .. }
            | Event::DrainWaiting(_) => view.borrow_mut().show(event),
        };
        let open_file = || ExportFile::create_or_confirm(&self.export_path);
        let backlog_dialog = BacklogDialog::new(self.dialog);
        let opened = self.open(kafka, options, &on_event).await?;
        let opened = opened.on_growing_backlog(|backlog| backlog_dialog.ask(backlog));
        let done = Box::pin(opened.run(Some(&open_file))).await.map_err(explain)?;
        if !has_shown_export.get() && self.export_path.exists() {
            self.show_export();
        }
        let mut lines = match &done.ending {
            Ending::Complete => {
                self.show_result(&done);
                return Ok(state_advice(&done));
            }
            Ending::Failed(error) => vec![error_text(error)],
            Ending::Refused(refusals) => self.refusal_lines(refusals, &[], false, kafka),
            Ending::Undrained => unreachable!("the run has a drain"),
        };
        lines.push(format!(
            "The failback is not complete, so do not start applications on Kafka. To continue it, \
             run this again, with the same options:\n{}\nTo cancel the failback, and stay on the \
             standby, run:\n{}",
            self.connection.command("failback"),
            self.connection.command("failover --force")
        ));
        Err(Halt::failed(&lines))
    }

    fn show_export(&self) {
        let path = self.export_path.display();
        if self.export_path.exists() {
            self.dialog.set("exportFile", path.to_string());
            self.dialog.say(&format!("1/4  Saved the records that only Kafka has to {path}."));
        } else if self.failback.has_begun {
            self.dialog.say("1/4  An earlier run has saved any records that only Kafka has.");
        } else {
            self.dialog.say("1/4  Kafka has no records that the standby lacks.");
        }
    }

    fn show_result(&self, done: &Report) {
        let records: usize =
            done.partitions.iter().map(|partition| partition.totals.records).sum();
        let groups = done.groups.iter().filter(|group| !group.moved.is_empty()).count();
        self.dialog.set("recordsCopied", records);
        self.dialog.set("groupsMoved", groups);
        self.dialog
            .say_all(notes::all(done).iter().map(|note| note.replace("the source", "Kafka")));
        let mapping = report::mapping(done);
        if !mapping.is_empty() {
            self.dialog.say(&report::mapping_text(&mapping));
            self.dialog.say_all(state_advice(done));
            self.dialog.say("");
        }
        let records =
            plural(records, if self.failback.has_begun { "more record" } else { "record" });
        self.dialog.say(&format!(
            "3/4  Copied {records} to Kafka, and moved {}.",
            plural(groups, "group")
        ));
    }
}

/// What to do about the applications whose local state refers to offsets that change.
fn state_advice(report: &Report) -> Vec<String> {
    let mapping = report::mapping(report);
    wording::applications::after_shift(
        mapping.iter().map(|(partition, _)| partition.topic.as_str()),
    )
}

/// What the plan says about the transactions that the failover has interrupted.
fn transaction_lines(plan: &Report) -> Vec<String> {
    let stranded = notes::stranded_note(&plan.partitions);
    let stranded = stranded.map(|note| format!("- {}", note.replace("the source", "Kafka")));
    let mut lines = Vec::from_iter(stranded);
    let repeating = plan.groups.iter().filter(|group| group.repeats_stranded());
    let repeating = Vec::from_iter(repeating.map(|group| &group.id));
    if !repeating.is_empty() {
        lines.push(format!(
            "- These groups would read some of those records a second time: {}. To prevent that, \
             let the groups catch up on the standby before you stop their consumers.",
            short_list(repeating)
        ));
    }
    if plan.warnings.iter().any(|warning| matches!(warning, Warning::OpenTransaction(_))) {
        lines.push(
            "- Kafka still has open transactions. The failback waits until Kafka has ended them, \
             usually within a minute, so the numbers above may be too high."
                .to_owned(),
        );
    }
    lines
}

fn grant(principal: Option<&str>, right: Right, names: &[String]) -> Command {
    let (operation, option) = match right {
        Right::WriteTopics => ("Write", "--topic"),
        Right::AlterTopics => ("Alter", "--topic"),
        Right::ReadGroups => ("Read", "--group"),
    };
    let usable = names.iter().filter(|name| remedy::is_usable(name));
    usable.fold(remedy::grant(principal, &[operation]), |command, name| command.with(option, name))
}

fn explain(error: Error) -> Halt {
    anyhow!(error_text(&error)).into()
}

fn error_text(error: &Error) -> String {
    let cause = if let Error::InPartition { cause, .. } = error { cause } else { error };
    let advice = if matches!(cause, Error::ForeignWriter { .. }) {
        " An application is writing to Kafka: stop it."
    } else if matches!(cause, Error::SourceLostRecords | Error::StandbyLostRecords) {
        " See `heliograph guide push-back`."
    } else {
        ""
    };
    format!("The failback failed: {}.{advice}", error.to_string().trim_end_matches('.'))
}
