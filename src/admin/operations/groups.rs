//! Moves groups to the destination ahead of their topics, and back to the source.

use std::collections::BTreeMap;
use std::time::Duration;

use client::wait::Wait;
use client::{Error, Result};
use mirror::problem::Problem;
use protocol::error_code::ErrorCode;
use protocol::ids::TopicId;
use protocol::messages::MoveMirrorGroupsRequest;
use protocol::messages::check_mirror_source_request::SourceCheck;
use protocol::messages::check_mirror_source_response::SourceGroupStatus;
pub use protocol::messages::move_mirror_groups_response::GroupComparison;
use tokio::time::{Instant, sleep};

use super::admin::MirrorAdmin;
use super::outcome::OperationError;
use super::request::{TopicRequest, TopicSelector};
use super::stop::activity::{Activity, GroupActivity};
use super::stop::drain::DrainProgress;
use super::stop::lease;
use super::wait::WaitOptions;

/// A consumer with `assign()` shows only by its commits, and by default those are 5 s apart.
pub const QUIET_PERIOD: Duration = Duration::from_secs(6);

const PAUSE: Duration = Duration::from_millis(500);
/// How long a failback repeats a comparison that fails.
const RETURN_TIMEOUT: Duration = Duration::from_secs(30);
const CHECK_TIMEOUT_MS: i32 = 10_000;

/// Groups of one mirror.
#[derive(Clone, Copy)]
pub struct GroupRequest<'a> {
    pub mirror: &'a str,
    pub groups: &'a [String],
}

impl GroupRequest<'_> {
    fn message(self) -> MoveMirrorGroupsRequest {
        MoveMirrorGroupsRequest {
            mirror_name: self.mirror.to_owned(),
            group_ids: self.groups.to_vec(),
            ..MoveMirrorGroupsRequest::default()
        }
    }
}

/// Gives the groups to the destination, whether or not the source is alive.
pub async fn move_to_destination(admin: &MirrorAdmin, request: GroupRequest<'_>) -> Result<()> {
    admin.send(request.message()).await?;
    Ok(())
}

/// Gives the groups back. The source's offsets then replace those on the destination.
pub async fn move_to_source(admin: &MirrorAdmin, request: GroupRequest<'_>) -> Result<()> {
    admin.send(MoveMirrorGroupsRequest { to_source: true, ..request.message() }).await?;
    Ok(())
}

/// Compares the groups for [`move_to_source`], and fails where that would.
pub async fn preview_return(
    admin: &MirrorAdmin,
    request: GroupRequest<'_>,
) -> Result<Vec<GroupComparison>> {
    let request =
        MoveMirrorGroupsRequest { to_source: true, only_compare: true, ..request.message() };
    Ok(admin.send(request).await?.comparisons)
}

/// Whether [`move_to_source`] would or could make a group repeat or skip records.
pub fn loses_progress(group: &GroupComparison) -> bool {
    group.has_moved
        && (group.offsets_ahead > 0 || group.offsets_behind_namesake > 0 || group.has_members)
}

/// Returns the moved groups whose offsets a failback has taken to the source. One that has also
/// got further in a topic which never failed over stays on the destination.
pub async fn return_after_failback(admin: &MirrorAdmin, mirror: &str) -> Result<()> {
    let compare = || preview_return(admin, GroupRequest { mirror, groups: &[] });
    let is_settled =
        |result: &Result<Vec<GroupComparison>>| result.as_ref().err().is_none_or(is_final);
    let moved = match Wait::new(RETURN_TIMEOUT, PAUSE).until(compare, is_settled).await {
        // While a broker runs an older release, no command can have moved a group.
        Err(Error::NeedsHeliograph(_)) => return Ok(()),
        Err(error) if error.is_unsupported() => return Ok(()),
        compared => compared?,
    };
    let returned = moved.into_iter().filter(|group| {
        group.is_swapped && group.is_selected && group.offsets_ahead == 0 && !group.has_members
    });
    let groups: Vec<_> = returned.map(|group| group.group_id).collect();
    if groups.is_empty() {
        return Ok(());
    }
    move_to_source(admin, GroupRequest { mirror, groups: &groups }).await
}

/// Moves the groups once they have left the source, and the destination has their last offsets.
/// Consumers that come early wait meanwhile. Returns why it has given up, if it has.
pub async fn drain(
    admin: &MirrorAdmin,
    request: GroupRequest<'_>,
    quiet_period: Duration,
    options: WaitOptions<DrainProgress>,
) -> Result<Option<OperationError>> {
    let work = async {
        let failure = Box::pin(wait_until_drained(admin, request, quiet_period, options)).await?;
        if failure.is_none() {
            move_to_destination(admin, request).await?;
        }
        Ok(failure)
    };
    lease::hold_groups(admin, request.mirror, request.groups, Box::pin(work)).await
}

async fn wait_until_drained(
    admin: &MirrorAdmin,
    request: GroupRequest<'_>,
    quiet_period: Duration,
    options: WaitOptions<DrainProgress>,
) -> Result<Option<OperationError>> {
    let WaitOptions { timeout, mut on_progress, cancelled } = options;
    let mut active = vec![Activity::FirstResponse];
    let draining = async {
        let mut drain =
            GroupDrain { admin, request, quiet_period, last: None, first_ends: BTreeMap::new() };
        loop {
            let found = match Box::pin(drain.activities()).await {
                Ok(found) if found.is_empty() => return Ok(None),
                Ok(found) => found,
                Err(error) if is_final(&error) => return Err(error),
                Err(error) => vec![Activity::SourceError(Problem::other(error))],
            };
            if found != active {
                on_progress(DrainProgress::WaitingFor(found.clone()));
                active = found;
            }
            sleep(PAUSE).await;
        }
    };

    let is_interrupted = tokio::select! {
        biased;
        () = cancelled => true,
        () = sleep(timeout) => false,
        outcome = draining => return outcome,
    };
    Ok(Some(OperationError::DrainAbandoned { is_interrupted, waiting_for: active }))
}

/// A broker that cannot compare the offsets at the moment responds with UNKNOWN_SERVER_ERROR.
fn is_final(error: &Error) -> bool {
    matches!(error, Error::Failed(_) | Error::NeedsHeliograph(_))
        || (error.refusal_code().is_some() && error.code() != Some(ErrorCode::UnknownServerError))
}

struct GroupDrain<'a> {
    admin: &'a MirrorAdmin,
    request: GroupRequest<'a>,
    quiet_period: Duration,
    /// The groups at the source, and since when they have been like that.
    last: Option<(Vec<SourceGroupStatus>, Instant)>,
    /// For each commit beyond the end of the source's log, the first end that was seen.
    first_ends: BTreeMap<(String, TopicId, i32), i64>,
}

impl GroupDrain<'_> {
    /// What there is still to wait for. The source is checked after the comparison, so that a
    /// commit which that has missed begins another quiet period.
    async fn activities(&mut self) -> Result<Vec<Activity>> {
        let began = Instant::now();
        let request = MoveMirrorGroupsRequest { only_compare: true, ..self.request.message() };
        let mut compared = self.admin.send(request).await?.comparisons;
        let moved: Vec<_> = compared.extract_if(.., |group| group.has_moved).collect();
        if let Some(group) = compared.iter().find(|group| group.reads_other_topics) {
            return Err(Error::Failed(format!(
                "On the source, group {} also has offsets in topics that the mirror does not \
                 copy. Start those topics first, or delete those offsets, or leave out --drain.",
                group.group_id
            )));
        }
        self.accept_log_ends(&mut compared);
        let missing: Vec<_> = compared.iter().filter(|group| group.commits_missing > 0).collect();
        if let Some(group) = missing.iter().find(|group| !group.is_selected) {
            return Err(Error::Failed(format!(
                "The mirror does not copy the offsets of group {}. Change its \
                 mirror.groups.exclude or mirror.groups.include, or leave out --drain.",
                group.group_id
            )));
        }

        let all_topics = TopicSelector::parse(".*");
        let topics = TopicRequest::new(self.request.mirror, &all_topics);
        let check = SourceCheck {
            timeout_ms: CHECK_TIMEOUT_MS,
            include_groups: true,
            ..Default::default()
        };
        let status = self.admin.check_source(&topics, check).await?;
        if !status.errors.is_empty() {
            let errors = status.errors.iter().map(Problem::decode);
            return Ok(errors.map(Activity::SourceError).collect());
        }

        let mut at_source = status.groups;
        let has_moved = |name: &String| moved.iter().any(|own| own.group_id == *name);
        if let Some(group) =
            at_source.iter().find(|group| group.has_members && has_moved(&group.group_id))
        {
            return Err(Error::Failed(format!(
                "Group {} has moved already, but still has members on the source. To take their \
                 progress along, return it with --start --groups, and drain it again.",
                group.group_id
            )));
        }
        at_source.retain(|group| compared.iter().any(|own| own.group_id == group.group_id));
        at_source.sort_by(|left, right| left.group_id.cmp(&right.group_id));
        let mut active = self.use_at_source(at_source, began);
        if active.is_empty() && !missing.is_empty() {
            active.push(Activity::LastOffsetCopy);
        }
        Ok(active)
    }

    /// A commit beyond the end of the source's log is copied as that end, and then is not missing.
    /// The first end that was seen counts, because the copy never reaches that of a busy log.
    fn accept_log_ends(&mut self, compared: &mut [GroupComparison]) {
        let earlier = std::mem::take(&mut self.first_ends);
        for group in compared {
            for commit in &group.beyond_end {
                let key = (group.group_id.clone(), TopicId(commit.topic_id), commit.partition);
                let end = earlier.get(&key).copied().unwrap_or(commit.source_end);
                self.first_ends.insert(key, end);
                group.commits_missing -= i64::from(commit.offset >= end);
            }
        }
    }

    /// How the groups use the source, given its response to a query that `began` then.
    fn use_at_source(&mut self, groups: Vec<SourceGroupStatus>, began: Instant) -> Vec<Activity> {
        let unchanged = self.last.take().filter(|(last, _)| *last == groups);
        let since = unchanged.map_or_else(Instant::now, |(_, since)| since);
        let is_quiet = began.saturating_duration_since(since) >= self.quiet_period;

        let mut active = Vec::new();
        for group in &groups {
            let activity = if group.has_members {
                GroupActivity::Members
            } else if group.has_pending_offsets {
                GroupActivity::PendingOffsets
            } else if !is_quiet {
                GroupActivity::RecentlyUsed
            } else {
                continue;
            };
            active.push(Activity::Groups(activity, vec![group.group_id.clone()]));
        }
        self.last = Some((groups, since));
        active
    }
}
