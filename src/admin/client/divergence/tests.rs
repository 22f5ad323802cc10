//! Searches modelled logs, whose leaders report their epochs in all the ways that brokers do.

use std::convert::Infallible;

use futures_util::FutureExt;
use mirror::overlap::Overlap;
use protocol::batch::BatchBuilder;
use protocol::ids::TimestampMs;

use super::*;

/// Logs with one character for each offset. A digit is a record of that epoch, a letter is another
/// record of the epoch (`a` for 0), and `.` is a hole.
struct Model {
    ours: &'static str,
    theirs: &'static str,
    /// The log from which their leader has learned its epochs; `None` if it reports none.
    known: Option<&'static str>,
    their_start: i64,
    /// Where their first batch begins, if that is below their start.
    first_batch: Option<i64>,
}

/// The offset, the epoch and the content of each record.
fn records(log: &str) -> impl Iterator<Item = (Offset, LeaderEpoch, u8)> {
    (0..).zip(log.bytes()).filter(|(_, record)| *record != b'.').map(|(at, record)| {
        let first = if record.is_ascii_digit() { b'0' } else { b'a' };
        (Offset(at), LeaderEpoch((record - first).into()), record)
    })
}

fn end(log: &str) -> Offset {
    Offset(log.len().try_into().unwrap())
}

/// Kafka's answer to OffsetForLeaderEpoch.
fn epoch_end(log: &str, limit: LeaderEpoch) -> Option<EpochEnd> {
    let floor = records(log).map(|(_, epoch, _)| epoch).filter(|epoch| *epoch <= limit).last();
    let above = records(log).find(|(_, epoch, _)| *epoch > limit).map(|(at, ..)| at);
    let end_offset = above.or((floor == Some(limit)).then(|| end(log)))?;
    Some(EpochEnd { epoch: floor.unwrap_or(limit), end_offset })
}

impl TwoLogs for Model {
    type Error = Infallible;

    async fn our_epoch_end(&self, limit: LeaderEpoch) -> Result<EpochEnd, Infallible> {
        Ok(epoch_end(self.ours, limit).unwrap())
    }

    async fn their_epoch_end(&self, limit: LeaderEpoch) -> Result<Option<EpochEnd>, Infallible> {
        Ok(self.known.and_then(|log| epoch_end(log, limit)))
    }

    async fn their_start(&self) -> Result<Offset, Infallible> {
        Ok(Offset(self.their_start))
    }

    async fn their_end(&self) -> Result<Offset, Infallible> {
        Ok(end(self.theirs))
    }

    async fn their_batch(&self, offset: Offset) -> Result<Option<BatchHeader>, Infallible> {
        let from = offset.max(Offset(self.their_start));
        Ok(records(self.theirs).find(|(at, ..)| *at >= from).map(|(at, epoch, _)| {
            let base = self.first_batch.map_or(at, Offset);
            let batch = BatchBuilder::new().base_offset(base).leader_epoch(epoch);
            batch.record(TimestampMs(0), None, None).build_batch().header
        }))
    }

    async fn compare(&self, probe: Probe) -> Result<Option<ProbeSample>, Infallible> {
        let offsets = probe.from..probe.offsets.end;
        let overlap =
            records(self.theirs).filter(|(at, ..)| offsets.contains(at)).find_map(|theirs| {
                let ours = records(self.ours).find(|(at, ..)| *at == theirs.0)?;
                Some(if ours == theirs { Overlap::Same } else { Overlap::Different })
            });
        let overlap = overlap.unwrap_or(Overlap::Nothing);
        let is_inside = (Offset(self.their_start)..=end(self.theirs)).contains(&probe.from);
        Ok(is_inside.then_some(ProbeSample { overlap, first_batch: None }))
    }
}

impl Model {
    fn new(ours: &'static str, theirs: &'static str) -> Model {
        Model { ours, theirs, known: Some(theirs), their_start: 0, first_batch: None }
    }

    fn search(&self) -> (i64, Evidence, bool) {
        let (_, newest, _) = records(self.ours).last().unwrap();
        let Ok(found) = find(self, Offset::ZERO..end(self.ours), newest).now_or_never().unwrap();
        (found.end.0, found.evidence, found.is_epoch_forgotten)
    }
}

#[test]
fn lost_records_are_found_whether_or_not_the_leader_reports_epochs() {
    for (ours, theirs, common) in [
        ("0011", "001122", 4),
        ("0011", "001222", 3),
        ("0011", "000022", 2),
        ("0011", "001bbb", 3),
        ("0022", "011133", 1),
        // Restored, and then compacted at all offsets of our last epoch.
        ("0011", "00..00", 2),
    ] {
        for known in [Some(theirs), None] {
            let found = Model { known, ..Model::new(ours, theirs) }.search();
            assert_eq!(found, (common, Evidence::SameRecords, false), "{ours} {theirs} {known:?}");
        }
    }
}

#[test]
fn epoch_that_ends_early_shows_a_loss_that_compaction_has_hidden() {
    for (known, common) in [("001222", 3), ("000222", 2)] {
        let model = Model { known: Some(known), ..Model::new("0011", "00...2") };
        assert_eq!(model.search(), (common, Evidence::SameRecords, false), "{known}");
    }
}

#[test]
fn forgotten_epoch_is_no_loss_unless_an_older_one_has_taken_its_place() {
    assert_eq!(Model::new("0011", "00...2").search(), (4, Evidence::SameRecords, true));
    assert_eq!(Model::new("0011", "000..2").search(), (2, Evidence::SameRecords, false));
    assert_eq!(Model::new("0011", "00..02").search(), (2, Evidence::SameRecords, false));
}

#[test]
fn epoch_is_not_forgotten_if_its_offsets_are_above_their_high_watermark() {
    let model = Model { known: Some("00002"), ..Model::new("0011", "00") };
    assert_eq!(model.search(), (2, Evidence::SameRecords, false));
    let model = Model { known: Some("00002"), ..Model::new("0011", "00...") };
    assert_eq!(model.search(), (4, Evidence::SameRecords, true));
}

#[test]
fn older_epochs_are_compared_if_the_newest_has_no_record_left() {
    let model = Model { known: Some("00abbb"), ..Model::new("00011", "00a..b") };
    assert_eq!(model.search(), (2, Evidence::SameRecords, false));
}

#[test]
fn deleted_records_prove_nothing_but_their_first_batch_may() {
    let deleted = |their_start, first_batch| {
        Model { their_start, first_batch, ..Model::new("0000", "00aaaaa") }.search()
    };
    assert_eq!(deleted(5, None), (4, Evidence::Deleted, false));
    assert_eq!(deleted(5, Some(4)), (4, Evidence::Deleted, false));
    assert_eq!(deleted(5, Some(2)), (2, Evidence::OverlappingBatch, false));
    assert_eq!(deleted(3, None), (0, Evidence::DifferentRecords, false));
}
