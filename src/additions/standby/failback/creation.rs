//! Gives the source a topic for each one that is copied from its first record, whether the source
//! has lost it or has never had it. An empty topic that exists there is filled.

use std::collections::BTreeMap;

use client::admin::Admin;
use client::admin::acls::AclOperation;
use client::admin::configs::{MIRROR, Setting, SettingsResource};
use client::admin::offsets::OffsetSpec;
use client::admin::topics::{TopicDescription, find, new_topic};
use client::topic::{Isolation, Topic};
use client::{Error, Result};
use config::Properties;
use config::schema::split_list;
use futures_util::{StreamExt, TryStreamExt, stream};
use mirror::deletion::keeps_less;
use mirror::patterns::PatternSet;
use operations::admin::MirrorAdmin;
use protocol::error_code::ErrorCode;
use protocol::messages::create_topics_request::CreatableTopic;

use super::blocker::{Blocker, Permission};
use super::changes::{StandbyDifference, setting_changes};
use crate::backfill::{is_relaxed, with_policy};
use crate::settings::PROPERTIES_EXCLUDE;

/// The number of replicas if the source has no mirrored topic left to show what is usual there.
const REPLICAS: usize = 3;
/// With fewer in-sync replicas, the loss of one broker can lose acknowledged records.
const SAFE_MIN_ISR: i16 = 2;
const MIN_ISR: &str = "min.insync.replicas";
const TIMESTAMP_TYPE: &str = "message.timestamp.type";

/// Topics whose requests share a round trip. The source serves them one at a time, and the last
/// must not time out.
const TOPICS_IN_FLIGHT: usize = 64;

type Settings = BTreeMap<String, Setting>;

/// The topics of one run, by what the source has of them.
pub(super) struct RunTopics<'a> {
    /// Topics that were created during the outage, and that no run has begun to copy.
    pub(super) new: &'a [String],
    pub(super) lost: &'a [String],
    /// The mirror's selected topics, and its running ones.
    pub(super) mirrored: &'a [String],
}

/// How safely the source will store a topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Durability {
    pub replicas: usize,
    /// `None` if the source does not report it.
    pub min_isr: Option<i16>,
}

impl Durability {
    fn new(replicas: usize, min_isr: Option<&str>) -> Durability {
        Durability { replicas, min_isr: min_isr.and_then(|text| text.parse().ok()) }
    }
}

/// The topics that will be created or filled at the source, and what prevents that.
#[derive(Debug, Default)]
pub struct Creation {
    pub missing: Vec<CreatableTopic>,
    /// The topics that the source has already.
    pub existing: Vec<String>,
    /// Those of them that still have their own settings, which no run has relaxed for the copy.
    pub(super) unrelaxed: Vec<String>,
    /// The settings of those topics that need the operator's choice.
    pub(super) to_choose: Vec<StandbyDifference>,
    /// The other settings in which the source's topics will differ from the standby's.
    pub differences: Vec<StandbyDifference>,
    /// The missing and the existing topics, by how safely they will be stored.
    pub durability: BTreeMap<Durability, Vec<String>>,
    /// How many replicas a topic of the source should have.
    pub usual_replicas: usize,
    /// The lost topics get the source's default for their kind of timestamps, unless they set it
    /// on the standby, because the mirror has not copied it.
    pub is_timestamp_type_unknown: bool,
    /// The number of offsets in the new topics, which is at least that of their records.
    pub new_records_max: i64,
    /// The number of partitions of each new topic.
    pub(super) new_partitions: BTreeMap<String, usize>,
    pub(super) blockers: Vec<Blocker>,
}

impl Creation {
    /// Checks that the source would accept the topics and keep their records. Changes nothing.
    pub(super) async fn plan(
        admin: &MirrorAdmin,
        mirror: &str,
        source: &Admin,
        topics: RunTopics<'_>,
    ) -> Result<Creation> {
        let mut creation = Creation::default();
        let names = [topics.new, topics.lost].concat();
        if names.is_empty() {
            return Ok(creation);
        }
        let standby = admin.patient();
        let mut our_settings = standby.topic_settings(&names).await?;
        let at_source = source.all_topics().await?;
        let intact = topics.mirrored.iter().filter(|name| !names.contains(name));
        let usual = usual_replicas(intact.filter_map(|name| find(&at_source, name)));
        let replicas = usual.unwrap_or(REPLICAS).min(source.brokers().await?.len());
        creation.usual_replicas = usual.unwrap_or(replicas);
        creation.is_timestamp_type_unknown = is_excluded(&standby, mirror, TIMESTAMP_TYPE).await?;
        let replicas = i16::try_from(replicas).unwrap_or(i16::MAX);
        creation
            .existing
            .extend(names.iter().filter(|name| find(&at_source, name).is_some()).cloned());
        let mut their_settings = source.topic_settings(&creation.existing).await?;
        let mut absent = Vec::new();
        let mut taken = Vec::new();
        let mut too_wide = Vec::new();
        for topic in standby.topics(&names).await? {
            let ours = our_settings.remove(&topic.name).unwrap_or_default();
            let is_new = topics.new.contains(&topic.name);
            if is_new {
                creation.new_records_max += Box::pin(count_offsets(&standby, &topic)).await?;
                creation.new_partitions.insert(topic.name.clone(), topic.partitions.len());
            }
            let Some(theirs) = find(&at_source, &topic.name) else {
                absent.push(AbsentTopic { topic, settings: ours, is_new });
                continue;
            };
            // In a lost topic, only the backfill can tell its own records from those of others.
            if is_new && Box::pin(count_offsets(source, theirs)).await? > 0 {
                taken.push(topic.name);
            } else if theirs.partitions.len() > topic.partitions.len() {
                too_wide.push(topic.name);
            } else {
                let settings = their_settings.remove(&topic.name).unwrap_or_default();
                let fewest =
                    theirs.partitions.iter().map(|partition| partition.replicas.len()).min();
                let durability = Durability::new(fewest.unwrap_or(0), value(&settings, MIN_ISR));
                creation.durability.entry(durability).or_default().push(topic.name.clone());
                creation.compare(&topic.name, ours, &settings);
            }
        }
        let denied = Box::pin(creation.define_all(source, absent, replicas)).await?;
        let missing = |permission| move |names| Blocker::MissingPermission { permission, names };
        let unchangeable =
            source.denied_topics(&creation.existing, AclOperation::AlterConfigs).await?;
        creation.refuse(taken, |topics| Blocker::TopicNamesTaken { topics });
        creation.refuse(too_wide, |topics| Blocker::ExtraPartitions { topics });
        creation.refuse(denied, missing(Permission::CreateTopics));
        creation.refuse(unchangeable, missing(Permission::ChangeSettings));
        Ok(creation)
    }

    /// Whether no topic is copied from its first record.
    pub fn is_empty(&self) -> bool {
        self.missing.is_empty() && self.existing.is_empty()
    }

    /// A client has created these with the source's default, or some brokers are down.
    pub fn topics_with_few_replicas(&self) -> Vec<String> {
        let few = self
            .durability
            .iter()
            .filter(|(durability, _)| durability.replicas < self.usual_replicas);
        few.flat_map(|(_, topics)| topics).cloned().collect()
    }

    /// Creates the missing topics, and waits for their leaders. A client may have been faster, so
    /// the caller must check the topics again.
    pub(super) async fn apply(&self, source: &Admin) -> Result<()> {
        let creations = self.missing.iter().map(async |topic| {
            match source.create_topic(topic.clone()).await {
                Err(error) if error.code() == Some(ErrorCode::TopicAlreadyExists) => Ok(None),
                created => created.map(|()| Some(topic)),
            }
        });
        let created: Vec<_> =
            stream::iter(creations).buffered(TOPICS_IN_FLIGHT).try_collect().await?;
        let waits = created.into_iter().flatten().map(async |topic| {
            Topic::find(source.client(), &topic.name, topic.num_partitions).await.map(drop)
        });
        stream::iter(waits).buffered(TOPICS_IN_FLIGHT).try_collect().await
    }

    fn refuse(&mut self, topics: Vec<String>, blocker: impl FnOnce(Vec<String>) -> Blocker) {
        if !topics.is_empty() {
            self.blockers.push(blocker(topics));
        }
    }

    /// Adds the topics that the source would create, and returns those that this login may not.
    async fn define_all(
        &mut self,
        source: &Admin,
        topics: Vec<AbsentTopic>,
        replicas: i16,
    ) -> Result<Vec<String>> {
        let is_timestamp_type_unknown = self.is_timestamp_type_unknown;
        let definitions = topics.into_iter().map(async |absent| {
            let name = absent.topic.name.clone();
            (name, absent.define(source, replicas, is_timestamp_type_unknown).await)
        });
        let mut definitions = stream::iter(definitions).buffered(TOPICS_IN_FLIGHT);
        let mut denied = Vec::new();
        while let Some((name, definition)) = definitions.next().await {
            match definition {
                Ok(Definition { topic, durability, differences }) => {
                    self.missing.push(topic);
                    self.durability.entry(durability).or_default().push(name);
                    self.differences.extend(differences);
                }
                Err(error) if error.code() == Some(ErrorCode::TopicAuthorizationFailed) => {
                    denied.push(name);
                }
                Err(error) if error.code().is_none() => return Err(error),
                Err(error) => {
                    self.blockers.push(Blocker::TopicRejected { message: error.to_string() });
                }
            }
        }
        Ok(denied)
    }

    /// Refuses settings with which the source would delete restored records, because the standby
    /// would then follow it.
    fn compare(&mut self, topic: &str, ours: Settings, theirs: &Settings) {
        // An earlier run has made this comparison before it relaxed the settings.
        if is_relaxed(theirs) {
            return;
        }
        // A copy without a policy has no settings that the source could take.
        if value(&ours, "cleanup.policy") != Some("") {
            self.unrelaxed.push(topic.to_owned());
        }
        let policy = value(theirs, "cleanup.policy").unwrap_or_default();
        self.differences.extend(setting_changes(topic, &ours, theirs));
        let needed = with_policy(ours);
        for key in config::DECISIVE_TOPIC_KEYS {
            let is_in_force = (policy.contains("delete") || !key.starts_with("retention."))
                && (policy.contains("compact") || !key.contains("compaction"));
            if let Some((expected, found)) = value(&needed, key).zip(value(theirs, key))
                && is_in_force
                && keeps_less(key, expected, found)
            {
                let [topic, key, found, expected] =
                    [topic, key, found, expected].map(str::to_owned);
                self.blockers.push(Blocker::TopicKeepsLess { topic, key, found, expected });
            }
        }
    }
}

/// A topic of the standby that the source lacks.
struct AbsentTopic {
    topic: TopicDescription,
    settings: Settings,
    is_new: bool,
}

/// A topic that the source has agreed to create.
struct Definition {
    topic: CreatableTopic,
    durability: Durability,
    differences: Vec<StandbyDifference>,
}

impl AbsentTopic {
    async fn define(
        self,
        source: &Admin,
        replicas: i16,
        is_timestamp_type_unknown: bool,
    ) -> Result<Definition> {
        let AbsentTopic { topic, settings: mut ours, is_new } = self;
        let partitions = i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX);
        let bare = new_topic(&topic.name, partitions, replicas, &[]);
        let defaults = source.validate_topic(bare).await?;
        let mut replaced = Vec::new();
        if !is_new {
            let needed = with_policy(ours.clone());
            replaced = setting_changes(&topic.name, &ours, &needed);
            ours = needed;
            choose_safe_replication(&mut ours, &defaults, replicas);
            if is_timestamp_type_unknown {
                ours.retain(|key, setting| key != TIMESTAMP_TYPE || setting.is_explicit);
            }
        }
        let (settings, left_out): (Vec<_>, Vec<_>) = needed_settings(&ours, &defaults)
            .into_iter()
            .partition(|(key, value)| is_usable(key, value, &defaults, replicas));
        let creatable = new_topic(&topic.name, partitions, replicas, &settings);
        if !settings.is_empty() {
            source.validate_topic(creatable.clone()).await?;
        }
        let chosen = settings.iter().find(|(key, _)| *key == MIN_ISR).map(|(_, value)| *value);
        let min_isr = chosen.or(defaults.get(MIN_ISR).map(String::as_str));
        let differences = left_out.into_iter().map(|(key, value)| StandbyDifference::Setting {
            topic: topic.name.clone(),
            key: key.to_owned(),
            on_standby: Some(value.to_owned()),
            at_source: defaults.get(key).cloned(),
        });
        Ok(Definition {
            topic: creatable,
            durability: Durability::new(replicas.unsigned_abs().into(), min_isr),
            differences: differences.chain(replaced).collect(),
        })
    }
}

fn value<'a>(settings: &'a Settings, key: &str) -> Option<&'a str> {
    settings.get(key)?.value.as_deref()
}

async fn is_excluded(standby: &Admin, mirror: &str, key: &str) -> Result<bool> {
    let mirror = SettingsResource { kind: MIRROR, name: mirror.to_owned() };
    let settings = standby.settings(&mirror, &[PROPERTIES_EXCLUDE]).await?;
    let patterns = split_list(settings.get(PROPERTIES_EXCLUDE).map_or("", String::as_str));
    Ok(PatternSet::new(&patterns)?.matches(key))
}

/// No mirror copies the settings of replication, so a lost topic's are unknown. Ours may have been
/// lowered during an outage, and must never make the topic less safe than the source's defaults.
fn choose_safe_replication(ours: &mut Settings, defaults: &Properties, replicas: i16) {
    ours.remove("unclean.leader.election.enable");
    let own: Option<i16> = ours.remove(MIN_ISR).and_then(|setting| setting.value?.parse().ok());
    // Writes must go on while one broker restarts.
    let min_isr = own.unwrap_or(1).max(SAFE_MIN_ISR).min(replicas - 1);
    let default: i16 = defaults.get(MIN_ISR).and_then(|value| value.parse().ok()).unwrap_or(1);
    if min_isr > default {
        let value = Some(min_isr.to_string());
        ours.insert(MIN_ISR.to_owned(), Setting { value, is_default: false, is_explicit: true });
    }
}

/// The settings that are set on the topic on the standby, and the decisive ones for which the
/// source has another default. With a shorter retention, for example, it would delete the restored
/// records.
fn needed_settings<'a>(ours: &'a Settings, defaults: &Properties) -> Vec<(&'a str, &'a str)> {
    let needed = ours.iter().filter_map(|(key, setting)| {
        let value = setting.value.as_deref()?;
        let has_other_default = config::DECISIVE_TOPIC_KEYS.contains(&key.as_str())
            && defaults.get(key).is_some_and(|default| default != value);
        (setting.is_explicit || has_other_default).then_some((key.as_str(), value))
    });
    needed.filter(|(key, _)| !config::is_never_mirrored(key)).collect()
}

/// An older source refuses a key that it does not know, and too high a minimum of replicas would
/// make it refuse every write. `defaults` is empty if the source does not report them.
fn is_usable(key: &str, value: &str, defaults: &Properties, replicas: i16) -> bool {
    let exceeds_replicas = key == MIN_ISR && value.parse().ok() > Some(replicas);
    !exceeds_replicas && (defaults.is_empty() || defaults.contains_key(key))
}

async fn count_offsets(cluster: &Admin, topic: &TopicDescription) -> Result<i64> {
    let ids: Vec<_> = topic.topic_partitions().collect();
    let starts = cluster.offsets(&ids, OffsetSpec::Earliest).await?;
    let ends = cluster.offsets(&ids, OffsetSpec::Latest(Isolation::Uncommitted)).await?;
    if ends.len() < ids.len() {
        return Err(Error::Failed(format!("topic {} has no leader", topic.name)));
    }
    Ok(ends.iter().map(|(id, end)| end - starts.get(id).unwrap_or(&0)).sum())
}

/// The median number of replicas of these topics. The source's default is often only 1.
fn usual_replicas<'a>(topics: impl Iterator<Item = &'a TopicDescription>) -> Option<usize> {
    let partitions = topics.filter_map(|topic| topic.partitions.first());
    let mut counts: Vec<_> = partitions.map(|partition| partition.replicas.len()).collect();
    counts.sort_unstable();
    counts.get(counts.len() / 2).copied()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settings(policy: &str, retention_ms: &str) -> Settings {
        let entries = [("cleanup.policy", policy), ("retention.ms", retention_ms)];
        Settings::from(entries.map(|(key, value)| {
            let value = Some(value.to_owned());
            (key.to_owned(), Setting { value, is_default: true, is_explicit: false })
        }))
    }

    #[test]
    fn existing_topic_is_refused_only_if_it_would_keep_less() {
        for (ours, theirs, is_refused) in [
            (settings("delete", "9"), settings("delete", "1"), true),
            (settings("delete", "1"), settings("delete", "9"), false),
            (settings("compact", "1"), settings("delete", "1"), true),
            (settings("delete", "1"), settings("compact,delete", "1"), true),
            (settings("compact", "9"), settings("compact", "1"), false),
        ] {
            let mut creation = Creation::default();
            creation.compare("orders", ours, &theirs);
            assert_eq!(!creation.blockers.is_empty(), is_refused, "{creation:?}");
            assert_eq!(creation.differences.len(), 1);
        }
    }

    #[test]
    fn created_topic_gets_differing_defaults_but_no_setting_that_the_source_cannot_use() {
        let defaults =
            [("cleanup.policy", "delete"), ("retention.ms", "1"), ("min.insync.replicas", "1")];
        let defaults = Properties::from(defaults.map(|(key, value)| (key.into(), value.into())));
        assert_eq!(needed_settings(&settings("delete", "9"), &defaults), [("retention.ms", "9")]);
        assert!(is_usable("min.insync.replicas", "2", &defaults, 2));
        assert!(!is_usable("min.insync.replicas", "2", &defaults, 1));
        assert!(!is_usable("newer.setting", "2", &defaults, 1));
    }
}
