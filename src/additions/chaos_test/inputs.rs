//! Gives the application its input. Each record is first offered, and then gets a receipt.

pub mod odd;
pub mod requests;
pub mod samples;
mod times;
pub mod topic;

use std::cell::Cell;

use anyhow::Result;

use crate::stage::Stage;
use requests::InputCaller;
use topic::InputWriter;

/// How fast a stream of records is, if the application keeps up.
#[derive(Debug, Clone, Copy)]
pub enum Pace {
    /// 120 records a second.
    Steady,
    /// Ever faster, so that the application is busy at any moment.
    Saturating,
}

impl Stage<'_> {
    /// Runs `work` while a stream of input is written. `work` must end its faults.
    pub async fn feeding<T>(
        &self,
        pace: Pace,
        work: impl Future<Output = Result<T>>,
    ) -> Result<T> {
        let is_over = Cell::new(false);
        let work = async { work.await.inspect(|_| is_over.set(true)) };
        let stream = async {
            match InputCaller::of(self) {
                Some(caller) => caller.stream(&is_over).await,
                None => InputWriter::new(self).await?.stream(pace, &is_over).await,
            }
        };
        Ok(tokio::try_join!(Box::pin(work), Box::pin(stream))?.0)
    }

    /// Gives the application this many valid records, which take the samples in turn.
    pub async fn write_valid(&self, count: usize) -> Result<()> {
        if let Some(caller) = InputCaller::of(self) {
            return Box::pin(caller.send_accepted(count)).await;
        }
        let mut writer = InputWriter::new(self).await?;
        writer.write(&writer.valid(count)).await
    }

    /// Writes valid records of all samples, and at least one to each partition of this round.
    pub async fn write_probes(&self) -> Result<()> {
        let count = self.subject.samples.len().clamp(6, 60);
        if self.plan.requests.is_some() {
            return self.write_valid(count).await;
        }
        let mut writer = InputWriter::new(self).await?;
        let mut orders = writer.valid(count);
        let mut partitions = self.history(|history| {
            let inputs = history.inputs[history.round.first..].iter();
            inputs.map(|input| input.topic_partition.clone()).collect::<Vec<_>>()
        });
        partitions.sort();
        partitions.dedup();
        orders.extend(partitions.into_iter().filter_map(|partition| writer.valid_in(partition)));
        writer.write(&orders).await
    }
}
