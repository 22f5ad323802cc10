//! `standby failover`: makes the standby writable while Kafka is down.

use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use client::wait::Wait;
use mirror::problem::Clusters;
use operations::admin::MirrorAdmin;
use operations::check::{Finding, Subject, Verdict};
use operations::stop::{self, Stopped};
use standby::codes::StandbyNotice;
use standby::failover::{Assessment, Standby};
use standby::wording::failover::{REQUESTED_EARLIER, question};
use standby::wording::remedy::{MirrorSide, RemedyCommand};
use tokio::time::{sleep, timeout};
use tools::progress::with_spinner;
use tools::waiting::with_progress;
use wording::importance::Verbosity;

use super::connection::{self, StandbyConnection};
use super::dialog::{self, Dialog, DialogResult, Halt};
use super::machine::Machine;
use super::paste::Paste;
use super::report;
use super::status::StandbyStatus;

/// Time limit for the stored result of the last check, which is only advice.
const ADVICE_TIMEOUT: Duration = Duration::from_secs(2);

/// How long a stop waits for a missing transaction coordinator, which may be restarting.
const COORDINATOR_TIMEOUT: Duration = Duration::from_secs(10);
const COORDINATOR_POLL_PAUSE: Duration = Duration::from_secs(2);

const QUORUM_POLL_PAUSE: Duration = Duration::from_secs(5);

const HELP: &str = "\
Examples:
  heliograph standby failover
  heliograph standby failover --on admin.properties --dry-run

The command shows what the standby is missing, and asks for confirmation. It
works even if the status is NOT READY. Afterwards, keep applications away from
Kafka until `heliograph standby failback` tells you to move them.

See `heliograph guide kafka-is-down`.

Exit codes:
  0  the topics are writable on the standby; also a dry run
  1  it failed; it is safe to run the command again
  3  it was refused or not confirmed, and nothing was changed";

/// Kafka is down: make the standby writable now
#[derive(clap::Args)]
#[command(after_help = HELP)]
pub struct Arguments {
    /// Fail over even though Kafka still works. `switchover` would lose nothing
    #[arg(long)]
    force: bool,
    /// Also print where groups resume, and the whole report
    #[arg(long)]
    verbose: bool,
    #[command(flatten)]
    connection: connection::StandbyOptions,
    #[command(flatten)]
    dialog: dialog::DialogOptions,
}

/// Runs the command.
pub async fn run(machine: Arc<dyn Machine>, arguments: &Arguments) -> ExitCode {
    Dialog::run(machine, arguments.dialog, async |dialog| fail_over(dialog, arguments).await).await
}

async fn fail_over(dialog: &Dialog, arguments: &Arguments) -> DialogResult {
    let connection = &arguments.connection.connect(dialog.machine()).await?;
    let standby = describe(dialog, connection).await?;
    let stopped = if standby.has_stopped() {
        Box::pin(continue_stop(dialog, connection, &standby)).await?
    } else {
        Box::pin(ask_and_stop(dialog, connection, &standby, arguments)).await?
    };
    let conclusion = Box::pin(conclude(dialog, connection, &standby, &stopped)).await;
    if arguments.verbose && stopped.report.is_some() {
        dialog.say(&format!("\n{}", report::text(&stopped)));
    }
    conclusion
}

async fn ask_and_stop(
    dialog: &Dialog,
    connection: &StandbyConnection,
    standby: &Standby,
    arguments: &Arguments,
) -> DialogResult<Stopped> {
    let assessing = standby.assess(&connection.admin, arguments.force);
    let assessing = async { tokio::join!(assessing, Box::pin(lacks_coordinator(connection))) };
    let (assessment, is_blocked) =
        with_spinner("Trying to reach Kafka", Box::pin(assessing)).await;
    if !assessment.allows_failover(arguments.force) {
        return Err(Halt::Refused(refusal(dialog, connection, standby)));
    }
    let verbosity = if arguments.verbose { Verbosity::Verbose } else { Verbosity::Normal };
    show_assessment(dialog, standby, &assessment, verbosity);
    if is_blocked {
        show_problems(dialog, connection, Finding::is_missing_coordinator).await;
    }
    dialog.confirm(&question(standby, &connection.servers, Clusters::STANDBY)).await?;
    Box::pin(stop_all(dialog, connection, standby)).await
}

/// Describes a standby that has topics, and a quorum to stop them.
pub(super) async fn describe(
    dialog: &Dialog,
    connection: &StandbyConnection,
) -> DialogResult<Standby> {
    let standby = Standby::describe(&connection.admin, &connection.mirror).await?;
    if standby.rows.is_empty() {
        let create = connection.command("create");
        let error = dialog.record_errors([StandbyNotice::StandbyEmpty]);
        return Err(Halt::failed(&[format!("{error} Run:"), create]));
    }
    match standby.lost_quorum() {
        Some(error) if standby.changed_by_stop().next().is_some() => {
            Err(Halt::failed(&[dialog.record_errors([error])]))
        }
        Some(_) | None => Ok(standby),
    }
}

fn refusal(dialog: &Dialog, connection: &StandbyConnection, standby: &Standby) -> String {
    let is_failing_back = standby.rows.iter().any(|row| row.is_failing_back());
    let (advice, command) = if is_failing_back {
        ("A failback has begun. To finish it, run:", "failback")
    } else {
        ("For a planned move, which loses nothing, run:", "switchover")
    };
    let refusal = dialog.record_errors([StandbyNotice::KafkaStillWorks]);
    format!(
        "{refusal} Nothing was changed.\n{advice}\n{}\nTo fail over all the same, add --force.",
        connection.command(command)
    )
}

fn show_assessment(
    dialog: &Dialog,
    standby: &Standby,
    assessment: &Assessment,
    verbosity: Verbosity,
) {
    dialog.set("workingPartitions", assessment.working.len());
    if let Some(report) = assessment.report() {
        dialog.set("report", report.json());
    }
    dialog.say(&standby::wording::failover::headline(assessment, Clusters::STANDBY));
    dialog.say_all(standby::wording::failover::forecast(
        standby,
        assessment,
        verbosity,
        Clusters::STANDBY,
    ));
}

/// Finishes a stop that an earlier run has requested.
pub(super) async fn continue_stop(
    dialog: &Dialog,
    connection: &StandbyConnection,
    standby: &Standby,
) -> DialogResult<Stopped> {
    dialog.say(REQUESTED_EARLIER);
    let is_stopped = standby.changed_by_stop().next().is_none();
    if is_stopped && !standby.port_leads_to_source() {
        let report = stop::standby::review(&connection.admin, &connection.mirror).await?;
        return Ok(Stopped { report: Some(report), ..Stopped::default() });
    }
    let question = if is_stopped {
        "Clients that connect to the standby's bootstrap port are still sent to Kafka. Send \
             them to the standby instead?"
    } else {
        "Wait for the failover to finish?"
    };
    dialog.confirm(question).await?;
    Box::pin(stop_all(dialog, connection, standby)).await
}

async fn stop_all(
    dialog: &Dialog,
    connection: &StandbyConnection,
    standby: &Standby,
) -> DialogResult<Stopped> {
    let options = dialog.cancellable(with_progress("Stopping", Duration::MAX));
    let request = standby.stop_request();
    unless_blocked(dialog, connection, stop::run(&connection.admin, &request, options)).await
}

/// Waits for a stop, but fails with the remedy if a transaction coordinator or the quorum stays
/// away.
pub(super) async fn unless_blocked(
    dialog: &Dialog,
    connection: &StandbyConnection,
    stop: impl Future<Output = client::Result<Stopped>>,
) -> DialogResult<Stopped> {
    let blocked = async {
        let mut wait = Wait::new(COORDINATOR_TIMEOUT, COORDINATOR_POLL_PAUSE);
        while wait.pause().await {
            if !lacks_coordinator(connection).await {
                wait = Wait::new(COORDINATOR_TIMEOUT, COORDINATOR_POLL_PAUSE);
            }
        }
    };
    tokio::select! {
        biased;
        stopped = Box::pin(stop) => return Ok(stopped?),
        error = Box::pin(wait_for_lost_quorum(connection)) => {
            return Err(Halt::failed(&[dialog.record_errors([error])]));
        }
        () = Box::pin(blocked) => {}
    }
    show_problems(dialog, connection, Finding::is_missing_coordinator).await;
    Err(Halt::failed(&[dialog.record_errors([StandbyNotice::FailoverAwaitsCoordinator])]))
}

/// Returns once two descriptions in a row have found no quorum. Nodes may only be restarting.
async fn wait_for_lost_quorum(connection: &StandbyConnection) -> StandbyNotice {
    // On the stop's connection, a request would wait behind the stop.
    let admin = MirrorAdmin::new(connection.admin.client().with_own_connections());
    let mut was_lost = false;
    loop {
        sleep(QUORUM_POLL_PAUSE).await;
        let standby = Standby::describe(&admin, &connection.mirror).await;
        match standby.ok().and_then(|standby| standby.lost_quorum()) {
            Some(error) if was_lost => return error,
            error => was_lost = error.is_some(),
        }
    }
}

async fn lacks_coordinator(connection: &StandbyConnection) -> bool {
    let checking = connection.admin.check(&connection.mirror, Duration::ZERO);
    let Ok(Ok(readiness)) = timeout(ADVICE_TIMEOUT, checking).await else { return false };
    readiness.findings.iter().any(Finding::is_missing_coordinator)
}

/// Shows some problems of the last check, with their commands.
async fn show_problems(
    dialog: &Dialog,
    connection: &StandbyConnection,
    is_shown: fn(&Finding) -> bool,
) {
    let checking = StandbyStatus::check(connection, Duration::ZERO);
    if let Ok(Ok(status)) = timeout(ADVICE_TIMEOUT, Box::pin(checking)).await {
        status.show_problems(dialog, status.problems().filter(|problem| is_shown(problem)));
    }
}

/// Saves the report of a stop, and says what to do next.
pub(super) async fn conclude(
    dialog: &Dialog,
    connection: &StandbyConnection,
    standby: &Standby,
    stopped: &Stopped,
) -> DialogResult {
    let failures = wording::outcome::failures(&stopped.outcome.failures, &connection.mirror);
    let errors = dialog.record_errors(failures.clone());
    let Some(report) = &stopped.report else { return Err(Halt::failed(&[errors])) };
    report::save(dialog, connection, stopped);
    if !failures.is_empty() {
        let advice =
            format!("To see where the standby stands, run:\n{}", connection.command("status"));
        return Err(Halt::failed(&[errors, advice]));
    }
    dialog.set("verdict", Verdict::FailedOver.name());
    let next_step = standby::wording::failover::next_step(
        standby,
        report,
        &connection.servers,
        Clusters::STANDBY,
    );
    let overview = wording::report::overview(report, Clusters::STANDBY);
    dialog.say(&format!("\nFAILED OVER. {overview}\n{next_step}"));
    dialog.say_all(standby::wording::failover::precautions(standby, report, Clusters::STANDBY));
    show_deleted_topics(dialog, connection, standby);
    // The other problems would be fixed on Kafka, or by copying more.
    let is_local = |problem: &Finding| matches!(problem.subject, Subject::Logins | Subject::Disks);
    show_problems(dialog, connection, is_local).await;
    dialog.say(&format!(
        "\nTo see the report, run:\n{}\nTo return to Kafka once it works, run:\n{}",
        connection.command("status --report"),
        connection.command("failback")
    ));
    Ok(())
}

fn show_deleted_topics(dialog: &Dialog, connection: &StandbyConnection, standby: &Standby) {
    let Some(first) = standby.deleted_topics.first() else { return };
    dialog.set("readOnlyTopics", standby.deleted_topics.iter().cloned().collect::<Vec<_>>());
    dialog.say_all(standby::wording::failover::deleted_topics(standby, Clusters::STANDBY));
    let stop = RemedyCommand::new(MirrorSide::Standby, "kafka-mirrors --stop")
        .with("--mirror", &connection.mirror)
        .with("--topics", first);
    dialog.say("If applications must write to such a topic, name it in this command:");
    dialog.say(&Paste { connection, is_kafka_secured: false }.line(&stop));
}
