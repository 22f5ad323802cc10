//! The results as one page: the verdict, each bug with its timeline, and then the scenarios.

use client::text::plural;

use super::stories::{self, Bug, Failure};
use super::{details, escaped, limits, notes};
use crate::history::time_of_day;
use crate::judge::exits::{OwnExit, overview};
use crate::judge::outcome::{ScenarioOutcome, ScenarioResult, ScenarioStatus};
use crate::judge::story::Moment;
use crate::plan::TestPlan;

const STYLE: &str = include_str!("page.css");

/// The sizes of a timeline and its parts, in pixels. The labels stand to the right of the axis.
const WIDTH: f64 = 1000.0;
const MARGIN: f64 = 24.0;
const AXIS: f64 = 360.0;
const ROW: f64 = 22.0;

/// Into how many parts the axis is divided.
const INTERVALS: u8 = 4;

/// `logs` has the names of the files with the application's output.
pub(super) fn page(plan: &TestPlan, outcome: &ScenarioOutcome, logs: &[String]) -> String {
    let links: Vec<_> = logs.iter().map(|name| format!("<a href=\"{name}\">{name}</a>")).collect();
    let links = links.join(", ");
    let bugs = stories::bugs(outcome);
    let sections: String = bugs.iter().map(|bug| section(bug, &links)).collect();
    format!(
        "<!doctype html>\n<html lang=\"en\"><meta charset=\"utf-8\">\n\
         <title>heliograph chaos test</title>\n<style>\n{STYLE}</style>\n<h1>{}</h1>\n\
         <p><code>{}</code></p>\n{sections}{}{}{}</html>\n",
        escaped(&outcome.verdict().1),
        escaped(&[&plan.command[..], &plan.services].concat().join(" ")),
        exits(outcome),
        scenarios(outcome),
        paragraphs(&[notes(outcome), limits(outcome)].concat()),
    )
}

fn exits(outcome: &ScenarioOutcome) -> String {
    if outcome.exits.is_empty() {
        return String::new();
    }
    let each: Vec<_> = outcome.exits.iter().flat_map(OwnExit::describe).collect();
    format!(
        "<h2>Exits</h2>\n<pre>{}</pre>\n\
         <details><summary>Each exit, with its time</summary>\n<pre>{}</pre></details>\n",
        escaped(&overview(&outcome.exits).join("\n")),
        escaped(&each.join("\n")),
    )
}

/// A table of the scenarios that have not passed, and one of the others that opens on request.
fn scenarios(outcome: &ScenarioOutcome) -> String {
    if outcome.scenarios.is_empty() {
        return String::new();
    }
    let rows = |status: ScenarioStatus| -> String {
        let results = outcome.scenarios.iter().filter(|result| result.summary().0 == status);
        results.map(row).collect()
    };
    let others = [
        ScenarioStatus::Failed,
        ScenarioStatus::NotChecked,
        ScenarioStatus::Accepted,
        ScenarioStatus::NotExercised,
    ];
    let mut html = format!("<h2>Scenarios</h2>\n<table>\n{}</table>\n", others.map(rows).concat());
    let passed = outcome.count(ScenarioStatus::Passed);
    if passed > 0 {
        html += &format!(
            "<details><summary>{} passed</summary>\n<table>\n{}</table></details>\n",
            plural(passed, "scenario"),
            rows(ScenarioStatus::Passed),
        );
    }
    html
}

fn row(result: &ScenarioResult) -> String {
    let (status, summary) = result.summary();
    let name = escaped(&result.scenario.name);
    let label = status.label();
    let summary = escaped(&summary);
    let seconds = result.seconds();
    format!("<tr><td>{name}<td class=\"{status:?}\">{label}<td>{summary}<td>{seconds:.1} s\n")
}

/// The story of a bug. Those of the other scenarios that have found it open on request.
fn section(bug: &Bug<'_>, links: &str) -> String {
    let name = escaped(bug.first.scenario());
    let mut html = format!("<h2>{name}</h2>\n{}<p>{links}</p>\n", story(bug.first));
    if !bug.repeats.is_empty() {
        let mut summary = bug.also_found().join(" ");
        if summary.is_empty() {
            summary = "This scenario found it again.".to_owned();
        }
        let stories: String = bug.repeats.iter().copied().map(story).collect();
        html +=
            &format!("<details><summary>{}</summary>\n{stories}</details>\n", escaped(&summary));
    }
    html
}

fn story(failure: Failure<'_>) -> String {
    format!(
        "<pre>{}</pre>\n{}<p>Repeat: <code>{}</code></p>\n",
        escaped(&details(failure.result, failure.violation).join("\n")),
        timeline(&failure.violation.story.moments),
        escaped(&failure.result.scenario.repeat),
    )
}

/// An SVG image with a row for each moment of a story, above a time axis.
fn timeline(moments: &[Moment]) -> String {
    let Some(first) = moments.first() else {
        return String::new();
    };
    let Some(last) = moments.last() else {
        return String::new();
    };
    // Whole milliseconds, and one digit besides zeros.
    let least_ms = ((last.time_ms - first.time_ms) / f64::from(INTERVALS)).max(1.0);
    let unit_ms = 10_f64.powf(least_ms.log10().floor());
    let step_ms = (least_ms / unit_ms).ceil() * unit_ms;
    let x = |after_ms: f64| MARGIN + AXIS * after_ms / step_ms / f64::from(INTERVALS);
    let bottom = ROW * moments.len() as f64;
    let labels = AXIS + 3.0 * MARGIN;
    let ticks = (0..=INTERVALS).map(|index| f64::from(index) * step_ms).map(|after_ms| {
        let x = x(after_ms);
        let y = bottom + ROW / 2.0;
        let seconds = after_ms.round() / 1000.0;
        format!(
            "<line x1=\"{x:.1}\" x2=\"{x:.1}\" y2=\"{bottom}\"/>\
             <text class=\"tick\" x=\"{x:.1}\" y=\"{y}\">{seconds} s</text>\n"
        )
    });
    let rows = moments.iter().enumerate().map(|(index, moment)| {
        let x = x(moment.time_ms - first.time_ms);
        let y = ROW * (index as f64 + 0.5);
        let class = if moment.is_fault { "fault" } else { "seen" };
        let text = escaped(&moment.text);
        format!(
            "<line x1=\"{x:.1}\" x2=\"{labels}\" y1=\"{y}\" y2=\"{y}\"/>\
             <circle class=\"{class}\" cx=\"{x:.1}\" cy=\"{y}\" r=\"5\"/>\
             <text x=\"{labels}\" dx=\"6\" y=\"{y}\">{text}</text>\n"
        )
    });
    format!(
        "<svg viewBox=\"0 0 {WIDTH} {}\" role=\"img\" aria-label=\"Timeline\">\n{}\
         <text x=\"{labels}\" dx=\"6\" y=\"{}\">after {}</text></svg>\n",
        bottom + ROW,
        ticks.chain(rows).collect::<String>(),
        bottom + ROW / 2.0,
        time_of_day(first.time_ms),
    )
}

fn paragraphs(lines: &[String]) -> String {
    lines.iter().map(|line| format!("<p>{}</p>\n", escaped(line))).collect()
}
