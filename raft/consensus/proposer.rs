//! Passes proposals to openraft in the order they were made. Never decides what to propose. It
//! repeats a proposal only once, if the leader's lease had expired and could be renewed.
//!
//! Each proposal of a term relies on all earlier ones. openraft may refuse one, because its leader
//! has not heard from the quorum for a moment, and accept the next in the same term. So after a
//! refusal, no proposal of that term is accepted until the caller starts over with an empty batch.

use openraft::errors::{ClientWriteError, Fatal};
use openraft::impls::ProgressResponder;
use openraft::raft::ClientWriteResult;
use openraft::type_config::alias::OneshotReceiverOf;
use tokio::sync::{mpsc, oneshot};

use super::error::ProposeError;
use super::lease;
use super::options::{ENTRY_BYTES_MAX, QuorumTiming};
use super::state_machine::Raft;
use super::type_config::{CommittedLeader, MetadataBatch, TypeConfig};
use crate::MetadataRecord;

/// The Raft index of an entry, from 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LogIndex(pub u64);

/// Maximum bytes of records in one entry: half the entry's limit, to leave room for its header.
/// They are counted with fixed-width integers, which take more space than the encoded ones.
const ENTRY_RECORDS_BYTES_MAX: u64 = ENTRY_BYTES_MAX as u64 / 2;

type Written = OneshotReceiverOf<TypeConfig, ClientWriteResult<TypeConfig>>;

/// openraft's response to a proposal.
enum WriteOutcome {
    Known(ClientWriteResult<TypeConfig>),
    Pending(Written),
}

/// A proposal on its way to openraft. The queue is unbounded, because the one actor that decides
/// limits its decisions in flight.
pub(crate) struct Proposal {
    batch: MetadataBatch,
    term: Option<u64>,
    /// Receives openraft's response, which may be pending.
    sent: oneshot::Sender<Result<WriteOutcome, ProposeError>>,
}

/// Whether the records of one decision fit into an entry.
#[must_use]
pub fn fits_one_entry(records: &[MetadataRecord]) -> bool {
    let size = bincode::serialized_size(records).unwrap_or(u64::MAX);
    size <= ENTRY_RECORDS_BYTES_MAX
}

/// Splits records into batches that fit into one entry each.
#[must_use]
pub fn into_entries(records: Vec<MetadataRecord>) -> Vec<Vec<MetadataRecord>> {
    if fits_one_entry(&records) {
        return vec![records];
    }
    let mut entries = vec![Vec::new()];
    let mut bytes = 0;
    for record in records {
        let size = bincode::serialized_size(&record).unwrap_or(u64::MAX);
        bytes += size;
        let last = entries.last_mut().expect("it starts with one");
        // Plus 8 bytes for the length of the batch.
        if bytes + 8 <= ENTRY_RECORDS_BYTES_MAX || last.is_empty() {
            last.push(record);
        } else {
            entries.push(vec![record]);
            bytes = size;
        }
    }
    entries
}

/// Queues a batch; the returned future resolves when it is applied here.
pub(crate) fn propose(
    queue: &mpsc::UnboundedSender<Proposal>,
    batch: MetadataBatch,
    term: Option<u64>,
) -> impl Future<Output = Result<LogIndex, ProposeError>> + Send + use<> {
    let records = batch.records.len();
    let (sent, receiver) = oneshot::channel();
    let queued = if fits_one_entry(&batch.records) {
        queue.send(Proposal { batch, term, sent }).map_err(|_| stopped("the proposer has ended"))
    } else {
        Err(ProposeError::TooLarge { records, limit: ENTRY_BYTES_MAX / 2 })
    };
    async move {
        queued?;
        let outcome = match receiver.await.map_err(|_| stopped("the proposer has ended"))?? {
            WriteOutcome::Known(outcome) => outcome,
            WriteOutcome::Pending(written) => {
                written.await.map_err(|_| stopped("the Raft core has ended"))?
            }
        };
        match outcome {
            Ok(response) => Ok(LogIndex(response.log_id.index)),
            Err(error) => Err(refused(error)),
        }
    }
}

/// Passes proposals to openraft in order, until the last handle is dropped.
pub(crate) async fn serve(
    raft: Raft,
    mut queue: mpsc::UnboundedReceiver<Proposal>,
    timing: QuorumTiming,
) {
    let mut refused_term = None;
    while let Some(Proposal { batch, term, sent }) = queue.recv().await {
        if term.is_some() && batch.records.is_empty() {
            refused_term = None;
        }
        let result = if term.is_some() && term == refused_term {
            Err(ProposeError::NotLeader { leader: None })
        } else {
            write_with_lease(&raft, batch, term, timing).await
        };
        if term.is_some() && matches!(result, Ok(WriteOutcome::Known(Err(_)))) {
            refused_term = term;
        }
        // The proposer may have given up waiting.
        let _ = sent.send(result);
    }
}

/// As [`write()`], but tries again if an expired lease can be renewed.
async fn write_with_lease(
    raft: &Raft,
    batch: MetadataBatch,
    term: Option<u64>,
    timing: QuorumTiming,
) -> Result<WriteOutcome, ProposeError> {
    let refusal = match write(raft, batch.clone(), term).await? {
        WriteOutcome::Known(Err(refusal)) => refusal,
        accepted @ (WriteOutcome::Known(Ok(_)) | WriteOutcome::Pending(_)) => return Ok(accepted),
    };
    if lease::renew_after(&refusal, raft, timing).await {
        return write(raft, batch, term).await;
    }
    Ok(WriteOutcome::Known(Err(refusal)))
}

/// Returns once openraft has either refused the batch or added it to its log.
async fn write(
    raft: &Raft,
    batch: MetadataBatch,
    term: Option<u64>,
) -> Result<WriteOutcome, ProposeError> {
    let fatal = |error: Fatal<TypeConfig>| stopped(&error.to_string());
    let (responder, mut written) = ProgressResponder::complete_only();
    let mut request = raft.write(batch).responder(responder);
    if let Some(term) = term {
        request = request.with_leader(CommittedLeader::new(term));
    }
    request.await.map_err(fatal)?;
    // openraft handles this request after the batch. Its `with_raft_state` would log an error
    // whenever a proposal is cancelled here, which is normal at a change of leader.
    let (sender, handled) = oneshot::channel();
    raft.external_request(move |_| sender.send(()).unwrap_or(())).await.map_err(fatal)?;
    handled.await.map_err(|_| stopped("the Raft core has ended"))?;
    tokio::select! {
        biased;
        outcome = &mut written => {
            outcome.map(WriteOutcome::Known).map_err(|_| stopped("the Raft core has ended"))
        }
        () = std::future::ready(()) => Ok(WriteOutcome::Pending(written)),
    }
}

fn stopped(reason: &str) -> ProposeError {
    ProposeError::Stopped { reason: reason.to_owned() }
}

fn refused(error: ClientWriteError<TypeConfig>) -> ProposeError {
    match error {
        ClientWriteError::ForwardToLeader(forward) => {
            ProposeError::NotLeader { leader: forward.leader_node.map(|leader| leader.node_id) }
        }
        ClientWriteError::LogEntryDiscarded(forward) => ProposeError::OutcomeUnknown {
            leader: forward.leader_node.map(|leader| leader.node_id),
        },
        ClientWriteError::PreconditionFailed(_) => ProposeError::NotLeader { leader: None },
        ClientWriteError::ChangeMembershipError(error) => stopped(&error.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metadata::records::{ConfigRecord, ResourceKind};

    #[test]
    fn records_of_many_megabytes_go_into_several_entries() {
        let record = |key: i32| {
            MetadataRecord::Config(ConfigRecord {
                resource: ResourceKind::Topic,
                name: "t".to_owned(),
                key: key.to_string(),
                value: Some("x".repeat(1 << 20)),
            })
        };
        let records: Vec<_> = (0..20).map(record).collect();
        assert!(!fits_one_entry(&records));
        let entries = into_entries(records.clone());
        assert_eq!(entries.iter().map(Vec::len).collect::<Vec<_>>(), [15, 5]);
        assert!(entries.iter().all(|entry| fits_one_entry(entry)));
        assert_eq!(entries.concat(), records);
        assert_eq!(into_entries(Vec::new()), [Vec::new()]);
    }
}
