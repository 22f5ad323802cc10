//! Expires committed offsets and open transactions now, without waiting for their timeouts.

use std::collections::BTreeSet;
use std::sync::Arc;

use chaos_api::{Error, ErrorKind};
use coordinator::transactions::TransactionFilter;
use coordinator::{
    GroupCommand, GroupMachine, GroupResponse, TransactionCommand, TransactionMachine,
    TransactionResponse,
};
use futures_util::future::try_join_all;
use protocol::ids::PartitionIndex;
use protocol::messages::ListTransactionsRequest;

use super::{Controls, TIMEOUT, not_yet, retry};
use crate::coordinators::shard_machine::ShardMachine;
use crate::coordinators::{ShardId, ShardKind, locate};

const ONGOING: &str = "Ongoing";

/// The states of a transaction whose markers are not all written.
pub(super) const UNFINISHED: [&str; 3] = [ONGOING, "PrepareAbort", "PrepareCommit"];

impl Controls {
    /// Expires the offsets of `group`, or of all groups if it is `None`. Returns the affected
    /// groups.
    pub async fn expire_offsets(&self, group: Option<String>) -> Result<Vec<String>, Error> {
        let command = GroupCommand::ExpireOffsets { group_id: group.clone() };
        let expired = self.remove_from_groups(&command).await?;
        if !expired.is_empty() {
            return Ok(expired);
        }
        let Some(group) = group else { return Ok(expired) };
        let why = format!("group '{group}' has no offsets, or its consumers must be closed first");
        Err(ErrorKind::NoMatch.because(why))
    }

    /// Lists all groups in the form `group/billing`.
    pub(super) async fn list_groups(&self) -> Result<Vec<String>, Error> {
        let shards = self.shards(ShardKind::Group)?.into_iter();
        let listed =
            try_join_all(shards.map(|shard| retry(move || self.groups_in_shard(shard)))).await?;
        Ok(paths("group", listed.into_iter().flatten()))
    }

    async fn groups_in_shard(&self, shard: PartitionIndex) -> Result<Vec<String>, Error> {
        let command = GroupCommand::ListGroups(Arc::default());
        let response = self.call::<GroupMachine>(shard, command).await?;
        let GroupResponse::ListGroups(listed) = response else { return Err(unexpected()) };
        Ok(listed.groups.into_iter().map(|group| group.group_id).collect())
    }

    /// Sends a command to all group coordinators, and returns the groups that are affected.
    pub(super) async fn remove_from_groups(
        &self,
        command: &GroupCommand,
    ) -> Result<Vec<String>, Error> {
        let shards = self.shards(ShardKind::Group)?.into_iter();
        let removals = shards.map(|shard| retry(move || self.remove_in_shard(shard, command)));
        let removed = try_join_all(removals).await?;
        Ok(paths("group", removed.into_iter().flatten()))
    }

    async fn remove_in_shard(
        &self,
        shard: PartitionIndex,
        command: &GroupCommand,
    ) -> Result<BTreeSet<String>, Error> {
        let response = self.call::<GroupMachine>(shard, command.clone()).await?;
        let GroupResponse::Removed(removed) = response else { return Err(unexpected()) };
        removed.map_err(|code| not_yet(code.message()))
    }

    /// Aborts the open transaction with the id `only`, or all of them if it is `None`. Waits until
    /// the markers are written, and returns the aborted transactions.
    pub async fn expire_transactions(&self, only: Option<&str>) -> Result<Vec<String>, Error> {
        let shards = self.shards(ShardKind::Transaction)?.into_iter();
        let aborted = try_join_all(shards.map(|shard| self.abort_in_shard(shard, only))).await?;
        let aborted = paths("transaction", aborted.into_iter().flatten());
        if !aborted.is_empty() {
            return Ok(aborted);
        }
        let Some(id) = only else { return Ok(aborted) };
        let why = format!("'{id}' has no open transaction; one opens when a record is sent");
        Err(ErrorKind::NoMatch.because(why))
    }

    /// Ends a shard's unfinished transactions, and returns the ids of those that it aborted.
    async fn abort_in_shard(
        &self,
        shard: PartitionIndex,
        only: Option<&str>,
    ) -> Result<Vec<String>, Error> {
        let state_filters = UNFINISHED.map(str::to_owned).into();
        let request = ListTransactionsRequest { state_filters, ..Default::default() };
        let list = TransactionCommand::List(TransactionFilter::of(&request));
        let response = retry(|| self.call::<TransactionMachine>(shard, list.clone())).await?;
        let TransactionResponse::Listed(mut listed) = response else { return Err(unexpected()) };
        listed.retain(|transaction| only.is_none_or(|only| only == transaction.transactional_id));
        for transaction in &listed {
            self.finish_transaction(shard, &transaction.transactional_id).await?;
        }
        listed.retain(|transaction| transaction.transaction_state == ONGOING);
        Ok(listed.into_iter().map(|transaction| transaction.transactional_id).collect())
    }

    /// Ends the current transaction of `id`. The transaction is identified by its start time, so
    /// that a busy producer's next transaction is not aborted too.
    async fn finish_transaction(&self, shard: PartitionIndex, id: &str) -> Result<(), Error> {
        let Some(started) = retry(|| self.start_time(shard, id)).await? else { return Ok(()) };
        retry(|| async move {
            if self.start_time(shard, id).await? != Some(started) {
                return Ok(());
            }
            let command = TransactionCommand::Expire { transactional_id: id.to_owned() };
            self.call::<TransactionMachine>(shard, command).await?;
            Err(not_yet(format!("the markers of '{id}' are not written")))
        })
        .await
    }

    /// The start time of the unfinished transaction of `id`, if it has one.
    async fn start_time(&self, shard: PartitionIndex, id: &str) -> Result<Option<i64>, Error> {
        let command = TransactionCommand::Describe { transactional_id: id.to_owned() };
        let response = self.call::<TransactionMachine>(shard, command).await?;
        let TransactionResponse::Described(state) = response else { return Ok(None) };
        let is_unfinished = UNFINISHED.contains(&state.transaction_state.as_str());
        Ok(is_unfinished.then_some(state.transaction_start_time_ms))
    }

    fn shards(&self, kind: ShardKind) -> Result<Vec<PartitionIndex>, Error> {
        let count = locate::partition_count(&*self.image()?, kind).unwrap_or(0);
        Ok((0..count).map(PartitionIndex).collect())
    }

    async fn call<M: ShardMachine>(
        &self,
        partition: PartitionIndex,
        command: M::Command,
    ) -> Result<M::Response, Error> {
        let leader = locate::leader(&*self.image()?, ShardId { kind: M::KIND, partition });
        let Some(leader) = leader else {
            return Err(not_yet(format!("{}-{partition} has no leader", M::KIND.topic())));
        };
        let node = self.node(leader)?;
        let shard = locate::shard::<M>(&node.shards, partition).map_err(not_yet)?;
        shard.call(command, TIMEOUT).await.map_err(not_yet)
    }
}

/// Formats names as sorted entries of a report, such as `group/billing`.
pub(super) fn paths(
    kind: &str,
    names: impl Iterator<Item = impl std::fmt::Display>,
) -> Vec<String> {
    let mut paths: Vec<_> = names.map(|name| format!("{kind}/{name}")).collect();
    paths.sort();
    paths
}

fn unexpected() -> Error {
    ErrorKind::Failed.because("a coordinator sent an unexpected response")
}
