//! `standby switchover`: moves the applications to the standby on purpose, and loses nothing.

use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use mirror::problem::Clusters;
use operations::note::Mode;
use operations::notice::Notice;
use operations::outcome::OperationError;
use operations::request::{Deletions, TopicRequest};
use operations::stop;
use operations::stop::drain::DrainProgress;
use standby::codes::StandbyNotice;
use standby::failover::allows_switchover;
use standby::settings::StoredSettings;
use standby::wording::direct_clients::{CANCEL_TO_EXCLUDE, EXCLUDE_TOOLS, exclusions};
use standby::wording::switchover::{ABANDONED, FORWARDING, STOP_APPLICATIONS};
use tools::layout::paragraph;
use tools::terminal_width;
use tools::waiting::{interruptible, with_progress};

use super::connection::{self, StandbyConnection};
use super::dialog::{self, Dialog, DialogResult, Halt};
use super::failover;
use super::machine::Machine;
use super::paste::Paste;
use super::status::{CHECK_TIMEOUT, StandbyStatus, StatusLength};

const HELP: &str = "\
Examples:
  heliograph standby switchover
  heliograph standby switchover --timeout 30m

The command waits until Kafka is no longer used and everything is copied. Stop
all your applications yourself: it cannot detect an idle producer, or a consumer
that does not join a group, such as a Flink job.

See `heliograph guide standby`.

Exit codes:
  0  the topics are writable on the standby; also a dry run
  1  it failed, timed out or was interrupted; it is safe to run it again
  3  it was refused or not confirmed, and nothing was changed";

/// Kafka is up: move to the standby on purpose, and lose nothing
#[derive(clap::Args)]
#[command(after_help = HELP)]
pub struct Arguments {
    /// Give up after this long, and leave Kafka in charge
    #[arg(long, value_name = "DURATION", default_value = "10m")]
    #[arg(value_parser = humantime::parse_duration)]
    timeout: Duration,
    /// Move even though the standby is NOT READY
    #[arg(long)]
    force: bool,
    /// apply or keep: whether Kafka's deletions of groups, and its delayed settings, take effect.
    /// Only keep and apply,keep accept differences that no switchover can end [default: refuse if
    /// the clusters differ]
    #[arg(long, value_name = "CHOICE")]
    deletions: Option<Deletions>,
    #[command(flatten)]
    connection: connection::StandbyOptions,
    #[command(flatten)]
    dialog: dialog::DialogOptions,
}

/// Runs the command.
pub async fn run(machine: Arc<dyn Machine>, arguments: &Arguments) -> ExitCode {
    Dialog::run(machine, arguments.dialog, async |dialog| switch_over(dialog, arguments).await)
        .await
}

async fn switch_over(dialog: &Dialog, arguments: &Arguments) -> DialogResult {
    let connection = &arguments.connection.connect(dialog.machine()).await?;
    let standby = failover::describe(dialog, connection).await?;
    if standby.has_stopped() {
        let stopped = Box::pin(failover::continue_stop(dialog, connection, &standby)).await?;
        let verifying = standby::switchover::verify(&connection.admin, &standby, stopped);
        let stopped = Box::pin(verifying).await?;
        return Box::pin(failover::conclude(dialog, connection, &standby, &stopped)).await;
    }
    Box::pin(refuse_unless_ready(dialog, connection, arguments.force)).await?;
    let request = TopicRequest { deletions: arguments.deletions, ..standby.stop_request() };
    Box::pin(show_deletions(dialog, connection, &request)).await?;
    dialog.say(&standby::wording::switchover::plan(arguments.timeout, Clusters::STANDBY));
    dialog
        .confirm(&standby::wording::failover::question(
            &standby,
            &connection.servers,
            Clusters::STANDBY,
        ))
        .await?;
    let draining = dialog.cancellable(interruptible(arguments.timeout, show_drain));
    let stopping = dialog.cancellable(with_progress("Stopping", Duration::MAX));
    let stop = stop::after_drain(&connection.admin, &request, None, draining, stopping);
    let stopped = Box::pin(failover::unless_blocked(dialog, connection, stop)).await?;
    if stopped.needs_choice() {
        let failures = wording::outcome::failures(&stopped.outcome.failures, &connection.mirror);
        return Err(Halt::Refused(dialog.record_errors(failures)));
    }
    if stopped.is_drain_abandoned() {
        let failures = wording::outcome::failures(&stopped.outcome.failures, &connection.mirror);
        let mut lines = vec![dialog.record_errors(failures)];
        lines.extend(exclusion_lines(connection, &stopped.outcome.failures).await);
        lines.push(format!(
            "{} To move without waiting, and lose what was not copied, run:\n{}",
            Clusters::STANDBY.fill(ABANDONED),
            connection.command("failover --force")
        ));
        return Err(Halt::failed(&lines));
    }
    for notice in wording::notes::notices(&stopped.outcome.notes, Mode::Real) {
        if matches!(notice, Notice::DeletionsApplied { .. } | Notice::DelayedRecordsDeleted { .. })
        {
            dialog.say(&notice.text(Clusters::STANDBY));
        }
    }
    Box::pin(failover::conclude(dialog, connection, &standby, &stopped)).await
}

/// Shows what a choice of `--deletions` covers, and refuses if the drain would.
async fn show_deletions(
    dialog: &Dialog,
    connection: &StandbyConnection,
    request: &TopicRequest<'_>,
) -> DialogResult {
    let found = stop::deletions::preview(&connection.admin, request).await;
    if found.is_empty() {
        return Ok(());
    }
    if stop::deletions::is_refused(&found, request.deletions) {
        return Err(Halt::Refused(dialog.record_errors([wording::drain::question(&found)])));
    }
    let deletions = wording::drain::deletions(&found);
    dialog.say(&Notice::DrainWouldAsk { deletions }.text(Clusters::STANDBY));
    Ok(())
}

/// Says how to exclude the topics and groups whose clients have not left Kafka.
async fn exclusion_lines(
    connection: &StandbyConnection,
    failures: &[OperationError],
) -> Vec<String> {
    let StandbyConnection { admin, mirror, .. } = connection;
    let [OperationError::DrainAbandoned { waiting_for, .. }] = failures else { return Vec::new() };
    let reading = tokio::time::timeout(CHECK_TIMEOUT, StoredSettings::of(admin, mirror));
    let Ok(Ok(settings)) = reading.await else { return Vec::new() };
    let commands = exclusions(mirror, &settings, waiting_for);
    let heading = (!commands.is_empty()).then(|| EXCLUDE_TOOLS.to_owned());
    let paste = Paste { connection, is_kafka_secured: false };
    heading.into_iter().chain(paste.lines(&commands)).collect()
}

async fn refuse_unless_ready(
    dialog: &Dialog,
    connection: &StandbyConnection,
    is_forced: bool,
) -> DialogResult {
    let status = StandbyStatus::check(connection, CHECK_TIMEOUT).await?;
    if allows_switchover(status.verdict(), is_forced) {
        return Ok(());
    }
    status.show(dialog, StatusLength::OneScreen)?;
    let refusal = if status.verdict().is_source_failure() {
        StandbyNotice::SwitchoverNeedsKafka
    } else {
        StandbyNotice::StandbyNotReady { failback: status.verdict().is_stopped() }
    };
    Err(Halt::Refused(format!("\n{}", dialog.record_errors([refusal]))))
}

fn show_drain(progress: DrainProgress) {
    let lines = match progress {
        DrainProgress::Began => vec![
            format!("{}, or cancel with Ctrl-C.", Clusters::STANDBY.fill(STOP_APPLICATIONS)),
            CANCEL_TO_EXCLUDE.to_owned(),
        ],
        DrainProgress::Forwards => vec![Clusters::STANDBY.fill(FORWARDING)],
        DrainProgress::WaitingFor(active) => wording::line::texts(
            &standby::wording::switchover::waiting_for(&active, Clusters::STANDBY),
        ),
    };
    for line in lines {
        eprint!("{}", paragraph(&line, terminal_width()));
    }
}
