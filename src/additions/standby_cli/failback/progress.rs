//! Shows the progress of a failback on standard error.

use std::time::{Duration, Instant};

use mirror::problem::{Clusters, escape};
use standby::backfill::{self, BackfillEvent, ProgressStep};
use standby::codes::{Blocker, FailbackDetail};
use standby::failback::phases::Phase;
use standby::wording::failback::{drain_advice, short_list};
use tools::layout::fit;
use tools::progress::{Spinner, StepProgress};
use tools::terminal_width;

/// Interval between lines of progress.
const LINE_PERIOD: Duration = Duration::from_secs(5);
/// A pass that takes less time than this shows no progress.
const SILENCE: Duration = Duration::from_secs(1);
/// Minimum interval between two lists of what the drain waits for.
const NOTICE_PERIOD: Duration = Duration::from_secs(5);

/// The display of a failback's progress.
pub struct FailbackView {
    spinner: Option<Spinner>,
    pass: Option<Pass>,
    /// The last list of what the drain waits for.
    waiting_for: Vec<String>,
    last_drain_notice: Instant,
    has_advised: bool,
}

/// A pass over the partitions.
struct Pass {
    label: &'static str,
    began: Instant,
    bar: Option<StepProgress>,
}

impl FailbackView {
    pub fn new() -> FailbackView {
        FailbackView {
            spinner: None,
            pass: None,
            waiting_for: Vec::new(),
            has_advised: false,
            last_drain_notice: Instant::now(),
        }
    }

    /// Shows a spinner for the phases that report no progress at first.
    pub fn enter(&mut self, phase: Phase) {
        self.last_drain_notice = Instant::now();
        let label = match phase {
            Phase::Planning => Some("Comparing the standby with Kafka"),
            Phase::Following => Some("Starting to mirror Kafka"),
            Phase::Resuming => Some("Restoring the mirror's settings"),
            Phase::Binding => Some("Waiting until Kafka has all topics, and no consumers"),
            Phase::Exporting | Phase::Staging => Some("Opening the topics"),
            Phase::Copying
            | Phase::Draining
            | Phase::MovingGroups
            | Phase::Swapping
            | Phase::CatchingUp
            | Phase::Done => None,
        };
        self.spinner = label.map(Spinner::start);
    }

    /// Makes room for text.
    pub fn hide_spinner(&mut self) {
        self.spinner = None;
    }

    pub fn show(&mut self, event: BackfillEvent<'_>) {
        match event {
            BackfillEvent::Began(step) => self.begin_step(step),
            BackfillEvent::Ended => self.end_step(),
            BackfillEvent::Progress(progress) => {
                let backfill::PassProgress { offsets_done, offsets_total, bytes } = progress;
                let megabytes = bytes / 1_000_000;
                let line = format!("{offsets_done} of {offsets_total} offsets, {megabytes} MB");
                self.show_progress(progress, &line);
            }
            BackfillEvent::Retrying { progress, partition, cause } => {
                let line = format!("retrying {partition}: {cause}");
                self.show_progress(progress, &escape(&line));
            }
            BackfillEvent::WaitingForTransaction { partition, waited: Duration::ZERO } => {
                self.hide_spinner();
                let topic = partition.topic.to_string();
                let open = Blocker::OpenTransaction { topic, partition: partition.partition.0 };
                say(&format!("{open} Waiting for its end or its timeout."));
            }
            BackfillEvent::WaitingForTransaction { partition, waited } => say(&format!(
                "Still waiting for a transaction in {partition}, after {} s. Kafka aborts the \
                 transaction when the producer's transaction.timeout.ms has passed. If the \
                 transaction stays open after that timeout, see `heliograph guide \
                 operate-a-standby`.",
                waited.as_secs()
            )),
            BackfillEvent::StagingBacklog {
                offsets_left,
                offsets_total,
                problem,
                transaction,
            } => {
                let offsets_done = offsets_total - offsets_left;
                let line = match (problem, transaction) {
                    (None, Some((id, offset))) => {
                        format!("waiting for a transaction on Kafka, at offset {offset} of {id}")
                    }
                    (Some(problem), _) => format!("retrying: {}", problem.text(Clusters::STANDBY)),
                    (None, None) if offsets_left == 0 => {
                        "waiting for the standby's replicas".to_owned()
                    }
                    (None, None) => {
                        format!("{offsets_done} of {offsets_total} offsets from Kafka")
                    }
                };
                let progress = backfill::PassProgress { offsets_done, offsets_total, bytes: 0 };
                self.show_progress(progress, &line);
            }
            BackfillEvent::ReplicasLeftOut(partitions) => say(&format!(
                "Warning: some of the standby's replicas lack the new copy of {}. The failback \
                 goes on without them, so those partitions will have fewer replicas in sync.",
                short_list(partitions)
            )),
            BackfillEvent::DrainWaiting(activities) => self.show_activities(activities),
        }
    }

    fn begin_step(&mut self, step: ProgressStep) {
        self.hide_spinner();
        let pass = |label| Pass { label, began: Instant::now(), bar: None };
        match step {
            ProgressStep::ReadingSource => self.spinner = Some(Spinner::start("Reading Kafka")),
            ProgressStep::Exporting => self.spinner = Some(Spinner::start("Exporting")),
            ProgressStep::AwaitingOffsets => {
                self.spinner = Some(Spinner::start("Waiting for transactions that hold offsets"));
            }
            ProgressStep::MovingGroups => self.spinner = Some(Spinner::start("Moving the groups")),
            ProgressStep::Staging => self.pass = Some(pass("copied back")),
            ProgressStep::Padding => self.pass = Some(pass("padded")),
            ProgressStep::Counting => self.pass = Some(pass("counted")),
            ProgressStep::Backfilling => self.pass = Some(pass("backfilled")),
        }
    }

    fn end_step(&mut self) {
        self.spinner = None;
        if let Some(Pass { bar: Some(bar), .. }) = self.pass.take() {
            bar.finish();
        }
    }

    fn show_progress(&mut self, progress: backfill::PassProgress, text: &str) {
        if let Some(pass) = &mut self.pass
            && pass.began.elapsed() >= SILENCE
        {
            let bar = pass.bar.get_or_insert_with(|| {
                StepProgress::new(pass.label, LINE_PERIOD, |line| eprint!("{line}"))
            });
            bar.show(progress.offsets_done, progress.offsets_total, text);
        }
    }

    fn show_activities(&mut self, activities: &[FailbackDetail]) {
        let texts: Vec<_> = activities.iter().map(FailbackDetail::to_string).collect();
        if texts != self.waiting_for && self.last_drain_notice.elapsed() >= NOTICE_PERIOD {
            say(&format!("Waiting for:\n- {}", texts.join("\n- ")));
            if let Some(advice) = drain_advice(activities).filter(|_| !self.has_advised) {
                say(advice);
                self.has_advised = true;
            }
            self.waiting_for = texts;
            self.last_drain_notice = Instant::now();
        }
    }
}

/// Prints a notice, wrapped to the terminal's width.
pub fn say(text: &str) {
    eprint!("{}", fit(text, terminal_width()));
}
