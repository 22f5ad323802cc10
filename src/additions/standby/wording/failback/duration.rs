//! What a failback says about the time that the copy takes.

use std::time::Duration;

use client::text::plural;
use wording::text::some_of;

use crate::failback::FailbackPlan;
use crate::failback::options::FailbackOptions;

/// A copy that takes less time than this is not worth a warning.
const NOTICEABLE: Duration = Duration::from_secs(10);
/// Above this, the plan says what would be quicker.
const LONG: Duration = Duration::from_secs(600);
/// A longer round trip is not that of a local network.
const NEAR: Duration = Duration::from_millis(5);

/// The estimate and what would shorten it, unless the copy is quick and only has new records.
pub fn line(plan: &FailbackPlan, options: &FailbackOptions) -> Option<String> {
    let estimate = plan.preview.duration_estimate(options.rate_mb);
    let is_outrun =
        estimate > NOTICEABLE && plan.time_since_failover.is_some_and(|time| estimate > time);
    if estimate.as_secs() < 60 && !is_outrun && plan.lost_topics.is_empty() {
        return None;
    }
    let mut line = format!("- The copy should take {}.", rough(estimate));
    if is_outrun {
        line.push_str(
            " That is longer than the applications took to write these records, so the copy \
             cannot catch up while they keep running.",
        );
    }
    let ways = quicker_ways(plan, options);
    if (is_outrun || estimate > LONG) && !ways.is_empty() {
        line.push_str(&format!(" To make it quicker, {}.", ways.join(", or ")));
    }
    Some(line)
}

/// What the operator can do if applications write faster than their records are copied.
pub fn backlog_lines(
    last_pass: Duration,
    slowed: &[String],
    options: &FailbackOptions,
) -> Vec<String> {
    let rest = match last_pass.as_secs() {
        seconds @ ..120 => plural(seconds, "second"),
        seconds => plural(seconds / 60, "minute"),
    };
    let mut lines = vec![format!(
        "Kafka is not catching up: your applications write faster than their records are copied. \
         Copying continues, and Kafka catches up once they stop or slow down.\n\
         - You can stop the applications early. They will be down for {rest} or more, while the \
         remaining records are copied.\n\
         - If this machine is far from Kafka, run the command near Kafka instead. It continues \
         where this run has stopped."
    )];
    lines.extend(
        options.rate_mb.map(|rate| format!("- --rate limits the copy to {rate} MB per second.")),
    );
    if !slowed.is_empty() {
        lines.push(format!(
            "- Or press Ctrl-C, and run the command again with --shift-offsets. Records then get \
             other offsets on Kafka, which is much faster for these topics: {}. The offsets of \
             groups are translated for you, but applications that store offsets themselves, such \
             as Kafka Streams and Flink, will need repair.",
            some_of(slowed)
        ));
    }
    lines
}

fn quicker_ways(plan: &FailbackPlan, options: &FailbackOptions) -> Vec<String> {
    let preview = &plan.preview;
    let milliseconds = preview.round_trip.as_millis();
    let has_gaps = preview
        .partitions
        .iter()
        .any(|partition| partition.totals.padding > 0 || partition.totals.filler_requests > 1);
    let ways = [
        (preview.round_trip > NEAR)
            .then(|| format!("run this command near Kafka, which is {milliseconds} ms away")),
        has_gaps.then(|| "add --shift-offsets to let records get other offsets".to_owned()),
        options.rate_mb.map(|_| "raise --rate".to_owned()),
    ];
    ways.into_iter().flatten().collect()
}

fn rough(duration: Duration) -> String {
    match duration.as_secs() {
        0..60 => "less than a minute".to_owned(),
        seconds @ 60..7_200 => format!("about {}", plural(seconds.div_ceil(60), "minute")),
        seconds => format!("about {}", plural(seconds.div_ceil(3_600), "hour")),
    }
}
