//! The results as one page: the verdict, the scenarios, and each failure with its timeline.

use super::{details, escaped, limits, notes};
use crate::history::time_of_day;
use crate::judge::outcome::{ScenarioOutcome, ScenarioResult};
use crate::judge::story::Moment;
use crate::plan::Plan;

const STYLE: &str = include_str!("page.css");

/// The sizes of a timeline and its parts, in pixels. The labels stand to the right of the axis.
const WIDTH: f64 = 1000.0;
const MARGIN: f64 = 24.0;
const AXIS: f64 = 360.0;
const ROW: f64 = 22.0;

/// Into how many parts the axis is divided.
const INTERVALS: u8 = 4;

/// `logs` has the names of the files with the application's output.
pub(super) fn page(plan: &Plan, outcome: &ScenarioOutcome, logs: &[String]) -> String {
    let links: Vec<_> = logs.iter().map(|name| format!("<a href=\"{name}\">{name}</a>")).collect();
    let scenarios = || outcome.scenarios.iter().enumerate();
    let failed = scenarios().filter(|(_, result)| !result.failures.is_empty());
    format!(
        "<!doctype html>\n<html lang=\"en\"><meta charset=\"utf-8\">\n\
         <title>heliograph chaos test</title>\n<style>\n{STYLE}</style>\n<h1>{}</h1>\n\
         <p><code>{}</code></p>\n<table>\n{}</table>\n{}{}</html>\n",
        escaped(&outcome.verdict().1),
        escaped(&[&plan.command[..], &plan.services].concat().join(" ")),
        scenarios().map(row).collect::<String>(),
        paragraphs(&[limits(outcome), notes(outcome)].concat()),
        failed
            .map(|(index, result)| section(index, result, &links.join(", ")))
            .collect::<String>(),
    )
}

fn row((index, result): (usize, &ScenarioResult)) -> String {
    let (status, summary) = result.summary();
    let name = escaped(&result.scenario.name);
    let name = if result.failures.is_empty() {
        name
    } else {
        format!("<a href=\"#scenario-{index}\">{name}</a>")
    };
    let label = status.label();
    let summary = escaped(&summary);
    let seconds = result.seconds();
    format!("<tr><td>{name}<td class=\"{status:?}\">{label}<td>{summary}<td>{seconds:.1} s\n")
}

fn section(index: usize, result: &ScenarioResult, links: &str) -> String {
    let failures = result.failures.iter().map(|failure| {
        let text = escaped(&details(result, failure).join("\n"));
        format!("<pre>{text}</pre>\n{}", timeline(&failure.story.moments))
    });
    format!(
        "<h2 id=\"scenario-{index}\">{}</h2>\n{}<p>{links}</p>\n<p>Repeat: <code>{}</code></p>\n",
        escaped(&result.scenario.name),
        failures.collect::<String>(),
        escaped(&result.scenario.repeat),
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
