//! Waits until the source's clients have left and everything is copied. Whatever is unknown counts
//! as active. Forwarded writes do not count: they are held once nothing else is left to wait for.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use mirror::MirroringState;
use mirror::patterns::ends_discovery;
use protocol::messages::DescribeMirrorDetailsRequest;
use protocol::messages::check_mirror_source_request::SourceCheck;
use protocol::messages::check_mirror_source_response::{SourcePartitionStatus, SourceStatus};
use tokio::sync::watch;
use tokio::time::Instant;

use super::discovery;
use super::quiet_periods::QuietPeriods;
use super::source::{end, ends};
use crate::Result;
use crate::mirrors::admin::MirrorAdmin;
use crate::mirrors::outcome::{OperationError, Outcome};
use crate::mirrors::problems::{places, some_of};
use crate::mirrors::request::TopicRequest;
use crate::mirrors::rows::PartitionRow;
use crate::mirrors::selection::{Scope, select};
use crate::mirrors::wait::WaitOptions;

/// Minimum pause between two checks. A slow source gets as long as its last response took.
const PAUSE: Duration = Duration::from_millis(100);
/// Pause after an error.
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// Time limits for a check, and for one that copies the offsets first.
const CHECK_TIMEOUT_MS: i32 = 10_000;
const COPY_TIMEOUT_MS: i32 = 30_000;
/// Intervals between reports of what is active: if that has changed, and if not.
const REPORT_PERIOD_MIN: Duration = Duration::from_secs(1);
const REPORT_PERIOD_MAX: Duration = Duration::from_secs(10);
/// How long forwarded writes are held for the copy to become complete, and how long they then flow
/// again if it does not.
const HOLD_MAX: Duration = Duration::from_secs(5);
/// Pause between two checks while they are held.
const HOLD_PAUSE: Duration = Duration::from_millis(10);
/// They are not held while the copy is further behind than this.
const HOLD_LAG_MAX_MS: i64 = 1_000;

/// The progress of a drain.
pub enum DrainProgress {
    /// The topics can be drained, and the source's clients should leave now.
    Began,
    /// The mirror forwards writes, so this cluster's clients can stay. Reported once.
    Forwards,
    /// What is still active. Reported every few seconds, and sooner after a change.
    WaitingFor(Vec<String>),
}

/// Returns without failures once the topics may be stopped.
pub(super) async fn wait(
    admin: &MirrorAdmin,
    request: &TopicRequest<'_>,
    quiet_period: Option<Duration>,
    hold_writes: &watch::Sender<bool>,
    options: WaitOptions<DrainProgress>,
) -> Result<Outcome> {
    let WaitOptions { timeout, on_progress, cancelled } = options;
    let mut active = vec!["the source's first response".to_owned()];
    let draining = async {
        let outcomes = admin.preview_stop(request).await?;
        let included = discovery::included(admin, request.mirror).await;
        let discovers =
            included.iter().flatten().any(|it| ends_discovery(&request.topics.patterns, it));
        let mut failures = discovery::outcome(request, &outcomes, included, "would be").failures;
        if !failures.is_empty() {
            failures.push(OperationError::DrainRefused);
        } else if discovers || outcomes.is_empty() || !super::running(&outcomes).is_empty() {
            // A pattern without running topics may be about to discover some.
            return poll(admin, request, quiet_period, hold_writes, on_progress, &mut active)
                .await;
        }
        Ok(Outcome { failures, ..Outcome::default() })
    };
    let is_interrupted = tokio::select! {
        biased;
        () = cancelled => true,
        () = tokio::time::sleep(timeout) => false,
        outcome = draining => return outcome,
    };
    Ok(OperationError::DrainAbandoned { is_interrupted, waiting_for: active }.into())
}

/// Returns once the source has been quiet, the offsets were copied, and it is still quiet.
async fn poll(
    admin: &MirrorAdmin,
    request: &TopicRequest<'_>,
    quiet_period: Option<Duration>,
    hold_writes: &watch::Sender<bool>,
    mut on_progress: Box<dyn FnMut(DrainProgress) + Send>,
    active: &mut Vec<String>,
) -> Result<Outcome> {
    on_progress(DrainProgress::Began);
    let mut drain = Drain { periods: QuietPeriods::new(quiet_period), ..Drain::default() };
    let (mut reported, mut reported_at) = (Vec::new(), Instant::now());
    let (mut copy_offsets, mut forwards_reported) = (false, false);
    loop {
        let sent = Instant::now();
        let gap_topics = drain.periods.topics_to_measure();
        let (status, rows) = match sample(admin, request, gap_topics, copy_offsets).await {
            Ok(sample) => sample,
            Err(error) if error.refusal_code().is_some() => return Err(error),
            Err(error) => {
                let errors = vec![format!("{error:#}")];
                (SourceStatus { errors, ..SourceStatus::default() }, Vec::new())
            }
        };
        if let Some(failure) = refuse_below_min_isr(&status, &rows) {
            return Ok(failure.into());
        }
        let mut found = drain.update(&status, &rows, sent, Instant::now());
        let forwards = rows.iter().any(|row| row.forwarding.is_some());
        if forwards && !std::mem::replace(&mut forwards_reported, true) {
            on_progress(DrainProgress::Forwards);
        }
        if found.is_empty() && copy_offsets && forwards {
            *active = vec!["the last forwarded writes".to_owned()];
            hold_writes.send_replace(true);
            let held_at = Instant::now();
            found = Box::pin(settle(admin, request, &mut drain)).await;
            if !found.is_empty() {
                hold_writes.send_replace(false);
                active.clone_from(&found);
                tokio::time::sleep(held_at.elapsed()).await;
            }
        }
        if found.is_empty() && copy_offsets {
            let waited = format!("The drain has waited for {}.", drain.periods.describe());
            let held = forwards.then(|| "Forwarded writes were held for the stop.".to_owned());
            let notes = [waited].into_iter().chain(held).chain(drain.periods.warning()).collect();
            return Ok(Outcome { notes, ..Outcome::default() });
        }
        if found.is_empty() {
            copy_offsets = true;
            *active = vec!["the last copy of the groups' offsets".to_owned()];
            continue;
        }
        // An incomplete copy is repeated. Its errors are not necessarily the source's.
        copy_offsets &= !status.errors.is_empty();
        *active = if copy_offsets { status.errors.clone() } else { found };
        let period = if *active == reported { REPORT_PERIOD_MAX } else { REPORT_PERIOD_MIN };
        if reported_at.elapsed() >= period {
            on_progress(DrainProgress::WaitingFor(active.clone()));
            (reported, reported_at) = (active.clone(), Instant::now());
        }
        let pause = if status.errors.is_empty() { sent.elapsed() } else { RETRY_PAUSE };
        tokio::time::sleep(pause.clamp(PAUSE, RETRY_PAUSE)).await;
    }
}

/// Waits, while forwarded writes are held, until both clusters end at the same offsets. Returns
/// what prevents that.
async fn settle(
    admin: &MirrorAdmin,
    request: &TopicRequest<'_>,
    drain: &mut Drain,
) -> Vec<String> {
    let began = Instant::now();
    loop {
        tokio::time::sleep(HOLD_PAUSE).await;
        let sent = Instant::now();
        let (status, rows) = match sample(admin, request, Vec::new(), false).await {
            Ok(sample) => sample,
            Err(error) => return vec![format!("{error:#}")],
        };
        let active = drain.update(&status, &rows, sent, Instant::now());
        if !active.is_empty() {
            return active;
        }
        let unsettled = active_partitions(&status, &rows, held_activity);
        if unsettled.is_empty() || sent - began >= HOLD_MAX {
            return unsettled;
        }
    }
}

/// Waiting would not help: the source stays like this until its operator repairs it.
fn refuse_below_min_isr(status: &SourceStatus, rows: &[PartitionRow]) -> Option<OperationError> {
    let stopped = stopped_topics(rows);
    let below = status.partitions.iter().filter(|it| {
        it.is_min_isr_denied || it.is_below_min_isr && !stopped.contains(it.topic_name.as_str())
    });
    let below: Vec<SourcePartitionStatus> = below.cloned().collect();
    (!below.is_empty()).then_some(OperationError::BelowMinIsr(below))
}

fn stopped_topics(rows: &[PartitionRow]) -> BTreeSet<&str> {
    let stopped = rows.iter().filter(|row| row.partition == 0 && row.is(MirroringState::Stopped));
    stopped.map(|row| row.topic.as_str()).collect()
}

/// The source's status, and the partitions here of the topics to stop.
async fn sample(
    admin: &MirrorAdmin,
    request: &TopicRequest<'_>,
    gap_topics: Vec<String>,
    copy_offsets: bool,
) -> Result<(SourceStatus, Vec<PartitionRow>)> {
    let options =
        DescribeMirrorDetailsRequest { write_gap_topics: gap_topics, ..Default::default() };
    let mut rows = admin.describe_with(Some(request.mirror), options).await?.rows;
    let names = select(request.topics, Scope::All, &rows)?.names;
    rows.retain(|row| names.binary_search(&row.topic).is_ok());
    let timeout_ms = if copy_offsets { COPY_TIMEOUT_MS } else { CHECK_TIMEOUT_MS };
    let check = SourceCheck {
        timeout_ms,
        include_groups: true,
        copy_offsets,
        is_drain: true,
        ..Default::default()
    };
    Ok((admin.check_source(request, check).await?, rows))
}

/// Decides from successive responses what is still active.
#[derive(Default)]
struct Drain {
    periods: QuietPeriods,
    /// The last complete response, and when the first one arrived.
    last: Option<(SourceStatus, Instant)>,
    /// When partitions were last seen to grow, and groups to commit or have members.
    written: BTreeMap<(String, i32), Instant>,
    used: BTreeMap<String, Instant>,
}

impl Drain {
    /// Returns what to wait for. The source responded between `sent` and `received`, so a quiet
    /// period counts from one response's arrival to a later request's departure.
    fn update(
        &mut self,
        status: &SourceStatus,
        rows: &[PartitionRow],
        sent: Instant,
        received: Instant,
    ) -> Vec<String> {
        if !status.errors.is_empty() {
            return status.errors.iter().map(|error| format!("the source: {error}")).collect();
        }
        let first_at = self.note_changes(status, received);
        let stopped = stopped_topics(rows);
        let running = || rows.iter().filter(|row| !stopped.contains(row.topic.as_str()));
        self.periods.update(running());
        let periods = &self.periods;
        let is_recent = |at: Instant, period| at > sent || sent - at < period;
        self.used.retain(|_, at| is_recent(*at, periods.shortest()));
        let period = |row: &PartitionRow| periods.of(&row.topic, row.partition);
        let is_written = |row: &PartitionRow| match row.forwarding {
            Some(_) => direct_writers(row, period(row)).next().is_some(),
            None => {
                let at = self.written.get(&(row.topic.clone(), row.partition));
                at.is_some_and(|at| is_recent(*at, period(row)))
            }
        };
        let mut active = active_partitions(status, rows, |there, here| match &here.forwarding {
            Some(_) if is_written(here) => Some("that are written to directly"),
            Some(it) if is_within(it.observed_ms, period(here)) => Some("with a new leader here"),
            Some(_) => forwarding_activity(there, here),
            None if is_written(here) => Some("that are written to"),
            // The last copy of offsets lets it catch up, and waits for that.
            None if here.is_offset_topic => source_activity(there),
            None => copy_activity(there, here),
        });
        let writers = running().flat_map(|row| direct_writers(row, period(row)));
        let writers = BTreeSet::from_iter(writers);
        let (joined, others): (Vec<&str>, Vec<&str>) =
            self.used.keys().map(String::as_str).partition(|name| {
                status.groups.iter().any(|group| group.has_members && group.group_id == *name)
            });
        let new = status.unmirrored_topics.iter().filter(|topic| topic.awaits_discovery);
        let new: Vec<&str> = new.map(|topic| topic.topic_name.as_str()).collect();
        for (what, names) in [
            ("producers that write to the source", writers.iter().map(String::as_str).collect()),
            ("groups with members", joined),
            ("groups that have just committed or left", others),
            ("new topics that the next sync will start", new),
        ] {
            active.extend((!names.is_empty()).then(|| format!("{what}: {}", some_of(&names))));
        }
        active.extend(super::groups::explain(&status.groups));
        let longest = running().map(period).max();
        if is_recent(first_at, longest.unwrap_or(periods.shortest())) || running().any(is_written)
        {
            active.push(periods.describe());
        }
        active
    }

    /// Compares a response with the previous one. Returns when the first arrived.
    fn note_changes(&mut self, status: &SourceStatus, now: Instant) -> Instant {
        let (last, first_at) = self.last.take().unwrap_or_else(|| (status.clone(), now));
        let before = ends(&last);
        for (key, end) in ends(status) {
            if before.get(&key) != Some(&end) {
                self.written.insert((key.0.to_owned(), key.1), now);
            }
        }
        let before: BTreeMap<_, _> = last.groups.iter().map(|it| (&it.group_id, it)).collect();
        for group in &status.groups {
            if group.has_members || before.get(&group.group_id) != Some(&group) {
                self.used.insert(group.group_id.clone(), now);
            }
        }
        self.last = Some((status.clone(), first_at));
        first_at
    }
}

fn is_within(age_ms: i64, period: Duration) -> bool {
    u128::from(age_ms.unsigned_abs()) < period.as_millis()
}

/// The producers that have bypassed a forwarding partition within `period`.
fn direct_writers(row: &PartitionRow, period: Duration) -> impl Iterator<Item = String> {
    let writers = row.forwarding.iter().flat_map(|it| &it.direct_producers);
    writers.filter(move |it| is_within(it.age_ms, period)).map(|it| match it.producer_id {
        ..0 => "some without an id".to_owned(),
        id => format!("id {id}"),
    })
}

/// `judge` says why a partition is active that is MIRRORING, and whose end the source reported.
fn active_partitions(
    status: &SourceStatus,
    rows: &[PartitionRow],
    judge: impl Fn(&SourcePartitionStatus, &PartitionRow) -> Option<&'static str>,
) -> Vec<String> {
    let mut pairs: BTreeMap<(&str, i32), (Option<_>, Option<_>)> = BTreeMap::new();
    for there in &status.partitions {
        pairs.entry((&there.topic_name, there.partition_index)).or_default().0 = Some(there);
    }
    for here in rows {
        pairs.entry((&here.topic, here.partition)).or_default().1 = Some(here);
    }
    let stopped = stopped_topics(rows);
    let mut active: BTreeMap<String, Vec<(&str, i32)>> = BTreeMap::new();
    for (&(topic, partition), &(there, here)) in &pairs {
        let why = activity(there, here, &judge);
        if let Some(why) = why.filter(|_| !stopped.contains(topic)) {
            active.entry(why).or_default().push((topic, partition));
        }
    }
    active.into_iter().map(|(why, all)| format!("partitions {why}: {}", places(all))).collect()
}

fn activity(
    there: Option<&SourcePartitionStatus>,
    here: Option<&PartitionRow>,
    judge: impl Fn(&SourcePartitionStatus, &PartitionRow) -> Option<&'static str>,
) -> Option<String> {
    let Some(here) = here else { return Some("that the next sync will add".to_owned()) };
    if !here.is(MirroringState::Mirroring) {
        let reason = here.reason.as_ref().map(|it| format!(" ({it})")).unwrap_or_default();
        return Some(format!("that are {} instead of MIRRORING{reason}", here.state));
    }
    let why = match there.filter(|there| there.high_watermark >= 0) {
        None => "whose end the source did not report",
        Some(there) => judge(there, here)?,
    };
    Some(why.to_owned())
}

/// Why the copy of a partition that no longer grows is not complete.
fn copy_activity(there: &SourcePartitionStatus, here: &PartitionRow) -> Option<&'static str> {
    source_activity(there)
        .or((here.high_watermark != there.high_watermark).then_some("that have not caught up"))
}

/// Why a partition that no longer grows is not final at the source.
fn source_activity(there: &SourcePartitionStatus) -> Option<&'static str> {
    // A follower that has died stays in the ISR for a while.
    if there.high_watermark < end(there) {
        Some("whose followers at the source are behind")
    } else {
        (there.last_stable_offset < there.high_watermark).then_some("with open transactions")
    }
}

/// Why holding a partition's writes would be in vain. Its offsets keep rising, so the source's can
/// only be compared with ours, which were read before them.
fn forwarding_activity(
    there: &SourcePartitionStatus,
    here: &PartitionRow,
) -> Option<&'static str> {
    if there.last_stable_offset < here.high_watermark {
        return Some("with open transactions");
    }
    (!(0..=HOLD_LAG_MAX_MS).contains(&here.lag_ms)).then_some("that have not caught up")
}

fn held_activity(there: &SourcePartitionStatus, here: &PartitionRow) -> Option<&'static str> {
    match &here.forwarding {
        Some(it) if !it.is_held || it.pending_writes > 0 => Some("that still forward writes"),
        Some(_) | None => copy_activity(there, here),
    }
}

#[cfg(test)]
mod tests {
    use crate::mirrors::rows::row;
    use protocol::messages::check_mirror_source_response::{SourceGroupStatus, UnmirroredTopic};
    use protocol::messages::describe_mirror_details_response::{DirectProducer, ForwardingStatus};

    use super::*;

    type Change = fn(&mut SourceStatus, &mut PartitionRow);

    /// What is active 0.5, 1.4 and 1.5 s after an idle first response, with a change after that.
    fn active_after(change: Change) -> [String; 3] {
        let partitions = vec![SourcePartitionStatus {
            topic_name: "a".to_owned(),
            partition_index: 0,
            high_watermark: 100,
            last_stable_offset: 100,
            ..SourcePartitionStatus::default()
        }];
        let groups = vec![SourceGroupStatus { group_id: "g".to_owned(), ..Default::default() }];
        let mut status = SourceStatus { partitions, groups, ..SourceStatus::default() };
        let (mut drain, start) = (Drain::default(), Instant::now());
        let mut rows = [PartitionRow { write_gap_ms: 0, ..row("a", 0, 0) }];
        drain.update(&status, &rows, start, start);
        change(&mut status, &mut rows[0]);
        let times = [500, 1_400, 1_500].map(|millis| start + Duration::from_millis(millis));
        times.map(|at| drain.update(&status, &rows, at, at).join("; "))
    }

    #[test]
    fn writes_and_commits_restart_the_quiet_period() {
        assert_eq!(active_after(|_, _| {}), ["a quiet period of 1s", "", ""]);
        let written = active_after(|status, here| {
            let there = &mut status.partitions[0];
            (there.high_watermark, there.last_stable_offset, here.high_watermark) =
                (101, 101, 101);
        });
        assert_eq!(
            written[1..],
            ["partitions that are written to: a 0; a quiet period of 1s", ""]
        );
        let committed = active_after(|status, _| status.groups[0].offset_sum = 1);
        assert_eq!(committed[1..], ["groups that have just committed or left: g", ""]);
    }

    /// Lets the source run ahead by a forwarded record.
    fn forward<'a>(
        status: &mut SourceStatus,
        here: &'a mut PartitionRow,
    ) -> &'a mut ForwardingStatus {
        status.partitions[0].high_watermark = 101;
        let (forwarded_records, observed_ms) = (1, 60_000);
        here.forwarding.insert(ForwardingStatus {
            forwarded_records,
            observed_ms,
            ..Default::default()
        })
    }

    #[test]
    fn forwarded_writes_are_no_activity_but_whatever_may_hide_a_direct_one_is() {
        assert_eq!(active_after(|it, here| forward(it, here).pending_writes = 1)[1], "");
        let direct: Change = |it, here| {
            let seen = forward(it, here);
            seen.direct_gap_ms = 3_000;
            seen.direct_producers = [(7, 5_999), (8, 6_000)]
                .map(|(producer_id, age_ms)| DirectProducer { producer_id, records: 1, age_ms })
                .into();
        };
        let cases: [(Change, &str); 3] = [
            (direct, "directly: a 0; producers that write to the source: id 7; a quiet"),
            (|it, here| forward(it, here).observed_ms = 10, "with a new leader here: a 0"),
            (|it, here| here.lag_ms = forward(it, here).observed_ms, "not caught up: a 0"),
        ];
        for (change, expected) in cases {
            let [.., active] = active_after(change);
            assert!(active.contains(expected), "{expected}: {active}");
        }
    }

    #[test]
    fn held_partition_settles_only_without_pending_writes_and_at_the_sources_end() {
        let is_settled = |(is_held, pending_writes, end)| {
            let forwarding =
                Some(ForwardingStatus { is_held, pending_writes, ..Default::default() });
            let there = SourcePartitionStatus {
                high_watermark: end,
                last_stable_offset: end,
                ..Default::default()
            };
            held_activity(&there, &PartitionRow { forwarding, ..row("a", 0, 0) }).is_none()
        };
        let cases = [(true, 0, 100), (false, 0, 100), (true, 1, 100), (true, 0, 101)];
        assert_eq!(cases.map(is_settled), [true, false, false, false]);
    }

    #[test]
    fn drain_fails_at_once_only_if_the_unknown_minimum_isr_is_denied() {
        let refusal = |is_min_isr_denied| {
            let partitions = vec![SourcePartitionStatus {
                topic_name: "a".to_owned(),
                is_min_isr_unknown: true,
                is_min_isr_denied,
                ..SourcePartitionStatus::default()
            }];
            refuse_below_min_isr(&SourceStatus { partitions, ..SourceStatus::default() }, &[])
        };
        let text = refusal(true).unwrap().lines("m").concat();
        assert!(text.contains("drain a 0: ") && text.contains("lacks DESCRIBE_CONFIGS"), "{text}");
        assert!(refusal(false).is_none());
    }

    #[test]
    fn anything_active_or_unknown_outlasts_the_quiet_period() {
        let cases: [(Change, &str); 15] = [
            (|it, _| it.groups[0].has_pending_offsets = true, "end of a transaction: g"),
            (|it, _| it.groups[0].is_connect = true, "workers of Kafka Connect"),
            (|it, _| it.partitions[0].log_end_offset = 101, "at the source are behind: a 0"),
            (|_, here| here.write_gap_ms = 3_000, "a quiet period of 6s, because"),
            (
                |it, _| (it.groups[0].has_members, it.groups[0].offset_sum) = (true, -1),
                "without offsets in these topics: g.",
            ),
            (
                |_, here| (here.state, here.reason) = ("FAILED".into(), Some("deleted".into())),
                "FAILED instead of MIRRORING (deleted): a 0",
            ),
            (|it, _| it.errors.push("down".to_owned()), "the source: down"),
            (|it, _| it.partitions.clear(), "did not report: a 0"),
            (|it, _| it.partitions[0].high_watermark = -1, "did not report: a 0"),
            (|it, _| it.partitions[0].last_stable_offset = 7, "open transactions: a 0"),
            (|it, _| it.partitions[0].partition_index = 1, "next sync will add: a 1"),
            (|it, _| it.groups[0].has_members = true, "groups with members: g"),
            (|_, here| here.high_watermark = 99, "not caught up: a 0"),
            (|_, here| here.state = "PAUSED".to_owned(), "PAUSED instead of MIRRORING: a 0"),
            (
                |it, _| {
                    let new =
                        UnmirroredTopic { topic_name: "b".to_owned(), awaits_discovery: true };
                    it.unmirrored_topics.push(new);
                },
                "next sync will start: b",
            ),
        ];
        for (change, expected) in cases {
            let [.., active] = active_after(change);
            assert!(active.contains(expected), "{expected}: {active}");
        }
    }
}
