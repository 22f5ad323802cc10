//! Divides groups among requests to the source, and filters each response as it arrives.

use std::collections::BTreeSet;

use mirror::problem::Problem;
use protocol::api::Response;
use protocol::messages::list_groups_response::ListedGroup;
use protocol::messages::offset_fetch_response::OffsetFetchResponseGroup;

use crate::mirrors::error::Error;
use crate::mirrors::source::allowance::Allowance;

/// An iterator over the groups that have yet to be requested. Each item fills one request.
pub(super) struct Parts<'a> {
    /// A stack: the part to request next is at the end.
    remaining: Vec<&'a [String]>,
}

impl<'a> Parts<'a> {
    pub(super) fn new(names: &'a [String], groups_max: usize) -> Parts<'a> {
        Parts { remaining: names.chunks(groups_max).rev().collect() }
    }

    /// Returns whether the response for `part` was too large to decode. In that case, the iterator
    /// yields the two halves of `part` next.
    ///
    /// # Errors
    /// The response was too large even for a single group.
    pub(super) fn split_if_too_large(
        &mut self,
        part: &'a [String],
        response: &Result<Response, net::Error>,
    ) -> Result<bool, Error> {
        let Err(net::Error::Protocol { source: protocol::Error::BudgetExceeded { .. }, .. }) =
            response
        else {
            return Ok(false);
        };
        if let [name] = part {
            return Err(Problem::TooManyOffsets { group: name.clone() }.into());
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

/// Removes duplicates, and groups that were not requested, from a response.
///
/// # Errors
/// The response leaves out a group, which would then seem to have no offsets.
pub(super) fn keep_requested<T>(
    groups: &mut Vec<T>,
    names: &[String],
    id: fn(&T) -> &String,
) -> Result<(), Error> {
    let mut not_seen_yet: BTreeSet<_> = names.iter().collect();
    groups.retain(|group| not_seen_yet.remove(id(group)));
    groups.shrink_to_fit();
    if not_seen_yet.is_empty() { Ok(()) } else { Err(Problem::SourceOffsetsIncomplete.into()) }
}

/// Removes duplicates and groups that are not selected, and charges the rest to the allowance.
pub(in crate::mirrors) fn keep_listed(
    groups: &mut Vec<ListedGroup>,
    is_selected: impl Fn(&ListedGroup) -> bool,
    allowance: &Allowance,
) -> Result<(), Error> {
    let mut seen = BTreeSet::new();
    groups.retain(|group| is_selected(group) && seen.insert(group.group_id.clone()));
    groups.shrink_to_fit();
    for group in groups {
        let strings =
            [&group.group_id, &group.protocol_type, &group.group_state, &group.group_type];
        let string_bytes: usize = strings.into_iter().map(String::len).sum();
        allowance.take_bytes(size_of::<ListedGroup>() + string_bytes)?;
    }
    Ok(())
}

/// Charges the offsets of groups to the allowance, as they are in a response.
pub(super) fn count_offsets(
    groups: &[OffsetFetchResponseGroup],
    allowance: &Allowance,
) -> Result<(), Error> {
    for topic in groups.iter().flat_map(|group| &group.topics) {
        allowance.take_bytes(size_of_val(topic) + topic.name.len())?;
        for partition in &topic.partitions {
            let metadata_bytes = partition.metadata.as_ref().map_or(0, String::len);
            allowance.take_bytes(size_of_val(partition) + metadata_bytes)?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use protocol::messages::offset_fetch_response::OffsetFetchResponseTopics;

    use super::*;
    use crate::mirrors::source::allowance::OffsetReservation;

    #[test]
    fn offsets_are_refused_once_the_allowance_is_used_up() {
        let topics =
            vec![OffsetFetchResponseTopics { name: "t".repeat(1 << 20), ..Default::default() }];
        let groups = [OffsetFetchResponseGroup { topics, ..Default::default() }];
        let budget = net::Budget::new(256 << 20).account(net::BudgetOwner::Process);
        let allowance = OffsetReservation::default().allowance(&budget);
        let kept = (0..1_000).take_while(|_| count_offsets(&groups, &allowance).is_ok());
        assert_eq!(kept.count(), 255);
    }

    #[test]
    fn unchanged_mirror_fits_while_another_has_borrowed_all_free_room() {
        let budget = net::Budget::new(10_000).account(net::BudgetOwner::Process);
        let small = OffsetReservation::default();
        let read = || {
            let allowance = small.allowance(&budget);
            let group = ListedGroup { group_id: "billing".to_owned(), ..Default::default() };
            keep_listed(&mut vec![group], |_| true, &allowance).unwrap();
            allowance.take_bytes(2_600).unwrap();
            allowance.bytes_needed().unwrap()
        };
        let needed = read();
        small.set(&budget, needed);

        let large = OffsetReservation::default().allowance(&budget);
        while large.take_bytes(1).is_ok() {}

        assert_eq!(read(), needed);
        assert_eq!(large.bytes_needed(), None);
    }
}
