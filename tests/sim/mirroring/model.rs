//! What the two logs of a partition must hold, given what clients wrote and the operator did. It
//! knows records by their values, and nothing of how the clusters compare their logs.

use std::collections::BTreeSet;

use crate::harness::mirroring::clients::key_of;
use crate::harness::mirroring::site::Records;

/// One partition on both sites, which are numbered 0 and 1.
#[derive(Default)]
pub struct Model {
    is_compacted: bool,
    /// The site that mirrors the other one now.
    copy: Option<usize>,
    /// All records of each log, deleted ones included. A copy has its source's instead.
    histories: [Records; 2],
    /// The offset below which each site was allowed to delete.
    floors: [i64; 2],
    /// Where the logs diverged at the last stop.
    fork: i64,
    /// Values that a source had compacted away before its copy was stopped.
    never_copied: BTreeSet<u64>,
    /// Values that a consumer may miss, because some site was allowed to remove them.
    removable: BTreeSet<u64>,
}

impl Model {
    /// An empty partition.
    pub fn new(is_compacted: bool) -> Model {
        Model { is_compacted, ..Model::default() }
    }

    /// A write was acknowledged.
    pub fn write(&mut self, site: usize, offset: i64, value: u64) {
        let history = &mut self.histories[site];
        let is_new = history.range(offset..).next().is_none();
        assert!(is_new, "a write was acknowledged at the used offset {offset}");
        if self.is_compacted {
            self.removable.extend(history.values().filter(|old| key_of(**old) == key_of(value)));
        }
        history.insert(offset, value);
    }

    /// A writable site may delete the records below `offset`.
    pub fn delete(&mut self, site: usize, offset: i64) {
        self.floors[site] = self.floors[site].max(offset);
        self.removable.extend(self.histories[site].range(..offset).map(|(_, value)| value));
    }

    /// A site has begun to mirror the other one. What it deleted after the fork were other records
    /// than the source's, and excuses no hole.
    pub fn start(&mut self, site: usize) {
        self.copy = Some(site);
        self.floors[site] = self.floors[site].min(self.fork);
    }

    /// A stop reported that the copy, which holds `held`, ends before `end`.
    pub fn stop(&mut self, end: i64, held: &Records) {
        let Some(site) = self.copy else { return };
        let mut history = self.history(site).clone();
        history.retain(|offset, _| *offset < end);
        for (offset, value) in &history {
            if !held.contains_key(offset) && self.is_shadowed(site, *offset, *value) {
                self.never_copied.insert(*value);
            }
        }
        self.floors[site] = self.floor(site).min(end);
        (self.histories[site], self.fork, self.copy) = (history, end, None);
    }

    /// Where the logs diverged at the last stop.
    pub fn fork(&self) -> i64 {
        self.fork
    }

    /// The records among `held` that the other site never had.
    pub fn local(&self, site: usize, mut held: Records) -> Records {
        held.retain(|offset, value| self.history(1 - site).get(offset) != Some(&*value));
        held
    }

    /// All values in a site's log, deleted ones included.
    pub fn values(&self, site: usize) -> impl Iterator<Item = u64> {
        self.history(site).values().copied()
    }

    /// Whether retention, DeleteRecords or compaction may have removed a record somewhere.
    pub fn is_removable(&self, value: u64) -> bool {
        self.removable.contains(&value)
    }

    /// Checks that a log which ends at `end` holds the right records, and all of them. Only a copy
    /// may be behind.
    pub fn check(&self, site: usize, held: &Records, end: i64) -> Result<(), String> {
        let history = self.history(site);
        if let Some((offset, _)) = held.iter().find(|(at, value)| history.get(at) != Some(value)) {
            return Err(format!("wrong record: site {site}, offset {offset}"));
        }
        for (offset, value) in history.range(self.floor(site)..) {
            let is_explained = held.contains_key(offset)
                || (self.copy == Some(site) && *offset >= end)
                || self.never_copied.contains(value)
                || self.is_shadowed(site, *offset, *value);
            if !is_explained {
                return Err(format!("missing record: site {site}, offset {offset}"));
            }
        }
        Ok(())
    }

    /// The first offset below `position` whose record a consumer should have seen, but has not.
    pub fn skipped(&self, site: usize, position: i64, seen: &BTreeSet<u64>) -> Option<i64> {
        let mut passed = self.history(site).range(..position);
        let found = passed.find(|(_, value)| !seen.contains(value) && !self.is_removable(**value));
        found.map(|(offset, _)| *offset)
    }

    fn history(&self, site: usize) -> &Records {
        &self.histories[if self.copy == Some(site) { 1 - site } else { site }]
    }

    /// A copy also deletes what its source deletes.
    fn floor(&self, site: usize) -> i64 {
        let source = if self.copy == Some(site) { self.floors[1 - site] } else { 0 };
        self.floors[site].max(source)
    }

    fn is_shadowed(&self, site: usize, offset: i64, value: u64) -> bool {
        let mut later = self.history(site).range(offset + 1..);
        self.is_compacted && later.any(|(_, newer)| key_of(*newer) == key_of(value))
    }
}
