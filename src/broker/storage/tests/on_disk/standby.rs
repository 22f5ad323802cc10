//! A staging log on a real file system: its hard links, and its takeover.

use std::fs;
use std::os::unix::fs::MetadataExt;

use protocol::ids::{MirrorIncarnation, Offset, TopicName};
use storage::standby::Lineage;
use storage::{Follows, LogConfig, LogId, Origin};

use crate::setup::{append, batch, call, lease, open};

#[test]
fn staging_log_links_segments_copies_them_before_a_truncation_and_takes_over() {
    let directory = tempfile::tempdir().unwrap();
    let first = |log: &str| directory.path().join(log).join("00000000000000000000.log");
    let dir = open(directory.path());
    let live = lease(&dir);
    for at in 0..100 {
        append(&dir, &live, 0, Origin::Client, batch(at, 1, at * 7).build());
    }
    live.view.advance_high_watermark(live.incarnation, Offset(700));
    assert_eq!(call(|reply| dir.sync(live.id.clone(), Offset(700), reply)), Ok(Offset(700)));
    let original = fs::read(first("dumped-0")).unwrap();

    let related = |id: &LogId, lineage| {
        call(|reply| dir.lease_related(id.clone(), LogConfig::default(), lineage, reply)).unwrap()
    };
    let swapped = LogId { incarnation: Some(MirrorIncarnation(2)), ..live.id.clone() };
    let id = LogId { topic: TopicName::from("dumped+2"), ..swapped.clone() };
    let staging = related(&id, Lineage::Staging { live: live.id, divergence: Offset(630) });
    assert_eq!(staging.view.log_end(), Offset(630));
    assert_eq!(fs::metadata(first("dumped+2-0")).unwrap().nlink(), 2);

    call(|reply| dir.truncate(&staging, Offset(14), Follows::Source, reply)).unwrap();
    append(&dir, &staging, 1, Origin::Client, batch(0, 2, 0).build());
    let staged = fs::read(first("dumped+2-0")).unwrap();
    let new = related(&swapped, Lineage::Swapped { staging: id, verified_end: Offset(21) });
    assert_eq!((new.view.log_end(), new.view.loss()), (Offset(21), None));
    assert_eq!(fs::read(first("dumped-0")).unwrap(), staged);
    assert_eq!(fs::read(first("dumped-0/before-swap-2")).unwrap(), original);
}
