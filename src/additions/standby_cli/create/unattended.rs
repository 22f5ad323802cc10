//! `standby create --unattended`, which a deployment repeats at any time. What an operator has
//! done to the standby since takes precedence over what the deployment declares.

use config::schema::split_list;
use mirror::MirroringState;
use mirror::patterns::PatternSet;
use operations::rows::PartitionRow;
use standby::codes::StandbyNotice;
use standby::create::{self, CreateRequest, Error};
use standby::settings::{EXCLUDE, StoredSettings};

use super::{Arguments, apply, explain, request, show_missing_permissions, show_plan};
use crate::connection::{Kafka, StandbyConnection};
use crate::dialog::{Dialog, DialogResult, Halt};
use crate::endpoint::Endpoint;

/// Creates or changes the standby, unless this is the wrong time for that.
pub(super) async fn create(
    dialog: &Dialog,
    arguments: &Arguments,
    connection: &StandbyConnection,
    from: Endpoint,
) -> DialogResult {
    let StandbyConnection { admin, mirror, .. } = connection;
    let mut stored = StoredSettings::default();
    if connection.listed.is_some() {
        stored = StoredSettings::of(admin, mirror).await?;
        skip_after_intervention(&admin.describe(Some(mirror)).await?)?;
    }
    let topics = admin.admin.all_topics().await?.into_iter().map(|topic| topic.name);
    let topics: Vec<_> = topics.filter(|name| !name.starts_with("__")).collect();
    // A first installation must fail on a wrong address. A cluster in use may outlive Kafka.
    let is_in_use = !topics.is_empty();
    let kafka = match Kafka::connect(connection, from).await {
        Err(error) if is_in_use && is_outage(&error) => return Err(skip_outage(&error)),
        connected => connected.map_err(|error| super::with_origin_of_kafka(error, arguments))?,
    };
    let mut request = request(dialog, arguments, connection, &kafka)?;
    keep_exclusions(&mut request, &stored, &topics)?;
    let plan = match Box::pin(create::plan(admin, &kafka.admin, request)).await {
        Err(Error::Source(error)) if is_in_use && error.is_retriable() => {
            return Err(skip_outage(&error.into()));
        }
        planned => planned.map_err(|error| explain(dialog, error, connection, &kafka))?,
    };
    // An operator who stays on the standby for good may have deleted the mirror.
    let writable: Vec<_> =
        topics.into_iter().filter(|topic| plan.new_topics.contains(topic)).collect();
    if !writable.is_empty() {
        return Err(Halt::Skipped(
            StandbyNotice::SkippedExistingTopics { topics: writable }.into(),
        ));
    }
    if !plan.leaving_topics.is_empty() {
        let topics: Vec<_> = plan.leaving_topics.into_iter().collect();
        return Err(Halt::Refused(
            dialog.record_errors([StandbyNotice::ExclusionWouldStop { topics }]),
        ));
    }
    Box::pin(show_plan(dialog, &plan, &kafka)).await;
    show_missing_permissions(dialog, connection, &kafka, &plan);
    Box::pin(apply(dialog, arguments, connection, &plan)).await?;
    let status = connection.command("status");
    dialog.say(&format!("The standby is set up. To see whether it is READY, run:\n{status}"));
    Ok(())
}

/// Single stopped topics are no reason to skip, because no plan starts them again.
fn skip_after_intervention(rows: &[PartitionRow]) -> DialogResult {
    let has_stopped = rows.iter().any(PartitionRow::has_left_source);
    let is_running = rows.iter().any(PartitionRow::is_running);
    let has_stopped_patterns =
        rows.iter().any(|row| !row.mirror_status.stopped_patterns.is_empty());
    let reason = if rows.iter().any(PartitionRow::is_failing_back) {
        StandbyNotice::SkippedDuringFailback
    } else if has_stopped && (!is_running || has_stopped_patterns) {
        StandbyNotice::SkippedAfterFailover
    } else if rows.iter().any(is_paused) {
        StandbyNotice::SkippedWhilePaused
    } else {
        return Ok(());
    };
    Err(Halt::Skipped(reason.into()))
}

/// A refused login or a faulty file is no outage: waiting would not help.
fn is_outage(error: &anyhow::Error) -> bool {
    error.downcast_ref().is_some_and(client::Error::is_retriable)
}

fn skip_outage(error: &anyhow::Error) -> Halt {
    Halt::Skipped(StandbyNotice::SkippedDuringOutage { message: format!("{error:#}") }.into())
}

/// Keeps the exclusions that match `topics` of the standby, such as those that a failback has left
/// behind. Without them, the next failback would take those topics to Kafka.
fn keep_exclusions(
    request: &mut CreateRequest,
    stored: &StoredSettings,
    topics: &[String],
) -> DialogResult {
    let Some(declared) = request.settings.get_mut(EXCLUDE) else { return Ok(()) };
    let mut exclusions = split_list(declared);
    for pattern in stored.list(EXCLUDE) {
        let excluded = PatternSet::new(std::slice::from_ref(&pattern))?;
        if !exclusions.contains(&pattern) && topics.iter().any(|topic| excluded.matches(topic)) {
            exclusions.push(pattern);
        }
    }
    *declared = exclusions.join(",");
    Ok(())
}

fn is_paused(row: &PartitionRow) -> bool {
    row.is(MirroringState::Pausing) || row.is(MirroringState::Paused)
}
