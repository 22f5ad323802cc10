//! Tests of gaps of any size between offsets, which mirrored and replicated topics have after
//! compaction.

use std::path::Path;

use protocol::ids::Offset;

use super::{Bench, DIR, batch_at, open, read_all, read_all_from, replica};
use crate::disk::MemoryDisk;
use crate::log_dir::*;
use crate::segment::SegmentFile;

/// More offsets than the index of one segment can hold.
const FAR: i64 = 1 << 31;

fn segment_bases(disk: &MemoryDisk) -> Vec<Offset> {
    let names = Disk::Memory(disk.clone()).list(&Path::new(DIR).join("t-0")).unwrap();
    let parsed = names.iter().filter_map(|entry| SegmentFile::parse(&entry.name));
    parsed.filter(|(_, file)| *file == SegmentFile::Log).map(|(base, _)| base).collect()
}

#[test]
fn offset_gap_of_any_size_survives_every_kind_of_restart() {
    for empty in [false, true] {
        let mut bench = Bench::new();
        let lease = bench.lease();
        let mut bases = if empty { vec![] } else { vec![0, 3] };
        // Just within an index's range, just above it, and far above.
        for gap in [FAR - 20, FAR + 20, 5 * FAR] {
            let end = bases.last().map_or(0, |base| base + 3);
            bases.extend([end + gap, end + gap + 3, end + gap + 6, end + gap + 9]);
        }
        for base in &bases {
            bench.append(&lease, replica(batch_at(*base, 3, 1))).unwrap();
        }
        let check = |bench: &Bench, lease: &Lease| {
            let found: Vec<i64> =
                read_all(lease).iter().map(|batch| batch.header.base_offset.0).collect();
            assert_eq!(found, bases);
            for (before, base) in bases.iter().zip(&bases[1..]) {
                let behind = read_all_from(lease, before + 3);
                assert_eq!(behind[0].header.base_offset, Offset(*base));
            }
            for batch in read_all(lease) {
                let segments = segment_bases(&bench.disk);
                let begun = segments.partition_point(|base| *base <= batch.header.base_offset);
                let reach = batch.header.last_offset().since(segments[begun - 1]);
                assert!(reach < FAR, "an index cannot hold {reach}");
            }
            assert_eq!(lease.view.log_start(), Offset(0));
            assert_eq!(lease.view.log_end(), Offset(bases.last().unwrap() + 3));
        };
        check(&bench, &lease);
        bench.kill();
        check(&bench, &bench.lease());
        bench.stop_and_start();
        check(&bench, &bench.lease());
    }
}

#[test]
fn segment_with_a_batch_beyond_its_index_range_stays_usable() {
    // A batch's checksum does not cover its base offset, so damage can look like this.
    let mut bench = Bench::new();
    bench.append(&bench.lease(), replica(batch_at(0, 3, 1))).unwrap();
    bench.dir.crash();
    let path = Path::new(DIR).join("t-0/00000000000000000000.log");
    let file = Disk::Memory(bench.disk.clone()).open(&path).unwrap();
    for base in [FAR, FAR + 3, FAR + 6] {
        file.write_at(file.size().unwrap(), &batch_at(base, 3, 1)).unwrap();
    }
    bench.dir = open(&bench.disk);
    let lease = bench.lease();
    bench.append(&lease, replica(batch_at(FAR + 9, 3, 1))).unwrap();
    bench.stop_and_start();
    let lease = bench.lease();
    assert_eq!(read_all(&lease).len(), 5);
    assert_eq!(read_all_from(&lease, FAR + 10)[0].header.base_offset, Offset(FAR + 9));
    bench.truncate(&lease, FAR + 3).unwrap();
    assert_eq!(read_all(&lease).len(), 2);
}
