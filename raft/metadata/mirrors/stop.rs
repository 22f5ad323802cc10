//! Stop, pause and resume, which change only the desired state of a mirror's topics. Stop works in
//! every state and queries no other node first: an operator must always be able to fail over.
//! The move of a group needs no other node either.

use std::collections::BTreeSet;

use protocol::ids::{TimestampMs, TopicId, TopicName};
use protocol::messages::{
    MoveMirrorGroupsRequest, MoveMirrorGroupsResponse, PauseMirrorTopicsRequest,
    PauseMirrorTopicsResponse, PreviewMirrorStopRequest, PreviewMirrorStopResponse,
    ResumeMirrorTopicsRequest, ResumeMirrorTopicsResponse, StopMirroringRequest,
    StopMirroringResponse, pause_mirror_topics_response, resume_mirror_topics_response,
    stop_mirror_topics_response,
};

use super::bootstrap::RedirectTarget;
use super::{exclusions, patterns, topic_name};
use crate::metadata::decision::Decision;
use crate::metadata::error::Error;
use crate::metadata::image::{MetadataImage, MirrorTopic, StopState, TopicImage};
use crate::metadata::mirror_name::MirrorName;
use crate::metadata::records::{MetadataRecord, MirrorDesired, MirrorGroupMove, MirrorTopicState};
use crate::metadata::standby;

/// Each group has a record, which stays for as long as its mirror.
const GROUPS_PER_REQUEST_MAX: usize = 1_000;
const GROUP_ID_BYTES_MAX: usize = 1_024;

/// The outcome for each topic: its name, and why it was refused.
type Outcomes = Vec<(String, Result<(), Error>)>;

/// Converts outcomes to the results of a response; each response has a type of its own.
macro_rules! results {
    ($outcomes:expr, $result:ident $(, $rest:expr)?) => {
        $outcomes
            .into_iter()
            .map(|(name, outcome)| $result::MirrorTopicResult {
                name,
                error_code: outcome.as_ref().map_or_else(Error::code, |()| 0),
                error_message: outcome.err().map(|error| error.to_string()),
                $(..$rest)?
            })
            .collect()
    };
}

impl MetadataImage {
    /// Stops the named topics of a mirror and those that match a pattern; one result per topic. A
    /// topic that is stopping or stopped already succeeds, and is writable again if it was
    /// backfilled. The patterns are removed from `mirror.topics.include`.
    /// The copy of a topic that the source has deleted is stopped only by name, and by no drain.
    ///
    /// # Errors
    /// No such mirror (137); an invalid pattern (40); a redirect without a bootstrap port, or
    /// only some of the topics of a mirror that forwards transactions (42).
    pub fn decide_stop_mirror_topics(
        &self,
        request: &StopMirroringRequest,
    ) -> Result<Decision<StopMirroringResponse>, Error> {
        let mirror = self.enabled_mirror(&request.mirror_name)?;
        patterns::check_length(&request.patterns)?;
        let patterns = patterns::compile(&request.patterns)?;
        let is_deleted = |name: &str| {
            self.topics.by_name(name).is_some_and(|topic| self.is_deleted_copy(topic))
        };
        let named = request
            .topics
            .iter()
            .filter(|topic| !request.is_drained || !is_deleted(&topic.topic_name))
            .map(|topic| (topic.topic_name.clone(), TopicId(topic.topic_id)));
        // After a disaster, nobody knows which of the missing topics were deleted on purpose.
        let includes_deleted = !request.is_drained && self.has_lost_data(&mirror);
        let matching = self
            .mirror_topics(&mirror)
            .filter(|topic| includes_deleted || !self.is_deleted_copy(topic))
            .filter(|topic| patterns.matches(&topic.name))
            .map(|topic| (topic.name.to_string(), topic.id));
        let (mut records, outcomes) =
            self.change_topics(&mirror, named.chain(matching), |_, _| Ok(MirrorDesired::Stopped));
        let moves_transactions = self.check_stopped_together(&mirror, &records)?;
        for record in &mut records {
            if let MetadataRecord::MirrorTopicState(stopped) = record {
                stopped.is_drained = request.is_drained;
            }
        }
        let stopped = outcomes.iter().filter(|(_, outcome)| outcome.is_ok());
        let stopped = stopped.filter_map(|(name, _)| self.topics.by_name(name));
        for topic in stopped {
            records.extend(standby::decisions::records_for_stop(self, topic));
            records.extend(topic.records_confirming_survivors());
        }
        records.extend(if moves_transactions {
            // A topic that is discovered later would send all transactions back to the source.
            self.stop_patterns(&mirror, &[".*".to_owned()])
        } else {
            self.stop_patterns(&mirror, &request.patterns)
        });
        if request.redirect_clients {
            let codes = outcomes
                .iter()
                .map(|(_, outcome)| outcome.as_ref().map_or_else(Error::code, |()| 0));
            records.extend(self.redirect_clients(&mirror, RedirectTarget::Destination, codes)?);
        }
        let topics = results!(outcomes, stop_mirror_topics_response, Default::default());
        Ok(Decision::new(records, StopMirroringResponse { topics, ..Default::default() }))
    }

    /// Whether a mirror has a topic that is not to be stopped, or waits to discover its first.
    pub fn is_mirror_running(&self, mirror: &str) -> bool {
        self.has_running_topic(mirror).unwrap_or_else(|| {
            self.mirror_config(mirror).is_ok_and(|config| !config.topics_include.is_empty())
        })
    }

    /// Whether a mirror has topics, and has been asked to stop each of them.
    pub fn has_stopped_all(&self, mirror: &str) -> bool {
        let mut topics = self.protected_topics(mirror).peekable();
        topics.peek().is_some() && topics.all(|topic| !topic.is_running())
    }

    /// Whether a topic is stopped, and must keep its new tombstones for a failback.
    pub fn keeps_tombstones(&self, topic_id: TopicId) -> bool {
        let Some(topic) = self.logs().by_id(topic_id) else { return false };
        let member = topic.mirror.as_ref().filter(|member| !member.is_returned);
        let settings = member.and_then(|member| self.configs.mirror(&member.mirror));
        !topic.is_running() && settings.is_some_and(|settings| config::keeps_tombstones(settings))
    }

    /// The results that a stop would have. It writes no record.
    ///
    /// # Errors
    /// As [`MetadataImage::decide_stop_mirror_topics`].
    pub fn preview_mirror_stop(
        &self,
        request: &PreviewMirrorStopRequest,
    ) -> Result<PreviewMirrorStopResponse, Error> {
        let topics = self.decide_stop_mirror_topics(&request.to_stop())?.response.topics;
        Ok(PreviewMirrorStopResponse { topics, ..Default::default() })
    }

    /// Pauses topics of a mirror; one result per topic. A paused one succeeds unchanged.
    ///
    /// # Errors
    /// No such mirror (137).
    pub fn decide_pause_mirror_topics(
        &self,
        request: &PauseMirrorTopicsRequest,
    ) -> Result<Decision<PauseMirrorTopicsResponse>, Error> {
        let mirror = self.enabled_mirror(&request.mirror_name)?;
        let named =
            request.topics.iter().map(|topic| (topic.topic_name.clone(), TopicId(topic.topic_id)));
        let (mut records, outcomes) =
            self.change_topics(&mirror, named, |topic, member| match member.desired {
                MirrorDesired::Active | MirrorDesired::Paused => Ok(MirrorDesired::Paused),
                MirrorDesired::Stopped => {
                    Err(Error::MirrorTopicStopped { topic: topic.name.clone() })
                }
            });
        records.extend(self.release_ended_hold(&mirror));
        let topics = results!(outcomes, pause_mirror_topics_response);
        let mirror_name = mirror.to_string();
        let response = PauseMirrorTopicsResponse { mirror_name, topics, ..Default::default() };
        Ok(Decision::new(records, response))
    }

    /// Resumes paused topics of a mirror; one result per topic. An active one succeeds unchanged.
    ///
    /// # Errors
    /// No such mirror (137).
    pub fn decide_resume_mirror_topics(
        &self,
        request: &ResumeMirrorTopicsRequest,
    ) -> Result<Decision<ResumeMirrorTopicsResponse>, Error> {
        let mirror = self.enabled_mirror(&request.mirror_name)?;
        let exclude = patterns::compile(&self.mirror_config(&mirror)?.topics_exclude)?;
        let named =
            request.topics.iter().map(|topic| (topic.topic_name.clone(), TopicId(topic.topic_id)));
        let (mut records, outcomes) =
            self.change_topics(&mirror, named, |topic, member| match member.desired {
                MirrorDesired::Active => topic.check_not_frozen().map(|()| MirrorDesired::Active),
                MirrorDesired::Paused => {
                    topic.check_not_frozen()?;
                    exclusions::check_not_excluded(self, &mirror, &exclude, &topic.name)?;
                    Ok(MirrorDesired::Active)
                }
                MirrorDesired::Stopped => {
                    Err(Error::MirrorTopicNotPaused { topic: topic.name.clone() })
                }
            });

        if !records.is_empty() {
            records.extend(self.release_hold(&mirror));
        }
        let topics = results!(outcomes, resume_mirror_topics_response);
        let mirror_name = mirror.to_string();
        let response = ResumeMirrorTopicsResponse { mirror_name, topics, ..Default::default() };
        Ok(Decision::new(records, response))
    }

    /// Moves all of the request's groups, or none.
    ///
    /// # Errors
    /// No such mirror (137); the move cannot be recorded, or would have no effect (42).
    pub fn decide_move_mirror_groups(
        &self,
        request: &MoveMirrorGroupsRequest,
    ) -> Result<Decision<MoveMirrorGroupsResponse>, Error> {
        let mirror = self.check_group_move(request)?;
        let is_to_destination = !request.to_source;

        // A repeated move is recorded too. One to the source ends the claims that only the group's
        // coordinator knows of, and one to the destination settles a clash that has arisen since.
        let groups: BTreeSet<&String> = request.group_ids.iter().collect();
        let mut records = Vec::new();
        for group in groups {
            let last = self.group_move(&mirror, group);
            records.push(MetadataRecord::MirrorGroupMove(MirrorGroupMove {
                mirror: mirror.clone(),
                group: group.clone(),
                number: last.next(is_to_destination).number,
                is_to_destination,
            }));
        }
        Ok(Decision::new(records, MoveMirrorGroupsResponse::default()))
    }

    /// Checks a move of groups, and returns its mirror.
    ///
    /// # Errors
    /// As [`MetadataImage::decide_move_mirror_groups`].
    pub fn check_group_move(
        &self,
        request: &MoveMirrorGroupsRequest,
    ) -> Result<MirrorName, Error> {
        let mirror = self.enabled_mirror(&request.mirror_name)?;
        let groups = &request.group_ids;
        let patterns = self.group_patterns(&mirror);
        let left_out = groups
            .iter()
            .find(|group| !patterns.as_ref().is_some_and(|patterns| patterns.matches(group)));
        let is_invalid = |group: &String| !(1..=GROUP_ID_BYTES_MAX).contains(&group.len());

        let reason = if groups.len() > GROUPS_PER_REQUEST_MAX || groups.iter().any(is_invalid) {
            format!(
                "Name at most {GROUPS_PER_REQUEST_MAX} groups, with ids of 1 to \
                 {GROUP_ID_BYTES_MAX} bytes."
            )
        } else if !self.has_mirror_ownership_formats() {
            "Moving a group needs level 3 of heliograph.version. Upgrade that feature with \
             kafka-features, or add the group to the mirror's mirror.groups.exclude."
                .to_owned()
        } else if !request.to_source && self.forwards_groups(&mirror) {
            format!(
                "Mirror '{mirror}' forwards commits to its source, so its groups can run on \
                 either cluster without a move."
            )
        } else if let Some(group) = left_out.filter(|_| request.to_source) {
            format!(
                "Mirror '{mirror}' would not copy the offsets of group '{group}'. First change \
                 its mirror.groups.exclude or mirror.groups.include, which moves no group."
            )
        } else {
            return Ok(mirror);
        };
        Err(Error::InvalidRequest { reason })
    }

    /// Gives each topic the desired state that `decide` returns, once even if it is named twice.
    fn change_topics(
        &self,
        mirror: &MirrorName,
        requested: impl Iterator<Item = (String, TopicId)>,
        decide: impl Fn(&TopicImage, &MirrorTopic) -> Result<MirrorDesired, Error>,
    ) -> (Vec<MetadataRecord>, Outcomes) {
        let mut records = Vec::new();
        let mut outcomes = Outcomes::new();
        let mut seen = BTreeSet::new();
        for (name, id) in requested {
            if !seen.insert(name.clone()) {
                continue;
            }
            let changed = self.member(mirror, &name, id).and_then(|(topic, member)| {
                let desired = decide(topic, member)?;
                Ok((desired != member.desired).then(|| desired_record(topic, member, desired)))
            });
            outcomes.push((name, changed.map(|record| records.extend(record))));
        }
        (records, outcomes)
    }

    /// A topic of the mirror, by name; a given id has to match.
    pub(crate) fn member(
        &self,
        mirror: &MirrorName,
        name: &str,
        id: TopicId,
    ) -> Result<(&TopicImage, &MirrorTopic), Error> {
        let name: TopicName = topic_name(name)?;
        let topic = self
            .topics
            .by_name(&name)
            .ok_or_else(|| Error::UnknownTopic { topic: name.to_string() })?;
        if !id.is_zero() && id != topic.id {
            return Err(Error::UnknownTopicId { topic_id: id });
        }
        match &topic.mirror {
            None => Err(Error::TopicInNoMirror { topic: name }),
            Some(member) if member.mirror != *mirror => {
                Err(Error::TopicNotInMirror { topic: name, mirror: mirror.to_string() })
            }
            Some(member) => Ok((topic, member)),
        }
    }
}

impl TopicImage {
    /// When the last of its partitions was stopped; `NONE` if none ever was.
    pub fn last_stop_time(&self) -> TimestampMs {
        let stops = self.partitions.values().map(|partition| partition.history.stopped_at);
        stops.max().unwrap_or(TimestampMs::NONE)
    }

    /// Whether stopping the topic would make one of its partitions writable, or end a backfill.
    pub fn is_opened_by_stop(&self) -> bool {
        let mut stops = self.partitions.values().map(|partition| &partition.stop);
        self.is_read_only()
            || stops
                .any(|stop| matches!(stop, StopState::Stopped(stop) if stop.backfill.is_some()))
    }
}

/// The record of a topic's membership in a mirror with this desired state.
pub(crate) fn desired_record(
    topic: &TopicImage,
    member: &MirrorTopic,
    desired: MirrorDesired,
) -> MetadataRecord {
    MetadataRecord::MirrorTopicState(MirrorTopicState {
        topic_id: topic.id,
        mirror: member.mirror.clone(),
        desired,
        adopted: member.adopted,
        incarnation: member.incarnation,
        log_incarnation: topic.log_incarnation,
        keeps_local_records: member.keeps_local_records,
        is_drained: false,
        is_automatic: false,
    })
}
