//! The codes of what the standby's commands report, other than a failback or a restore.

use mirror::codes;
use mirror::problem::{Clusters, Problem};
use wording::line::Line;

use super::SENTENCES;

codes! {
    /// One of the `notes` or `errors` of a command. `kafka-mirrors` reports none of these.
    StandbyNotice {
        // The notes of an export.
        ExportedOpenTransaction { topic: String, partition: i32 } = "exported-open-transaction",

        // Why a standby command changes nothing.
        ConfirmationNeeded = "confirmation-needed",
        NotConfirmed = "not-confirmed",
        KafkaUnusable { servers: String, message: String } = "kafka-unusable",
        StandbyUnusable { message: String } = "standby-unusable",
        KafkaSettingsInvalid { message: String } = "kafka-settings-invalid",
        PatternInvalid { message: String } = "pattern-invalid",
        SameCluster = "same-cluster",
        CopiesOtherCluster { mirror: String, expected: String, servers: String, found: String }
            = "copies-other-cluster",
        KafkaHasNoTopics { servers: String } = "kafka-has-no-topics",
        NothingMatches { topics: Vec<String> } = "nothing-matches",
        KafkaLacksTopics { topics: Vec<String> } = "kafka-lacks-topics",
        ExclusionLeavesNothing = "exclusion-leaves-nothing",
        ExclusionWouldStop { topics: Vec<String> } = "exclusion-would-stop",
        /// `fatal`: nothing was changed, because the topics could not be copied.
        PermissionsMissing { fatal: bool } = "permissions-missing",
        ApplicationsStillWrite { topics: Vec<String>, seconds: i64 } = "applications-still-write",
        ApplicationsWroteEarlier { topics: Vec<String>, minutes: i64 }
            = "applications-wrote-earlier",
        GroupsStillCommit { groups: Vec<String> } = "groups-still-commit",
        RemovalClosesPort { port: i32 } = "removal-closes-port",
        RemovalEndsFailback = "removal-ends-failback",
        RemovalExpiresLastCopy { topics: Vec<String> } = "removal-expires-last-copy",
        RemovalUnchecked { topics: Vec<String> } = "removal-unchecked",
        /// `logins` and `acls` are set if only Kafka has that protection.
        StandbyUnprotected { logins: bool, acls: bool, forwards: bool } = "standby-unprotected",
        StartRequestFailed { message: String } = "start-request-failed",
        CreationUndone = "creation-undone",
        SkippedExistingTopics { topics: Vec<String> } = "skipped-existing-topics",
        SkippedDuringFailback = "skipped-during-failback",
        SkippedAfterFailover = "skipped-after-failover",
        SkippedWhilePaused = "skipped-while-paused",
        SkippedDuringOutage { message: String } = "skipped-during-outage",
        StandbyEmpty = "standby-empty",
        KafkaStillWorks = "kafka-still-works",
        FailoverLacksQuorum { cause: Box<Problem> } = "failover-lacks-quorum",
        FailoverAwaitsCoordinator = "failover-awaits-coordinator",
        SwitchoverNeedsKafka = "switchover-needs-kafka",
        /// `failback`: a failback has begun.
        StandbyNotReady { failback: bool } = "standby-not-ready",
        NothingToDrop { topics: Vec<String> } = "nothing-to-drop",
        DropOfWritableTopics { topics: Vec<String> } = "drop-of-writable-topics",
        DropOutdated = "drop-outdated",
        DropPending = "drop-pending",
        NothingToDisarm = "nothing-to-disarm",
        NoAutomaticFailover = "no-automatic-failover",
    }
}

impl StandbyNotice {
    /// How a terminal shows it.
    pub fn line(&self) -> Line {
        let text = self.text(Clusters::STANDBY);
        if matches!(self, StandbyNotice::ApplicationsWroteEarlier { .. }) {
            Line::Warning(text)
        } else {
            Line::Plain(text)
        }
    }
}
