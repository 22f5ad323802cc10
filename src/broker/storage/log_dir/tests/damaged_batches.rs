//! Tests that damage costs at most the damaged batches: a recovery sets aside all that it removes,
//! and a repair restores or gives up single batches while all others keep their offsets.

use std::ops::Range;
use std::path::PathBuf;

use protocol::batch::{self, RecordBatch};
use protocol::control::TransactionEnd::{Abort, Commit};

use super::transaction::{aborted, marker, transactional};
use super::{Bench, DIR, advance, batch_at, call, read, read_all, records, replica, small};
use crate::log_dir::*;
use crate::partition_log::repair::Unrestorable;
use crate::segment::SegmentFile;

const HOUR: i64 = 3_600_000;
/// Positions in a batch.
const LENGTH: Range<usize> = 8..12;
const LEADER_EPOCH: Range<usize> = 12..16;
const CHECKSUM: usize = 17;
const RECORDS: usize = 70;

fn directory() -> PathBuf {
    Path::new(DIR).join("t-0")
}

fn unlimited() -> LogConfig {
    LogConfig { retention: None, segment_bytes: 1 << 20, ..small() }
}

/// A log with five batches of three records in two epochs. Returns the batches too.
fn filled(config: LogConfig) -> (Bench, Lease, Vec<RecordBatch>) {
    let bench = Bench::new();
    let lease = bench.lease_with(config);
    for (base, epoch) in [(0, 1), (3, 1), (6, 2), (9, 2), (12, 2)] {
        bench.append(&lease, replica(batch_at(base, 3, epoch))).unwrap();
    }
    advance(&lease, 15);
    let batches = read_all(&lease);
    (bench, lease, batches)
}

/// Changes bytes of the batch at `offset`, and of those behind it in its file.
fn damage(bench: &Bench, offset: i64, change: impl FnOnce(&mut [u8])) {
    let disk = bench.dir.disk();
    let segments = bench.names().into_iter().filter_map(|name| SegmentFile::parse(&name));
    let logs = segments.filter(|(base, file)| *file == SegmentFile::Log && base.0 <= offset);
    let path = SegmentFile::Log.path(&directory(), logs.max().unwrap().0);
    let mut bytes = disk.read(&path).unwrap();
    let batches = batch::split(bytes.clone().into()).map(Result::unwrap);
    let earlier = batches.take_while(|batch| batch.header.base_offset.0 < offset);
    let position: usize = earlier.map(|batch| batch.bytes.len()).sum();
    change(&mut bytes[position..]);
    let file = disk.open(&path).unwrap();
    file.write_at(0, &bytes).unwrap();
    file.sync_data().unwrap();
}

/// Reads as a consumer does, which finds the damage.
fn find_damage(lease: &Lease) {
    let mut offset = 0;
    while let Ok(batches) = read(lease, offset) {
        assert!(batches.next_offset.0 > offset, "the log has no damage");
        offset = batches.next_offset.0;
    }
    assert!(lease.view.repair_start().is_some());
}

fn plan(lease: &Lease, copies: &[RecordBatch]) -> RepairPlan {
    if lease.view.repair_start().is_some() {
        return RepairPlan::for_damage(&lease.view, copies).unwrap();
    }
    plan_for_loss(lease, copies, Unrestorable::GiveUp)
}

fn plan_for_loss(lease: &Lease, copies: &[RecordBatch], unrestorable: Unrestorable) -> RepairPlan {
    RepairPlan::for_loss(&lease.view, copies, unrestorable, LeaderEpoch(5), TimestampMs(1_000))
        .unwrap()
}

/// Returns the offsets that were given up.
fn repair(bench: &Bench, lease: &Lease, copies: &[RecordBatch]) -> Result<Vec<(i64, i64)>, Error> {
    let plan = plan(lease, copies);
    let lost = plan.lost.iter().map(|lost| (lost.start.0, lost.end.0)).collect();
    call(&bench.dir, |reply| bench.dir.repair(lease, plan, reply))?;
    assert_eq!((lease.view.repair_start(), lease.view.loss()), (None, None));
    Ok(lost)
}

fn with_records(lease: &Lease) -> Vec<RecordBatch> {
    read_all(lease).into_iter().filter(|batch| batch.header.record_count > 0).collect()
}

fn without(batches: &[RecordBatch], offset: i64) -> Vec<RecordBatch> {
    batches.iter().filter(|batch| batch.header.base_offset.0 != offset).cloned().collect()
}

/// The contents of the files whose names have this part.
fn files_named(bench: &Bench, part: &str) -> Vec<Vec<u8>> {
    let names = bench.names().into_iter().filter(|name| name.contains(part));
    names.map(|name| bench.dir.disk().read(&directory().join(name)).unwrap()).collect()
}

fn bytes_of(batches: &[RecordBatch]) -> Vec<u8> {
    batches.iter().flat_map(|batch| batch.bytes.to_vec()).collect()
}

#[test]
fn damaged_length_is_not_taken_for_a_torn_write() {
    for offset in [3, 12] {
        for (byte, value) in LENGTH.flat_map(|byte| [0x03, 0x5a, 0xff].map(|value| (byte, value)))
        {
            let (mut bench, _, batches) = filled(unlimited());
            damage(&bench, offset, |bytes| bytes[byte] = value);
            bench.kill();
            let lease = bench.lease_with(unlimited());
            let case = format!("offset {offset}, byte {byte} = {value}");
            assert!(lease.view.loss().is_some(), "{case}");
            assert_eq!(files_named(&bench, ".damaged").len(), 1, "{case}");
            assert_eq!(repair(&bench, &lease, &[]), Ok(Vec::new()), "{case}");
            assert_eq!(read_all(&lease), batches, "{case}");
        }
    }
}

#[test]
fn intact_batch_behind_a_damaged_length_and_record_is_not_a_torn_write() {
    let (mut bench, _, batches) = filled(unlimited());
    damage(&bench, 3, |bytes| {
        bytes[LENGTH.start + 1] = 0x33;
        bytes[RECORDS] ^= 0xff;
    });
    bench.kill();
    let lease = bench.lease_with(unlimited());
    assert!(lease.view.loss().is_some());
    assert_eq!(repair(&bench, &lease, &[]), Ok(vec![(3, 6)]));
    assert_eq!(with_records(&lease), without(&batches, 3));
}

#[test]
fn torn_tail_is_set_aside_without_a_loss() {
    for kept in [1, 11, 60, 61, 100] {
        let (mut bench, _, batches) = filled(unlimited());
        let path = SegmentFile::Log.path(&directory(), Offset(0));
        let torn = &batch_at(15, 3, 2)[..kept];
        let end = bytes_of(&batches).len() as u64;
        bench.dir.disk().open(&path).unwrap().write_at(end, torn).unwrap();
        bench.kill();
        let lease = bench.lease_with(unlimited());
        assert_eq!((read_all(&lease), lease.view.loss()), (batches, None));
        assert_eq!(files_named(&bench, "15.log.torn"), [torn]);
        assert_eq!(bench.dir.damaged_files(), 0, "no alert");
        assert_eq!(bench.dir.found_whole().count(), 0, "another replica leads, if it can");
    }
}

#[test]
fn any_damaged_byte_costs_at_most_its_batch() {
    let size = batch_at(0, 3, 1).len();
    let bytes = (0..RECORDS).chain([size - 1]);
    for (byte, offset) in bytes.zip([0, 3, 6, 9, 12].into_iter().cycle()) {
        for is_killed in [false, true] {
            // A recovery reads only the last segment.
            let config =
                if is_killed { unlimited() } else { LogConfig { retention: None, ..small() } };
            let (mut bench, mut lease, batches) = filled(config.clone());
            damage(&bench, offset, |bytes| bytes[byte] ^= 0x5a);
            if is_killed {
                bench.kill();
                lease = bench.lease_with(config.clone());
            } else {
                find_damage(&lease);
            }
            let case = format!("byte {byte} at offset {offset}, killed: {is_killed}");
            let lost = repair(&bench, &lease, &[]).unwrap();
            let mut expected = if byte < CHECKSUM { batches } else { without(&batches, offset) };
            if is_killed && offset == 3 && LEADER_EPOCH.contains(&byte) {
                // Nothing is left that says on which side of this batch the epoch has changed.
                expected[1] = expected[1].at(Offset(3), LeaderEpoch(2));
            }
            assert_eq!(lost.is_empty(), byte < CHECKSUM, "{case}");
            assert!(lease.view.log_end() >= Offset(15), "{case}: no offset is used again");
            assert_eq!(with_records(&lease), expected, "{case}");
            bench.cut_power();
            let lease = bench.lease_with(config);
            assert_eq!((with_records(&lease), lease.view.loss()), (expected, None), "{case}");
        }
    }
}

#[test]
fn copies_restore_the_same_bytes_and_the_log_goes_on() {
    let size = batch_at(0, 3, 1).len();
    // The checksum, a record, and all of two batches.
    for overwritten in [CHECKSUM..CHECKSUM + 4, RECORDS..RECORDS + 9, 0..2 * size] {
        let (bench, lease, mut batches) = filled(unlimited());
        damage(&bench, 3, |bytes| bytes[overwritten.clone()].fill(0xee));
        find_damage(&lease);
        let plan = plan(&lease, &batches).without_losses().unwrap();
        // The segment is still the active one, and grows after the plan.
        bench.append(&lease, replica(batch_at(15, 3, 2))).unwrap();
        call(&bench.dir, |reply| bench.dir.repair(&lease, plan, reply)).unwrap();
        bench.append(&lease, replica(batch_at(18, 3, 2))).unwrap();
        batches.extend([15, 18].map(|base| RecordBatch::parse(batch_at(base, 3, 2)).unwrap()));
        assert_eq!((read_all(&lease), lease.view.repair_start()), (batches, None));
        assert_eq!(files_named(&bench, ".damaged").len(), 1);
    }
}

#[test]
fn other_records_at_the_same_offsets_are_no_copy() {
    let size = batch_at(0, 3, 1).len();
    // The source has lost its end, and has written records of the same size in the same epochs.
    let other = [(3, 1), (6, 2)].map(|(base, epoch)| {
        records(3, 777).base_offset(Offset(base)).leader_epoch(LeaderEpoch(epoch)).build_batch()
    });
    for overwritten in [RECORDS..RECORDS + 9, 0..size] {
        let (bench, lease, _) = filled(unlimited());
        damage(&bench, 3, |bytes| bytes[overwritten].fill(0xee));
        find_damage(&lease);
        assert!(plan(&lease, &other).without_losses().is_none());
    }
}

#[test]
fn batch_in_the_value_of_a_damaged_record_is_not_taken_for_an_intact_one() {
    for (byte, lost) in [(RECORDS, vec![(0, 2)]), (LENGTH.start + 1, Vec::new())] {
        let bench = Bench::new();
        let lease = bench.lease_with(unlimited());
        let forged = batch_at(1, 1, 0);
        let carrier = records(1, 500).record(TimestampMs(500), None, Some(&forged));
        bench.produce(&lease, carrier.build()).unwrap();
        bench.produce(&lease, records(1, 500).build()).unwrap();
        damage(&bench, 0, |bytes| bytes[byte] ^= 0x7f);
        find_damage(&lease);
        assert_eq!(repair(&bench, &lease, &[]), Ok(lost));
    }
}

#[test]
fn overlong_length_is_damage_even_after_a_power_cut() {
    let (mut bench, _, batches) = filled(unlimited());
    bench.dir.disk().sync_dir(Path::new(DIR)).unwrap();
    bench.dir.disk().sync_dir(&directory()).unwrap();
    damage(&bench, 3, |bytes| bytes[LENGTH.start + 1] = 0x33);
    bench.cut_power();
    let lease = bench.lease_with(unlimited());
    assert!(lease.view.loss().is_some());
    assert_eq!(repair(&bench, &lease, &[]), Ok(Vec::new()));
    assert_eq!(read_all(&lease), batches);
}

#[test]
fn damage_below_the_log_start_loses_no_part_of_the_first_batch() {
    let (mut bench, lease, batches) = filled(unlimited());
    bench.set_log_start(&lease, 7).unwrap();
    damage(&bench, 0, |bytes| bytes[RECORDS] ^= 0xff);
    bench.kill();
    let lease = bench.lease_with(unlimited());
    assert_eq!(repair(&bench, &lease, &[]), Ok(Vec::new()));
    assert_eq!(read_all(&lease), batches[2..]);
}

#[test]
fn copies_restore_damage_that_reaches_the_end_of_the_log() {
    let (bench, lease, batches) = filled(unlimited());
    damage(&bench, 9, |bytes| bytes.fill(0));
    find_damage(&lease);
    assert_eq!(repair(&bench, &lease, &batches), Ok(Vec::new()));
    assert_eq!(read_all(&lease), batches);
}

#[test]
fn mirror_takes_its_records_back_with_the_damage_and_restores_that_later() {
    for byte in [CHECKSUM, 22, 23, 40, RECORDS] {
        let (mut bench, _, batches) = filled(unlimited());
        damage(&bench, 3, |bytes| bytes[byte] ^= 0x5a);
        bench.kill();
        let lease = bench.lease_with(unlimited());
        let kept = plan_for_loss(&lease, &[], Unrestorable::Keep);
        call(&bench.dir, |reply| bench.dir.repair(&lease, kept, reply)).unwrap();
        assert_eq!((lease.view.log_end(), lease.view.loss()), (Offset(15), None));
        assert!(lease.view.repair_start().is_some() && read(&lease, 3).is_err());
        assert_eq!(repair(&bench, &lease, &batches), Ok(Vec::new()), "byte {byte}");
        assert_eq!(read_all(&lease), batches);
    }
}

#[test]
fn mirror_takes_back_the_damaged_data_of_a_transaction_but_no_damaged_marker() {
    for (offset, is_marker) in [(0, false), (1, false), (2, true), (3, false), (4, true)] {
        let mut bench = Bench::new();
        let lease = interleaved_transactions(&bench);
        let batches = read_all(&lease);
        let outcomes = aborted(&lease);
        damage(&bench, offset, |bytes| bytes[RECORDS] ^= 0xff);
        bench.kill();
        let lease = bench.lease_with(unlimited());
        let kept = plan_for_loss(&lease, &[], Unrestorable::Keep);
        assert_eq!(kept.is_empty(), is_marker, "offset {offset}");
        if !is_marker {
            call(&bench.dir, |reply| bench.dir.repair(&lease, kept, reply)).unwrap();
            assert_eq!(repair(&bench, &lease, &batches), Ok(Vec::new()), "offset {offset}");
            assert_eq!((read_all(&lease), aborted(&lease)), (batches, outcomes));
        }
    }
}

#[test]
fn aborted_transaction_that_the_log_has_forgotten_is_not_restored() {
    let mut bench = Bench::new();
    let lease = bench.lease_with(unlimited());
    bench.append(&lease, super::client(transactional(1, 0, 1))).unwrap();
    bench.append(&lease, marker(1, Abort)).unwrap();
    bench.produce(&lease, records(1, 500).build()).unwrap();
    advance(&lease, 3);
    let batches = read_all(&lease);
    damage(&bench, 0, |bytes| bytes[..bytes_of(&batches[..2]).len()].fill(0));
    bench.kill();
    let lease = bench.lease_with(unlimited());
    let kept = plan_for_loss(&lease, &[], Unrestorable::Keep);
    call(&bench.dir, |reply| bench.dir.repair(&lease, kept, reply)).unwrap();
    assert_eq!(repair(&bench, &lease, &batches), Ok(vec![(0, 2)]));
    assert_eq!(with_records(&lease), batches[2..]);
}

#[test]
fn raised_epoch_at_the_end_of_a_file_costs_no_batch_of_the_next_file() {
    let (_, _, batches) = filled(unlimited());
    let two_batches = bytes_of(&batches[..2]).len();
    let config = LogConfig { segment_bytes: two_batches.try_into().unwrap(), ..unlimited() };
    let (mut bench, _, batches) = filled(config.clone());
    damage(&bench, 3, |bytes| {
        assert_eq!(bytes.len(), batches[1].bytes.len(), "this batch ends its file");
        bytes[LENGTH].copy_from_slice(&70_000_i32.to_be_bytes());
        bytes[LEADER_EPOCH].copy_from_slice(&4_i32.to_be_bytes());
    });
    bench.kill();
    let lease = bench.lease_with(config);
    repair(&bench, &lease, &[]).unwrap();
    assert!(with_records(&lease).ends_with(&batches[2..]));
}

#[test]
fn plausible_but_damaged_epoch_is_restored_as_it_was_recorded() {
    for (offset, epoch) in [(3, 2_i32), (6, 1), (12, 4)] {
        let (mut bench, _, batches) = filled(unlimited());
        damage(&bench, offset, |bytes| bytes[LEADER_EPOCH].copy_from_slice(&epoch.to_be_bytes()));
        bench.kill();
        let lease = bench.lease_with(unlimited());
        assert_eq!(repair(&bench, &lease, &[]), Ok(Vec::new()), "offset {offset}");
        assert_eq!(read_all(&lease), batches, "offset {offset}");
    }
}

#[test]
fn interrupted_repair_goes_on_with_the_older_file() {
    let (mut bench, _, batches) = filled(unlimited());
    damage(&bench, 3, |bytes| bytes[RECORDS] ^= 0xff);
    bench.kill();
    let lease = bench.lease_with(unlimited());
    repair(&bench, &lease, &[]).unwrap();
    // Only a part of the last two batches had been written again.
    let kept = bytes_of(&read_all(&lease)[..3]).len() + RECORDS;
    let file = bench.dir.disk().open(&SegmentFile::Log.path(&directory(), Offset(0))).unwrap();
    file.set_len(kept as u64).unwrap();
    bench.kill();
    let lease = bench.lease_with(unlimited());
    assert_eq!(repair(&bench, &lease, &[]), Ok(Vec::new()));
    assert_eq!(with_records(&lease), without(&batches, 3));
}

#[test]
fn one_damaged_count_of_the_last_batch_costs_exactly_its_offsets() {
    for byte in [26, 60] {
        let (mut bench, _, _) = filled(unlimited());
        damage(&bench, 12, |bytes| bytes[byte] ^= 0x5a);
        bench.kill();
        let lease = bench.lease_with(unlimited());
        assert_eq!(repair(&bench, &lease, &[]), Ok(vec![(12, 15)]), "byte {byte}");
    }
}

#[test]
fn crash_at_any_step_of_a_repair_loses_no_intact_batch() {
    for (is_killed, crash) in [false, true]
        .into_iter()
        .flat_map(|is_killed| [Bench::kill, Bench::cut_power].map(|crash| (is_killed, crash)))
    {
        for nth in 1.. {
            let config = LogConfig { flush_messages: 1, ..unlimited() };
            let (mut bench, mut lease, batches) = filled(config.clone());
            bench.tick(0);
            damage(&bench, 6, |bytes| bytes[RECORDS] ^= 0xff);
            if is_killed {
                bench.kill();
                lease = bench.lease_with(config.clone());
            } else {
                find_damage(&lease);
            }
            let planned = plan(&lease, &[]);
            bench.disk.halt_at_change(nth);
            let _ = call(&bench.dir, |reply| bench.dir.repair(&lease, planned, reply));
            let was_halted = bench.disk.resume();
            crash(&mut bench);
            let lease = bench.lease_with(config);
            if read(&lease, 6).is_err_and(|error| error.is_damage()) || lease.view.loss().is_some()
            {
                repair(&bench, &lease, &[]).unwrap();
            }
            assert_eq!(with_records(&lease), without(&batches, 6), "{is_killed}, change {nth}");
            if !was_halted {
                break;
            }
        }
    }
}

/// Producer 1 commits offset 0 at 2 and aborts 3 at 5. Producer 2 aborts 1 at 4 and commits 6 at
/// 7.
fn interleaved_transactions(bench: &Bench) -> Lease {
    let lease = bench.lease_with(unlimited());
    let data = |producer, sequence| super::client(transactional(producer, sequence, 1));
    for append in [
        data(1, 0),
        data(2, 0),
        marker(1, Commit),
        data(1, 1),
        marker(2, Abort),
        marker(1, Abort),
        data(2, 1),
        marker(2, Commit),
    ] {
        bench.append(&lease, append).unwrap();
    }
    advance(&lease, 8);
    lease
}

#[test]
fn lost_marker_is_written_again_with_its_known_outcome() {
    for offset in [2, 4, 5, 7] {
        let bench = Bench::new();
        let lease = interleaved_transactions(&bench);
        let outcomes = aborted(&lease);
        damage(&bench, offset, |bytes| bytes[CHECKSUM..RECORDS + 5].fill(0));
        find_damage(&lease);
        assert_eq!(repair(&bench, &lease, &[]), Ok(vec![(offset, offset + 1)]));
        assert_eq!(aborted(&lease), outcomes);

        // A follower has only the batches to go by.
        let follower = Bench::new();
        let copy = follower.lease_with(unlimited());
        follower.append(&copy, replica(bytes_of(&read_all(&lease)).into())).unwrap();
        assert_eq!(aborted(&copy), outcomes, "offset {offset}");
        assert_eq!(copy.view.open_transactions(), [], "offset {offset}");
    }
}

#[test]
fn lost_marker_with_an_unknown_outcome_is_not_given_up() {
    // Data in an open transaction can be given up, and a marker cannot.
    for (offset, is_refused) in [(1, false), (2, true), (4, true)] {
        let mut bench = Bench::new();
        interleaved_transactions(&bench);
        damage(&bench, offset, |bytes| bytes[RECORDS] ^= 0xff);
        bench.kill();
        let lease = bench.lease_with(unlimited());
        let repaired = repair(&bench, &lease, &[]);
        assert_eq!(matches!(repaired, Err(Error::OutcomeUnknown { .. })), is_refused);
        assert_eq!(lease.view.log_end().0, if is_refused { offset } else { 8 });
    }
}

#[test]
fn damaged_log_sets_aside_what_it_truncates_and_a_healthy_one_does_not() {
    for is_damaged in [false, true] {
        let (bench, lease, batches) = filled(unlimited());
        let uncommitted = batch_at(15, 3, 2);
        bench.append(&lease, replica(uncommitted.clone())).unwrap();
        if is_damaged {
            damage(&bench, 0, |bytes| bytes[RECORDS] ^= 0xff);
            find_damage(&lease);
        }
        bench.truncate(&lease, batches[4].header.next_offset().0).unwrap();
        let expected = if is_damaged { vec![uncommitted.to_vec()] } else { Vec::new() };
        assert_eq!(files_named(&bench, ".truncated.log"), expected);
    }
}

#[test]
fn file_is_kept_for_good_if_an_intact_batch_has_not_come_back() {
    let (mut bench, _, _) = filled(unlimited());
    damage(&bench, 6, |bytes| bytes[RECORDS] ^= 0xff);
    let content = files_named(&bench, "00.log");
    bench.kill();
    let lease = bench.lease_with(unlimited());
    // A new leader has other records there.
    bench.append(&lease, replica(batch_at(6, 9, 3))).unwrap();
    lease.view.clear_loss();
    for hours in [1, 2, 1_000] {
        bench.tick(hours * HOUR);
    }
    assert_eq!(files_named(&bench, ".damaged"), [[0; 0]; 0]);
    assert_eq!(files_named(&bench, "00.truncated.log"), content);
}

#[test]
fn zeroed_block_costs_only_its_batches() {
    let bench = Bench::new();
    let lease = bench.lease_with(unlimited());
    for base in (0..300).step_by(3) {
        bench.append(&lease, replica(batch_at(base, 3, 1))).unwrap();
    }
    let batches = read_all(&lease);
    let file = bench.dir.disk().open(&SegmentFile::Log.path(&directory(), Offset(0))).unwrap();
    file.write_at(4_096, &[0; 4_096]).unwrap();
    find_damage(&lease);
    let size = batches[0].bytes.len();
    let hit = 4_096 / size..=8_191 / size;
    let lost =
        (batches[*hit.start()].header.base_offset.0, batches[*hit.end()].header.next_offset().0);
    assert_eq!(repair(&bench, &lease, &[]), Ok(vec![lost]));
    assert_eq!(
        with_records(&lease),
        [&batches[..*hit.start()], &batches[hit.end() + 1..]].concat()
    );
}
