//! Puts the odd records of a round into words, for stories, causes and warnings.

use client::text::plural;

use crate::history::History;
use crate::history::odd::OddRecord;

/// Of more suspects, only the fields are named.
const CHANGES_NAMED_MAX: usize = 3;

/// Such as "orders-0@5, in which amount is negative".
pub fn describe(history: &History, records: &[&OddRecord]) -> String {
    if let [odd] = records {
        return format!("{}, in which {}", history.inputs[odd.number], change(odd));
    }
    let count = plural(records.len(), "record");
    if records.len() <= CHANGES_NAMED_MAX {
        let changes: Vec<_> = records.iter().map(|odd| change(odd)).collect();
        return format!("{count}, in which {}", changes.join(", or "));
    }
    let mut fields: Vec<_> = records.iter().map(|odd| odd.field.as_str()).collect();
    fields.sort_unstable();
    fields.dedup();
    format!("{count}, each with an odd value in one of the fields {}", fields.join(", "))
}

fn change(odd: &OddRecord) -> String {
    format!("{} is {}", odd.field, odd.adjective)
}

/// The line of a story about the odd records that can explain a finding.
pub fn moment(history: &History) -> Option<(f64, String)> {
    let all = &history.round.odd_records;
    let mut records = history.suspects();
    if records.is_empty() && history.commits_offsets() {
        // An application that works on several records at once finishes those behind the culprit.
        records.extend(all.iter().find(|odd| !history.is_committed(odd.number)));
    }
    if records.is_empty() {
        records.extend(all);
    }
    let time_ms = history.inputs[records.first()?.number].offered_ms;
    Some((time_ms, format!("The input got {}.", describe(history, &records))))
}

/// A warning if the test has given up on some odd records.
pub fn untried(history: &History) -> Option<String> {
    let left = history.round.odd_records_left;
    (left > 0).then(|| {
        format!(
            "bad-record has left out {} with an odd field, because the application took long to \
             recover from the bad records before.",
            plural(left, "record")
        )
    })
}
