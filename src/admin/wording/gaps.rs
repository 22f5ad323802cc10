//! Names the gaps that a copy has because its source deleted records before they were copied, and
//! the groups that will skip those records.

use operations::notice::Notice;
use operations::rows::{Gaps, PartitionRow};

use crate::text::partitions_of;

/// Partitions that get a line each; the others share one.
const PARTITIONS_MAX: usize = 10;

/// A notice for each partition that has a gap.
pub fn notices(rows: &[PartitionRow]) -> Vec<Notice> {
    let mut with_gaps = rows.iter().filter_map(|row| Some((row, row.destination.gaps.as_ref()?)));
    let first = with_gaps.by_ref().take(PARTITIONS_MAX);
    let mut notices: Vec<_> = first.map(|(row, gaps)| notice(row, gaps)).collect();
    let others = partitions_of(&with_gaps.map(|(row, _)| row).collect::<Vec<_>>());
    notices.extend(others.non_empty().map(|partitions| Notice::MoreGaps { partitions }));
    notices
}

fn notice(row: &PartitionRow, gaps: &Gaps) -> Notice {
    let Gaps { offsets, first_offset: first, last_offset: last, .. } = *gaps;
    let extent = Box::new(match last.saturating_sub(first) {
        0 => Notice::GapAt { offset: first },
        distance if distance < offsets => Notice::GapRange { first, last },
        _ => Notice::GapsBetween { offsets, first, last },
    });
    let readers = Box::new(match gaps.groups.as_deref() {
        None => Notice::GapReadersUnknown,
        Some([]) => Notice::GapPassed,
        Some(groups) => Notice::GapNotPassed { groups: groups.to_vec() },
    });
    Notice::PartitionHasGaps {
        topic: row.topic.clone(),
        partition: row.partition,
        extent,
        readers,
    }
}

#[cfg(test)]
mod tests {
    use operations::rows::row;

    use super::*;

    fn lines(rows: &[PartitionRow]) -> Vec<String> {
        notices(rows).iter().map(Notice::to_string).collect()
    }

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
        let found = lines(&(0..30).map(|index| with_gaps(index, 10, None)).collect::<Vec<_>>());
        assert_eq!(found.len(), PARTITIONS_MAX + 1);
        assert!(found[PARTITIONS_MAX].starts_with("a 10-29 also have gaps"), "{found:?}");
    }
}
