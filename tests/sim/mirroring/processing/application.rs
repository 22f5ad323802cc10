//! An application that reads its input, writes one output for each record, and then commits: as
//! its group's offset, and in a topic of positions as Kafka Connect does.

use std::collections::BTreeSet;

use protocol::batch::BatchBuilder;
use protocol::control::TransactionEnd;
use protocol::ids::TopicPartition;

use crate::harness::clients::transactional_producer::Output;
use crate::harness::mirroring::site::{Site, TOPIC};
use crate::harness::mirroring::site_client::{SiteClient, SiteProducer};

/// The topic in which the application keeps its position.
pub const POSITIONS: &str = "positions";

/// The value of each output is the offset of its input.
#[derive(Default)]
pub struct Application {
    /// The offset of the next input.
    pub position: i64,
    /// `None` if the application uses no transactions.
    producer: Option<SiteProducer>,
}

impl Application {
    /// An application that commits its output and its offset in one transaction.
    pub async fn transactional(site: &Site) -> Application {
        Application {
            position: 0,
            producer: Some(SiteProducer::start(SiteClient::of(site)).await),
        }
    }

    /// Writes the output of the next input, and commits nothing.
    pub async fn process(&mut self, site: &Site, output: &TopicPartition) {
        let value = self.position.cast_unsigned();
        match &mut self.producer {
            Some(producer) => {
                producer.send(&[Output::without_key(output.clone(), value)]).await.unwrap()
            }
            None => site.write(output, BatchBuilder::new(), &[value]).await.unwrap(),
        }
        self.position += 1;
    }

    /// Commits all that was processed.
    pub async fn commit(&mut self, site: &Site) {
        match &mut self.producer {
            Some(producer) => {
                let offsets = [(TopicPartition::new(TOPIC, 0), self.position)];
                producer.send_offsets(None, &offsets).await.unwrap();
                producer.end(TransactionEnd::Commit).await.unwrap();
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
