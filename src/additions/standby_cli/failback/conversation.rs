//! Asks the questions of a failback or a restore, and prints its events.

use std::cell::{Cell, OnceCell, RefCell};
use std::path::PathBuf;
use std::time::Duration;

use anyhow::anyhow;
use client::admin::Admin;
use client::text::plural;
use mirror::problem::Clusters;
use operations::export::file::ExportFile;
use operations::export::sink::{Sink, SinkError};
use operations::note::Mode;
use operations::outcome::TopicsOutcome;
use operations::wait::{WaitOptions, WaitStatus};
use protocol::ids::TimestampMs;
use serde_json::json;
use standby::backfill::{BackfillCluster, BackfillReport, Discards};
use standby::codes::FailbackFailure;
use standby::failback::blocker::Blocker;
use standby::failback::conflicts::Conflict;
use standby::failback::error::Error;
use standby::failback::operator::{FailbackEvent, Operator, Question};
use standby::failback::options::{FailbackOptions, Goal};
use standby::failback::phases::Phase;
use standby::failback::scope::{ClientRoute, FailbackScope};
use standby::failback::{Ending, FailbackPlan};
use standby::wording::failback::duration::backlog_lines;
use standby::wording::failback::errors::blocker_text;
use standby::wording::failback::{UNUSED, export_advice, losses, start_applications};
use tools::export;
use tools::progress::with_spinner;
use tools::waiting::with_progress;
use wording::text::some_of;
use wording::timestamp::utc;

use super::halt::EndedRun;
use super::report::Notes;
use super::{CommonArguments, PhaseLine, changes, json, progress, tables};
use crate::connection::{Kafka, StandbyConnection};
use crate::dialog::{Dialog, DialogResult, Halt};
use crate::endpoint::Endpoint;
use crate::status::{CHECK_TIMEOUT, StandbyStatus, StatusLength};

/// The operator's side of one run. What it remembers of the events only chooses words.
pub struct Conversation<'a> {
    dialog: &'a Dialog,
    connection: &'a StandbyConnection,
    arguments: &'a CommonArguments,
    options: &'a FailbackOptions,
    /// The arguments that repeat the run.
    repetition: &'a str,
    kafka: OnceCell<Kafka>,
    /// Kafka's address, if this run has given the mirror another one.
    new_address: OnceCell<String>,
    /// Names the users that Kafka lacks.
    users_reminder: RefCell<Option<String>>,
    /// The file for the records that only Kafka has.
    export_path: PathBuf,
    /// When the run began, as it appears in the names of files.
    time: String,
    /// The complete files with records that only the standby has.
    discard_files: RefCell<Vec<String>>,
    notes: Notes<'a>,
    progress: RefCell<progress::FailbackView>,
    phase: Cell<Phase>,
    route: Cell<ClientRoute>,
    /// This run's topics, if other topics are in use on Kafka.
    own_topics: OnceCell<Vec<String>>,
    continues_earlier_run: Cell<bool>,
    has_nothing_to_do: Cell<bool>,
    /// Instructions that belong below the final status, where the operator cannot overlook them.
    last_lines: RefCell<Vec<String>>,
}

impl Operator for Conversation<'_> {
    type Error = Halt;

    fn now(&self) -> TimestampMs {
        self.connection.machine.now()
    }

    async fn connect_to_source(&self) -> DialogResult<Admin> {
        self.progress.borrow_mut().hide_spinner();
        let admin = Box::pin(self.kafka()).await?.admin.clone();
        self.progress.borrow_mut().enter(self.phase.get());
        Ok(admin.with_notices(|text| progress::say(&format!("Kafka: {text}"))))
    }

    async fn confirm(&self, question: Question<'_>) -> DialogResult {
        self.progress.borrow_mut().hide_spinner();
        match question {
            Question::Backfill { scope, plan } => Box::pin(self.confirm_plan(scope, plan)).await,
            Question::Follow(plan) => Box::pin(self.confirm_follow(plan)).await,
            Question::Resume => self.confirm_resume().await,
            Question::Discard(discards) => self.confirm_discard(discards).await,
        }
    }

    async fn overrules(&self, question: &Blocker) -> bool {
        let text = format!("{} {}", question.text(Clusters::STANDBY), losses::question(question));
        self.dialog.is_interactive() && self.dialog.confirm(&text).await.is_ok()
    }

    fn open_sink(&self, cluster: BackfillCluster) -> Result<Box<dyn Sink>, SinkError> {
        match cluster {
            BackfillCluster::Source => ExportFile::create_or_confirm(&self.export_path),
            BackfillCluster::Standby => ExportFile::create(&self.discard_path()),
        }
    }

    fn wait_options(&self) -> WaitOptions<WaitStatus> {
        self.dialog.cancellable(with_progress("Copying", Duration::MAX))
    }

    fn show(&self, event: FailbackEvent<'_>) {
        if !matches!(event, FailbackEvent::BackfillProgress(_)) {
            self.progress.borrow_mut().hide_spinner();
        }
        match event {
            FailbackEvent::Found(scope) => self.show_scope(scope),
            FailbackEvent::Entered(phase) => self.show_phase(phase),
            FailbackEvent::NothingToDo => {
                self.has_nothing_to_do.set(true);
                self.continues_earlier_run.set(false);
                self.dialog.say(if self.options.is_restore {
                    "The standby has found nothing to restore."
                } else {
                    "No topic has failed over, so there is nothing to fail back."
                });
            }
            FailbackEvent::Previewed(preview) => json::set_preview(self.dialog, preview),
            FailbackEvent::Compared(found) => changes::show(self.dialog, found, self.options),
            FailbackEvent::DifferencesTaken(taken) => changes::show_taken(self.dialog, taken),
            FailbackEvent::NotHandedOver(own) => changes::show_unhanded(self.dialog, own),
            FailbackEvent::AddressChanged(address) => self.show_address(address),
            FailbackEvent::BackfillProgress(event) => self.progress.borrow_mut().show(event),
            FailbackEvent::Exported { records } => self.show_export(records),
            FailbackEvent::BacklogGrowing { last_pass, slowed_by_fillers } => {
                self.dialog.say_all(backlog_lines(last_pass, slowed_by_fillers, self.options));
            }
            FailbackEvent::GroupsMoved(report) => self.show_backfill(report),
            FailbackEvent::BackfillFailed(report) => json::set_result(self.dialog, report),
            FailbackEvent::TopicsRemain([]) => {}
            FailbackEvent::TopicsRemain(topics) => self.dialog.say(&format!(
                "These topics are not mirrored, and stay on the standby: {}.",
                some_of(topics)
            )),
            FailbackEvent::DiscardsSaved { records } => self.show_discards(records),
            FailbackEvent::SwapPostponed => self.dialog.say(
                "Records or offsets have changed meanwhile, so step 3 is repeated. Its new result \
                 replaces the one above.",
            ),
            FailbackEvent::StandbyInUse => self.dialog.say(
                "An application has used the standby meanwhile, so its work must go to Kafka.",
            ),
            FailbackEvent::Following => self.dialog.say("The standby follows Kafka again."),
            FailbackEvent::Swapped => self.dialog.say("4/4  The standby follows Kafka again."),
            FailbackEvent::Resumed(outcome) => self.show_resumed(outcome),
            FailbackEvent::CannotResumeYet(failure) => {
                self.dialog.say("This run goes on, but step 4 would fail now:");
                self.dialog.say(&self.ended_run().failure_text(*failure));
            }
            FailbackEvent::CaughtUp { offset_errors } => {
                self.dialog
                    .say_all(wording::wait::offset_warnings(offset_errors, Clusters::STANDBY));
            }
            FailbackEvent::ApplicationsMayStart => self.show_release(),
        }
    }
}

impl<'a> Conversation<'a> {
    pub fn new(
        dialog: &'a Dialog,
        connection: &'a StandbyConnection,
        arguments: &'a CommonArguments,
        options: &'a FailbackOptions,
        repetition: &'a str,
    ) -> Conversation<'a> {
        let time = utc(connection.machine.now().0).replace(':', "");
        let run = options.noun();
        Conversation {
            dialog,
            connection,
            arguments,
            options,
            repetition,
            kafka: OnceCell::new(),
            new_address: OnceCell::new(),
            users_reminder: RefCell::default(),
            export_path: arguments.export.clone().unwrap_or_else(|| {
                connection.machine.working_file(&format!("only-on-kafka-{time}.jsonl"))
            }),
            notes: Notes::new(
                dialog,
                connection.machine.working_file(&format!("{run}-{time}.txt")),
            ),
            time,
            discard_files: RefCell::default(),
            progress: RefCell::new(progress::FailbackView::new()),
            phase: Cell::new(Phase::Planning),
            route: Cell::new(ClientRoute::Direct),
            own_topics: OnceCell::new(),
            continues_earlier_run: Cell::new(false),
            has_nothing_to_do: Cell::new(false),
            last_lines: RefCell::default(),
        }
    }

    /// Says how the run has ended, and what to do next.
    pub async fn end(&self, result: Result<Ending, Error<Halt>>) -> DialogResult {
        let dialog = self.dialog;
        let phase = self.phase.get();
        self.progress.borrow_mut().hide_spinner();
        let ended = match result {
            Ok(ending) => Box::pin(self.show_ending(ending)).await,
            Err(Error::Blocked(blockers))
                if self.arguments.save_conflicts
                    && blockers.iter().any(|blocker| Conflict::of(blocker).is_some()) =>
            {
                Box::pin(self.save_conflicts(&blockers)).await
            }
            Err(error) => Err(self.ended_run().halt(error)),
        };
        if phase > Phase::Swapping && !self.options.is_restore {
            self.remind_of_exports();
        }
        dialog.say_all(self.last_lines.take());
        ended
    }

    async fn save_conflicts(&self, blockers: &[Blocker]) -> DialogResult {
        let StandbyConnection { admin, mirror, .. } = self.connection;
        for conflict in blockers.iter().filter_map(Conflict::of) {
            let (key, path) = match conflict {
                Conflict::NamesTaken(_) => ("exportFile", self.export_path.clone()),
                Conflict::ValuesOvertaken(_) => ("discardedFile", self.discard_path()),
            };
            let source = self.kafka().await?.admin.clone();
            let file = ExportFile::create(&path)?;
            let saving = Box::pin(conflict.save(admin, source, mirror, self.now(), file));
            let records = with_spinner("Saving the records", saving).await?;
            self.dialog.say(&export::saved_line(records, &path));
            self.dialog.set(key, path.display().to_string());
        }
        self.dialog.say("Their keys and values are in base64. Neither cluster was changed.");
        Ok(())
    }

    fn ended_run(&self) -> EndedRun<'_> {
        EndedRun {
            dialog: self.dialog,
            connection: self.connection,
            kafka: self.kafka.get(),
            options: self.options,
            phase: self.phase.get(),
            repetition: self.repetition.to_owned(),
            own_topics: self.own_topics.get(),
            discard_path: self.discard_path(),
        }
    }

    /// The next file for records that only the standby has.
    fn discard_path(&self) -> PathBuf {
        let number = match self.discard_files.borrow().len() {
            0 => String::new(),
            count => format!("-{}", count + 1),
        };
        let name = format!("only-on-standby-{}{number}.jsonl", self.time);
        self.connection.machine.working_file(&name)
    }

    /// Connects on the first call. A Kafka without security is reached at the mirror's addresses.
    async fn kafka(&self) -> anyhow::Result<&Kafka> {
        if let Some(kafka) = self.kafka.get() {
            return Ok(kafka);
        }
        let connection = self.connection;
        let advice = "Run this command again when Kafka is up. If Kafka has a new address, or \
            needs TLS or another login, pass its address or a client properties file to --from.";
        let endpoint = connection.kafka_endpoint(self.arguments.from.clone())?;
        let connected = Kafka::connect(connection, endpoint).await;
        let kafka = connected.map_err(|error| {
            let message = format!("{error:#}");
            let problem = FailbackFailure::CannotReachSource { error: None, message };
            self.dialog.set("errors", json!([problem]));
            self.dialog.set("blocked", false);
            anyhow!("{error:#}\n{advice}")
        })?;
        Ok(self.kafka.get_or_init(|| kafka))
    }

    async fn confirm_plan(&self, scope: &FailbackScope, plan: &FailbackPlan) -> DialogResult {
        let dialog = self.dialog;
        let kafka = self.kafka().await?;
        json::set_plan(dialog, plan, self.options);
        dialog.say_all(plan.rebinding.iter().flat_map(losses::rebinding_lines));
        if self.options.is_dry_run {
            dialog.say(&tables::topics(&plan.preview));
        }
        self.notes.show_planned(&plan.preview, self.options.is_dry_run);
        dialog.say_all(standby::wording::failback::plan::lines(
            scope,
            plan,
            self.options,
            &kafka.servers,
        ));
        dialog.set("newTopics", scope.new_topics.names());
        dialog.set("topicsOnlyOnKafka", plan.topics_only_at_source.clone());
        self.users_reminder.replace(plan.access.as_ref().and_then(losses::users_reminder));
        changes::show_planned(dialog, plan);
        self.show_reminders(plan);
        let action = if self.options.is_restore { "Restore these topics" } else { "Fail back" };
        dialog.confirm(&format!("{action} to Kafka at {}?", kafka.servers)).await
    }

    async fn confirm_follow(&self, plan: &FailbackPlan) -> DialogResult {
        let dialog = self.dialog;
        let kafka = self.kafka().await?;
        json::set_plan(dialog, plan, self.options);
        // The notes of the preview are about a copy, which will not take place.
        dialog.set("notes", json!([]));
        dialog.set("offsetMapping", json!([]));
        dialog.say(&format!(
            "{UNUSED} It only has to mirror Kafka again, so no record is exported or copied \
             to Kafka. Applications on Kafka can keep running."
        ));
        dialog.say_all(standby::wording::failback::plan::idle_consumers(&plan.preview));
        self.show_reminders(plan);
        dialog.confirm(&format!("Follow Kafka at {} again?", kafka.servers)).await
    }

    /// The last lines of a plan.
    fn show_reminders(&self, plan: &FailbackPlan) {
        let dialog = self.dialog;
        if !self.options.is_restore && self.connection.security.has_login() {
            dialog.say("If you have changed a password on the standby, change it on Kafka too.");
        }
        if self.options.is_dry_run {
            dialog
                .say_all(plan.questions.iter().map(|blocker| blocker_text(blocker, self.options)));
        }
    }

    async fn confirm_resume(&self) -> DialogResult {
        self.dialog.say(
            "An earlier run has begun this failback. Only the last step is left: to make the \
             standby mirror Kafka again.",
        );
        self.dialog.confirm("Start mirroring Kafka again?").await
    }

    async fn confirm_discard(&self, discards: &Discards) -> DialogResult {
        self.dialog.say_all(standby::wording::failback::discard_lines(discards));
        let question = format!(
            "These records will first be saved to {}. Discard them? Otherwise the command ends \
             here, and the standby keeps its logs.",
            self.discard_path().display()
        );
        self.dialog.confirm(&question).await
    }

    fn show_scope(&self, scope: &FailbackScope) {
        self.route.set(scope.route);
        self.continues_earlier_run.set(scope.has_begun);
        if scope.has_other_topics_at_source {
            self.own_topics.get_or_init(|| scope.returning_topics());
        }
        if !scope.abandoned_topics.is_empty() && self.options.goal == Goal::Mirroring {
            self.dialog.say(&format!(
                "This failback excludes these topics from the mirror for good: {}.",
                some_of(&scope.abandoned_topics)
            ));
        }
        if !scope.deleted_topics.is_empty() {
            self.dialog.say(&format!(
                "A failback leaves out these topics, which were deleted on Kafka and have not \
                 failed over: {}. `heliograph standby restore` can put them back afterwards.",
                some_of(&scope.deleted_topics)
            ));
        }
        if scope.postpones_port && scope.route == ClientRoute::Direct {
            self.dialog.say(
                "The bootstrap port leads to the standby until the last topics fail back. The \
                 applications of the selected topics must connect to Kafka directly.",
            );
        }
        if !scope.postponed_topics.is_empty() {
            self.dialog.say(&format!(
                "These topics and their applications stay on the standby until a later failback: \
                 {}. The rest of this output concerns only the selected topics.",
                some_of(&scope.postponed_topics)
            ));
        }
    }

    fn show_phase(&self, phase: Phase) {
        self.phase.set(phase);
        self.dialog.set("phase", json!(phase));
        if phase == Phase::Draining && self.options.is_restore {
            self.dialog.say("2/4  Kafka has the records. Keep their applications stopped.");
        } else if phase == Phase::Draining {
            self.dialog.say(
                "2/4  Kafka has nearly all records. Stop your applications on the standby now.",
            );
        }
        if self.arguments.json_phases {
            self.connection.machine.print(&format!("{}\n", json!(PhaseLine { phase })));
        }
        self.progress.borrow_mut().enter(phase);
    }

    /// The file of `--from` is never remembered, or `create` would store its login in the mirror.
    fn show_address(&self, address: &str) {
        self.new_address.get_or_init(|| address.to_owned());
        let Ok(Some(mut entry)) = self.connection.remembered() else { return };
        let from = entry.connection.from.clone();
        if from.file().is_none() {
            entry.connection.from = Endpoint::Servers(address.to_owned());
            if let Err(error) = entry.store() {
                self.dialog.say(&format!("Warning: later commands will need --from: {error:#}"));
            }
        } else if !from.client_settings().is_ok_and(|(servers, _)| servers == address) {
            let advice =
                format!("\nFor later commands, set bootstrap.servers={address} in {from}.");
            self.last_lines.borrow_mut().push(advice);
        }
    }

    fn show_export(&self, records: u64) {
        let path = self.export_path.display();
        if records > 0 {
            self.dialog.set("exportFile", path.to_string());
            self.dialog.say(&format!("1/4  Saved Kafka's own records to {path}."));
        } else if self.continues_earlier_run.get() {
            self.dialog.say("1/4  An earlier run has saved any records that only Kafka has.");
        } else {
            self.dialog.say("1/4  Kafka has no records that the standby lacks.");
        }
    }

    fn show_backfill(&self, report: &BackfillReport) {
        json::set_result(self.dialog, report);
        let step = if self.options.goal == Goal::Copied { "2/4" } else { "3/4" };
        let noun = if self.continues_earlier_run.get() { "more record" } else { "record" };
        self.dialog.say(&format!(
            "{step}  Copied {} to Kafka, and moved {}.",
            plural(report.records(), noun),
            plural(report.groups_moved(), "group")
        ));
        self.notes.show_result(report);
    }

    fn show_discards(&self, records: u64) {
        let path = self.discard_path();
        self.dialog.say(&export::saved_line(records, &path));
        let mut files = self.discard_files.borrow_mut();
        files.push(path.display().to_string());
        self.dialog.set("discardedFile", files[0].clone());
        self.dialog.set("laterDiscardedFiles", files[1..].to_vec());
    }

    fn show_resumed(&self, outcome: &TopicsOutcome) {
        let mirror = &self.connection.mirror;
        self.dialog.say_all(wording::notes::lines(&outcome.notes, Mode::Real, Clusters::STANDBY));
        self.dialog.say_all(wording::outcome::failure_lines(outcome, mirror, Clusters::STANDBY));
    }

    fn show_release(&self) {
        self.dialog.say_all(self.users_reminder.take());
        let kafka = self.new_address.get().map_or(self.connection.kafka_servers(), String::as_str);
        let instruction = start_applications(self.route.get(), &self.connection.servers, kafka);
        let mut last_lines = self.last_lines.borrow_mut();
        if self.has_nothing_to_do.get() {
            // An earlier run may have been killed before it could say so.
            let run = self.options.noun();
            last_lines.push(format!(
                "\nIf you have stopped applications for a {run}, that {run} is complete. \
                 {instruction}"
            ));
        } else {
            self.dialog.say(&instruction);
        }
    }

    async fn show_ending(&self, ending: Ending) -> DialogResult {
        let Conversation { dialog, connection, .. } = *self;
        let next = "To complete the failback, run this command again without --until.";
        match ending {
            Ending::Reached(Goal::Copied) => dialog.say(&format!(
                "The failback is not complete, so keep your applications on the standby. {next}"
            )),
            Ending::Reached(Goal::Mirroring) => {
                dialog.say("");
                // The mirror's source may have changed since the command began.
                let mirrors = connection.admin.list().await?;
                let listed = mirrors.into_iter().find(|row| row.mirror_name == connection.mirror);
                let connection = &StandbyConnection { listed, ..connection.clone() };
                StandbyStatus::check(connection, CHECK_TIMEOUT)
                    .await?
                    .show(dialog, StatusLength::OneScreen)?;
            }
            Ending::StillCatchingUp => dialog.say(&format!(
                "The standby keeps copying. To follow its progress, run:\n{}",
                connection.command("status --watch")
            )),
        }

        if self.options.is_dry_run { Err(Halt::DryRun) } else { Ok(()) }
    }

    /// The saved records are the one thing that is left for the operator to do.
    fn remind_of_exports(&self) {
        let advice = export_advice(self.route.get());
        if self.continues_earlier_run.get() {
            self.dialog.say(&format!(
                "An earlier run may have saved records to only-on-kafka-*.jsonl in its directory, \
                 or to the file of its --export. {advice}"
            ));
        } else if self.export_path.exists() {
            self.dialog.say(advice);
        }
    }
}
