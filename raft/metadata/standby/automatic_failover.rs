//! The controller's part of an automatic failover. Brokers find out that the source is gone; the
//! controller checks that nothing has changed since they looked, and makes an ordinary stop.

use mirror::problem::Problem;
use mirror::standby::automatic_failover::{AutomaticFailoverState, AutomaticFailoverStatus};
use mirror::standby::backfill::BackfillPhase;
use protocol::messages::{FailOverMirrorRequest, FailOverMirrorResponse, StopMirroringRequest};

use crate::metadata::decision::Decision;
use crate::metadata::error::Error;
use crate::metadata::image::{MetadataImage, TopicImage};
use crate::metadata::mirrors::patterns;
use crate::metadata::records::{MetadataRecord, MirrorDesired, ResourceKind};

impl MetadataImage {
    /// A mirror's `mirror.failover.after.ms`, unless that is off.
    pub fn failover_after_ms(&self, mirror: &str) -> Option<i64> {
        config::standby::failover_after_ms(self.configs.mirror(mirror)?)
    }

    /// The status of a mirror's automatic failover if it is configured, but the mirror is disarmed
    /// or not running.
    pub fn suspended_failover(&self, mirror: &str) -> Option<AutomaticFailoverStatus> {
        let after_ms = self.failover_after_ms(mirror)?;
        let settings = self.configs.settings(ResourceKind::Mirror, mirror);
        let members = || self.protected_topics(mirror).filter_map(|topic| topic.mirror.as_ref());
        let is_stopped = members().all(|member| member.desired == MirrorDesired::Stopped);
        let (state, reason) = if self.is_failing_back(mirror) {
            (AutomaticFailoverState::NotArmed, Some(Problem::FailbackInProgress))
        } else if is_stopped && members().any(|member| member.is_automatic) {
            (AutomaticFailoverState::FailedOver, None)
        } else if config::standby::is_failover_disarmed(settings) {
            (AutomaticFailoverState::Disarmed, None)
        } else if is_stopped {
            (AutomaticFailoverState::NotArmed, Some(Problem::NothingCopied))
        } else if self.idle_topics(mirror).any(is_paused) {
            (AutomaticFailoverState::NotArmed, Some(Problem::TopicsPaused))
        } else if self.is_partly_stopped(mirror) {
            (AutomaticFailoverState::NotArmed, Some(Problem::SomeTopicsStopped))
        } else {
            return None;
        };
        Some(AutomaticFailoverStatus { state, after_ms, reason, trigger: None, limitation: None })
    }

    /// The topics that an operator has paused or stopped. The restore of a topic does not count.
    fn idle_topics<'a>(&'a self, mirror: &'a str) -> impl Iterator<Item = &'a TopicImage> {
        let topics = self.protected_topics(mirror).map(|topic| &**topic);
        topics.filter(|topic| !topic.is_active_in(mirror) && !topic.is_frozen())
    }

    fn is_failing_back(&self, mirror: &str) -> bool {
        self.idle_topics(mirror).any(|topic| {
            let roles = topic.partitions.values().map(|partition| topic.mirror_role(partition));
            roles.filter_map(|role| role.backfill_phase()).any(BackfillPhase::is_failing_back)
        })
    }

    /// Whether a topic is not copied although the mirror does not exclude it.
    fn is_partly_stopped(&self, mirror: &str) -> bool {
        let mut idle = self.idle_topics(mirror).peekable();
        if idle.peek().is_none() {
            return false;
        }
        let list = self.configs.get(ResourceKind::Mirror, mirror, "mirror.topics.exclude");
        let excluded = patterns::compile(&config::schema::split_list(list.unwrap_or_default()));
        !excluded.is_ok_and(|excluded| idle.all(|topic| excluded.matches(&topic.name)))
    }

    /// Why only a person may fail over just now. Nobody knows whether a partition without a leader
    /// had direct writers, and a stop could give up records of its missing replicas.
    pub fn failover_obstacle(&self, mirror: &str) -> Option<Problem> {
        let topics = self.active_topics(mirror).filter(|topic| !self.is_deleted_copy(topic));
        let mut partitions = topics.flat_map(|topic| topic.partitions.values());
        partitions.any(|partition| partition.leader.is_none()).then_some(Problem::LeadersMissing)
    }

    /// When a partition of the mirror last became writable, or -1.
    pub fn last_stop_ms(&self, mirror: &str) -> i64 {
        let partitions = self.mirror_topics(mirror).flat_map(|topic| topic.partitions.values());
        partitions.map(|partition| partition.history.stopped_at.0).max().unwrap_or(-1)
    }

    /// The request that stops all topics of a mirror, and turns its bootstrap port if it has one.
    pub fn failover_stop(&self, mirror: &str) -> StopMirroringRequest {
        StopMirroringRequest {
            mirror_name: mirror.to_owned(),
            patterns: vec![".*".to_owned()],
            redirect_clients: self.bootstrap_port(mirror).is_some(),
            ..StopMirroringRequest::default()
        }
    }

    /// Stops all topics of a mirror whose source has failed.
    ///
    /// # Errors
    /// The request is outdated (42).
    pub fn decide_fail_over_mirror(
        &self,
        request: &FailOverMirrorRequest,
    ) -> Result<Decision<FailOverMirrorResponse>, Error> {
        let mirror = &request.mirror;
        let is_current =
            self.failover_after_ms(mirror).is_some_and(|ms| request.duration_ms >= ms)
                && self.suspended_failover(mirror).is_none()
                && self.failover_obstacle(mirror).is_none()
                && self.last_stop_ms(mirror) == request.last_stop_ms
                && self.cluster.unfenced().all(|broker| request.brokers.contains(&broker.id.0));
        if !is_current {
            let reason = "The mirror or the brokers have changed since the poll.".to_owned();
            return Err(Error::InvalidRequest { reason });
        }
        let mut stop = self.decide_stop_mirror_topics(&self.failover_stop(mirror))?;
        for record in &mut stop.records {
            if let MetadataRecord::MirrorTopicState(stopped) = record {
                stopped.is_automatic = true;
            }
        }
        Ok(stop.map(|stop| FailOverMirrorResponse { topics: stop.topics, ..Default::default() }))
    }
}

fn is_paused(topic: &TopicImage) -> bool {
    topic.mirror.as_ref().is_some_and(|member| member.desired == MirrorDesired::Paused)
}
