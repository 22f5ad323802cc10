//! The tables of a failback: what it copies of each topic, and which offsets change.

use protocol::ids::TopicPartition;
use standby::backfill::{BackfillReport, MappedRange, PartitionReport};
use standby::wording::failback::MAPPING_ADVICE;
use tools::layout::{columns, fit};
use tools::terminal_width;

const HEADER: [&str; 5] = ["TOPIC", "RECORDS", "BYTES", "ONLY-ON-KAFKA", "OFFSETS"];
const MAPPING_HEADER: [&str; 3] = ["PARTITION", "OFFSET-ON-STANDBY", "ON-KAFKA"];
/// The width of the report, which is a file.
pub const REPORT_COLUMNS: usize = 80;

/// A row for each topic.
pub fn topics(report: &BackfillReport) -> String {
    let topics = report.partitions.chunk_by(|previous, next| previous.id.topic == next.id.topic);
    columns(HEADER, &topics.map(topic_row).collect::<Vec<_>>(), &[0], terminal_width())
}

fn topic_row(partitions: &[PartitionReport]) -> [String; 5] {
    let totals = || partitions.iter().map(|partition| partition.totals);
    let offsets = if partitions.iter().any(|partition| partition.shift.is_some()) {
        "shifted"
    } else if partitions.iter().all(|partition| partition.has_equal_offsets) {
        "equal"
    } else {
        "ends differ"
    };
    [
        partitions[0].id.topic.to_string(),
        totals().map(|totals| totals.records).sum::<usize>().to_string(),
        totals().map(|totals| totals.bytes).sum::<usize>().to_string(),
        totals().map(|totals| totals.only_at_source).sum::<u64>().to_string(),
        offsets.to_owned(),
    ]
}

/// A row for each range of offsets that change, below an explanation.
pub fn mapping(mapping: &[(&TopicPartition, MappedRange)]) -> String {
    let alike = mapping.chunk_by(|(id, low), (other, high)| {
        id == other && low.last + 1 == high.first && conversion(low) == conversion(high)
    });
    let rows = alike.map(|ranges| {
        let (id, low) = &ranges[0];
        let (_, high) = &ranges[ranges.len() - 1];
        let offsets = match (low.first, high.last) {
            (first, last) if first == last => first.to_string(),
            (first, last) => format!("{first} to {last}"),
        };
        [id.to_string(), offsets, conversion(low)]
    });
    let table = columns(MAPPING_HEADER, &rows.collect::<Vec<_>>(), &[0], None);
    format!("{}\n{table}", fit(MAPPING_ADVICE, Some(REPORT_COLUMNS)))
}

fn conversion(range: &MappedRange) -> String {
    match range.source_first - range.first.same_at_source() {
        _ if range.first < range.last && range.source_first == range.source_last => {
            format!("replace it with {}", range.source_first)
        }
        0 => "keep it".to_owned(),
        difference @ 1.. => format!("add {difference}"),
        difference => format!("subtract {}", -difference),
    }
}

#[cfg(test)]
mod tests {
    use standby::backfill::{SourceOffset, StandbyOffset};

    use super::*;

    #[test]
    fn each_row_says_how_to_convert_its_offsets_and_equal_rows_are_merged() {
        let id = TopicPartition::new("t", 0);
        let ranges =
            [[48, 272, 50, 50], [273, 280, 50, 57], [281, 281, 58, 58], [282, 282, 290, 290]];
        let ranges = ranges.map(|[first, last, source_first, source_last]| {
            let [first, last] = [first, last].map(StandbyOffset::new);
            let [source_first, source_last] = [source_first, source_last].map(SourceOffset::new);
            (&id, MappedRange { first, last, source_first, source_last })
        });
        let text = mapping(&ranges);
        let rows = text.lines().filter(|line| line.starts_with("t-0"));
        let rows: Vec<_> =
            rows.map(|row| row.split_whitespace().collect::<Vec<_>>().join(" ")).collect();
        let expected =
            ["t-0 48 to 272 replace it with 50", "t-0 273 to 281 subtract 223", "t-0 282 add 8"];
        assert_eq!(rows, expected);
    }
}
