//! Finds the patterns of a mirror that have no effect, or too much, which usually means a typo.

use std::collections::BTreeSet;

use config::MirrorConfig;
use mirror::patterns::{check_possible, matched_by_dots, unmatched};
use mirror::problem::Item;
use raft::MetadataImage;

use crate::mirrors::source::scan::TopicListing;

/// The default exclusion. A source need not have such a topic.
const INTERNAL_TOPICS: &str = "__.*";

/// The patterns of topics that were stored before such patterns were refused.
pub(super) fn impossible(config: &MirrorConfig) -> Vec<String> {
    let all = config.topics_include.iter().chain(&config.topics_exclude);
    let all = all.chain(&config.offset_topics);
    all.filter(|pattern| check_possible(pattern).is_err()).cloned().collect()
}

/// The exclusions that could match a topic, but match none on either cluster. A topic that has
/// moved here may be gone at the source.
pub(super) fn exclusions(
    config: &MirrorConfig,
    listing: &TopicListing,
    image: &MetadataImage,
) -> Vec<Item> {
    let local = image.topics.iter_by_name().map(|topic| &topic.name);
    let names = listing.topics.keys().chain(local).map(|name| name.as_str()).collect();
    let own = config.topics_exclude.iter().filter(|pattern| *pattern != INTERNAL_TOPICS);

    let idle = unmatched(own, &names).into_iter();
    idle.filter(|pattern| check_possible(pattern).is_ok()).map(Item::topic).collect()
}

/// Those of the `excluded` topics that no exclusion seems to mean.
pub(super) fn excluded_by_dots(config: &MirrorConfig, excluded: Vec<&str>) -> Vec<Item> {
    matched_by_dots(&config.topics_exclude, excluded).into_iter().map(Item::topic).collect()
}

/// The patterns of groups that match none of the `listed` ones.
pub(super) fn of_groups(config: &MirrorConfig, listed: &BTreeSet<String>) -> Vec<Item> {
    let names = listed.iter().map(String::as_str).collect();
    let all = config.groups_include.iter().chain(&config.groups_exclude);
    unmatched(all, &names).into_iter().map(Item::group).collect()
}
