//! Checks whether the source would accept what a mirror forwards: writes, changes of topics and
//! transactions. Only writes are needed by every application, so the rest are warnings.

use mirror::patterns::TopicPatterns;
use mirror::readiness::Severity::{Blocker, Warning};
use mirror::readiness::Subject;
use mirror::remedy::Remedy;
use protocol::error_code::ErrorCode;
use protocol::messages::{
    ApiVersionsRequest, ApiVersionsResponse, EndTxnRequest, HeartbeatRequest,
};
use raft::acl::Operation;

use super::{Comparer, Findings, or_ok, patterns};
use crate::mirrors::error::Error;
use crate::mirrors::sync::write_rights::{self, NEEDS_WRITE};
use crate::mirrors::sync::{SOURCE_DEADLINE, expect};

/// A transactional id and a group that no application uses.
const PROBE: &str = "heliograph-check";

/// The level of `transaction.version` at which each transaction has an epoch of its own (KIP-890).
const TRANSACTION_VERSION_MIN: i16 = 2;

impl Comparer<'_> {
    pub(super) async fn writes(&self) -> Findings {
        let mut topics = self.image.mirror_topics(self.context.mirror());
        if !topics.any(|topic| self.image.forwards_writes(topic.id)) {
            return Ok(Vec::new());
        }
        let rights = write_rights::read(self.context).await?;
        let denied = |operation| -> Vec<&str> {
            rights.denied(operation).filter(|topic| !self.ignored.matches(topic)).collect()
        };
        // The names of future topics are unknown, so those that match the patterns stand for them.
        let included =
            TopicPatterns::new(&self.config.topics_include, &self.config.topics_exclude)?;
        let mut examples = denied(Operation::Create);
        examples.retain(|topic| included.matches(topic));
        if !examples.is_empty()
            && write_rights::is_allowed_on_cluster(&self.context.client, Operation::Create).await?
        {
            examples.clear();
        }
        let needs = |right: &str, purpose: &str, remedy| {
            let text = format!("the mirror's user needs {right} at the source to {purpose}");
            Subject::Writes.finding(Warning, text).with_remedy(remedy)
        };
        let faults = [
            Subject::Writes
                .finding(Blocker, NEEDS_WRITE)
                .with_remedy(Remedy::AllowWriting)
                .about(rights.denied(Operation::Write)),
            needs("CREATE", "create topics like these", Remedy::AllowCreating)
                .advise("An application that needs a new topic stalls or fails.")
                .about(examples),
            needs("ALTER", "add partitions", Remedy::AllowAddingPartitions)
                .about(denied(Operation::Alter)),
            needs("DELETE", "delete records", Remedy::AllowDeletingRecords)
                .advise("Kafka Streams does that in its repartition topics.")
                .about(denied(Operation::Delete)),
        ];
        Ok(or_ok(Subject::Writes, faults, "the mirror's user may forward them to the source"))
    }

    /// Also removes from the source's transactional `ids` those that can be forwarded.
    pub(super) async fn forwarded_transactions(&self, ids: &mut Vec<String>) -> Findings {
        let subject = Subject::Transactions;
        if self.transaction_version().await? < TRANSACTION_VERSION_MIN {
            let text = "transactions are refused, because the source lacks transaction.version 2";
            let advice = "That needs Kafka 4.0 or later, and there: kafka-features upgrade \
                          --feature transaction.version=2.";
            return Ok(vec![subject.finding(Warning, text).advise(advice)]);
        }
        let forwarded = patterns(self.image, self.context.mirror(), config::TRANSACTIONAL_IDS);
        let mut matching: Vec<String> = ids.extract_if(.., |id| forwarded.matches(id)).collect();
        matching.retain(|id| !self.ignored.matches(id));
        let example = if forwarded.matches(PROBE) && !self.ignored.matches(PROBE) {
            Some(PROBE.to_owned())
        } else {
            matching.into_iter().min()
        };
        let mut fault = None;
        if let Some(id) = example
            && self.is_transaction_denied(id).await?
        {
            let text = "the mirror's user needs WRITE on transactional ids and READ on groups at \
                        the source to forward transactions";
            let finding = subject.finding(Warning, text).advise(
                "If it has them for some ids, list only those in mirror.transactional.ids.",
            );
            fault = Some(finding.with_remedy(Remedy::AllowForwardingTransactions));
        }
        let text = "they are forwarded, but Flink's prepared transactions are not protected";
        Ok(or_ok(subject, [fault], text))
    }

    async fn transaction_version(&self) -> Result<i16, Error> {
        let request = ApiVersionsRequest {
            client_software_name: protocol::api::SOFTWARE_NAME.to_owned(),
            client_software_version: env!("CARGO_PKG_VERSION").to_owned(),
            ..ApiVersionsRequest::default()
        };
        let response: ApiVersionsResponse =
            expect(self.context.client.call_any(request, SOURCE_DEADLINE).await)?;
        let feature = response
            .finalized_features
            .iter()
            .find(|feature| feature.name == "transaction.version");
        Ok(feature.map_or(0, |feature| feature.max_version_level))
    }

    /// No API reports the rights on a transactional id, so this sends requests that are authorized
    /// first and then always fail: their producer and their member do not exist.
    async fn is_transaction_denied(&self, transactional_id: String) -> Result<bool, Error> {
        // Apart from brokers, only those have this right whom no ACL restricts.
        if write_rights::is_allowed_on_cluster(&self.context.client, Operation::ClusterAction)
            .await?
        {
            return Ok(false);
        }
        let client = &self.context.client;
        // If any id may be forwarded, so may the offsets of any group.
        if transactional_id == PROBE {
            let request = HeartbeatRequest { group_id: PROBE.to_owned(), ..Default::default() };
            let code = client.call_any(request, SOURCE_DEADLINE).await?.error_code();
            if code == ErrorCode::GroupAuthorizationFailed.code() {
                return Ok(true);
            }
        }
        let request =
            EndTxnRequest { transactional_id, producer_id: i64::MAX, ..Default::default() };
        let code = client.call_any(request, SOURCE_DEADLINE).await?.error_code();
        Ok(code == ErrorCode::TransactionalIdAuthorizationFailed.code())
    }
}
