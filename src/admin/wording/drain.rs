//! Says what a drain is waiting for, and what the operator can do about it.

use std::collections::{BTreeMap, BTreeSet};

use mirror::problem::{List, Problem};
use operations::notice::Notice;
use operations::partitions::PartitionsByTopic;
use operations::stop::activity::{Activity, GroupActivity, PartitionActivity, QuietPeriod};
use operations::stop::deletions::remains;
use protocol::messages::check_mirror_source_response::WaitingDeletion;

/// The refusal of a drain that needs a choice about these.
pub fn question(found: &[WaitingDeletion]) -> Notice {
    let deletions = deletions(found);
    if found.iter().any(remains) {
        Notice::DifferencesRemain { deletions }
    } else {
        Notice::DeletionsWait { deletions }
    }
}

/// Names the source's deletions. The operator decides by these lists, so they are complete.
pub fn deletions(deletions: &[WaitingDeletion]) -> List<Notice> {
    let deleted = deletions.iter().filter(|deletion| deletion.is_deleted);
    let topics = List::complete(deleted.map(|deletion| deletion.topic_name.clone())).non_empty();
    let groups = deletions.iter().flat_map(|deletion| deletion.groups.iter().cloned());
    let groups = List::complete(groups.collect::<BTreeSet<_>>()).non_empty();
    let mut settings: BTreeMap<&[String], Vec<String>> = BTreeMap::new();
    for deletion in deletions.iter().filter(|deletion| !deletion.settings.is_empty()) {
        settings.entry(&deletion.settings).or_default().push(deletion.topic_name.clone());
    }

    let topics = topics.map(|topics| Notice::DeletedTopics { topics });
    let groups = groups.map(|groups| Notice::DeletedGroups { groups });
    let settings = settings.into_iter().map(|(settings, topics)| Notice::WaitingSettings {
        topics: List::complete(topics),
        settings: settings.to_vec(),
    });
    let remaining = deletions.iter().flat_map(remaining);
    List::complete(topics.into_iter().chain(groups).chain(settings).chain(remaining))
}

fn remaining(deletion: &WaitingDeletion) -> Vec<Notice> {
    let topics = List::complete(deletion.topics.clone()).non_empty();
    let missing = List::complete(deletion.missing_acls.clone()).non_empty();
    let acls = List::complete(deletion.acls.clone()).non_empty();
    let quotas = List::complete(deletion.quotas.clone()).non_empty();
    let problems = List::complete(deletion.problems.iter().map(Problem::decode)).non_empty();
    let problems = problems.map(|problems| {
        if deletion.topic_name.is_empty() {
            Notice::LikenessUnknown { causes: problems }
        } else {
            Notice::TopicRemarks { topics: vec![deletion.topic_name.clone()], remarks: problems }
        }
    });
    let acls = acls.map(|acls| Notice::AclsRemain { acls });
    let quotas = quotas.map(|quotas| Notice::QuotasRemain { quotas });
    let topics = topics.map(|topics| Notice::TopicsRemain { topics });
    let missing = missing.map(|acls| Notice::AclsNotBroughtBack { acls });
    [topics, acls, missing, quotas, problems].into_iter().flatten().collect()
}

/// Completes "Waiting for".
pub fn activity(activity: &Activity) -> Notice {
    match activity.clone() {
        Activity::FirstResponse => Notice::AwaitsFirstResponse,
        Activity::SourceError(error) => Notice::AwaitsSource { cause: error.into() },
        Activity::StepFailed(error) => Notice::AwaitsRetry { cause: error.into() },
        Activity::Partitions(why, names) => of_partitions(why, names.iter().collect()),
        Activity::DirectProducers(ids) => {
            let known = ids.range(0..).copied().map(Some);
            let ids = known.chain(ids.range(..0).next().map(|_| None));
            let producers = List::abbreviated(ids.map(|id| Notice::DirectProducer { id }));
            Notice::AwaitsProducers { producers }
        }
        Activity::Groups(why, groups) => of_groups(why, groups),
        Activity::NewTopics(topics) => Notice::AwaitsNewTopics { topics },
        Activity::QuietPeriod(period) => quiet_period(&period),
        Activity::LastOffsetCopy => Notice::AwaitsOffsetCopy,
        Activity::LastForwardedWrites => Notice::AwaitsForwardedWrites,
    }
}

/// Names the period, and the reason for its length.
pub(crate) fn quiet_period(period: &QuietPeriod) -> Notice {
    Notice::QuietPeriod {
        length: humantime::format_duration(period.length).to_string(),
        slowest: period.slowest.iter().collect::<PartitionsByTopic>().non_empty(),
    }
}

fn of_partitions(activity: PartitionActivity, partitions: PartitionsByTopic) -> Notice {
    match activity {
        PartitionActivity::NotMirroring { state, reason } => {
            Notice::AwaitsMirroring { partitions, state, cause: reason.map(Box::new) }
        }
        PartitionActivity::KeyRepair { obstacle } => {
            Notice::AwaitsKeyRepair { partitions, cause: obstacle.map(Box::new) }
        }
        PartitionActivity::Written => Notice::AwaitsWrites { partitions },
        PartitionActivity::WrittenDirectly => Notice::AwaitsDirectWrites { partitions },
        PartitionActivity::Behind => Notice::AwaitsCopy { partitions },
        PartitionActivity::StillForwarding => Notice::AwaitsForwarding { partitions },
        PartitionActivity::OnlyAtSource => Notice::AwaitsNewPartitions { partitions },
        PartitionActivity::SourceEndUnknown => Notice::AwaitsSourceEnds { partitions },
        PartitionActivity::SourceFollowersBehind => Notice::AwaitsSourceFollowers { partitions },
        PartitionActivity::NewLeader => Notice::AwaitsNewLeaders { partitions },
        PartitionActivity::OpenTransaction => Notice::AwaitsTransactions { partitions },
    }
}

fn of_groups(activity: GroupActivity, groups: Vec<String>) -> Notice {
    match activity {
        GroupActivity::Members => Notice::AwaitsMembers { groups },
        GroupActivity::RecentlyUsed => Notice::AwaitsRecentGroups { groups },
        GroupActivity::PendingOffsets => Notice::AwaitsPendingOffsets { groups },
        GroupActivity::ConnectWorkers => Notice::AwaitsConnectWorkers { groups },
        GroupActivity::MembersWithoutOffsets => Notice::AwaitsMembersWithoutOffsets { groups },
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use mirror::problem::Clusters;
    use protocol::ids::TopicPartition;

    use super::*;

    fn partition(index: i32, why: PartitionActivity) -> Activity {
        Activity::Partitions(why, vec![TopicPartition::new("a", index)])
    }

    fn not_mirroring(state: &str, reason: Option<&str>) -> Activity {
        let reason = reason.map(Problem::other);
        partition(0, PartitionActivity::NotMirroring { state: state.to_owned(), reason })
    }

    fn group(why: GroupActivity) -> Activity {
        Activity::Groups(why, vec!["g".to_owned()])
    }

    fn quiet(seconds: u64, slowest: &[i32]) -> Activity {
        let slowest = slowest.iter().map(|index| TopicPartition::new("a", *index)).collect();
        Activity::QuietPeriod(QuietPeriod { length: Duration::from_secs(seconds), slowest })
    }

    #[test]
    fn each_activity_names_its_reason_and_its_subjects() {
        let cases = [
            (group(GroupActivity::PendingOffsets), "end of a transaction: g"),
            (group(GroupActivity::ConnectWorkers), "workers of Kafka Connect"),
            (
                partition(0, PartitionActivity::SourceFollowersBehind),
                "at the source are behind: a 0",
            ),
            (quiet(6, &[0]), "a quiet period of 6s, because"),
            (group(GroupActivity::MembersWithoutOffsets), "without offsets in these topics: g."),
            (
                not_mirroring("FAILED", Some("deleted")),
                "FAILED instead of MIRRORING (deleted): a 0",
            ),
            (Activity::SourceError(Problem::other("down")), "the source: down"),
            (partition(0, PartitionActivity::SourceEndUnknown), "did not report: a 0"),
            (partition(0, PartitionActivity::OpenTransaction), "open transactions: a 0"),
            (partition(1, PartitionActivity::OnlyAtSource), "next sync will add: a 1"),
            (group(GroupActivity::Members), "groups with members: g"),
            (partition(0, PartitionActivity::Behind), "not caught up: a 0"),
            (not_mirroring("PAUSED", None), "PAUSED instead of MIRRORING: a 0"),
            (Activity::NewTopics(vec!["b".into()]), "next sync will start: b"),
            (
                partition(0, PartitionActivity::NewLeader),
                "with a new leader on the destination: a 0",
            ),
            (partition(0, PartitionActivity::Written), "partitions that are written to: a 0"),
            (partition(0, PartitionActivity::WrittenDirectly), "directly: a 0"),
            (Activity::DirectProducers([7].into()), "producers that write to the source: id 7"),
            (group(GroupActivity::RecentlyUsed), "groups that have just committed or left: g"),
            (quiet(60, &[0]), "a quiet period of 1m, because"),
        ];
        for (case, expected) in cases {
            let text = activity(&case).to_string();
            assert!(!activity(&case).text(Clusters::STANDBY).contains("source"), "{text}");
            assert!(text.contains(expected), "{expected}: {text}");
        }
        assert_eq!(activity(&quiet(2, &[])).to_string(), "a quiet period of 2s");
    }
}
