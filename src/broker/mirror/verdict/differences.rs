//! How the two clusters differ, as a broker has observed it, and the findings that follow.

use super::finding::Finding;
use crate::problem::{Item, List, Problem, Subject};

/// The differences that a broker has found for one subject. Names that the operator has excluded
/// from the check are already left out.
#[derive(Clone, Debug)]
pub enum Differences {
    Topics(TopicFacts),
    /// `None` if the mirror forwards no writes.
    Writes(Option<DeniedWrites>),
    /// `None` if groups should be copied, but the source hides them.
    Groups(Option<GroupFacts>),
    Settings(Vec<TopicSettings>),
    /// The source's users who cannot log in to the destination.
    Users(Vec<Item>),
    /// The destination's authorizer, if any, while the source has none.
    NoSourceAuthorizer(Option<Authorizer>),
    /// The destination's authorizer, if any, while the source does not support DescribeAcls.
    SourceAclsUnknown(Option<Authorizer>),
    /// Only the source has an authorizer.
    NoDestinationAuthorizer,
    Acls(AclFacts),
    /// The source's quotas that the destination lacks, and those for which it has its own value.
    Quotas {
        missing: Vec<Item>,
        overridden: Vec<Item>,
    },
    /// `probe` is `None` if the mirror forwards no transactions.
    Transactions {
        probe: Option<TransactionProbe>,
        unforwarded_ids: Vec<String>,
    },
}

/// The source's topics that are not copied completely.
#[derive(Clone, Debug, Default)]
pub struct TopicFacts {
    /// The topics that the mirror does not select.
    pub left_out: Vec<Item>,
    pub too_few_partitions: Vec<Item>,
    pub missing: Vec<MissingTopic>,
    /// The selected names and patterns that the mirror's user may not describe.
    pub hidden: Vec<Item>,
    /// The stored patterns that a mirror would now refuse.
    pub impossible_patterns: Vec<String>,
    /// The other exclusions that match none of the source's topics.
    pub unmatched_exclusions: Vec<Item>,
    /// The selected topics that are excluded only by a dot in another topic's name.
    pub excluded_by_dots: Vec<Item>,
}

/// A topic that the mirror selects, but does not have.
#[derive(Clone, Debug)]
pub struct MissingTopic {
    pub name: String,
    /// Whether the destination has another topic of that name.
    pub is_name_taken: bool,
    /// Whether the source refuses to show its settings.
    pub is_denied: bool,
}

/// For each operation, the topics on which the source denies it to the mirror's user.
#[derive(Clone, Debug)]
pub struct DeniedWrites {
    pub write: Vec<Item>,
    pub create: Vec<Item>,
    pub alter: Vec<Item>,
    pub delete: Vec<Item>,
}

/// The source's groups that are not copied completely.
#[derive(Clone, Debug)]
pub struct GroupFacts {
    /// The groups that read the mirror's topics, but that the mirror does not select.
    pub left_out: Vec<Item>,
    /// The mirror's patterns that match none of the source's groups.
    pub unmatched_patterns: Vec<Item>,
    pub settings_differ: Vec<Item>,
    pub settings_denied: Vec<Item>,
    pub offsets_denied: Vec<Item>,
    /// The groups whose forwarded commits the source would refuse.
    pub commits_denied: Vec<String>,
    /// Whether the mirror's user may not find out if all coordinators have listed their groups.
    pub are_coordinators_hidden: bool,
}

/// How the settings of one topic differ.
#[derive(Clone, Debug)]
pub struct TopicSettings {
    pub topic: String,
    pub is_read_only: bool,
    /// The settings with which the destination refuses writes that the source accepts.
    pub stricter: Vec<Item>,
    pub others: Vec<Item>,
    pub has_lower_min_isr: bool,
    /// Whether the source has not described the topic, so that nothing was compared.
    pub is_unknown: bool,
}

/// The state of the destination's authorizer.
#[derive(Clone, Copy, Debug)]
pub struct Authorizer {
    /// The value of `allow.everyone.if.no.acl.found`.
    pub allows_by_default: bool,
    pub has_acls: bool,
}

impl Authorizer {
    fn denies_everybody(self) -> bool {
        !self.allows_by_default && !self.has_acls
    }
}

/// How the ACLs differ, if both clusters have an authorizer.
#[derive(Clone, Debug, Default)]
pub struct AclFacts {
    pub missing_allows: Vec<Item>,
    pub missing_denials: Vec<Item>,
    /// The source's denials of reading that are not in force on its copies.
    pub unapplied_denials: Vec<Item>,
    /// The topics on which no ACL of either cluster allows anything, unless they are open.
    pub topics_without_acls: Vec<String>,
    /// Whether the operator has chosen which ACLs are copied.
    pub is_filtered: bool,
    pub has_invalid: bool,
}

/// Whether the source would accept forwarded transactions.
#[derive(Clone, Copy, Debug)]
pub enum TransactionProbe {
    Accepted,
    VersionTooLow,
    /// It has the name that the probe has used.
    Denied(&'static str),
    NoIdToTry,
}

impl Differences {
    /// The faults of the subject, or else the finding that it has none.
    #[must_use]
    pub fn findings(self) -> Vec<Finding> {
        match self {
            Self::Topics(facts) => topics(facts),
            Self::Writes(None) => Vec::new(),
            Self::Writes(Some(denied)) => writes(denied),
            Self::Groups(None) => vec![Problem::GroupsHidden.into()],
            Self::Groups(Some(facts)) => groups(facts),
            Self::Settings(topics) => settings(topics),
            Self::Users(missing) => {
                or_ok([Finding::about(Problem::UsersMissing, missing)], Problem::UsersComplete)
            }
            Self::NoSourceAuthorizer(None) => vec![Problem::NoSourceAuthorizer.into()],
            Self::NoSourceAuthorizer(Some(local)) => {
                vec![Problem::AclsNeeded { locked: local.denies_everybody() }.into()]
            }
            Self::SourceAclsUnknown(Some(local)) if local.denies_everybody() => {
                vec![
                    Problem::AclsNeeded { locked: true }.into(),
                    Problem::SourceAclsUnknown.into(),
                ]
            }
            Self::SourceAclsUnknown(_) => vec![Problem::SourceAclsUnknown.into()],
            Self::NoDestinationAuthorizer => vec![Problem::NoAuthorizer.into()],
            Self::Acls(facts) => acls(facts),
            Self::Quotas { missing, overridden } => {
                let missing = Finding::about(Problem::QuotasDiffer, missing);
                let overridden = Finding::about(Problem::QuotasOverridden, overridden);
                or_ok([missing, overridden], Problem::QuotasComplete)
            }
            Self::Transactions { probe, unforwarded_ids } => transactions(probe, &unforwarded_ids),
        }
    }
}

/// Returns the faults that were found, or `all_clear` if there are none.
fn or_ok(faults: impl IntoIterator<Item = Option<Finding>>, all_clear: Problem) -> Vec<Finding> {
    let faults: Vec<_> = faults.into_iter().flatten().collect();
    if faults.is_empty() { vec![all_clear.into()] } else { faults }
}

fn topics(facts: TopicFacts) -> Vec<Finding> {
    let missing = |problem, applies: fn(&MissingTopic) -> bool| {
        let affected = facts.missing.iter().filter(|topic| applies(topic));
        Finding::about_topics(problem, affected.map(|topic| &topic.name))
    };
    let faults = [
        missing(Problem::TopicsDenied, |topic| topic.is_denied),
        missing(Problem::TopicNamesTaken, |topic| topic.is_name_taken),
        missing(Problem::TopicsNotCopied, |topic| !topic.is_denied && !topic.is_name_taken),
        Finding::about(Problem::TopicsHidden, facts.hidden),
        Finding::about(Problem::TopicsLeftOut, facts.left_out),
        Finding::about(Problem::PartitionsMissing, facts.too_few_partitions),
    ];

    let mut findings = or_ok(faults, Problem::TopicsComplete);
    let impossible = List::abbreviated(facts.impossible_patterns).non_empty();
    findings.extend(
        impossible.map(|patterns| Finding::from(Problem::ImpossiblePatterns { patterns })),
    );
    findings.extend(Finding::about(Problem::ExclusionsUnmatched, facts.unmatched_exclusions));
    findings.extend(Finding::about(Problem::ExclusionsMatchOthers, facts.excluded_by_dots));
    findings
}

fn writes(denied: DeniedWrites) -> Vec<Finding> {
    let faults = [
        Finding::about(Problem::WritingDenied, denied.write),
        Finding::about(Problem::CreatingDenied, denied.create),
        Finding::about(Problem::AddingPartitionsDenied, denied.alter),
        Finding::about(Problem::DeletingRecordsDenied, denied.delete),
    ];
    or_ok(faults, Problem::WritesAllowed)
}

fn groups(facts: GroupFacts) -> Vec<Finding> {
    let faults = [
        Finding::about(Problem::GroupsLeftOut, facts.left_out),
        Finding::about(Problem::ShareGroupsDiffer, facts.settings_differ),
        Finding::about(Problem::ShareGroupSettingsDenied, facts.settings_denied),
        Finding::about(Problem::GroupsDenied, facts.offsets_denied),
        facts.are_coordinators_hidden.then(|| {
            let cause = Problem::SourceCoordinatorsHidden.into();
            Problem::NotCompared { subject: Subject::Groups, again: false, cause }.into()
        }),
        List::abbreviated(facts.commits_denied)
            .non_empty()
            .map(|groups| Problem::CommitsDenied { groups }.into()),
    ];

    let mut findings = or_ok(faults, Problem::GroupsComplete);
    findings.extend(Finding::about(Problem::GroupPatternsUnmatched, facts.unmatched_patterns));
    findings
}

fn settings(topics: Vec<TopicSettings>) -> Vec<Finding> {
    let lower = topics.iter().filter(|settings| settings.has_lower_min_isr);
    let note =
        Finding::about_topics(Problem::MinIsrLower, lower.map(|difference| &difference.topic));
    let unknown = topics.iter().filter(|settings| settings.is_unknown);
    let not_compared = Finding::about_topics(
        Problem::SettingsNotCompared,
        unknown.map(|settings| &settings.topic),
    );
    let mut refusing = Vec::new();
    let mut differing = Vec::new();
    for TopicSettings { topic, is_read_only, mut stricter, mut others, .. } in topics {
        // A stricter setting is no blocker after a failover, because producers already write.
        if !is_read_only {
            others.append(&mut stricter);
            others.sort();
        }
        let item = |settings| Item::TopicSettings { topic: topic.clone(), settings };
        refusing.extend(List::complete(stricter).non_empty().map(item));
        differing.extend(List::complete(others).non_empty().map(item));
    }
    let faults = [
        Finding::about(Problem::SettingsStricter, refusing),
        Finding::about(Problem::SettingsDiffer, differing),
        not_compared,
    ];
    or_ok(faults, Problem::SettingsEqual).into_iter().chain(note).collect()
}

fn acls(facts: AclFacts) -> Vec<Finding> {
    let filtered = facts.is_filtered;
    let faults = [
        Finding::about(Problem::AllowAclsMissing { filtered }, facts.missing_allows),
        Finding::about(Problem::DenialsNotApplied, facts.unapplied_denials),
        Finding::about(Problem::DenyAclsMissing { filtered }, facts.missing_denials),
        Finding::about_topics(Problem::TopicsWithoutAcls, facts.topics_without_acls),
        facts.has_invalid.then(|| Problem::AclsInvalid.into()),
    ];
    or_ok(faults, Problem::AclsComplete)
}

fn transactions(probe: Option<TransactionProbe>, unforwarded_ids: &[String]) -> Vec<Finding> {
    let probed = probe.map(|probe| match probe {
        TransactionProbe::Accepted => Problem::TransactionsForwarded,
        TransactionProbe::VersionTooLow => Problem::TransactionVersionTooLow,
        TransactionProbe::Denied(name) => Problem::TransactionsDenied { probe: name.to_owned() },
        TransactionProbe::NoIdToTry => Problem::TransactionsUntested,
    });
    let ids = unforwarded_ids.iter().map(Item::transactional_id);
    let unforwarded = Finding::about(Problem::TransactionalIdsNotCopied, ids);
    or_ok([probed.map(Finding::from), unforwarded], Problem::TransactionalIdsComplete)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::verdict::Severity::{self, Blocker, Ok, Unknown, Warning};

    fn rated(differences: Differences) -> Vec<(Problem, Severity)> {
        let findings = differences.findings().into_iter();
        findings.map(|finding| (finding.problem, finding.severity)).collect()
    }

    #[test]
    fn destination_that_denies_everybody_is_a_blocker_even_if_the_sources_acls_are_unknown() {
        let with_acls = |has_acls| {
            Differences::SourceAclsUnknown(Some(Authorizer { allows_by_default: false, has_acls }))
        };
        let unknown = (Problem::SourceAclsUnknown, Unknown);
        let locked = (Problem::AclsNeeded { locked: true }, Blocker);
        assert_eq!(rated(with_acls(false)), [locked, unknown.clone()]);
        assert_eq!(rated(with_acls(true)), [unknown]);
    }

    #[test]
    fn stored_impossible_pattern_is_a_warning() {
        let impossible_patterns = vec!["pii;audit".to_owned()];
        let patterns = List::abbreviated(impossible_patterns.clone());

        let found = rated(Differences::Topics(TopicFacts {
            impossible_patterns,
            ..TopicFacts::default()
        }));

        assert_eq!(found[1..], [(Problem::ImpossiblePatterns { patterns }, Warning)]);
    }

    #[test]
    fn settings_that_were_not_read_are_not_called_equal() {
        let unknown = Differences::Settings(vec![TopicSettings {
            topic: "t".into(),
            is_read_only: true,
            stricter: Vec::new(),
            others: Vec::new(),
            has_lower_min_isr: false,
            is_unknown: true,
        }]);
        assert_eq!(rated(unknown), [(Problem::SettingsNotCompared, Unknown)]);
    }

    #[test]
    fn differences_lead_to_the_findings_of_the_table() {
        let one = || vec![Item::topic("t")];
        let missing = |is_name_taken, is_denied| {
            let missing = vec![MissingTopic { name: "t".into(), is_name_taken, is_denied }];
            Differences::Topics(TopicFacts { missing, ..TopicFacts::default() })
        };
        let stricter = |is_read_only| {
            Differences::Settings(vec![TopicSettings {
                topic: "t".into(),
                is_read_only,
                stricter: one(),
                others: Vec::new(),
                has_lower_min_isr: false,
                is_unknown: false,
            }])
        };
        let open_source = |allows_by_default, has_acls| {
            Differences::NoSourceAuthorizer(Some(Authorizer { allows_by_default, has_acls }))
        };
        let without_acls = |topics_without_acls| {
            Differences::Acls(AclFacts { topics_without_acls, ..AclFacts::default() })
        };
        for (differences, code, severity) in [
            (missing(true, false), "topic-names-taken", Blocker),
            (missing(false, true), "topics-denied", Blocker),
            (missing(false, false), "topics-not-copied", Blocker),
            (stricter(true), "settings-stricter", Blocker),
            (stricter(false), "settings-differ", Warning),
            (open_source(false, false), "acls-needed", Blocker),
            (open_source(true, false), "acls-needed", Warning),
            (open_source(false, true), "acls-needed", Warning),
            (without_acls(vec!["t".into()]), "topics-without-acls", Warning),
            (without_acls(Vec::new()), "acls-complete", Ok),
            (Differences::Groups(None), "groups-hidden", Blocker),
            (Differences::Users(one()), "users-missing", Blocker),
            (Differences::Quotas { missing: one(), overridden: vec![] }, "quotas-differ", Warning),
        ] {
            let findings = differences.findings();
            let found = findings.iter().map(|finding| (finding.problem.code(), finding.severity));
            assert_eq!(found.collect::<Vec<_>>(), [(code, severity)]);
        }
    }
}
