//! Start: adds topics of the source to a mirror, or starts stopped ones again. The receiving
//! broker has already queried the source and checked the actual states; the partition's state
//! machine refuses what slips through a race.

use std::collections::BTreeMap;

use mirror::epochs;
use mirror::patterns::PatternSet;
use mirror::problem::{List, Problem};
use protocol::ids::{MirrorIncarnation, Offset, PartitionIndex, TopicId, TopicName};
use protocol::messages::start_mirror_topics_request::StartMirrorTopic;
use protocol::messages::start_mirror_topics_response::MirrorTopicResult;
use protocol::messages::{
    PreviewMirrorStartRequest, PreviewMirrorStartResponse, StartMirroringRequest,
    StartMirroringResponse,
};

use super::bootstrap::RedirectTarget;
use super::source_ids::no_source_id;
use super::stop::desired_record;
use super::{exclusions, mirror_config, patterns, topic_name};
use crate::metadata::acl::TopicAwaitsAcls;
use crate::metadata::configs::{check_length, config_changes};
use crate::metadata::decision::Decision;
use crate::metadata::error::Error;
use crate::metadata::image::{
    ExplicitSettings, MetadataImage, MirrorRole, MirrorTopic, PartitionImage, StopState,
    TopicImage,
};
use crate::metadata::internal_topics::is_internal;
use crate::metadata::mirror_name::MirrorName;
use crate::metadata::records::{
    Listing, MetadataRecord, MirrorDesired, MirrorHistory, MirrorPartitionStarted,
    MirrorTopicListing, MirrorTopicState, PartitionChange, ResourceKind,
};
use crate::metadata::standby;
use crate::metadata::topics::{Authority, NewTopic, check_room};

/// Input for a Start besides its request.
#[derive(Clone, Copy, Debug)]
pub struct StartArgs<'a> {
    /// The replication factor of new topics: `default.replication.factor`, if it is set.
    pub replication_factor: Option<i16>,
    /// New ids, at least one per topic, for a source that has no topic ids.
    pub topic_ids: &'a [TopicId],
    /// The topic settings that are explicitly set on the source, by topic.
    pub configs: &'a BTreeMap<TopicName, ExplicitSettings>,
    /// Seed of the replica placement.
    pub seed: u64,
}

/// The outcome for one topic.
struct StartedTopic {
    records: Vec<MetadataRecord>,
    /// A note for the operator on the settings that were not copied.
    note: Option<Problem>,
}

impl MetadataImage {
    /// Decides a start on behalf of a client or a mirror. A client's request is taken unchanged.
    /// Topics that a mirror has discovered start only if they are still new and still match its
    /// patterns: an operator may have stopped a pattern, or created a topic, since the mirror
    /// compared them. The others get no result.
    ///
    /// # Errors
    /// As [`MetadataImage::decide_start_mirror_topics`].
    pub fn decide_start_as(
        &self,
        authority: Authority,
        request: &StartMirroringRequest,
        args: StartArgs<'_>,
    ) -> Result<Decision<StartMirroringResponse>, Error> {
        if authority == Authority::Client {
            return self.decide_start_mirror_topics(request, args);
        }
        let mirror = self.existing_mirror(&request.mirror_name)?;
        let config = self.mirror_config(&mirror)?;
        let include = patterns::compile(&config.topics_include)?;
        let exclude = patterns::compile(&config.topics_exclude)?;
        let mut request = request.clone();
        request.topics.retain(|StartMirrorTopic { topic_name: name, .. }| {
            include.matches(name)
                && !exclude.matches(name)
                && self.topics.by_name(name).is_none()
                && self.mirrors.listing(&mirror, name) != Some(Listing::Excluded)
        });
        // With the mirror's own patterns, no topic counts as started by name.
        request.include_patterns = config.topics_include;
        request.include_patterns.retain(|pattern| !config.topics_exclude.contains(pattern));
        self.decide_start_mirror_topics(&request, args)
    }

    /// Starts topics in a mirror and stores the patterns of the request; one result per topic.
    ///
    /// # Errors
    /// No such mirror (137); a pattern that cannot be stored (40); a topic that has to be
    /// running is stopped (95).
    ///
    /// # Panics
    /// If there are fewer ids than topics.
    pub fn decide_start_mirror_topics(
        &self,
        request: &StartMirroringRequest,
        args: StartArgs<'_>,
    ) -> Result<Decision<StartMirroringResponse>, Error> {
        assert!(args.topic_ids.len() >= request.topics.len(), "an id for each topic");
        let mirror = self.enabled_mirror(&request.mirror_name)?;
        for name in &request.running_topics {
            standby::decisions::check_not_stopped(self, name)?;
        }

        let include = check_patterns(request)?;
        let before = self.configs.settings(ResourceKind::Mirror, &mirror);
        let after = self.settings_after_start(&mirror, request)?;
        let exclude = patterns::compile(&mirror_config(&after)?.topics_exclude)?;

        let mut records = config_changes(ResourceKind::Mirror, &mirror, before, &after);
        records.extend(self.restart_patterns(&mirror, &request.include_patterns));
        records.extend(self.leave_out_deleted(&mirror, &request.deleted_topics));
        let config = self.mirror_config(&mirror)?;
        let start = StartContext {
            mirror: &mirror,
            excluded_settings: patterns::compile(&config.topic_properties_exclude)?,
            keeps_local_records: request.keep_local_records,
            replication_factor: config.replication_factor.or(args.replication_factor),
            copy_starts: request
                .copy_starts
                .iter()
                .map(|start| (&*start.name, &*start.offsets))
                .collect(),
            may_restart: request.running_topics.is_empty(),
            args,
        };

        let mut scratch = self.clone();
        let mut response = StartMirroringResponse::default();
        for ((requested, fresh_id), step) in request.topics.iter().zip(args.topic_ids).zip(0u64..)
        {
            let explicit = !include.matches(&requested.topic_name);
            let started = check_room(records.len())
                .and_then(|()| {
                    if explicit {
                        return Ok(());
                    }
                    exclusions::check_not_excluded(
                        &scratch,
                        &mirror,
                        &exclude,
                        &requested.topic_name,
                    )
                })
                .and_then(|()| scratch.start_topic(&start, requested, *fresh_id, step))
                .map(|mut started| {
                    started.records.extend(scratch.listing_change(&mirror, requested, explicit));
                    scratch.replay_batch(&started.records).expect("a decided start replays");
                    started
                });
            let (error_code, error_message, notes) = match started {
                Ok(started) => {
                    records.extend(started.records);
                    (0, None, started.note.iter().map(Problem::encode).collect())
                }
                Err(error) => (error.code(), Some(error.to_string()), Vec::new()),
            };
            let name = requested.topic_name.clone();
            response.topics.push(MirrorTopicResult { name, error_code, error_message, notes });
        }

        if request.redirect_clients {
            let codes = response.topics.iter().map(|topic| topic.error_code);
            records.extend(self.redirect_clients(&mirror, RedirectTarget::Source, codes)?);
        }
        Ok(Decision::new(records, response))
    }

    /// Excludes topics from discovery, like those that were deleted while the mirror had them.
    fn leave_out_deleted(&self, mirror: &MirrorName, names: &[String]) -> Vec<MetadataRecord> {
        let listing = Some(Listing::Excluded);
        names
            .iter()
            .filter_map(|name| topic_name(name).ok())
            .filter(|topic| self.topics.by_name(topic).is_none())
            .filter(|topic| self.mirrors.listing(mirror, topic) != listing)
            .map(|topic| MirrorTopicListing { mirror: mirror.clone(), topic, listing })
            .map(MetadataRecord::MirrorTopicListing)
            .collect()
    }

    /// The mirror's settings with the patterns of a start, if they may be stored.
    fn settings_after_start(
        &self,
        mirror: &MirrorName,
        request: &StartMirroringRequest,
    ) -> Result<ExplicitSettings, Error> {
        let before = self.configs.settings(ResourceKind::Mirror, mirror);
        let after =
            self.with_patterns(mirror, &request.include_patterns, &request.exclude_patterns);
        for (name, value) in &after {
            check_length(name, before.get(name), value)?;
        }
        let changed = after.iter().filter(|(name, value)| before.get(*name) != Some(*value));
        for (name, value) in changed {
            patterns::check_setting(name, value)?;
        }

        exclusions::check_settings(self, mirror, &after)?;
        Ok(after)
    }

    /// The results that a start would have. It writes no record.
    ///
    /// # Errors
    /// As [`MetadataImage::decide_start_mirror_topics`].
    pub fn preview_mirror_start(
        &self,
        request: &PreviewMirrorStartRequest,
        args: StartArgs<'_>,
    ) -> Result<PreviewMirrorStartResponse, Error> {
        let results = self.decide_start_mirror_topics(&request.to_start(), args)?.response.topics;
        let topics = results.into_iter().map(Into::into).collect();
        Ok(PreviewMirrorStartResponse { topics, ..Default::default() })
    }

    fn start_topic(
        &self,
        start: &StartContext<'_>,
        requested: &StartMirrorTopic,
        fresh_id: TopicId,
        step: u64,
    ) -> Result<StartedTopic, Error> {
        let name = topic_name(&requested.topic_name)?;
        if is_internal(&name) {
            let reason =
                format!("Topic '{name}' is internal to this cluster and is not mirrored.");
            return Err(Error::InvalidRequest { reason });
        }
        if !start.may_restart {
            standby::decisions::check_not_stopped(self, &name)?;
        }
        let seed = start.args.seed.wrapping_add(step);
        match self.topics.by_name(&name) {
            Some(topic) => self.start_existing(start, topic, requested, seed),
            None => self.start_new(start, name, requested, fresh_id, seed),
        }
    }

    fn start_new(
        &self,
        start: &StartContext<'_>,
        name: TopicName,
        requested: &StartMirrorTopic,
        fresh_id: TopicId,
        seed: u64,
    ) -> Result<StartedTopic, Error> {
        if requested.num_partitions <= 0 {
            // The source has no such topic, so there is nothing to create.
            return Err(Error::UnknownTopic { topic: name.to_string() });
        }
        self.check_new_name(&name)?;
        let source_id = TopicId(requested.topic_id);
        let topic_id = if source_id.is_zero() { fresh_id } else { self.free_id(source_id)? };
        let replication_factor = self.mirror_replication_factor(start.replication_factor);
        // Unlike in KIP-1279, a replica may be down, so that mirroring continues through an
        // outage. If the replica returns with an earlier log of this topic id, that log has
        // another incarnation.
        let assignments =
            self.place_partitions(requested.num_partitions, replication_factor, seed)?;
        let (configs, note) = start.copied_settings(&name);
        let new = NewTopic { topic_id, name, configs, assignments };
        let mut records = new.records();
        for record in &mut records {
            if let MetadataRecord::Partition(partition) = record {
                partition.leader_epoch = self.mirrors.first_leader_epoch();
            }
        }
        let incarnation = self.mirrors.next_incarnation();
        records.push(MetadataRecord::MirrorTopicState(MirrorTopicState {
            keeps_local_records: start.keeps_local_records,
            ..active_state(topic_id, start.mirror, incarnation)
        }));
        if source_id.is_zero() {
            records.push(no_source_id(topic_id));
        }
        let offsets = start.copy_starts.get(&*requested.topic_name).copied().unwrap_or_default();
        let late = (0..requested.num_partitions).zip(offsets).filter(|(_, offset)| **offset > 0);
        records.extend(late.map(|(index, offset)| {
            let history = MirrorHistory { copy_start: Offset(*offset), ..Default::default() };
            history.into_record(topic_id, PartitionIndex(index))
        }));
        if !self.acl_rules(start.mirror).is_empty() {
            let topic = requested.topic_name.as_str().into();
            let mirror = Some(start.mirror.clone());
            records.push(MetadataRecord::TopicAwaitsAcls(TopicAwaitsAcls { topic, mirror }));
        }
        Ok(StartedTopic { records, note })
    }

    fn start_existing(
        &self,
        start: &StartContext<'_>,
        topic: &TopicImage,
        requested: &StartMirrorTopic,
        seed: u64,
    ) -> Result<StartedTopic, Error> {
        topic.check_not_frozen()?;
        let mirror = start.mirror;
        let source_id = TopicId(requested.topic_id);
        if !self.may_be_same_topic(topic.id, source_id) {
            let destination_id = topic.id;
            let topic = topic.name.to_string();
            return Err(Error::InconsistentTopicId { topic, destination_id, source_id });
        }
        check_partition_count(topic, requested)?;

        let mut records = Vec::new();
        if let Some(membership) = &topic.mirror {
            if membership.mirror == *mirror && membership.desired == MirrorDesired::Active {
                // A repeated start can change whether partitions may truncate local records.
                if membership.keeps_local_records != start.keeps_local_records {
                    let keeps_local_records = start.keeps_local_records;
                    let member = MirrorTopic { keeps_local_records, ..membership.clone() };
                    records.push(desired_record(topic, &member, MirrorDesired::Active));
                }
                records.extend(self.growth_records(topic, requested.num_partitions, seed)?);
                return Ok(StartedTopic { records, note: None });
            }
            check_restartable(mirror, topic, membership)?;
        }

        if source_id.is_zero() && topic.mirror.is_none() && !topic.was_mirrored() {
            records.push(no_source_id(topic.id));
        }

        // A topic that was never in a mirror may hold local records. For a stopped one, its last
        // stop determines which records are local.
        let adopted = topic.adopted_after_start();
        let incarnation = topic
            .mirror
            .as_ref()
            .map_or_else(|| self.mirrors.next_incarnation(), |membership| membership.incarnation);
        records.push(MetadataRecord::MirrorTopicState(MirrorTopicState {
            adopted,
            log_incarnation: topic.log_incarnation,
            keeps_local_records: start.keeps_local_records,
            ..active_state(topic.id, mirror, incarnation)
        }));
        for (partition, image) in &topic.partitions {
            if matches!(image.stop, StopState::Stopped(_)) {
                records.push(MetadataRecord::MirrorPartitionStarted(MirrorPartitionStarted {
                    topic_id: topic.id,
                    partition: *partition,
                }));
                records.extend(raise_leader_epoch(topic.id, *partition, image));
            }
        }

        // Add partitions after the start, so that the new ones do not count as stopped.
        let mut scratch = self.clone();
        scratch.replay_batch(&records).expect("a decided start replays");
        let started = scratch.topics.by_id(topic.id).expect("a start removes no topic");
        records.extend(scratch.growth_records(started, requested.num_partitions, seed)?);
        Ok(StartedTopic { records, note: None })
    }

    /// Marks a topic started by its literal name as explicit. Either way, discovery no longer
    /// excludes it.
    fn listing_change(
        &self,
        mirror: &MirrorName,
        requested: &StartMirrorTopic,
        explicit: bool,
    ) -> Option<MetadataRecord> {
        let topic = TopicName::from(requested.topic_name.as_str());
        let known = self.mirrors.listing(mirror, &topic);
        let listing = match (explicit, known) {
            (true, _) => Some(Listing::Explicit),
            (false, Some(Listing::Explicit)) => known,
            (false, Some(Listing::Excluded) | None) => None,
        };
        (listing != known).then(|| {
            MetadataRecord::MirrorTopicListing(MirrorTopicListing {
                mirror: mirror.clone(),
                topic,
                listing,
            })
        })
    }
}

/// Inputs shared by all topics of one StartMirroring request.
struct StartContext<'a> {
    mirror: &'a MirrorName,
    excluded_settings: PatternSet,
    /// Whether partitions fail rather than lose local records.
    keeps_local_records: bool,
    replication_factor: Option<i16>,
    /// For the topics that start late, the first offset to copy of each partition.
    copy_starts: BTreeMap<&'a str, &'a [i64]>,
    /// Whether stopped topics start again.
    may_restart: bool,
    args: StartArgs<'a>,
}

impl StartContext<'_> {
    /// The source's explicit settings to copy, and a note about those that are refused here: they
    /// must not keep the topic from being mirrored.
    fn copied_settings(&self, topic: &TopicName) -> (ExplicitSettings, Option<Problem>) {
        let mut copied = ExplicitSettings::new();
        let mut refused = Vec::new();
        for (key, value) in self.args.configs.get(topic).into_iter().flatten() {
            if config::is_never_mirrored(key) || self.excluded_settings.matches(key) {
                continue;
            }
            match config::check_topic_setting(key, value) {
                Ok(()) => {
                    copied.insert(key.clone(), value.clone());
                }
                Err(fault) => refused.push(fault.to_string()),
            }
        }
        let errors = List::complete(refused).non_empty();
        (copied, errors.map(|errors| Problem::SettingsInvalid { errors }))
    }
}

/// Checks the patterns of a start, and returns those that include topics.
fn check_patterns(request: &StartMirroringRequest) -> Result<PatternSet, Error> {
    patterns::check_length(&request.include_patterns)?;
    patterns::check_length(&request.exclude_patterns)?;

    let include = patterns::compile(&request.include_patterns)?;
    patterns::compile(&request.exclude_patterns)?;
    Ok(include)
}

/// Raises the leader epoch by one. Logs are compared by epochs, and a replica that is offline now
/// may still have records that were written here after the last stop: records written after the
/// next stop need a different epoch.
fn raise_leader_epoch(
    topic_id: TopicId,
    partition: PartitionIndex,
    image: &PartitionImage,
) -> Option<MetadataRecord> {
    let min = image.leader_epoch;
    let change = PartitionChange::new(topic_id, partition);
    let change = PartitionChange { min_leader_epoch: Some(min), ..change };
    epochs::may_bump(min, min).then_some(MetadataRecord::PartitionChange(change))
}

/// Checks that the source has all partitions of a topic that exists here.
fn check_partition_count(topic: &TopicImage, requested: &StartMirrorTopic) -> Result<(), Error> {
    let current = topic.partition_count();
    if requested.num_partitions > 0 && requested.num_partitions < current {
        let reason = format!(
            "Topic '{}' has {current} partitions on the destination, but only {} on the source. \
             Add the missing partitions on the source.",
            topic.name, requested.num_partitions
        );
        return Err(Error::InvalidPartitions { reason });
    }
    Ok(())
}

/// Checks that all partitions are stopped: only then can a mirror topic start again.
fn check_restartable(
    mirror: &MirrorName,
    topic: &TopicImage,
    membership: &MirrorTopic,
) -> Result<(), Error> {
    let unfinished = topic.partitions.iter().find(|(_, partition)| {
        !matches!(topic.mirror_role(partition), MirrorRole::Stopped { .. })
    });
    let Some((partition, _)) = unfinished else { return Ok(()) };
    if membership.mirror != *mirror {
        return Err(Error::TopicAlreadyInMirror {
            topic: topic.name.clone(),
            mirror: membership.mirror.clone(),
            state: membership.state_name(),
        });
    }
    Err(Error::InvalidMirrorStates {
        topic: topic.name.clone(),
        partition: *partition,
        state: membership.state_name(),
        remedy: match membership.desired {
            MirrorDesired::Paused => "resume the topic, or stop it and then start it again",
            MirrorDesired::Stopped | MirrorDesired::Active => {
                "wait until every partition is stopped, then start it again"
            }
        },
    })
}

/// The membership of a topic whose logs have only records of the source.
pub(crate) fn active_state(
    topic_id: TopicId,
    mirror: &MirrorName,
    incarnation: MirrorIncarnation,
) -> MirrorTopicState {
    MirrorTopicState {
        topic_id,
        mirror: mirror.clone(),
        desired: MirrorDesired::Active,
        adopted: false,
        incarnation,
        log_incarnation: incarnation,
        keeps_local_records: false,
        is_drained: false,
        is_automatic: false,
    }
}
