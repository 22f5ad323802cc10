//! What `heliograph standby failover` and the console say before and after a failover.

use client::text::plural;
use mirror::bootstrap::BootstrapTarget;
use mirror::problem::{Clusters, List, Problem};
use operations::count::Count;
use operations::stop::report::StopSummary;
use wording::importance::Verbosity;
use wording::line::{Line, lay_out};
use wording::text::partition_list;
use wording::timestamp::utc;

use super::applications;
use crate::failover::{Assessment, SourceHealth, Standby};

/// For a failover that is repeated.
pub const REQUESTED_EARLIER: &str = "The failover was requested earlier.";

/// The most warnings before a failover. Its report has them all.
const WARNINGS_MAX: usize = 3;

/// Whether the source still works. The operator must read this before anything else.
pub fn headline(assessment: &Assessment, clusters: Clusters) -> String {
    let sentence = match assessment.source {
        SourceHealth::LostData => {
            "{Source} has lost data that {destination} still has. Once you fail over, new writes \
             to {source} are not copied to {destination}."
        }
        SourceHealth::Unreadable => "{Destination} cannot read from {source}.",
        SourceHealth::Unwritable if assessment.working.is_empty() => {
            "{Source} responds, but none of its mirrored partitions can take writes with acks=all."
        }
        SourceHealth::Unwritable => {
            "{Source} still serves some partitions. Once you fail over, new writes to {source} \
             are not copied to {destination}."
        }
        SourceHealth::NoControllers => {
            "{Source}'s controllers do not respond, but its brokers still take writes. Once you \
             fail over, new writes to {source} are not copied to {destination}."
        }
        SourceHealth::Healthy => {
            "{Source} still works. Once you fail over, new writes to {source} are not copied to \
             {destination}."
        }
    };
    clusters.fill(sentence)
}

/// The lines below the [`headline`]: what does not work, the warnings, and what would be lost.
/// If it is verbose, it also says where the groups with the most to read resume.
pub fn forecast(
    standby: &Standby,
    assessment: &Assessment,
    verbosity: Verbosity,
    clusters: Clusters,
) -> Vec<Line> {
    let destination = clusters.destination;
    let Assessment { working, unavailable, preview, .. } = assessment;
    let mut lines = Vec::new();
    if working.is_empty() {
        let error = preview.report.as_ref().and_then(|report| report.source.status.errors.first());
        if let Some(error) = error.map(|error| Problem::decode(error).text(clusters)) {
            lines.push(Line::Plain(format!("The error is: {}.", error.trim_end_matches('.'))));
        }
    } else if !unavailable.is_empty() {
        lines.push(Line::Item(format!("Working: {}", partition_list(working))));
        lines.push(Line::Item(format!("Not working: {}", partition_list(unavailable))));
    }
    if standby.rows.iter().any(|row| row.is_failing_back()) {
        lines.push(Line::Plain(format!(
            "This cancels the unfinished failback. Its topics keep the records and the offsets \
             that they have on {destination}. A later failback copies no record twice."
        )));
    }
    lines.extend(deleted_topics(standby, clusters));
    if let Some(error) = &preview.check_error {
        lines.push(Line::Plain(format!("It is not known what {destination} lacks: {error}")));
    }
    if let Some(report) = assessment.report() {
        let mut copy = vec![Line::Plain(format!("This is what {destination} has:"))];
        copy.extend(losses(report, clusters));
        if verbosity == Verbosity::Verbose {
            copy.extend(lay_out(&wording::resume::groups(report, Verbosity::Normal), clusters));
        }
        // While the source works, the warning of further writes matters more than the losses.
        let sections = if working.is_empty() {
            [copy, warnings(report, clusters)]
        } else {
            [warnings(report, clusters), copy]
        };
        lines.extend(sections.concat());
    }
    lines
}

/// Names the topics that a failover leaves read-only.
pub fn deleted_topics(standby: &Standby, clusters: Clusters) -> Option<Line> {
    let source = clusters.source;
    let List { items, count } = List::abbreviated(standby.deleted_topics.clone()).non_empty()?;
    let more = match count - items.len() {
        0 => String::new(),
        more => format!(" and {more} more"),
    };
    Some(Line::Plain(format!(
        "These topics were deleted on {source}, so their copies stay read-only: {}{more}.",
        items.join(", ")
    )))
}

/// Asks whether all topics are to become writable. `servers` are the destination's addresses.
pub fn question(standby: &Standby, servers: &str, clusters: Clusters) -> String {
    let destination = clusters.destination;
    let topics = plural(standby.topics().len(), "topic");
    format!("Make {topics} writable on {destination} at {servers}?")
}

/// Where the applications go once the destination has taken over.
pub fn next_step(
    standby: &Standby,
    report: &StopSummary,
    servers: &str,
    clusters: Clusters,
) -> String {
    let Clusters { source, destination } = clusters;
    if standby.rows.iter().all(|row| row.forwarding.is_some()) {
        format!(
            "Applications that are already connected to {destination} keep running. Point all \
             others at {servers}."
        )
    } else if report
        .description
        .rows
        .iter()
        .flat_map(|row| &row.mirror_status.bootstrap)
        .any(|port| port.leads_to == BootstrapTarget::Destination)
    {
        format!(
            "Clients that connect to {destination}'s bootstrap port are now sent to \
             {destination}, not to {source}. Restart those that are still connected to {source}. \
             If an application does not use that port, give it the address {servers}."
        )
    } else {
        format!(
            "Restart your applications with the address {servers}. Those that already use it need \
             no restart."
        )
    }
}

/// The first few warnings about topics with the selected problem.
fn topic_warnings(
    report: &StopSummary,
    is_selected: fn(&Problem) -> bool,
    clusters: Clusters,
) -> Vec<Line> {
    let notices = wording::problems::selected_of_topics(&report.description.rows, is_selected);
    let shown = notices.iter().take(WARNINGS_MAX).map(|notice| notice.text(clusters));
    let mut lines: Vec<Line> = shown.map(|text| Line::Warning(format!("{text}."))).collect();
    if notices.len() > WARNINGS_MAX {
        lines.push(Line::Plain(
            "The warning above also applies to other topics. See `heliograph standby status \
             --report`."
                .to_owned(),
        ));
    }
    lines
}

/// The precautions that some applications need before they start, if records may have been lost.
pub fn precautions(standby: &Standby, report: &StopSummary, clusters: Clusters) -> Vec<Line> {
    let mut lines =
        topic_warnings(report, |problem| matches!(problem, Problem::CopyDamaged { .. }), clusters);
    if report.is_complete() {
        return lines;
    }
    // The election may have happened after the forecast.
    lines.extend(topic_warnings(
        report,
        |problem| matches!(problem, Problem::SurvivorLeads { .. }),
        clusters,
    ));
    lines.extend(lay_out(wording::resume::rewinds(report).as_slice(), clusters));
    let advice = applications::before_start_on_standby(standby.topics(), clusters);
    // A partition that has already failed over no longer shows whether it forwarded writes.
    let may_have_forwarded =
        standby.rows.iter().all(|row| row.forwarding.is_some() || row.has_left_source());
    if !advice.is_empty() && may_have_forwarded {
        lines.push(Line::Plain(
            clusters.fill("Only for applications that were connected to {source} directly:"),
        ));
    }
    lines.extend(advice);
    lines
}

/// Three lines on what the destination lacks: records, progress of groups, and transactions.
fn losses(report: &StopSummary, clusters: Clusters) -> [Line; 3] {
    [lost_records(report, clusters), lost_progress(report), lost_transactions(report, clusters)]
        .map(Line::Item)
}

fn lost_records(report: &StopSummary, clusters: Clusters) -> String {
    let Clusters { source, destination } = clusters;
    let rows: Vec<_> = report.description.rows.iter().collect();
    let uncopied: Count = report.losses.iter().map(|loss| loss.uncopied).sum();
    // A log that is being copied again may lack writes that the standby once had.
    let is_copied = !rows.iter().any(|row| row.destination.copy_incomplete);
    if is_copied && rows.iter().all(|row| row.forwarding.is_some()) {
        let kept = clusters.fill(
            "Records: {destination} has every write with acks=all from producers that \
             were connected to {destination}. {Destination} may lack the last writes of producers \
             that were connected to {source} instead.",
        );
        match uncopied.minimum() {
            0 => kept,
            count => format!("{kept} In all, it lacks at least {}.", plural(count, "record")),
        }
    } else if report.losses.iter().all(|loss| loss.is_fresh) {
        match uncopied {
            Count::Exact(0) => {
                format!("Records: {destination} has every record that {source} has now.")
            }
            Count::AtLeast(0) => {
                format!("Records: {destination} may lack the newest ones that {source} has.")
            }
            Count::Unknown => format!("Records: it is not known how many {destination} lacks."),
            Count::Exact(_) | Count::AtLeast(_) => {
                format!(
                    "Records: {destination} lacks {} that {source} has.",
                    plural(uncopied, "record")
                )
            }
        }
    } else {
        let earlier = match uncopied.minimum() {
            0 => String::new(),
            count => format!(", and at least {count} earlier ones"),
        };
        let heard = wording::problems::last_heard(rows.iter().map(|row| row.source.heard_ms));
        let loss = clusters.fill("{Destination} lacks any later records");
        format!("Records: {source} last responded {heard}. {loss}{earlier}.")
    }
}

fn lost_progress(report: &StopSummary) -> String {
    let rows = &report.description.rows;
    let copy_times = rows.iter().filter_map(|row| row.topic_status.offsets_copy.time_ms());
    match copy_times.min() {
        Some(copied_ms) => {
            format!(
                "Groups: offsets were last copied at {}, so consumers repeat any later work.",
                utc(copied_ms)
            )
        }
        None => "Groups: consumers resume at the last copied offsets, and may repeat work.".into(),
    }
}

fn lost_transactions(report: &StopSummary, clusters: Clusters) -> String {
    let rows = &report.description.rows;
    let destination = clusters.destination;
    match report.losses.iter().map(|loss| loss.aborted).sum() {
        Count::Exact(0) => "Transactions: none is open.".to_owned(),
        _ if rows.iter().all(|row| row.forwarding.is_some()) => {
            format!(
                "Transactions: if its producer was connected to {destination}, a transaction is \
                 either fully committed or fully aborted. Other open transactions get aborted."
            )
        }
        Count::Unknown => "Transactions: any that are open get aborted.".to_owned(),
        count @ (Count::Exact(_) | Count::AtLeast(_)) => {
            format!(
                "Transactions: the open ones get aborted. They contain {}.",
                plural(count, "record")
            )
        }
    }
}

/// The first few warnings, and the number of the others.
fn warnings(report: &StopSummary, clusters: Clusters) -> Vec<Line> {
    let destination = clusters.destination;
    let incomplete = report.description.rows.iter().filter(|row| row.destination.copy_incomplete);
    let incomplete: Vec<_> = incomplete.collect();
    let mut warnings: Vec<_> = (!incomplete.is_empty()).then(|| {
        let places = wording::text::places_of(&incomplete);
        Line::Warning(format!(
            "{destination} has not finished its first copy of these partitions, so it lacks some \
             of their records: {places}."
        ))
    }).into_iter().collect();
    warnings.extend(lay_out(&wording::report::warnings(report), clusters));
    if warnings.len() > WARNINGS_MAX {
        let more = plural(warnings.len() - WARNINGS_MAX, "more warning");
        warnings.truncate(WARNINGS_MAX);
        warnings.push(Line::Plain(format!(
            "After the failover, run `heliograph standby status --report` to see {more}."
        )));
    }
    warnings
}
