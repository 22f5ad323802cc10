//! `--stop --groups` and `--start --groups`: move groups to the destination, and back.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::Result;
use operations::admin::MirrorAdmin;
use operations::groups::{self, GroupComparison, GroupRequest, QUIET_PERIOD};
use operations::request::LocalRecordsPolicy;
use operations::stop::groups::GroupCommits;
use wording::importance::Verbosity;
use wording::text::{printable, some_of};

use super::plan::StopMode;
use super::printout::{Messages, Printout, success};
use super::stop::show_drain;
use crate::waiting;

const WAYS_BACK: &str = "Nothing was moved. To keep the progress, stop the groups' consumers, \
    give the groups the same offsets on the source, and run this command again; see `heliograph \
    guide migrate-in-stages`. To continue from the source's offsets instead, add \
    --discard-local-records.";

/// Moves the groups to the destination.
pub(super) async fn stop(
    admin: &MirrorAdmin,
    request: GroupRequest<'_>,
    mode: StopMode,
    verbosity: Verbosity,
) -> Result<Printout> {
    if let StopMode::Drain { quiet_period, timeout } = mode {
        let on_progress = move |progress| show_drain(progress, verbosity);
        let options = waiting::interruptible(timeout.unwrap_or(Duration::MAX), on_progress);
        let draining =
            groups::drain(admin, request, quiet_period.unwrap_or(QUIET_PERIOD), options);
        if let Some(failure) = Box::pin(draining).await? {
            let failures = Messages::of(wording::outcome::failures(&[failure], request.mirror));
            return Ok(Printout { failures, ..Printout::default() });
        }
    } else {
        groups::move_to_destination(admin, request).await?;
    }

    let commits = Box::pin(GroupCommits::read(admin)).await;
    let unknown = request
        .groups
        .iter()
        .filter(|group| commits.by_group.get(*group).is_none_or(Vec::is_empty));
    let notes = Messages::uncoded(unknown.map(|group| {
        if is_unread(&commits, group) {
            return unread_warning(group);
        }
        format!(
            "Warning: group {} has no offsets on the destination, so it begins where its \
             auto.offset.reset says. If the name is wrong, undo this with --start --groups.",
            printable(group)
        )
    }));
    Ok(Printout { notes, ..moved(request, "destination") })
}

/// Moves the groups back to the source, unless that loses progress without consent.
pub(super) async fn start(
    admin: &MirrorAdmin,
    request: GroupRequest<'_>,
    policy: LocalRecordsPolicy,
) -> Result<Printout> {
    let mut returning = request.groups.to_vec();
    if policy == LocalRecordsPolicy::Keep {
        let compared = groups::preview_return(admin, request).await?;
        let losing = compared.iter().filter(|group| groups::loses_progress(group));
        let mut failures = Messages::uncoded(losing.map(loss));
        if !failures.is_empty() {
            failures.add_uncoded([WAYS_BACK.to_owned()]);
            return Ok(Printout { failures, ..Printout::default() });
        }
        let moved = compared.into_iter().filter(|group| group.has_moved);
        returning = moved.map(|group| group.group_id).collect();
    }

    groups::move_to_source(admin, GroupRequest { groups: &returning, ..request }).await?;
    let notes = Messages::uncoded(Box::pin(warnings_after_return(admin, request)).await);
    Ok(Printout { notes, ..moved(request, "source") })
}

/// Names the groups that a return has not reached, or not in all of their topics.
async fn warnings_after_return(admin: &MirrorAdmin, request: GroupRequest<'_>) -> Vec<String> {
    let commits = Box::pin(GroupCommits::read(admin)).await;
    let rows = match Box::pin(admin.describe(Some(request.mirror))).await {
        Ok(rows) => rows,
        Err(error) => {
            return vec![format!(
                "Warning: a group stays on the destination in stopped topics, and those could not \
                 be listed: {error}"
            )];
        }
    };
    let stopped = rows.iter().filter(|row| row.has_left_source());
    let stopped: BTreeSet<_> = stopped.map(|row| row.topic.as_str()).collect();

    let warning = |group: &String| {
        let name = printable(group);
        if is_unread(&commits, group) {
            return Some(unread_warning(group));
        }
        let positions = commits.by_group.get(group).map_or(&[][..], Vec::as_slice);
        if positions.is_empty() {
            return Some(format!("Warning: group {name} has no offsets on the destination."));
        }
        let topics = positions.iter().map(|position| position.topic.as_str());
        let topics: BTreeSet<_> = topics.filter(|topic| stopped.contains(topic)).collect();
        (!topics.is_empty()).then(|| {
            format!(
                "Warning: group {name} stays on the destination in the stopped topics {}. To \
                 return those, see `heliograph guide migrate-in-stages`.",
                some_of(&Vec::from_iter(topics))
            )
        })
    };
    request.groups.iter().filter_map(warning).collect()
}

fn is_unread(commits: &GroupCommits, group: &str) -> bool {
    commits.is_partial && !commits.by_group.contains_key(group)
}

fn unread_warning(group: &str) -> String {
    format!(
        "Warning: the offsets of group {} on the destination could not be read. Check them with \
         kafka-consumer-groups --describe.",
        printable(group)
    )
}

fn loss(group: &GroupComparison) -> String {
    let name = printable(&group.group_id);
    if group.has_members {
        format!("Group {name} still has members on the destination.")
    } else if group.offsets_ahead == 0 {
        let offsets = client::text::plural(group.offsets_behind_namesake, "offset");
        format!("Group {name} would skip {offsets}, because the source's group is further.")
    } else {
        let offsets = client::text::plural(group.offsets_ahead, "offset");
        format!("Group {name} is {offsets} further on the destination than on the source.")
    }
}

fn moved(request: GroupRequest<'_>, cluster: &str) -> Printout {
    let lines = request.groups.iter().map(|group| {
        let group = printable(group);
        format!("Group {group} belongs to the {cluster} of mirror {}\n", request.mirror)
    });
    success(lines.collect())
}
