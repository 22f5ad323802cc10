//! The results as one page that needs no other file, with a timeline.

use super::{Report, RoundResult, Status, escaped};
use crate::history::{Change, now_ms, time_of_day};

const STYLE: &str = include_str!("page.css");

/// The timeline's scale, and the sizes of its parts, in pixels.
const PER_SECOND: f64 = 14.0;
const LEFT: f64 = 80.0;
const ROW: f64 = 24.0;
const NAMES_HEIGHT: f64 = 110.0;
const LAG_HEIGHT: f64 = 80.0;
const WIDTH_MIN: f64 = 800.0;

pub(super) fn page(report: &Report<'_>, verdict: &str, error: Option<&str>) -> String {
    let row = |round: &RoundResult| {
        let (status, summary) = (round.status(), escaped(&round.summary()));
        format!(
            "<tr><td>{}<td class=\"{status:?}\">{}<td>{summary}<td>{:.1} s\n",
            round.scenario,
            status.label(),
            round.seconds()
        )
    };
    let failures = report.rounds.iter().flat_map(|round| {
        round.failures.iter().map(|failure| {
            let text =
                format!("{}\nRepeat: {}", round.details(failure).join("\n"), round.repeat());
            format!("<pre>{}</pre>\n", escaped(&text))
        })
    });
    let costs = report.rounds.iter().filter_map(|round| round.lag_cost.clone());
    let notes = report.warnings.iter().map(|warning| format!("Warning: {warning}")).chain(costs);
    let notes = notes.chain(error.map(|error| format!("The run ended early: {error}")));
    format!(
        "<!doctype html>\n<html lang=\"en\"><meta charset=\"utf-8\">\n\
         <title>heliograph chaos test</title>\n<style>\n{STYLE}</style>\n<h1>{}</h1>\n\
         <p><code>{}</code></p>\n{}{}<h2>Timeline</h2>\n<p>Point at a mark for its details.</p>\n\
         <div class=\"timeline\">{}</div>\n<h2>Scenarios</h2>\n<table>\n{}</table>\n</html>\n",
        escaped(verdict),
        escaped(&report.options.command.join(" ")),
        String::from_iter(failures),
        String::from_iter(notes.map(|note| format!("<p>{}</p>\n", escaped(&note)))),
        Chart::new(report).draw(),
        String::from_iter(report.rounds.iter().map(row)),
    )
}

/// An SVG image with a row for the faults, each instance, the commits and the lag.
struct Chart<'a> {
    report: &'a Report<'a>,
    ended_ms: f64,
    per_ms: f64,
    shapes: Vec<String>,
    /// The top of the next row.
    y: f64,
}

impl<'a> Chart<'a> {
    fn new(report: &'a Report<'a>) -> Chart<'a> {
        let ended_ms = now_ms();
        let per_ms = (PER_SECOND / 1000.0).max(WIDTH_MIN / (ended_ms - report.began_ms).max(1.0));
        Chart { report, ended_ms, per_ms, shapes: Vec::new(), y: NAMES_HEIGHT }
    }

    fn x(&self, time_ms: f64) -> f64 {
        LEFT + (time_ms - self.report.began_ms) * self.per_ms
    }

    fn draw(mut self) -> String {
        let timeline = &self.report.timeline;
        timeline
            .faults
            .iter()
            .for_each(|(time_ms, text)| self.bar("fault", *time_ms, *time_ms, text));
        self.end_row("faults", ROW);
        for instance in 1..=timeline.instances.iter().map(|it| it.instance).max().unwrap_or(0) {
            self.draw_instance(instance);
        }
        for (time_ms, ..) in timeline.lag.iter().filter(|(.., is_commit)| *is_commit) {
            self.bar("commit", *time_ms, *time_ms, "commit");
        }
        self.end_row("commits", ROW);
        self.draw_lag();
        let (width, height) = (self.x(self.ended_ms) + NAMES_HEIGHT, self.y);
        let rounds = self.report.rounds.iter().map(|round| {
            let (x, y) = (self.x(round.began_ms), NAMES_HEIGHT - 4.0);
            let class = if round.status() == Status::Failed { "Failed" } else { "" };
            format!(
                "<line x1=\"{x:.1}\" x2=\"{x:.1}\" y1=\"{y}\" y2=\"{height}\"/>\
                 <text class=\"{class}\" transform=\"translate({x:.1} {y}) rotate(-50)\">\
                 {}</text>\n",
                round.scenario
            )
        });
        format!(
            "<svg width=\"{width:.0}\" height=\"{height}\" role=\"img\" aria-label=\"Timeline\">\n\
             {}{}</svg>",
            String::from_iter(rounds),
            self.shapes.concat()
        )
    }

    fn draw_instance(&mut self, instance: usize) {
        let all = self.report.timeline.instances.iter();
        let events = Vec::from_iter(all.filter(|event| event.instance == instance));
        for (index, event) in events.iter().enumerate() {
            let next_ms = events.get(index + 1).map_or(self.ended_ms, |next| next.time_ms);
            let (class, until_ms) = match event.change {
                Change::Started | Change::Woken | Change::AskedToStop => ("running", next_ms),
                Change::Frozen => ("frozen", next_ms),
                Change::Exited(_) | Change::Stopped | Change::Killed => ("fault", event.time_ms),
            };
            self.bar(
                class,
                event.time_ms,
                until_ms,
                &format!("Instance {instance} {}.", event.change),
            );
        }
        self.end_row(&format!("instance {instance}"), ROW);
    }

    fn draw_lag(&mut self) {
        let samples = &self.report.timeline.lag;
        let highest = samples.iter().map(|(_, lag, _)| *lag).max().unwrap_or(0).max(1);
        let bottom = self.y + LAG_HEIGHT - 4.0;
        let steps = samples.iter().map(|(time_ms, lag, _)| {
            let height = (LAG_HEIGHT - 8.0) * *lag as f64 / highest as f64;
            format!("H{:.1}V{:.1}", self.x(*time_ms), bottom - height)
        });
        let path = format!("M{LEFT} {bottom}{}V{bottom}Z", String::from_iter(steps));
        let title = format!("Input records that were not committed: at most {highest}");
        self.shapes
            .push(format!("<path class=\"lag\" d=\"{path}\"><title>{title}</title></path>\n"));
        self.end_row(&format!("lag, 0-{highest}"), LAG_HEIGHT);
    }

    fn bar(&mut self, class: &str, from_ms: f64, until_ms: f64, text: &str) {
        let (x, y, height) = (self.x(from_ms), self.y + 4.0, ROW - 8.0);
        let width = (self.x(until_ms) - x).max(if class == "commit" { 1.0 } else { 3.0 });
        self.shapes.push(format!(
            "<rect class=\"{class}\" x=\"{x:.1}\" y=\"{y}\" width=\"{width:.1}\" \
             height=\"{height}\"><title>{} {}</title></rect>\n",
            time_of_day(from_ms),
            escaped(text)
        ));
    }

    fn end_row(&mut self, label: &str, height: f64) {
        self.shapes
            .push(format!("<text x=\"0\" y=\"{}\">{label}</text>\n", self.y + height / 2.0 + 4.0));
        self.y += height;
    }
}
