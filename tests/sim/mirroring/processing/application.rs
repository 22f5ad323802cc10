//! An application that reads its input, writes one output for each record, and then commits: as
//! its group's offset, and in a topic of positions as Kafka Connect does.

use std::collections::BTreeSet;

use protocol::batch::BatchBuilder;
use protocol::control::TransactionEnd;
use protocol::ids::TopicPartition;

use crate::mirroring::site::Site;
use crate::mirroring::transactional_producer::TransactionalProducer;

/// The topic in which the application keeps its position.
pub const POSITIONS: &str = "positions";

/// The value of each output is the offset of its input.
#[derive(Default)]
pub struct Application {
    /// The offset of the next input.
    pub position: i64,
    /// `None` if the application uses no transactions.
    producer: Option<TransactionalProducer>,
}

impl Application {
    /// An application that commits its output and its offset in one transaction.
    pub async fn transactional(site: &Site) -> Application {
        Application { position: 0, producer: Some(TransactionalProducer::start(site).await) }
    }

    /// Writes the output of the next input, and commits nothing.
    pub async fn process(&mut self, site: &Site, output: &TopicPartition) {
        let value = self.position.cast_unsigned();
        match &mut self.producer {
            Some(producer) => producer.write(site, output, value).await.unwrap(),
            None => site.write(output, BatchBuilder::new(), &[value]).await.unwrap(),
        }
        self.position += 1;
    }

    /// Commits all that was processed.
    pub async fn commit(&mut self, site: &Site) {
        match &mut self.producer {
            Some(producer) => {
                producer.send_offset(site, self.position).await;
                producer.end(site, TransactionEnd::Commit).await;
            }
            None => site.commit(0, self.position).await,
        }
        let positions = TopicPartition::new(POSITIONS, 0);
        let value = self.position.cast_unsigned();
        site.write(&positions, BatchBuilder::new(), &[value]).await.unwrap();
    }
}

/// The values that a `read_committed` consumer gets from a partition, if that exists.
pub fn visible_values(site: &Site, partition: &TopicPartition) -> BTreeSet<i64> {
    site.visible_records(partition).into_values().map(u64::cast_signed).collect()
}
