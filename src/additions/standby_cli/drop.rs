//! `standby drop`: gives up topics or records that Kafka has lost.

use std::process::ExitCode;
use std::sync::Arc;

use clap::builder::NonEmptyStringValueParser;
use client::text::plural;
use operations::count::Count;
use operations::request::TopicSelector;
use standby::codes::StandbyNotice;
use standby::drop::DropPlan;
use tools::progress::with_spinner;

use super::connection::{self, StandbyConnection};
use super::dialog::{self, Dialog, DialogResult, Halt};
use super::machine::Machine;

const HELP: &str = "\
Examples:
  heliograph standby drop --topics old-orders
  heliograph standby drop --topics 'test-.*' --dry-run

This deletes the copy of a topic that was deleted on Kafka, or the newest
records that Kafka has lost, and then follows Kafka again. Kafka is not changed.
To put the data back on Kafka instead, run `heliograph standby restore`.

See `heliograph guide restore`.

Exit codes:
  0  it is done; also a dry run
  1  it failed; it is safe to run the command again
  3  it was refused or not confirmed, and nothing was changed";

/// Delete the standby's copy of what Kafka has deleted or lost
#[derive(clap::Args)]
#[command(after_help = HELP)]
pub struct Arguments {
    /// Names or regular expressions, separated by commas
    #[arg(long, value_name = "LIST", value_parser = NonEmptyStringValueParser::new())]
    topics: String,
    #[command(flatten)]
    connection: connection::StandbyOptions,
    #[command(flatten)]
    dialog: dialog::DialogOptions,
}

/// Runs the command.
pub async fn run(machine: Arc<dyn Machine>, arguments: &Arguments) -> ExitCode {
    Dialog::run(machine, arguments.dialog, async |dialog| drop_lost(dialog, arguments).await).await
}

async fn drop_lost(dialog: &Dialog, arguments: &Arguments) -> DialogResult {
    let connection = arguments.connection.connect(dialog.machine()).await?;
    let StandbyConnection { admin, mirror, servers, .. } = &connection;
    let topics = TopicSelector::parse(&arguments.topics);
    let plan = with_spinner("Checking", Box::pin(DropPlan::read(admin, mirror, &topics))).await?;
    let see_status = format!("To see the status, run:\n{}", connection.command("status"));
    let refuse = |reason: StandbyNotice| {
        Halt::Refused(format!("{} {see_status}", dialog.record_errors([reason])))
    };
    if let Some(reason) = refusal(&plan) {
        return Err(refuse(reason));
    }
    show(dialog, &plan);
    dialog.confirm(&format!("Delete this data for good from the standby at {servers}?")).await?;
    if dialog.is_interactive()
        && !with_spinner("Checking", Box::pin(plan.is_current(admin, mirror, &topics))).await?
    {
        return Err(refuse(StandbyNotice::DropOutdated));
    }
    let outcome = Box::pin(plan.apply(admin, mirror)).await?;
    let failures = wording::outcome::failures(&outcome.failures, mirror);
    if !failures.is_empty() {
        return Err(Halt::failed(&[dialog.record_errors(failures), see_status]));
    }
    if !with_spinner("Dropping", Box::pin(plan.wait(admin, mirror))).await? {
        let error = dialog.record_errors([StandbyNotice::DropPending]);
        return Err(Halt::failed(&[error, see_status]));
    }
    if plan.lost_keys.is_empty() {
        dialog.say("The standby has dropped the data.");
    } else {
        dialog.say("The standby follows Kafka again, but it still has keys that Kafka has lost:");
        dialog.say_all(plan.lost_keys.iter().map(|(topic, loss)| format!("  {topic}: {loss}")));
    }
    if plan.has_recreated_topics {
        dialog.say(
            "It will begin to copy Kafka's new topics of the same names, by default within 30 \
             seconds. Until then, the status is NOT READY.",
        );
    }
    dialog.say(&see_status);
    Ok(())
}

fn refusal(plan: &DropPlan) -> Option<StandbyNotice> {
    if !plan.unmatched.is_empty() {
        return Some(StandbyNotice::NothingToDrop { topics: plan.unmatched.clone() });
    }
    let topics = plan.writable.clone();
    (!topics.is_empty()).then_some(StandbyNotice::DropOfWritableTopics { topics })
}

fn show(dialog: &Dialog, plan: &DropPlan) {
    dialog.set("deletedTopics", plan.copies.keys().cloned().collect::<Vec<_>>());
    dialog.set("truncatedTopics", plan.tails.keys().cloned().collect::<Vec<_>>());
    dialog.say("Kafka no longer has this data, so the standby may have the last copy:");
    for (topic, offsets) in &plan.copies {
        dialog.say(&match offsets {
            Count::Exact(0) => format!("  {topic}: the whole topic, which is empty"),
            Count::Exact(count) => {
                format!("  {topic}: the whole topic, with up to {}", plural(count, "record"))
            }
            Count::AtLeast(_) | Count::Unknown => format!("  {topic}: the whole topic"),
        });
    }
    for (topic, records) in &plan.tails {
        dialog.say(&match records.minimum() {
            0 => format!("  {topic}: the records that Kafka has lost"),
            _ => format!("  {topic}: {} that Kafka has lost", plural(*records, "record")),
        });
    }
    dialog.say("This changes nothing on Kafka.");
    if !plan.frozen.is_empty() {
        dialog.say(
            "This cancels an unfinished restore. What it has written stays on Kafka. If it was \
             filling a whole topic, it has also turned off that topic's retention, compaction \
             and limits. Delete the topic on Kafka, or set them again.",
        );
    }
    if plan.resumes_sync {
        dialog.say(
            "Afterwards the standby follows Kafka's ACLs, quotas, settings and offsets again. If \
             Kafka has lost any of those, the standby loses them too.",
        );
    }
}
