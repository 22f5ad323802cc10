//! Checks that the standby's groups resume at the right offsets in the drill's copy, although
//! their offsets keep moving on the standby.

use std::collections::BTreeMap;
use std::ops::{Range, RangeInclusive};

use anyhow::{Context, Result, ensure};
use client::admin::Admin;
use client::admin::group::GroupListing;
use client::admin::offsets::{OffsetMap, OffsetSpec};
use futures_util::{StreamExt, TryStreamExt, stream};
use mirror::problem::quote;

use super::report::GroupResult;

/// Committed offsets by group; for a share group, its start offsets.
pub type OffsetsByGroup = BTreeMap<String, OffsetMap>;

/// Reads every group's committed offsets in the partitions that `ends` lists.
pub async fn read(admin: &Admin, ends: &OffsetMap) -> Result<OffsetsByGroup> {
    let listings = admin.groups().await?.into_iter().filter(GroupListing::has_offsets);
    let reads = listings.map(async |GroupListing { id, group_type, .. }| {
        let commits = admin.group(&id).of_type(&group_type).committed().await?;
        let wanted = commits.into_iter().filter(|(partition, _)| ends.contains_key(partition));
        let offsets = wanted.map(|(partition, commit)| (partition, commit.offset));
        anyhow::Ok((id, offsets.collect::<OffsetMap>()))
    });
    let mut groups: OffsetsByGroup =
        stream::iter(reads).buffer_unordered(net::IN_FLIGHT_MAX).try_collect().await?;
    groups.retain(|_, offsets| !offsets.is_empty());
    Ok(groups)
}

/// Fails if a group would resume at a wrong offset. `before` has the standby's committed offsets
/// and `ends` the copy's end offsets, both read before the last sync.
pub async fn compare(
    standby: &Admin,
    copy: &Admin,
    before: &OffsetsByGroup,
    ends: &OffsetMap,
) -> Result<Vec<GroupResult>> {
    let after = read(standby, ends).await?;
    let copied = read(copy, ends).await?;
    let starts =
        copy.offsets(&ends.keys().cloned().collect::<Vec<_>>(), OffsetSpec::Earliest).await?;
    let mut results = Vec::new();
    for (group, offsets) in before {
        let mut result = GroupResult { group: group.clone(), ..GroupResult::default() };
        for (partition, &offset_before) in offsets {
            let find = |groups: &OffsetsByGroup| groups.get(group)?.get(partition).copied();
            let found = find(&copied).with_context(|| {
                format!(
                    "Group {} has lost its offset in {partition} in the drill's copy.",
                    quote(group)
                )
            })?;
            let start = starts.get(partition).copied().unwrap_or(0);
            let end = ends[partition];
            let offset_after = find(&after).unwrap_or(offset_before);
            ensure!(
                expected(offset_before, offset_after, start..end).contains(&found.max(start)),
                "Group {} resumes reading {partition} at offset {found} in the drill's \
                 temporary cluster, but at offset {offset_after} on the standby. The offsets \
                 should match. Run the drill again.",
                quote(group)
            );
            result.partitions += 1;
            result.lag += (end - found).max(0);
            result.skipped += (start - offset_after).max(0);
        }
        results.push(result);
    }
    Ok(results)
}

/// The offsets at which a group may resume in the copy, if it has moved from `first` to `last` on
/// the standby. The copy's log begins at `start`, and reaches at least `end`.
fn expected(first: i64, last: i64, Range { start, end }: Range<i64>) -> RangeInclusive<i64> {
    let lowest_committed = first.min(last);
    let highest_committed = first.max(last);
    // The copy may have grown beyond `end`, so only the lower bound is capped there.
    let lowest = lowest_committed.min(end).max(start);
    let highest = highest_committed.max(start);
    lowest..=highest
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn expected_group_offsets_allow_for_commits_during_the_drill_and_for_log_bounds() {
        assert_eq!(expected(5, 5, 0..9), 5..=5);
        assert_eq!(expected(5, 7, 0..9), 5..=7);
        assert_eq!(expected(2, 2, 4..9), 4..=4);
        assert_eq!(expected(12, 12, 0..9), 9..=12);
    }
}
