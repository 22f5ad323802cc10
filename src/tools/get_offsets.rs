//! `heliograph kafka-get-offsets`: prints the offsets of partitions, as Kafka's own tool does.

use std::collections::BTreeMap;
use std::ops::Range;
use std::process::ExitCode;

use anyhow::{Context, Result, ensure};
use client::admin::Admin;
use client::admin::offsets::by_topic;
use client::text::printable;
use futures_util::FutureExt;
use mirror::patterns::PatternSet;
use protocol::api::ApiKey;
use protocol::ids::TopicPartition;
use protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use protocol::messages::{ListOffsetsRequest, ListOffsetsResponse};

use crate::cluster::{self, warn};
use crate::leaders::{LeaderResponse, call_leaders};
use crate::say;
use crate::topics::topic_list_pattern;

const EXAMPLES: &str = "\
Examples:
  heliograph kafka-get-offsets --bootstrap-server localhost:9092 --topic orders
  heliograph kafka-get-offsets --bootstrap-server localhost:9092 \\
      --topic-partitions 'orders:0-3,audit.*' --time earliest

Each line is TOPIC:PARTITION:OFFSET. A partition has no line if it has no record
at or after --time.

Exit codes:
  0  done; as in Kafka, a partition that fails is only named on standard error
  1  invalid usage, no matching partition, or no response";

/// The names for `--time`, each with its timestamp and the version of ListOffsets that it needs.
const TIMES: [(&str, i64, i16); 6] = [
    ("latest", -1, 0),
    ("earliest", -2, 0),
    ("max-timestamp", -3, 7),
    ("earliest-local", -4, 8),
    ("latest-tiered", -5, 9),
    ("earliest-pending-upload", -6, 11),
];

/// Show the offsets of partitions.
#[derive(clap::Args, Debug)]
#[command(after_help = EXAMPLES, arg_required_else_help = true, infer_long_args = true)]
pub struct Arguments {
    #[command(flatten)]
    connection: cluster::BrokerOptions,
    /// A topic or a regular expression; by default all topics
    #[arg(long, value_name = "PATTERN")]
    topic: Option<String>,
    /// Partitions of those topics, such as 0,2; by default all
    #[arg(long, value_name = "IDS", value_delimiter = ',')]
    partitions: Vec<i32>,
    /// Patterns with partitions, such as a,b:1,c:0-3,d:5-,:-3; a range excludes its end
    #[arg(long, value_name = "LIST", value_delimiter = ',', value_parser = parse_rule)]
    #[arg(conflicts_with_all = ["topic", "partitions"])]
    topic_partitions: Vec<Rule>,
    /// Milliseconds since 1970, or latest (-1), earliest (-2), max-timestamp (-3), earliest-local
    /// (-4), latest-tiered (-5), earliest-pending-upload (-6)
    #[arg(long, default_value = "latest", value_parser = parse_time)]
    #[arg(allow_negative_numbers = true)]
    time: i64,
    /// Leave out internal topics
    #[arg(long)]
    exclude_internal_topics: bool,
}

/// One entry of `--topic-partitions`.
#[derive(Clone, Debug)]
struct Rule {
    topics: PatternSet,
    partitions: Range<i32>,
}

impl Rule {
    fn matches(&self, partition: &TopicPartition) -> bool {
        self.partitions.contains(&partition.partition.0) && self.topics.matches(&partition.topic)
    }
}

/// Runs the tool.
pub fn run(arguments: &Arguments) -> ExitCode {
    cluster::run_tool("Error occurred: ", execute(arguments))
}

async fn execute(arguments: &Arguments) -> Result<()> {
    let Arguments { partitions: ids, topic_partitions: rules, .. } = arguments;
    let pattern = topic_list_pattern(arguments.topic.as_deref().unwrap_or(".*"))?;
    let admin = arguments.connection.connect("kafka-get-offsets", None).await?;
    let mut topics = admin.all_topics().await?;
    topics.retain(|it| !(it.is_internal && arguments.exclude_internal_topics));
    let partitions: Vec<TopicPartition> = topics
        .iter()
        .filter(|topic| pattern.matches(&topic.name))
        .flat_map(|topic| topic.topic_partitions())
        .filter(|it| ids.is_empty() || ids.contains(&it.partition.0))
        .filter(|it| rules.is_empty() || rules.iter().any(|rule| rule.matches(it)))
        .collect();
    ensure!(
        !partitions.is_empty(),
        "Could not match any topic-partitions with the specified filters"
    );
    let call = |leader, led| list_offsets(&admin, leader, led, arguments.time).boxed_local();
    let results = call_leaders(&admin, partitions, &call).await?;
    // Kafka sorts by the text, so partition 10 precedes partition 2.
    let mut lines = BTreeMap::new();
    for (name, result) in results {
        match result {
            Ok(-1) => {}
            Ok(offset) => {
                let line = format!("{}:{}:{offset}\n", name.topic, name.partition);
                lines.insert(name.to_string(), line);
            }
            Err(error) => warn(&format!(
                "Skip getting offsets for topic-partition {name} due to error: {error}"
            )),
        }
    }
    say(&printable(&String::from_iter(lines.into_values())));
    Ok(())
}

async fn list_offsets(
    admin: &Admin,
    leader: i32,
    partitions: Vec<TopicPartition>,
    timestamp: i64,
) -> client::Result<LeaderResponse> {
    // An older broker would take the number for a time before 1970.
    let version = Box::pin(admin.version(leader, 0, ApiKey::ListOffsets)).await?;
    if TIMES.iter().any(|(_, time, needed)| *time == timestamp && version < *needed) {
        return Err(client::Error::Failed(format!("Broker {leader} is too old for this --time.")));
    }
    let topics = by_topic(partitions.iter().map(|it| {
        let partition_index = it.partition.0;
        (it, ListOffsetsPartition { partition_index, timestamp, ..Default::default() })
    }));
    let topics = topics.map(|(name, partitions)| ListOffsetsTopic { name, partitions }).collect();
    let request =
        ListOffsetsRequest { replica_id: -1, topics, timeout_ms: 10_000, ..Default::default() };
    let response: ListOffsetsResponse = admin.call(leader, request).await?;
    let mut offsets = LeaderResponse::new();
    for topic in response.topics {
        offsets.extend(topic.partitions.iter().map(|it| {
            (TopicPartition::new(&topic.name, it.partition_index), (it.error_code, it.offset))
        }));
    }
    Ok(offsets)
}

fn parse_time(text: &str) -> Result<i64> {
    let named = TIMES.iter().find(|(name, ..)| *name == text).map(|(_, time, _)| *time);
    named.or(text.parse().ok()).with_context(|| {
        format!("give milliseconds since 1970, or one of {}", TIMES.map(|it| it.0).join(", "))
    })
}

fn parse_rule(text: &str) -> Result<Rule> {
    let (topics, range) = text.split_once(':').unwrap_or((text, ""));
    let bound = |text: &str, default: i32| {
        let number = if text.is_empty() { Some(default) } else { text.parse().ok() };
        number.filter(|it| *it >= 0).context("write partitions as 1, 1-3, 1- or -3")
    };
    let partitions = match range.split_once('-') {
        Some((start, end)) => bound(start, 0)?..bound(end, i32::MAX)?,
        None => bound(range, 0)?..bound(range, i32::MAX)?.saturating_add(1),
    };
    let topics = topic_list_pattern(if topics.is_empty() { ".*" } else { topics })?;
    Ok(Rule { topics, partitions })
}
