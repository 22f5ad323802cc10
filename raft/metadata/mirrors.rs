//! The controller's part of cluster mirroring (KIP-1279). It checks only desired states, not
//! actual ones, and never connects to a source.
//!
//! | Request | Decided in |
//! |---|---|
//! | CreateMirror, DeleteMirror | this file, which also records a source's cluster id |
//! | StartMirrorTopics | `mirrors/start.rs` |
//! | StopMirrorTopics, PauseMirrorTopics, ResumeMirrorTopics | `mirrors/stop.rs` |
//! | MoveMirrorGroups | `mirrors/stop.rs` |
//! | BumpLeaderEpochs, with its `MinLeaderEpoch` | `mirrors/bump_leader_epochs.rs` |

mod bootstrap;
mod bump_leader_epochs;
pub(crate) mod exclusions;
pub(crate) mod history;
mod hold;
mod key_repair;
mod left_behind;
pub(crate) mod loss;
mod moves;
pub(crate) mod patterns;
pub(crate) mod source_ids;
pub(crate) mod start;
mod status;
pub(crate) mod stop;
pub(crate) mod stopped;

use mirror::names::name_fault;
use protocol::ids::{TopicId, TopicName};
use protocol::messages::{
    CreateMirrorRequest, CreateMirrorResponse, DeleteMirrorRequest, DeleteMirrorResponse,
    RecordSourceClusterIdRequest, RecordSourceClusterIdResponse,
};

pub use history::MirrorEventKind;
pub use start::StartArgs;

use crate::metadata::configs::config_changes;
use crate::metadata::decision::Decision;
use crate::metadata::error::Error;
use crate::metadata::image::{ExplicitSettings, MetadataImage};
use crate::metadata::mirror_name::MirrorName;
use crate::metadata::records::{
    MetadataRecord, MirrorSourceClusterId, MirrorTopicRemoved, ResourceKind,
};
use crate::metadata::topics::InternalTopic;

impl MetadataImage {
    /// Creates a mirror, and `state_topic` with the id `topic_id` if it does not exist yet.
    ///
    /// # Errors
    /// The name breaks a rule (135) or is taken (136); a key is unknown, mistyped, not built or
    /// missing (40); the source is this cluster (40); the state topic cannot be created (38).
    pub fn decide_create_mirror(
        &self,
        request: &CreateMirrorRequest,
        state_topic: InternalTopic,
        topic_id: TopicId,
        seed: u64,
    ) -> Result<Decision<CreateMirrorResponse>, Error> {
        self.check_mirroring_enabled()?;
        let mirror = MirrorName::validate(&request.mirror_name)
            .map_err(|reason| Error::InvalidMirrorName { reason })?;
        if self.mirror_exists(&mirror) {
            return Err(Error::MirrorExists { mirror: request.mirror_name.clone() });
        }

        let mut settings = mirror_settings(request)?;
        self.complete_offset_settings(&mut settings);
        self.check_bootstrap_port(&mirror, &settings)?;
        self.check_policy_change(&mirror, &settings)?;

        let mut records =
            config_changes(ResourceKind::Mirror, &mirror, &ExplicitSettings::new(), &settings);
        if let Some(cluster_id) = request.source_cluster_id.as_deref().filter(|id| !id.is_empty())
        {
            self.check_other_cluster(cluster_id)?;
            records.push(source_record(&mirror, cluster_id));
        }

        let created = self.decide_create_internal_topic(state_topic, topic_id, seed)?;
        records.extend(created.records);
        let response = CreateMirrorResponse { error_message: None, ..Default::default() };
        Ok(Decision::new(records, response))
    }

    /// Deletes a mirror by removing all its settings. Its stopped topics become ordinary ones.
    ///
    /// # Errors
    /// No such mirror (137); a partition of its topics is not STOPPED (143); it has a bootstrap
    /// port (42).
    pub fn decide_delete_mirror(
        &self,
        request: &DeleteMirrorRequest,
    ) -> Result<Decision<DeleteMirrorResponse>, Error> {
        let mirror = self.enabled_mirror(&request.mirror_name)?;
        let remaining = self.mirror_topics(&mirror).find(|topic| topic.is_read_only());
        if let Some(topic) = remaining {
            let state = topic.mirror.as_ref().map_or("ACTIVE", |member| member.state_name());
            let topic = topic.name.clone();
            return Err(Error::MirrorNotEmpty { mirror: mirror.clone(), topic, state });
        }
        self.check_without_bootstrap_port(&mirror)?;

        let stopped = self.mirror_topics(&mirror).map(|topic| {
            MetadataRecord::MirrorTopicRemoved(MirrorTopicRemoved {
                topic_id: topic.id,
                log_incarnation: topic.log_incarnation,
            })
        });
        let mut records: Vec<_> = stopped.collect();
        let before = self.configs.settings(ResourceKind::Mirror, &mirror);
        records.extend(config_changes(
            ResourceKind::Mirror,
            &mirror,
            before,
            &ExplicitSettings::new(),
        ));

        let response = DeleteMirrorResponse { error_message: None, ..Default::default() };
        Ok(Decision::new(records, response))
    }

    /// Records the cluster id that a mirror's source reported. Repeating the same id succeeds.
    /// That of a rebuilt source replaces the old one, unless a topic would follow it unasked.
    ///
    /// # Errors
    /// No such mirror (137); another id than the recorded one (104); this cluster's own (40).
    pub fn decide_record_source_cluster_id(
        &self,
        request: &RecordSourceClusterIdRequest,
    ) -> Result<Decision<RecordSourceClusterIdResponse>, Error> {
        let mirror = self.existing_mirror(&request.mirror)?;
        let response = RecordSourceClusterIdResponse::default();
        if request.is_rebuilt && self.has_stopped_all(&mirror) {
            self.check_other_cluster(&request.cluster_id)?;
            return Ok(Decision::new(vec![source_record(&mirror, &request.cluster_id)], response));
        }

        self.check_source(&mirror, &request.cluster_id)?;
        if self.mirrors.source_cluster_id(&mirror).is_some() {
            return Ok(Decision::unchanged(response));
        }
        Ok(Decision::new(vec![source_record(&mirror, &request.cluster_id)], response))
    }

    /// Checks that a cluster may be the source of a mirror: not this cluster, and the same one as
    /// before.
    ///
    /// # Errors
    /// Another id than the recorded one (104); this cluster's own (40).
    pub fn check_source(&self, mirror: &str, cluster_id: &str) -> Result<(), Error> {
        self.check_other_cluster(cluster_id)?;
        match self.mirrors.source_cluster_id(mirror) {
            Some(known) if known != cluster_id => Err(Error::InconsistentClusterId {
                expected: known.to_owned(),
                actual: cluster_id.to_owned(),
            }),
            Some(_) | None => Ok(()),
        }
    }

    /// The settings of a mirror as plain data.
    ///
    /// # Errors
    /// It does not exist (137), or what is stored is no longer valid (40).
    pub fn mirror_config(&self, mirror: &str) -> Result<config::MirrorConfig, Error> {
        let settings = self
            .configs
            .mirror(mirror)
            .ok_or_else(|| Error::UnknownMirror { mirror: mirror.to_owned() })?;
        mirror_config(settings)
    }

    /// The settings a mirror will have after a Start with these patterns.
    ///
    /// # Errors
    /// As [`MetadataImage::mirror_config`].
    pub fn mirror_config_after_start(
        &self,
        mirror: &str,
        include: &[String],
        exclude: &[String],
    ) -> Result<config::MirrorConfig, Error> {
        self.existing_mirror(mirror)?;
        mirror_config(&self.with_patterns(mirror, include, exclude))
    }

    /// The mirror that an operator's request names, provided that mirroring is enabled.
    pub(crate) fn enabled_mirror(&self, mirror: &str) -> Result<MirrorName, Error> {
        self.check_mirroring_enabled()?;
        self.existing_mirror(mirror)
    }

    pub(crate) fn existing_mirror(&self, mirror: &str) -> Result<MirrorName, Error> {
        if self.mirror_exists(mirror) {
            Ok(MirrorName::from(mirror))
        } else {
            Err(Error::UnknownMirror { mirror: mirror.to_owned() })
        }
    }

    pub(crate) fn check_other_cluster(&self, cluster_id: &str) -> Result<(), Error> {
        if self.cluster.id() != Some(cluster_id) {
            return Ok(());
        }
        let reason = format!(
            "The source is this cluster itself, or has the same cluster id ({cluster_id}). Name \
             another cluster in 'bootstrap.servers', or create this one again, on empty \
             directories, with another CLUSTER_ID or none."
        );
        Err(Error::InvalidConfig { reason })
    }
}

pub(crate) fn mirror_config(settings: &ExplicitSettings) -> Result<config::MirrorConfig, Error> {
    config::MirrorConfig::from_settings(settings)
        .map_err(|error| Error::InvalidConfig { reason: error.to_string() })
}

fn mirror_settings(request: &CreateMirrorRequest) -> Result<ExplicitSettings, Error> {
    let invalid = |reason: String| Error::InvalidConfig { reason };
    let mut settings = ExplicitSettings::new();
    for entry in &request.config {
        let name = &entry.name;
        let Some(value) = &entry.value else {
            return Err(invalid(format!("'{name}' has no value: leave the key out instead.")));
        };
        if settings.insert(name.clone(), value.clone()).is_some() {
            return Err(invalid(format!("'{name}' is given twice.")));
        }
    }

    settings.retain(|name, _| !config::is_ignored_client_key(name));
    config::MirrorConfig::from_settings(&settings).map_err(|error| invalid(error.to_string()))?;
    for (name, value) in &settings {
        config::check_mirror_setting(name, value).map_err(|fault| invalid(fault.to_string()))?;
        patterns::check_setting(name, value)?;
    }
    patterns::check_new_topic_patterns(&ExplicitSettings::new(), &[], &settings)?;

    Ok(settings)
}

pub(crate) fn source_record(mirror: &MirrorName, cluster_id: &str) -> MetadataRecord {
    MetadataRecord::MirrorSourceClusterId(MirrorSourceClusterId {
        mirror: mirror.clone(),
        cluster_id: cluster_id.to_owned(),
    })
}

/// Checks a topic name from a request.
pub(crate) fn topic_name(name: &str) -> Result<TopicName, Error> {
    match name_fault(name) {
        None => Ok(TopicName::from(name)),
        Some(fault) => Err(Error::InvalidTopic { reason: format!("Topic name {fault}") }),
    }
}
