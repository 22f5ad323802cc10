//! `--check` and `--list`: what the brokers say about whole mirrors.

use anyhow::Result;
use client::mirrors::admin::MirrorAdmin;
use client::mirrors::check::{self, Finding, Severity, Verdict};
use client::mirrors::dialect;
use wording::remedy::{self, Side, shell_word};

use super::printout::{Printout, success};
use super::render;
use crate::layout::paragraph;
use crate::terminal_width;

/// The columns before a finding's text.
const MARGIN: usize = 22;

/// The text of a finding gets this many columns, however narrow the terminal.
const TEXT_WIDTH_MIN: usize = 30;

const STOP_STILL_WORKS: &str = "If the source is lost, you can still fail over with --stop, but \
                                records that were not copied will be missing. To preview the \
                                loss, run --stop --dry-run.";

/// Says whether applications could fail over now.
pub(super) async fn run(admin: &MirrorAdmin, mirror: &str) -> Result<Printout> {
    let readiness = admin.check(mirror, check::TIMEOUT).await?;
    let width = terminal_width();
    // After a failover, the state already says what the headline would.
    let headline = wording::check::headline(&readiness.protection);
    let mut above = Vec::from_iter(headline.filter(|_| !readiness.verdict.is_stopped()));
    above.push(wording::check::state_line(mirror, &readiness.protection));
    if let Some(error) = &readiness.source_error {
        above.push(format!("The source could not be checked now: {error}"));
        above.extend(wording::check::age_line(&readiness));
    }
    let above: String = above.iter().map(|line| paragraph(line, width)).collect();
    let entries = readiness.findings.iter();
    let list: String =
        entries.flat_map(|finding| [entry(finding, width), commands(mirror, finding)]).collect();
    let mut output = format!("{above}\n{list}\n{}\n", wording::check::verdict(&readiness));
    if readiness.source_error.is_some() && readiness.verdict == Verdict::NotReady {
        output += &paragraph(STOP_STILL_WORKS, width);
    }
    let json = serde_json::to_value(&readiness)?;
    Ok(Printout { json, differs: readiness.verdict != Verdict::Ready, ..success(output) })
}

fn entry(finding: &Finding, width: Option<usize>) -> String {
    let severity = match finding.severity {
        Severity::Blocker => "BLOCKER",
        Severity::Unknown => "unknown",
        Severity::Warning => "warning",
        Severity::Ok => "ok",
    };
    let mut label = format!("{severity:9}{}", finding.subject.title());
    let width = width.map(|width| width.saturating_sub(MARGIN).max(TEXT_WIDTH_MIN));
    let line = |text: &str| format!("{:MARGIN$}{}\n", std::mem::take(&mut label), text.trim());
    paragraph(&finding.to_string(), width).lines().map(line).collect()
}

/// The commands that resolve a finding. They are not wrapped, so that they can be pasted.
fn commands(mirror: &str, finding: &Finding) -> String {
    let line = |command: remedy::Command| {
        let cluster = match command.cluster {
            Side::Source => "the source",
            Side::Standby => "the standby",
        };
        let words = Vec::from_iter(command.words.iter().map(|word| shell_word(word)));
        format!("{:MARGIN$}On {cluster}, run: {}\n", "", words.join(" "))
    };
    remedy::commands(mirror, finding).into_iter().map(line).collect()
}

/// KIP-1279's table, and each mirror's state below it.
pub(super) async fn list(admin: &MirrorAdmin) -> Result<Printout> {
    let mut rows = admin.list().await?;
    let width = terminal_width();
    if rows.is_empty() || dialect::is_foreign(admin.client()).await? {
        return Ok(success(render::list(&rows, width)));
    }
    let states = admin.protection(None).await?;
    for row in &mut rows {
        // ListMirrors counts neither paused nor stopped topics.
        let topics = states.get(&row.mirror).and_then(|state| i32::try_from(state.topics).ok());
        row.topics = topics.unwrap_or(row.topics);
    }
    let below: String =
        wording::check::lines(&states).iter().map(|line| paragraph(line, width)).collect();
    Ok(success(format!("{}\n{below}", render::list(&rows, width))))
}
