//! The applications that read on one cluster. They read committed records, and begin at the log's
//! start if their group has no usable offset.

use std::time::Duration;

use client::admin::group::commits::{Commits, Committer, GroupCommit};
use protocol::error_code::ErrorCode;
use protocol::ids::TopicId;
use protocol::messages::ConsumerGroupHeartbeatRequest;
use protocol::messages::consumer_group_heartbeat_request::TopicPartitions;
use tokio::time::sleep;

use super::observe;
use super::venue::Venue;
use crate::harness::mirroring::group_requests::is_loss_of_membership;
use crate::lifecycle::names::{Group, Partition, Topic};
use crate::lifecycle::observation::{Consumption, Outcome, PartitionView, RecordId};

/// How long a join or a commit is repeated.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);

const HEARTBEATS_MAX: usize = 5;
const HEARTBEAT_PAUSE: Duration = Duration::from_millis(300);
const LEAVING_EPOCH: i32 = -1;

#[derive(Default)]
pub struct Consumers {
    idle: Option<Member>,
    trial: Option<Trial>,
    joins: u64,
}

/// A member of `billing`.
struct Member {
    id: String,
    epoch: i32,
    owned: Vec<TopicPartitions>,
}

struct Trial {
    member: Member,
    partition: Partition,
    /// What it has read but not committed, and its position after that.
    uncommitted: Option<(Vec<RecordId>, GroupCommit)>,
}

impl Consumers {
    pub async fn consume(
        &mut self,
        venue: &Venue,
        group: Group,
        partition: Partition,
        count: usize,
    ) -> Outcome {
        if group == Group::Audit {
            return process(venue, group, partition, count, None).await;
        }
        // The idle member would keep the partitions from a second one.
        let stays = self.idle.is_some();
        let mut member = self.idle.take().unwrap_or_else(|| self.new_member());
        let outcome = match member.acquire(venue, partition).await {
            Ok(()) => process(venue, group, partition, count, Some(&member)).await,
            Err(why) => Outcome::Refused(why),
        };
        if stays {
            self.idle = Some(member);
        } else {
            member.leave(venue).await;
        }
        outcome
    }

    pub async fn join(&mut self, venue: &Venue, topic: Topic) -> Outcome {
        let mut member = self.idle.take().unwrap_or_else(|| self.new_member());
        let result = member.acquire(venue, topic.partitions().next().unwrap()).await;
        self.idle = Some(member);
        result.map_or_else(Outcome::Refused, |()| Outcome::Done)
    }

    pub async fn poll_trial(&mut self, venue: &Venue, partition: Partition) -> Outcome {
        let view = observe::cluster(venue).await;
        let Some(view) = view.partitions.get(&partition) else { return missing_topic() };
        // Without the source's offset, nothing tells a trial from a group that runs here.
        if self.trial.is_none() && !(view.is_copy() && view.offsets.contains_key(&Group::Billing))
        {
            return Outcome::Refused("a trial begins with a copied offset".to_owned());
        }
        let member = self.new_member();
        let trial = self.trial.get_or_insert(Trial { member, partition, uncommitted: None });
        if trial.partition != partition {
            return Outcome::Refused("the trial reads another partition".to_owned());
        }

        let mut outcome = Outcome::Done;
        for _ in 0..2 {
            if let Err(why) = trial.member.acquire(venue, partition).await {
                return Outcome::Refused(why);
            }
            let (finished, position) =
                trial.uncommitted.take().unwrap_or_else(|| read(view, Group::Billing, usize::MAX));
            let member = Some(&trial.member);
            let answer = commit(venue, Group::Billing, partition, position, member).await;
            if answer != ErrorCode::None {
                trial.uncommitted = Some((finished.clone(), position));
            }
            outcome = Outcome::Consumed(Consumption {
                group: Group::Billing,
                partition,
                finished,
                was_assigned: false,
                offset: position.offset,
                answer,
            });
            if !is_loss_of_membership(answer) {
                break;
            }
        }
        outcome
    }

    pub async fn leave(&mut self, venue: &Venue) -> Outcome {
        let trial = self.trial.take().map(|trial| trial.member);
        for member in self.idle.take().into_iter().chain(trial) {
            member.leave(venue).await;
        }
        Outcome::Done
    }

    fn new_member(&mut self) -> Member {
        self.joins += 1;
        let id = format!("member-{}", self.joins);
        Member { id, epoch: 0, owned: Vec::new() }
    }
}

/// Sets a group's offset as an operator does.
pub async fn reset(venue: &Venue, group: Group, partition: Partition, lag: i64) -> Outcome {
    let view = observe::cluster(venue).await;
    let Some(view) = view.partitions.get(&partition) else { return missing_topic() };
    let offset = (view.log.stable_end - lag).max(view.log.start);
    let position = GroupCommit { offset, leader_epoch: -1 };
    let answer = commit(venue, group, partition, position, None).await;
    let may_hold = answer == ErrorCode::None || answer.is_retriable();
    let passed = view.log.records.range(..offset).filter(|_| may_hold);
    let finished = passed.map(|(_, record)| record.id).collect();
    Outcome::Consumed(Consumption {
        group,
        partition,
        finished,
        was_assigned: false,
        offset,
        answer,
    })
}

fn missing_topic() -> Outcome {
    Outcome::Refused("there is no such topic".to_owned())
}

async fn process(
    venue: &Venue,
    group: Group,
    partition: Partition,
    count: usize,
    member: Option<&Member>,
) -> Outcome {
    let view = observe::cluster(venue).await;
    let Some(view) = view.partitions.get(&partition) else { return missing_topic() };
    let (finished, position) = read(view, group, count);
    let answer = commit(venue, group, partition, position, member).await;
    let was_assigned = member.is_some();
    let offset = position.offset;
    Outcome::Consumed(Consumption { group, partition, finished, was_assigned, offset, answer })
}

/// The next records of a group, and its position after them.
fn read(view: &PartitionView, group: Group, count: usize) -> (Vec<RecordId>, GroupCommit) {
    let in_range = view.position(group).filter(|offset| *offset <= view.log.end);
    let from = in_range.unwrap_or(view.log.start);
    let unread = view.log.readable().filter(|(offset, _)| *offset >= from);
    let records: Vec<_> = unread.take(count).collect();
    let position = match records.last() {
        Some((offset, last)) => {
            GroupCommit { offset: offset + 1, leader_epoch: last.leader_epoch }
        }
        None => GroupCommit { offset: from, leader_epoch: -1 },
    };
    (records.iter().map(|(_, record)| record.id).collect(), position)
}

async fn commit(
    venue: &Venue,
    group: Group,
    partition: Partition,
    position: GroupCommit,
    member: Option<&Member>,
) -> ErrorCode {
    let committer = member.map_or(Committer::OUTSIDER, |member| Committer {
        member_id: member.id.clone(),
        generation: member.epoch,
    });
    let commits = Commits::from([(partition.id(), position)]);
    let group = venue.admin.with_timeout(REQUEST_TIMEOUT).group(group.name());
    match group.commit(&committer, &commits).await {
        Ok(()) => ErrorCode::None,
        Err(error) => error.code().unwrap_or(ErrorCode::NetworkException),
    }
}

impl Member {
    /// Subscribes to the partition's topic, and sends heartbeats until it has the partition.
    async fn acquire(&mut self, venue: &Venue, partition: Partition) -> Result<(), String> {
        let name = partition.topic().name();
        let topics = venue.admin.topics(&[name.to_owned()]).await;
        let topic = topics.ok().and_then(|mut topics| topics.pop()).ok_or("no such topic")?;
        for _ in 0..HEARTBEATS_MAX {
            let had_it = self.owns(topic.id, partition);
            match self.send_heartbeat(venue, Some(name)).await {
                // The second heartbeat confirms the assignment.
                Ok(()) if self.owns(topic.id, partition) && had_it => return Ok(()),
                Ok(()) if self.owns(topic.id, partition) => {}
                Ok(()) => sleep(HEARTBEAT_PAUSE).await,
                Err(error) if error.code().is_some_and(is_loss_of_membership) => {
                    self.epoch = 0;
                    self.owned.clear();
                }
                Err(error) => return Err(error.to_string()),
            }
        }
        Err("the member has not got the partition".to_owned())
    }

    fn owns(&self, topic: TopicId, partition: Partition) -> bool {
        let mut owned = self.owned.iter().filter(|owned| owned.topic_id == topic.0);
        owned.any(|owned| owned.partitions.contains(&partition.index()))
    }

    async fn leave(mut self, venue: &Venue) {
        self.epoch = LEAVING_EPOCH;
        self.send_heartbeat(venue, None).await.ok();
    }

    async fn send_heartbeat(&mut self, venue: &Venue, topic: Option<&str>) -> client::Result<()> {
        let request = ConsumerGroupHeartbeatRequest {
            group_id: Group::Billing.name().to_owned(),
            member_id: self.id.clone(),
            member_epoch: self.epoch,
            rebalance_timeout_ms: 60_000,
            subscribed_topic_names: topic.map(|name| vec![name.to_owned()]),
            topic_partitions: Some(self.owned.clone()),
            ..Default::default()
        };
        let admin = venue.admin.with_timeout(REQUEST_TIMEOUT);
        let group = admin.group(Group::Billing.name());
        let attempt = || async {
            let response = group.call(request.clone()).await?;
            group.check(response.error_code, response.error_message.as_deref()).map(|()| response)
        };
        let response = admin.retry(attempt).await?;

        self.epoch = response.member_epoch;
        if let Some(assignment) = response.assignment {
            let topics = assignment.topic_partitions.into_iter();
            self.owned = topics
                .map(|topic| TopicPartitions {
                    topic_id: topic.topic_id,
                    partitions: topic.partitions,
                })
                .collect();
        }
        Ok(())
    }
}
