//! Keeps `mirror.topics.exclude` and the topics that a mirror copies apart. An exclusion never
//! stops a topic, because only a stop shows the operator what the copy lacks.

use mirror::patterns::PatternSet;

use super::{mirror_config, patterns};
use crate::metadata::error::Error;
use crate::metadata::image::{ExplicitSettings, MetadataImage, Site};
use crate::metadata::records::ResourceKind;

/// Topics named in a refusal; the rest are counted.
const NAMED_MAX: usize = 20;

/// Checks that a mirror's new settings exclude no topic that a pattern has started, and that
/// is neither paused nor stopped, and that their new patterns can match a topic.
///
/// # Errors
/// They fail that (40). For an exclusion, the message has the stop to run first.
pub(crate) fn check_settings(
    image: &MetadataImage,
    mirror: &str,
    settings: &ExplicitSettings,
) -> Result<(), Error> {
    let stored = image.configs.settings(ResourceKind::Mirror, mirror);
    patterns::check_new_topic_patterns(stored, image.mirrors.stopped_patterns(mirror), settings)?;

    let before = image.mirror_config(mirror).map(|config| config.topics_exclude);
    let before = before.unwrap_or_default();
    let mut added = mirror_config(settings)?.topics_exclude;
    added.retain(|pattern| !before.contains(pattern));
    let added = patterns::compile(&added)?;

    let copied: Vec<&str> = image
        .active_topics(mirror)
        .map(|topic| &*topic.name)
        .filter(|topic| image.excludes(mirror, &added, topic))
        .collect();
    if copied.is_empty() {
        return Ok(());
    }

    let stops_together = image.mirror_policy(mirror).transactions == Site::Source;
    let reason = refusal(mirror, &copied, stops_together);
    Err(Error::InvalidConfig { reason })
}

/// Checks that a start by pattern, or a resume, would not copy an excluded topic.
pub(super) fn check_not_excluded(
    image: &MetadataImage,
    mirror: &str,
    exclusions: &PatternSet,
    topic: &str,
) -> Result<(), Error> {
    if !image.excludes(mirror, exclusions, topic) {
        return Ok(());
    }
    let reason = format!(
        "Topic '{topic}' matches the mirror's mirror.topics.exclude. To copy it, remove that \
         exclusion first."
    );
    Err(Error::InvalidRequest { reason })
}

fn refusal(mirror: &str, topics: &[&str], stops_together: bool) -> String {
    let named = topics[..topics.len().min(NAMED_MAX)].join(",");
    let more = match topics.len().saturating_sub(NAMED_MAX) {
        0 => String::new(),
        count => format!(" and {count} more"),
    };
    let advice = if stops_together {
        format!(
            "The mirror forwards transactions, so first pause them with `kafka-mirrors --pause \
             --mirror {mirror} --topics {named}`, then exclude them, and then stop them with \
             --stop."
        )
    } else {
        format!(
            "To make them writable on the destination, first run `kafka-mirrors --stop --mirror \
             {mirror} --topics {named}`, and then exclude them."
        )
    };
    format!(
        "The exclusion matches topics that mirror '{mirror}' is copying: {named}{more}. Nothing \
         was changed. {advice}"
    )
}
