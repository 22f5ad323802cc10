//! Finds a sample at which the application keeps exiting, although it handles another.

use crate::history::History;
use crate::history::event::{Event, HistoryEntry};
use crate::ids::Number;
use crate::judge::case::Case;
use crate::judge::findings::TestFinding;
use crate::judge::outcome::Violation;
use crate::judge::story::InputStory;
use crate::plan::FindingKind;
use crate::progress::EXITS_MAX;

/// Only a round with a single record shows that this record is the reason for the exits.
pub(super) fn stuck_at_sample(history: &History) -> Option<Violation> {
    let [input] = &history.inputs[history.round.first..] else { return None };
    let number = history.round.first;
    let sample = input.kind.sample()?;
    let exits = history.exits_since(input.offered_ms);
    if exits.min(history.deliveries_per_group(input)) < EXITS_MAX || history.is_committed(number) {
        return None;
    }
    let mut appearances = history.results.iter().filter_map(|sink| sink.by_record.get(&number));
    if appearances.any(|found| history.exits_since(found.last_seen_ms) == 0) {
        return None;
    }
    let handled: Vec<_> = (0..number)
        .filter(|earlier| is_handled(history, *earlier))
        .filter_map(|earlier| history.inputs[earlier].kind.sample())
        .collect();
    if handled.contains(&sample) {
        return None;
    }
    let other = handled.first()?;
    let finding = TestFinding { kind: FindingKind::Stuck, records: vec![number] };
    let mut story = InputStory::tell(history, Case::of(history, &finding).as_ref());
    story.ending = format!(
        "The application handles sample {}, but exited {exits} times at {input}, which is made \
         from sample {}. If such records cannot occur, remove that sample.",
        other + 1,
        sample + 1
    );
    Some(Violation {
        finding,
        is_accepted: false,
        is_awaited: true,
        is_final: true,
        story,
        cause: None,
    })
}

/// Whether the application has processed a record, and has not exited during that record's round.
pub fn is_handled(history: &History, number: Number) -> bool {
    let input = &history.inputs[number];
    let has_result = history.results.iter().any(|results| results.count(number) > 0);
    // With `--verify`, results need not have ids.
    let is_committed = history.plan.verify.is_some() && history.commits_past(input).count() > 0;
    let is_in_round = |entry: &&HistoryEntry| !matches!(entry.event, Event::RoundBegan);
    let later = history.entries_since(input.offered_ms).iter();
    let has_exited = later
        .skip_while(|entry| entry.time_ms <= input.offered_ms)
        .take_while(is_in_round)
        .any(|entry| matches!(&entry.event, Event::Instance { change, .. } if change.is_exit()));
    (has_result || is_committed) && !has_exited
}
