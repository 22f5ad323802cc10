//! Names the gaps that a copy has because its source deleted records before they were copied, and
//! the groups that will skip those records.

use client::mirrors::rows::{Gaps, PartitionRow};
use client::text::plural;

use crate::text::{places_of, some_of};

/// Partitions that get a line each; the others share one.
const PARTITIONS_MAX: usize = 10;

/// A few sentences for each partition that has a gap.
pub fn lines(rows: &[PartitionRow]) -> Vec<String> {
    let mut with_gaps = rows.iter().filter_map(|row| Some((row, row.destination.gaps.as_ref()?)));
    let first = with_gaps.by_ref().take(PARTITIONS_MAX);
    let mut lines = Vec::from_iter(first.map(|(row, gaps)| line(row, gaps)));
    let others = Vec::from_iter(with_gaps.map(|(row, _)| row));
    if !others.is_empty() {
        lines
            .push(format!("{} also have gaps; --describe --json lists them.", places_of(&others)));
    }
    lines
}

fn line(row: &PartitionRow, gaps: &Gaps) -> String {
    let Gaps { offsets, first_offset: first, last_offset: last, .. } = *gaps;
    let missing = match last.saturating_sub(first) {
        0 => format!("a gap at offset {first}"),
        distance if distance < offsets => format!("a gap at offsets {first} to {last}"),
        _ => format!("gaps of {} between {first} and {last}", plural(offsets, "offset")),
    };
    let groups = match gaps.groups.as_deref() {
        None => "kafka-consumer-groups --describe shows which groups are before the gap".into(),
        Some([]) => "All groups have passed the gap".to_owned(),
        Some(groups) => {
            let names = Vec::from_iter(groups.iter().map(String::as_str));
            format!(
                "These groups have not passed the gap yet, and will miss those records: {}",
                some_of(&names)
            )
        }
    };
    format!(
        "{}-{} has {missing}: the source deleted those records before they were copied. If a \
         transaction was open at the gap, its earlier records count as aborted. {groups}.",
        row.topic, row.partition
    )
}

#[cfg(test)]
mod tests {
    use client::mirrors::rows::row;

    use super::*;

    fn with_gaps(partition: i32, offsets: i64, groups: Option<Vec<String>>) -> PartitionRow {
        let gaps = Gaps { offsets, first_offset: 10, last_offset: 19, groups };
        row("a", partition, 0).with(|row| row.destination.gaps = Some(gaps))
    }

    #[test]
    fn line_names_the_offsets_and_claims_no_group_that_was_not_looked_up() {
        let behind = Some(vec!["billing".to_owned()]);
        let found = lines(&[with_gaps(0, 10, behind), row("a", 1, 0), with_gaps(2, 4, None)]);
        assert!(found[0].starts_with("a-0 has a gap at offsets 10 to 19:"), "{found:?}");
        assert!(found[0].ends_with("will miss those records: billing."), "{found:?}");
        assert!(found[1].starts_with("a-2 has gaps of 4 offsets between 10 and 19:"), "{found:?}");
        assert!(found[1].contains("kafka-consumer-groups"), "{found:?}");
    }

    #[test]
    fn partitions_beyond_the_limit_share_a_line() {
        let found = lines(&Vec::from_iter((0..30).map(|index| with_gaps(index, 10, None))));
        assert_eq!(found.len(), PARTITIONS_MAX + 1);
        assert!(found[PARTITIONS_MAX].starts_with("a 10-29 also have gaps"), "{found:?}");
    }
}
