//! Refuses a change that would break the applications that write or commit through the standby.

use standby::codes::StandbyNotice;
use standby::create::CreatePlan;
use standby::writers::Writers;
use tools::progress::with_spinner;

use super::Arguments;
use crate::connection::StandbyConnection;
use crate::dialog::{Dialog, DialogResult, Halt};

/// Returns the warnings about a change that may go ahead.
pub(super) async fn check(
    dialog: &Dialog,
    connection: &StandbyConnection,
    plan: &CreatePlan,
    arguments: &Arguments,
) -> DialogResult<Vec<StandbyNotice>> {
    let ends_forwarding = plan.ends_forwarding();
    if !ends_forwarding && plan.leaving_topics.is_empty() {
        return Ok(Vec::new());
    }
    let is_affected = |topic: &str| ends_forwarding || plan.leaving_topics.contains(topic);
    let finding = Writers::find(&connection.admin, &plan.mirror, is_affected);
    let writers = with_spinner("Looking for applications", Box::pin(finding)).await?;
    // A deployment may pass --force every time, because its standby has no logins.
    let is_forced = arguments.force && !arguments.unattended;
    let by_hand = if arguments.unattended { " and leave out --unattended" } else { "" };
    let refusals = writers.refusals();
    if is_forced || refusals.is_empty() {
        return Ok(refusals.into_iter().chain(writers.warning()).collect());
    }
    let consequence = if ends_forwarding {
        "Producers then get the fatal error POLICY_VIOLATION, and Kafka gets no commits."
    } else {
        "Their writes and commits then stay on the standby, and never reach Kafka."
    };
    Err(Halt::Refused(format!(
        "{} Nothing was changed.\nMove these applications to Kafka, wait a minute, and run this \
         command again. To go ahead now, add --force{by_hand}. {consequence}",
        dialog.record_errors(refusals)
    )))
}
