//! `standby failback`: takes the records and the groups back to Kafka, and makes the cluster its
//! standby again. Where an earlier run has ended is read from the cluster.

mod backlog;
mod changes;
mod leftovers;
mod new_topics;
mod push;

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;

use anyhow::anyhow;
use client::mirrors::admin::TopicPreview;
use client::mirrors::request::LocalRecordsPolicy;
use client::mirrors::start;
use client::standby::failback::{Choices, Failback};
use config::schema::split_list;
use protocol::error_code::ErrorCode;
use wording::remedy::{Command, Side};
use wording::text::some_of;
use wording::timestamp::utc;

use self::push::Push;
use super::connection::{self, Connection, Kafka};
use super::dialog::{self, Dialog, Halt, Step};
use super::endpoint::Endpoint;
use super::machine::Machine;
use super::paste::Paste;
use crate::mirrors::export;
use crate::mirrors::printout::Printout;
use crate::progress::with_spinner;

const HELP: &str = "\
Examples:
  heliograph standby failback
  heliograph standby failback --dry-run
  heliograph standby failback --from kafka.properties --on standby.properties

The command has four steps, and tells you when to stop and start applications:
  1. It saves the records that only Kafka has to a file in this directory.
  2. It copies the new records to Kafka, while your applications keep running.
  3. It makes the standby read-only, and copies the groups' offsets to Kafka.
  4. It makes the standby follow Kafka again.
The command deletes nothing on Kafka. If it is interrupted, run it again on any
machine: no record is copied twice. Topics that were created on the standby
since the failover are created on Kafka too. If you changed users, ACLs or
settings on the standby, the command lists them, but does not copy them.

Exit codes:
  0  the standby follows Kafka again; also a dry run
  1  it failed; it is safe to run the command again
  3  it was refused or not confirmed";

/// Go back to Kafka with all new records, and resume mirroring
#[derive(clap::Args)]
#[command(after_help = HELP)]
pub struct Arguments {
    /// Kafka: HOST:PORT, or a client properties file [default: as given to `create`]
    #[arg(long, value_name = "KAFKA", value_parser = Endpoint::parse)]
    from: Option<Endpoint>,
    /// Topics that stay on the standby, and are no longer mirrored; names, comma-separated
    #[arg(long, value_name = "LIST")]
    leave_behind: Option<String>,
    /// Also copy these new topics to Kafka, although they do not match the --topics option of
    /// `create`
    #[arg(long, value_name = "LIST")]
    take_along: Option<String>,
    #[command(flatten)]
    push: push::Options,
    #[command(flatten)]
    connection: connection::Options,
    #[command(flatten)]
    dialog: dialog::Options,
}

/// Runs the command.
pub async fn run(machine: Arc<dyn Machine>, arguments: &Arguments) -> ExitCode {
    Dialog::run(machine, arguments.dialog, async |dialog| fail_back(dialog, arguments).await).await
}

async fn fail_back(dialog: &Dialog, arguments: &Arguments) -> Step {
    let connection = &arguments.connection.connect(dialog.machine()).await?;
    let Connection { admin, mirror, .. } = connection;
    let choices = Choices {
        left_behind: split_list(arguments.leave_behind.as_deref().unwrap_or_default()),
        taken_along: split_list(arguments.take_along.as_deref().unwrap_or_default()),
    };
    let find = || Box::pin(Failback::find(admin, mirror, &choices));
    let failback = &find().await?;
    if failback.topics.literals.is_empty() {
        return Box::pin(show_nothing_to_do(dialog, connection, failback)).await;
    }
    let previews = Box::pin(preview_start(connection, failback)).await?;
    refuse_if_blocked(connection, &failback.unpushed_topics(&previews))?;
    let needs_push = failback.needs_push(admin, &previews).await?;
    let is_direct = !failback.forwards_writes && !failback.turns_port;
    let export_path = dated_file(connection, "only-on-kafka");
    let is_resumed = failback.has_begun;
    let mut state_advice = Vec::new();
    if needs_push {
        let export_path = export_path.clone();
        let push = Push { dialog, connection, failback, options: &arguments.push, export_path };
        let kafka = Box::pin(connect_to_kafka(connection, arguments)).await?;
        state_advice = Box::pin(push.run(&kafka)).await?;
        if is_direct {
            dialog.say(&start_applications(connection, failback));
        }
    } else {
        Box::pin(confirm_without_push(dialog, connection, failback, arguments)).await?;
    }
    // The new topics have joined the mirror meanwhile.
    let failback = &find().await?;
    if needs_push {
        dialog.say_all(new_topics::remaining_line(failback));
    }
    let previews = Box::pin(preview_start(connection, failback)).await?;
    if !needs_push && failback.needs_push(admin, &previews).await? {
        let text = "Applications have just used the standby. Run the command again, so that any \
            new records and group offsets are copied to Kafka.";
        return Err(Halt::Refused(text.to_owned()));
    }
    let started = Box::pin(follow_kafka(dialog, connection, failback, &previews)).await?;
    let step = if needs_push { "4/4  " } else { "" };
    dialog.say(&format!("{step}The standby follows Kafka again."));
    if failback.forwards_writes {
        // These applications read from the standby, which must first copy their records again.
        dialog.say("Wait until the standby has caught up, and then start your applications.");
    } else if !(needs_push && is_direct) {
        dialog.say(&start_applications(connection, failback));
    }
    let finished = Box::pin(super::create::finish(dialog, connection, &started)).await;
    remind_of_exports(dialog, failback, &export_path, is_resumed);
    finished?;
    if failback.forwards_writes {
        dialog.say(&format!("\n{}", start_applications(connection, failback)));
        dialog.say_all(state_advice);
    }
    Ok(())
}

/// The saved records are the one thing that is left for the operator to do.
fn remind_of_exports(dialog: &Dialog, failback: &Failback, path: &Path, is_resumed: bool) {
    let earlier = "any only-on-kafka-*.jsonl that an earlier run has left in its directory";
    let files = match (path.exists(), is_resumed) {
        (true, true) => format!("{}, and {earlier}", path.display()),
        (true, false) => path.display().to_string(),
        (false, true) => earlier.to_owned(),
        (false, false) => return,
    };
    let advice = if failback.forwards_writes {
        "The saved records reached Kafka but not the standby. Producers that were connected to \
         the standby with acks=all have already resent their records, or have reported an error. \
         To avoid duplicates, resend a record only if its producer wrote directly to Kafka or \
         did not use acks=all."
    } else {
        "The saved records reached Kafka but not the standby, so your consumers may never have \
         processed them. Resend to Kafka any that you still need."
    };
    dialog.say(&format!(
        "\nLook through {files}. {advice} The records' keys and values are in base64."
    ));
}

async fn show_nothing_to_do(
    dialog: &Dialog,
    connection: &Connection,
    failback: &Failback,
) -> Step {
    refuse_if_blocked(connection, &failback.blocked_topics)?;
    dialog.say("No topic has failed over, so there is nothing to fail back.");
    Box::pin(super::create::finish(dialog, connection, &[])).await?;
    // An earlier run may have been killed before it could say so.
    let instruction = start_applications(connection, failback);
    dialog.say(&format!(
        "\nIf you have stopped applications for a failback, that failback is complete. \
         {instruction}"
    ));
    Ok(())
}

/// A Kafka without security can be reached at the mirror's addresses.
async fn connect_to_kafka(
    connection: &Connection,
    arguments: &Arguments,
) -> anyhow::Result<Kafka> {
    if let Some(endpoint) = connection.given_or_remembered_kafka(arguments.from.clone())? {
        return Kafka::connect(connection, endpoint).await;
    }
    let servers = Endpoint::Servers(connection.kafka_servers().to_owned());
    let advice = "If Kafka needs TLS or a login, pass a client properties file to --from.";
    Kafka::connect(connection, servers).await.map_err(|error| anyhow!("{error:#}\n{advice}"))
}

/// Asks whether to take the last step, which is all that is left to do.
async fn confirm_without_push(
    dialog: &Dialog,
    connection: &Connection,
    failback: &Failback,
    arguments: &Arguments,
) -> Step {
    dialog.say_all(new_topics::remaining_line(failback));
    if failback.is_pushed {
        dialog.say(
            "An earlier run has begun this failback. Only the last step is left: to make the \
             standby mirror Kafka again.",
        );
    } else {
        match Box::pin(connect_to_kafka(connection, arguments)).await {
            Ok(kafka) => changes::show(dialog, connection, &kafka, &failback.stopped_topics).await,
            Err(error) => {
                dialog.say(&format!("Users, ACLs and settings were not compared. {error:#}"))
            }
        }
        dialog.say(
            "Nothing was written to the mirrored topics since the failover, so no records need to \
             be copied to Kafka. Stop the applications that use the standby.",
        );
    }
    dialog.confirm("Make the standby read-only, and start mirroring Kafka again?").await
}

/// Lets the operator decide about running topics that have records which Kafka lacks.
fn refuse_if_blocked(connection: &Connection, topics: &[String]) -> Step {
    if topics.is_empty() {
        return Ok(());
    }
    let command = Command::new(Side::Standby, "kafka-mirrors --start --discard-local-records")
        .with("--export", &dated_file(connection, "only-on-standby").display().to_string())
        .with("--mirror", &connection.mirror)
        .with("--topics", &topics.join(","));
    let commands = Paste { connection, is_kafka_secured: false }.lines(&[command]).join("\n");
    Err(Halt::Refused(format!(
        "These topics do not follow Kafka, because they have records that Kafka lacks: {}. To \
         take those records to Kafka, fail over again, and then repeat the failback:\n{}\nOr save \
         the records to a file, and discard them.\n{commands}",
        some_of(topics),
        connection.command("failover --force")
    )))
}

fn start_applications(connection: &Connection, failback: &Failback) -> String {
    if failback.forwards_transactions {
        format!("Start your applications on the standby, at {}.", connection.servers)
    } else if failback.forwards_writes {
        format!(
            "Start your applications on the standby, at {}. Applications that use transactions \
             must connect directly to Kafka instead.",
            connection.servers
        )
    } else if failback.turns_port {
        "Start your applications. Clients that connect to the standby's bootstrap port are sent \
         to Kafka again."
            .to_owned()
    } else {
        format!("Start your applications on Kafka, at {}.", connection.kafka_servers())
    }
}

/// A new file in the working directory.
fn dated_file(connection: &Connection, stem: &str) -> PathBuf {
    let time = utc(connection.machine.now().0).replace(':', "");
    connection.machine.working_file(&format!("{stem}-{time}.jsonl"))
}

/// Fails if the last step would, so that no application is stopped in vain.
async fn preview_start(connection: &Connection, failback: &Failback) -> Step<Vec<TopicPreview>> {
    let request = failback.start_request();
    let previewing = connection.admin.preview_start(&request);
    let previews = with_spinner("Comparing the standby with Kafka", previewing).await;
    if let Err(error) = &previews
        && error.refusal_code() == Some(ErrorCode::BrokerNotAvailable.code())
    {
        return Err(Halt::failed(&[format!(
            "The standby cannot reach Kafka at {}. Run this command again when Kafka is up.",
            connection.kafka_servers()
        )]));
    }
    let cannot_follow = "The standby cannot copy from Kafka yet.";
    let previews = previews
        .map_err(|error| anyhow::Error::new(error).context(cannot_follow.trim_end_matches('.')))?;
    let blocking = previews.iter().filter(|preview| {
        start::is_incomparable(preview)
            || failback.topics.literals.contains(&preview.outcome.topic)
    });
    // The push-back adds the topics and the partitions that Kafka lacks.
    let blocking = blocking.filter(|preview| !failback.has_new_partitions(&preview.outcome.topic));
    let blocking =
        blocking.filter(|preview| preview.outcome.code != ErrorCode::InvalidPartitions.code());
    let mut lines = Vec::from_iter(blocking.filter_map(|preview| preview.outcome.failure_line()));
    if lines.is_empty() {
        return Ok(previews);
    }
    lines.insert(0, cannot_follow.to_owned());
    lines.push(
        "If Kafka is still starting, try again. To fail back without a topic, name it in \
         --leave-behind. The records written to that topic on the standby then stay there, and \
         are not copied to Kafka."
            .to_owned(),
    );
    Err(Halt::failed(&lines))
}

/// Starts the topics again, and returns their names. Records that Kafka does not have are saved to
/// a file before they are discarded.
async fn follow_kafka(
    dialog: &Dialog,
    connection: &Connection,
    failback: &Failback,
    previews: &[TopicPreview],
) -> Step<Vec<String>> {
    let Connection { admin, mirror, .. } = connection;
    let request = failback.start_request();
    let printout = if previews.iter().any(start::needs_consent) {
        let path = dated_file(connection, "only-on-standby");
        dialog.say("To follow Kafka again, the standby must discard some records:");
        let reasons = previews.iter().filter_map(wording::start::in_the_way);
        dialog.say_all(reasons.map(|reason| format!("- {reason}")));
        let question = format!(
            "The records that Kafka lacks will first be saved to {}. Discard the records \
                 listed above?",
            path.display()
        );
        dialog.confirm(&question).await?;
        let interrupt = connection.machine.listen_for_interrupt()?;
        let printout = Box::pin(export::start(admin, &request, &path, interrupt)).await?;
        dialog.set("discardedFile", path.display().to_string());
        dialog.say_all(printout.output.lines().take(1).map(str::to_owned));
        let rest = Box::pin(Failback::find(admin, mirror, &Choices::default())).await?;
        refuse_if_blocked(connection, &rest.blocked_topics)?;
        if !rest.topics.literals.is_empty() && !printout.failures.is_empty() {
            return Err(Halt::failed(&printout.failures));
        }
        printout
    } else {
        let outcome = start::run(admin, &request, LocalRecordsPolicy::Keep).await?;
        Printout::new(mirror, outcome)
    };
    dialog.say_all(printout.notes);
    if failback.topics.literals.iter().any(|topic| !printout.started.contains(topic)) {
        return Err(Halt::failed(&printout.failures));
    }
    // These concern topics that are new on Kafka, and the status names them again.
    dialog.say_all(printout.failures);
    if !failback.ensure_port_is_turned(admin).await? {
        let text = "The standby follows Kafka again. Clients that connect to its bootstrap port \
            are still sent to the standby. To send them to Kafka, run kafka-mirrors --start with \
            --redirect-clients.";
        return Err(Halt::failed(&[text.to_owned()]));
    }
    Ok(printout.started)
}
