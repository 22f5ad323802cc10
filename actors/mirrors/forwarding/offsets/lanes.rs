//! The connections for the offsets of groups. Kafka handles one request of a connection at a time,
//! so each call gets a connection of its own. It takes the first free one, so that a mirror has
//! only as many as it has needed at once.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use net::{Client, Connection, Reconnecting};
use parking_lot::Mutex;
use protocol::api::{Request, Response};
use protocol::messages::MetadataResponse;

use crate::mirrors::source::scan::metadata_request;

/// The most connections from this node to one broker of the source.
const LANES: u16 = 512;
const FIRST_LANE: u16 = 0x7000;

/// A mirror's lanes on this node, by broker and number.
#[derive(Debug, Default)]
pub(in crate::mirrors) struct Lanes(Mutex<BTreeMap<i32, BrokerLanes>>);

#[derive(Debug, Default)]
struct BrokerLanes {
    created: u16,
    /// Each with the cluster at the other end of its connection, if that is known.
    free: BTreeMap<u16, Option<String>>,
}

/// The use of one connection.
pub(super) struct Lane<'a> {
    lanes: &'a Lanes,
    broker: i32,
    number: u16,
    link: Arc<Reconnecting>,
    cluster_id: Option<String>,
    awaits_response: bool,
}

impl Lanes {
    /// `None` while all are in use.
    pub(super) fn take(&self, client: &Client, broker: i32) -> Option<Lane<'_>> {
        let mut brokers = self.0.lock();
        let lanes = brokers.entry(broker).or_default();
        if lanes.free.is_empty() && lanes.created < LANES {
            lanes.free.insert(lanes.created, None);
            lanes.created += 1;
        }
        let (number, cluster_id) = lanes.free.pop_first()?;
        let link = client.reconnecting(broker, FIRST_LANE + number);
        Some(Lane { lanes: self, broker, number, link, cluster_id, awaits_response: false })
    }
}

impl Lane<'_> {
    /// The open connection. A new one is first asked which cluster it leads to.
    pub(super) async fn connect(&mut self, timeout: Duration) -> Option<Connection> {
        let open = self.link.open_connection().filter(|_| self.cluster_id.is_some());
        if open.is_none() {
            self.cluster_id = None;
        }
        let connection = self.link.connection(timeout).await.ok()?;
        if open.is_none() {
            let request = metadata_request(Some(&[])).into();
            let response = self.call(&connection, &request, timeout).await.ok()?;
            self.cluster_id = MetadataResponse::try_from(response).ok()?.cluster_id;
        }
        Some(connection)
    }

    pub(super) fn cluster_id(&self) -> Option<&str> {
        self.cluster_id.as_deref()
    }

    pub(super) async fn call(
        &mut self,
        connection: &Connection,
        request: &Request,
        timeout: Duration,
    ) -> Result<Response, net::Error> {
        self.awaits_response = true;
        let response = connection.call(request, timeout).await?;
        self.awaits_response = false;
        Ok(response)
    }
}

impl Drop for Lane<'_> {
    fn drop(&mut self) {
        // The next call must not wait behind a request that may never be answered.
        if self.awaits_response {
            self.link.disconnect();
        }
        let mut brokers = self.lanes.0.lock();
        brokers.entry(self.broker).or_default().free.insert(self.number, self.cluster_id.take());
    }
}
