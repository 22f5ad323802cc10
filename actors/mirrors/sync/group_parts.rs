//! Divides groups among requests to the source, and filters each response as it arrives.

use std::collections::BTreeSet;

use protocol::api::Response;
use protocol::messages::list_groups_response::ListedGroup;
use protocol::messages::offset_fetch_response::OffsetFetchResponseGroup;

use crate::mirrors::source::allowance::Allowance;

/// The groups that have yet to be requested. Yields those for one request at a time.
pub(super) struct Parts<'a> {
    /// The next one is last.
    remaining: Vec<&'a [String]>,
}

impl<'a> Parts<'a> {
    pub(super) fn new(names: &'a [String], groups_max: usize) -> Parts<'a> {
        Parts { remaining: names.chunks(groups_max).rev().collect() }
    }

    /// Whether the response for `part` was too large to decode. Its halves then come next.
    ///
    /// # Errors
    /// It was too large for a single group.
    pub(super) fn split_if_too_large(
        &mut self,
        part: &'a [String],
        response: &Result<Response, net::Error>,
    ) -> Result<bool, String> {
        let Err(net::Error::Protocol { source: protocol::Error::BudgetExceeded { .. }, .. }) =
            response
        else {
            return Ok(false);
        };
        if let [name] = part {
            return Err(format!(
                "group {name} has too many offsets at the source: add it to mirror.groups.exclude"
            ));
        }
        let (first, second) = part.split_at(part.len() / 2);
        self.remaining.extend([second, first]);
        Ok(true)
    }
}

impl<'a> Iterator for Parts<'a> {
    type Item = &'a [String];

    fn next(&mut self) -> Option<&'a [String]> {
        self.remaining.pop()
    }
}

/// Keeps the first entry for each group that was requested.
pub(super) fn keep_requested<T>(groups: &mut Vec<T>, names: &[String], id: fn(&T) -> &String) {
    let mut awaited = BTreeSet::from_iter(names);
    groups.retain(|group| awaited.remove(id(group)));
    groups.shrink_to_fit();
}

/// Keeps the first entry for each listed group that is selected, and counts it.
pub(in crate::mirrors) fn keep_listed(
    groups: &mut Vec<ListedGroup>,
    is_selected: impl Fn(&ListedGroup) -> bool,
    allowance: &Allowance,
) -> Result<(), String> {
    let mut seen = BTreeSet::new();
    groups.retain(|group| is_selected(group) && seen.insert(group.group_id.clone()));
    groups.shrink_to_fit();
    groups.iter().try_for_each(|group| {
        let strings =
            [&group.group_id, &group.protocol_type, &group.group_state, &group.group_type];
        allowance.take(strings.into_iter().map(String::len).sum())
    })
}

/// Counts the offsets of groups.
pub(super) fn count_offsets(
    groups: &[OffsetFetchResponseGroup],
    allowance: &Allowance,
) -> Result<(), String> {
    for topic in groups.iter().flat_map(|group| &group.topics) {
        allowance.take(topic.name.len())?;
        for partition in &topic.partitions {
            allowance.take(partition.metadata.as_ref().map_or(0, String::len))?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use protocol::messages::offset_fetch_response::OffsetFetchResponseTopics;

    use super::*;

    #[test]
    fn pass_keeps_a_bounded_amount() {
        let topics =
            vec![OffsetFetchResponseTopics { name: "t".repeat(1 << 20), ..Default::default() }];
        let (groups, allowance) =
            ([OffsetFetchResponseGroup { topics, ..Default::default() }], Allowance::default());
        let kept = (0..1_000).take_while(|_| count_offsets(&groups, &allowance).is_ok());
        assert_eq!(kept.count(), 255);
    }
}
