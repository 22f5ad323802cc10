//! Finds what a drain selects and the mirror does not copy, although nobody has chosen that:
//! topics whose start has failed, and excluded settings that make a topic refuse writes.

use std::collections::BTreeMap;

use mirror::patterns::{PatternSet, TopicPatterns};
use mirror::problem::{List, Problem};
use protocol::ids::{PartitionIndex, TopicName};
use protocol::messages::check_mirror_source_response::{UnmirroredTopic, WaitingDeletion};
use protocol::messages::describe_mirror_details_response::DescribedMirrorTopic;
use raft::{Listing, TopicImage};

use super::remaining::of_topic;
use crate::mirrors::context::MirrorContext;
use crate::mirrors::error::Error;
use crate::mirrors::settings::write_rules::refuses_more;
use crate::mirrors::settings::{self, Retention};
use crate::mirrors::source::loops::{self, SourceMirrors};

/// The topics that applications use at the source, and that are not copied. `unmirrored` are the
/// selected ones that the mirror lacks.
///
/// # Errors
/// The source has failed in a way that may pass.
pub(super) async fn topics(
    context: &MirrorContext,
    is_selected: &(dyn Fn(&str) -> bool + Sync),
    unmirrored: &[UnmirroredTopic],
) -> Result<Option<WaitingDeletion>, Error> {
    let image = context.host.image();
    let mirror = context.mirror();
    let config = image.mirror_config(mirror)?;
    let patterns = TopicPatterns::new(&config.topics_include, &config.topics_exclude)?;

    // Whoever has deleted a copy has chosen to do without it.
    let is_dropped = |name: &str| {
        image.mirrors.listing(mirror, name) == Some(Listing::Excluded)
            && image.topics.by_name(name).is_none()
    };
    let mut names: Vec<String> = unmirrored
        .iter()
        .filter(|topic| !topic.awaits_discovery)
        .map(|topic| topic.topic_name.clone())
        .filter(|name| patterns.matches(name) && !is_dropped(name))
        .collect();
    let stopped: Vec<_> = image
        .unmoved_topics(mirror)
        .filter(|topic| !topic.is_running() && is_selected(&topic.name))
        .collect();
    if names.is_empty() && stopped.is_empty() {
        return Ok(None);
    }

    let mirrors = match Box::pin(loops::source_mirrors(&context.host, &context.client)).await {
        // Waiting would not end a refusal.
        Err(Error::Problem(Problem::ItemRefused { .. })) => SourceMirrors::default(),
        mirrors => mirrors?,
    };
    let copies = mirrors.from_here.iter().flat_map(|mirror| &mirror.topics);
    let copies: BTreeMap<_, _> = copies.map(|copy| (copy.topic_name.as_str(), copy)).collect();
    // A topic that the source still copies from here has never left.
    names.retain(|name| match copies.get(name.as_str()) {
        Some(copy) => !loops::is_active(copy),
        None => !is_in_another_mirror(context, name),
    });
    for topic in stopped {
        if copies.get(topic.name.as_str()).is_some_and(|copy| has_left_again(topic, copy)) {
            names.push(topic.name.to_string());
        }
    }

    Ok(List::complete(names).non_empty().map(|topics| WaitingDeletion {
        problems: vec![Problem::TopicsNotStarted { topics }.encode()],
        ..WaitingDeletion::default()
    }))
}

/// Whether the topic here is the source's, and belongs to a mirror.
fn is_in_another_mirror(context: &MirrorContext, name: &str) -> bool {
    let image = context.host.image();
    let Some(topic) = image.topics.by_name(name) else { return false };
    let Some(listing) = context.shared.inventory.load_full() else { return false };
    let listed = listing.topics.get(&TopicName::from(name));
    topic.mirror.is_some()
        && listed.is_some_and(|listed| image.may_be_same_topic(topic.id, listed.topic_id))
}

/// Whether the source has stopped a topic after its stop here, and has records that it lacks. The
/// stop here is then that of an earlier failback.
fn has_left_again(topic: &TopicImage, at_source: &DescribedMirrorTopic) -> bool {
    let last_stop = |index| {
        let stop = topic.partitions.get(&PartitionIndex(index))?.stop.last()?;
        Some((stop.leader_epoch.0, stop.last_mirrored_offset.0.saturating_add(1).max(0)))
    };
    !loops::is_active(at_source)
        && at_source.partitions.iter().any(|partition| {
            let (epoch, mirrored_end) = last_stop(partition.partition_index).unwrap_or((-1, 0));
            partition.stop_leader_epoch > epoch && partition.destination_offset > mirrored_end
        })
}

/// The topics that the verdict calls too strict, and that the last sync will leave so.
pub(super) fn stricter_settings(
    context: &MirrorContext,
    is_selected: &(dyn Fn(&str) -> bool + Sync),
) -> Result<Vec<WaitingDeletion>, Error> {
    let image = context.host.image();
    let mirror = context.mirror();
    let waived = PatternSet::new(&image.mirror_config(mirror)?.check_exclude)?;

    let mut found = Vec::new();
    for topic in image.followed_topics(mirror) {
        if !is_selected(&topic.name) || waived.matches(&topic.name) {
            continue;
        }
        let status = context.shared.syncs.topic(topic.id);
        let Some(Ok(mut uncopied)) = status.uncopied_settings else { continue };
        let explicit = image.configs.topic_settings(&topic.name);
        let ours = settings::effective(explicit, context.host.settings().broker());
        let mut theirs = ours.clone();
        theirs.extend(uncopied.clone());

        uncopied.retain(|key, _| !waived.matches(key) && refuses_more(key, &ours, &theirs));
        let stricter = settings::differences(&ours, &uncopied, Retention::InForce);
        if let Some(settings) = List::complete(stricter).non_empty() {
            found.push(of_topic(&topic.name, &Problem::SettingsNotCopied { settings }));
        }
    }
    Ok(found)
}
