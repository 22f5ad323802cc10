//! Describes the mirrors of a whole cluster. In KIP-1279 each broker reports only its own
//! partitions, and the client joins the rows; DescribeMirrorDetails has one broker do that.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::try_join_all;
use protocol::api::Response;
use protocol::messages::describe_mirror_details_response as detailed;
use protocol::messages::describe_mirrors_response::{
    DescribedMirror, DescribedMirrorPartition, DescribedMirrorTopic,
};
use protocol::messages::{
    DescribeMirrorDetailsRequest, DescribeMirrorDetailsResponse, DescribeMirrorsRequest,
    DescribeMirrorsResponse,
};
use tokio::time::Instant;

use crate::client::Client;
use crate::error::Error;
use crate::versions::Dialect;

/// The state that a broker reports for a partition if it does not know the real one.
const UNKNOWN_STATE: &str = "UNKNOWN";

/// Rows by topic and partition.
type Rows = BTreeMap<String, BTreeMap<i32, DescribedMirrorPartition>>;

impl Client {
    /// One DescribeMirrorDetails response with all partitions of the named mirrors, or of all
    /// mirrors if none is named. For another implementation, it has only the fields of KIP-1279.
    ///
    /// # Errors
    /// The cluster has no mirroring, or a broker whose rows are needed did not respond.
    pub async fn describe_mirrors(
        &self,
        mirror_names: Vec<String>,
        timeout: Duration,
    ) -> Result<Response, Error> {
        let until = Instant::now() + timeout;
        let time_left = || until.saturating_duration_since(Instant::now());
        if self.dialect(timeout).await? == Dialect::Heliograph {
            let request = DescribeMirrorDetailsRequest { mirror_names, ..Default::default() };
            return self.call_any(request, time_left()).await;
        }
        let request =
            &DescribeMirrorsRequest { mirror_names: Some(mirror_names), ..Default::default() };
        let brokers = self.refresh(time_left()).await?.brokers.into_keys();
        let responses = brokers.map(|broker| async move {
            let response = self.call(broker, request.clone(), time_left()).await?;
            DescribeMirrorsResponse::try_from(response)
                .map_err(|source| Error::Protocol { peer: format!("broker {broker}"), source })
        });
        Ok(with_default_details(join(try_join_all(responses).await?)).into())
    }
}

/// The join fails if any broker fails: missing rows must not pass for a complete list.
fn join(responses: Vec<DescribeMirrorsResponse>) -> DescribeMirrorsResponse {
    let mut mirrors: BTreeMap<String, (i16, Rows)> = BTreeMap::new();
    for response in responses {
        if response.error_code != 0 {
            return response;
        }
        for mirror in response.mirrors {
            let (error_code, rows) = mirrors.entry(mirror.mirror_name).or_default();
            if mirror.error_code != 0 {
                *error_code = mirror.error_code;
            }
            for topic in mirror.topics {
                add_rows(rows, topic);
            }
        }
    }
    let mirrors = mirrors.into_iter().map(|(mirror_name, (error_code, rows))| {
        let topics = rows.into_iter().map(|(topic_name, partitions)| DescribedMirrorTopic {
            topic_name,
            partitions: partitions.into_values().collect(),
        });
        DescribedMirror { mirror_name, error_code, topics: topics.collect(), ..Default::default() }
    });
    DescribeMirrorsResponse { mirrors: mirrors.collect(), ..Default::default() }
}

/// A former leader may still report a partition, so the most advanced row wins.
fn add_rows(rows: &mut Rows, topic: DescribedMirrorTopic) {
    let progress = |row: &DescribedMirrorPartition| {
        (row.state != UNKNOWN_STATE, row.last_mirror_epoch, row.destination_offset)
    };
    let known = rows.entry(topic.topic_name).or_default();
    for row in topic.partitions {
        if known.get(&row.partition_index).is_none_or(|other| progress(other) < progress(&row)) {
            known.insert(row.partition_index, row);
        }
    }
}

fn with_default_details(response: DescribeMirrorsResponse) -> DescribeMirrorDetailsResponse {
    DescribeMirrorDetailsResponse {
        throttle_time_ms: response.throttle_time_ms,
        error_code: response.error_code,
        error_message: response.error_message,
        mirrors: response.mirrors.into_iter().map(detailed_mirror).collect(),
    }
}

fn detailed_mirror(mirror: DescribedMirror) -> detailed::DescribedMirror {
    detailed::DescribedMirror {
        error_code: mirror.error_code,
        mirror_name: mirror.mirror_name,
        topics: mirror.topics.into_iter().map(detailed_topic).collect(),
        ..Default::default()
    }
}

fn detailed_topic(topic: DescribedMirrorTopic) -> detailed::DescribedMirrorTopic {
    detailed::DescribedMirrorTopic {
        topic_name: topic.topic_name,
        partitions: topic.partitions.into_iter().map(detailed_row).collect(),
        ..Default::default()
    }
}

fn detailed_row(row: DescribedMirrorPartition) -> detailed::DescribedMirrorPartition {
    detailed::DescribedMirrorPartition {
        partition_index: row.partition_index,
        source_offset: row.source_offset,
        destination_offset: row.destination_offset,
        lag: row.lag,
        state: row.state,
        last_mirror_epoch: row.last_mirror_epoch,
        ..Default::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn response(error_code: i16, rows: &[(i32, i64)]) -> DescribeMirrorsResponse {
        let row = |&(partition_index, destination_offset): &(i32, i64)| DescribedMirrorPartition {
            partition_index,
            destination_offset,
            ..Default::default()
        };
        let partitions = rows.iter().map(row).collect();
        let topics = vec![DescribedMirrorTopic { partitions, ..Default::default() }];
        let mirrors = vec![DescribedMirror { error_code, topics, ..Default::default() }];
        DescribeMirrorsResponse { mirrors, ..Default::default() }
    }

    #[test]
    fn partition_reported_twice_gets_the_more_advanced_row() {
        let joined = join(vec![response(0, &[(1, 9), (0, 2)]), response(0, &[(0, 5), (1, 3)])]);
        assert_eq!(joined, response(0, &[(0, 5), (1, 9)]));
    }

    #[test]
    fn error_of_one_broker_is_not_hidden_by_the_others() {
        let joined = join(vec![response(144, &[]), response(0, &[(0, 5)])]);
        assert_eq!(joined.mirrors[0].error_code, 144);
        let refused = DescribeMirrorsResponse { error_code: 31, ..Default::default() };
        assert_eq!(join(vec![response(0, &[(0, 5)]), refused]).error_code, 31);
    }
}
