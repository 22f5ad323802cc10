//! Says what one read of the source's settings means for a drain: whether it must be repeated,
//! what the source refuses for good, and which values differ from ours.

use mirror::SourceError;
use mirror::deletion::{CLEANUP_POLICY, keeps_less};
use mirror::likeness::{self, Direction};
use mirror::patterns::PatternSet;
use mirror::problem::Item;
use protocol::ids::TopicName;

use super::{describe, effective, possible_placeholders};
use crate::mirrors::context::MirrorContext;
use crate::mirrors::error::Error;
use crate::mirrors::source::TopicSettings;

/// The source's settings of the topics that a drain moves.
#[derive(Default)]
pub(in crate::mirrors) struct DrainedSettings {
    pub(in crate::mirrors) found: TopicSettings,
    /// Why some are unknown. Reading them again would not help.
    pub(in crate::mirrors) refusals: Vec<Error>,
}

/// A setting that the mirror should have copied, and has not.
pub(in crate::mirrors) struct UncopiedSetting {
    pub(in crate::mirrors) topic: TopicName,
    pub(in crate::mirrors) item: Item,
    /// Whether our value would delete records that the source's keeps.
    pub(in crate::mirrors) deletes_more: bool,
}

impl DrainedSettings {
    /// # Errors
    /// The read of a drained topic has failed in a way that may pass.
    pub(in crate::mirrors) fn new(
        read: Result<TopicSettings, Error>,
        is_drained: impl Fn(&TopicName) -> bool,
    ) -> Result<DrainedSettings, Error> {
        let mut found = match read {
            Err(error) if error.problem() == SourceError::SettingsNotDescribed.problem() => {
                return Ok(DrainedSettings { found: TopicSettings::new(), refusals: vec![error] });
            }
            read => read?,
        };
        found.retain(|name, _| is_drained(name));

        let mut refusals = Vec::new();
        for error in found.values().filter_map(|theirs| theirs.as_ref().err()) {
            if matches!(error, SourceError::Temporary { .. }) {
                return Err(error.clone().into());
            }
            refusals.push(error.clone().into());
        }
        Ok(DrainedSettings { found, refusals })
    }

    /// Leaves out a possible placeholder at the source, and changes that wait for the deletion
    /// delay without putting records at risk. The operator is asked about those separately.
    pub(in crate::mirrors) async fn uncopied(
        &self,
        context: &MirrorContext,
    ) -> Result<Vec<UncopiedSetting>, Error> {
        let image = context.host.image();
        let config = image.mirror_config(context.mirror())?;
        let excluded = PatternSet::new(&config.topic_properties_exclude)?;
        let placeholders = possible_placeholders(context, &image, &self.found).await;

        let mut uncopied = Vec::new();
        for (name, theirs) in &self.found {
            let Ok(theirs) = theirs else { continue };
            let theirs = describe(&theirs.effective, &theirs.explicit);
            let explicit = image.configs.topic_settings(name);
            let in_force = effective(explicit, context.host.settings().broker());
            let ours = describe(&in_force, explicit);
            let status = image.topics.id_of(name).map(|id| context.shared.syncs.topic(id));
            let delayed = status.unwrap_or_default().delayed_settings;
            let all = likeness::compare(Direction::ToDestination, &excluded, &theirs, &ours);
            for difference in all.iter().filter(|difference| difference.counts()) {
                let key = difference.name.0;
                let original = difference.at_source.unwrap_or_default();
                let local = difference.at_destination.unwrap_or_default();
                let deletes_more = keeps_less(key, original, local);
                let is_placeholder = key == CLEANUP_POLICY && placeholders.contains(name);
                if is_placeholder || (delayed.contains(key) && !deletes_more) {
                    continue;
                }
                let item = Item::DifferentSetting {
                    key: key.to_owned(),
                    local: local.to_owned(),
                    original: original.to_owned(),
                };
                uncopied.push(UncopiedSetting { topic: name.clone(), item, deletes_more });
            }
        }
        Ok(uncopied)
    }
}
