//! Admits new connections by their address: `max.connections.per.ip` with its overrides, and the
//! quota `connection_creation_rate` (KIP-612). Also applies `max.connection.creation.rate`, which
//! all addresses share.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::net::IpAddr;
use std::sync::Arc;

use parking_lot::Mutex;
use raft::{Quota, QuotaGroup, QuotaKey};
use tokio::sync::OnceCell;
use tokio::time::{Instant, sleep};

use crate::limits::log_limit::LogLimit;
use crate::request::broker::Broker;
use crate::request::listener_purpose::ListenerPurpose;

/// An address, and whether it connects to a listener for clients. Those for nodes are counted
/// separately, so that clients never take the connections of a node on their machine.
type Origin = (IpAddr, bool);

/// The connections of a node, by address.
#[derive(Debug, Default)]
pub struct AddressGate {
    open: Mutex<BTreeMap<Origin, usize>>,
    overrides: Mutex<Arc<Overrides>>,
    refusals: LogLimit,
}

/// One value of the setting. Its host names are resolved once, on first use.
#[derive(Debug, Default)]
struct Overrides {
    by_host: Vec<(String, usize)>,
    by_address: OnceCell<BTreeMap<IpAddr, usize>>,
}

/// Counts as a connection until it is dropped.
#[derive(Debug)]
pub struct AddressPermit<'a> {
    gate: &'a AddressGate,
    origin: Origin,
}

impl AddressGate {
    /// `None` if the connection has to be closed. One that is only a little above its address's
    /// rate waits here, for at most a quota window.
    pub async fn admit(
        &self,
        broker: &Broker,
        listener: ListenerPurpose,
        address: IpAddr,
    ) -> Option<AddressPermit<'_>> {
        let host = &broker.host;
        let address = address.to_canonical();
        let refuse = |limit: &str| {
            self.refusals.admit(host.clock.now(), |suppressed| {
                tracing::warn!(%address, suppressed, "closing a connection that exceeds {limit}");
            });
            None
        };
        let is_for_clients = match listener {
            ListenerPurpose::Client => true,
            ListenerPurpose::InterBroker => host.config.clients_share_inter_broker(),
            ListenerPurpose::Controller => false,
        };
        let settings = host.settings();
        let limit = self.limit(&settings.broker().address_limits, address).await;
        let Some(permit) = self.acquire((address, is_for_clients), limit) else {
            return refuse("max.connections.per.ip");
        };
        if !is_for_clients {
            return Some(permit);
        }
        let quota = host.image().quotas.of_address(address);
        if let Some(quota) = quota {
            match broker.budgets.quota_usage.try_spend(&net::BudgetOwner::Process, quota, 1.0) {
                Some(wait) => sleep(wait).await,
                None => return refuse(quota.key.name()),
            }
        }
        if !wait_for_broker_rate(broker).await {
            return refuse("max.connection.creation.rate");
        }
        Some(permit)
    }

    async fn limit(&self, limits: &config::AddressLimits, address: IpAddr) -> usize {
        let overrides = {
            let mut known = self.overrides.lock();
            if known.by_host != limits.overrides {
                let by_host = limits.overrides.clone();
                *known = Arc::new(Overrides { by_host, by_address: OnceCell::new() });
            }
            Arc::clone(&known)
        };
        let by_address = overrides.by_address.get_or_init(|| resolve(&overrides.by_host)).await;
        by_address.get(&address).copied().unwrap_or(limits.connections_max)
    }

    fn acquire(&self, origin: Origin, limit: usize) -> Option<AddressPermit<'_>> {
        let mut open = self.open.lock();
        let count = open.get(&origin).copied().unwrap_or(0);
        (count < limit).then(|| {
            open.insert(origin, count + 1);
            AddressPermit { gate: self, origin }
        })
    }
}

impl Drop for AddressPermit<'_> {
    fn drop(&mut self) {
        if let Entry::Occupied(mut count) = self.gate.open.lock().entry(self.origin) {
            *count.get_mut() -= 1;
            if *count.get() == 0 {
                count.remove();
            }
        }
    }
}

/// Waits until `max.connection.creation.rate` allows another connection. Returns false after all
/// quota windows, so that connections whose clients have given up do not accumulate.
async fn wait_for_broker_rate(broker: &Broker) -> bool {
    let windows = broker.host.config.network.quota_windows;
    let started = Instant::now();
    while started.elapsed() < windows.total {
        let Some(rate) = broker.host.settings().broker().connection_rate_max else { return true };
        let group = QuotaGroup::Clients { user: None, client_id: None };
        let quota = Quota { key: QuotaKey::ConnectionCreationRate, value: f64::from(rate), group };
        let wait = broker.budgets.quota_usage.try_spend(&net::BudgetOwner::Process, quota, 1.0);
        sleep(wait.unwrap_or(windows.single)).await;
        if wait.is_some() {
            return true;
        }
    }
    false
}

async fn resolve(by_host: &[(String, usize)]) -> BTreeMap<IpAddr, usize> {
    let mut by_address = BTreeMap::new();
    for (host, limit) in by_host {
        match net::listener::addresses_of(host).await {
            Ok(found) => by_address.extend(found.into_iter().map(|address| (address, *limit))),
            Err(error) => tracing::error!(
                host, %error, "cannot resolve a host in max.connections.per.ip.overrides"
            ),
        }
    }
    by_address
}

#[cfg(test)]
mod tests {
    use raft::{ClientQuota, EntityName, MetadataRecord, QuotaEntity, QuotaValue};

    use super::*;
    use crate::test_nodes::TestNodes;
    use ListenerPurpose::{Client, Controller};

    /// The permits that ten simultaneous connections get.
    async fn burst<'a>(
        gate: &'a AddressGate,
        nodes: &TestNodes,
        listener: ListenerPurpose,
        address: &str,
    ) -> Vec<AddressPermit<'a>> {
        let attempts =
            (0..10).map(|_| gate.admit(nodes.node(1), listener, address.parse().unwrap()));
        futures_util::future::join_all(attempts).await.into_iter().flatten().collect()
    }

    #[tokio::test]
    async fn each_address_gets_its_limit_or_its_override() {
        let settings =
            "max.connections.per.ip=2\nmax.connections.per.ip.overrides=localhost:3,[::7]:0";
        let nodes = TestNodes::start(1, settings).await;
        let gate = AddressGate::default();
        let held = burst(&gate, &nodes, Client, "10.0.0.1").await;
        for (address, count) in [("10.0.0.1", 0), ("10.0.0.2", 2), ("127.0.0.1", 3), ("::7", 0)] {
            assert_eq!(burst(&gate, &nodes, Client, address).await.len(), count, "{address}");
        }
        assert_eq!(burst(&gate, &nodes, Controller, "10.0.0.1").await.len(), 2);
        drop(held);
        assert!(gate.open.lock().is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn connections_above_the_rate_wait_for_a_window_or_are_closed() {
        let mut nodes = TestNodes::start(1, "").await;
        let gate = AddressGate::default();
        nodes.agree(&[MetadataRecord::ClientQuota(ClientQuota {
            entity: QuotaEntity { ip: EntityName::Default, ..QuotaEntity::default() },
            key: QuotaKey::ConnectionCreationRate,
            value: Some(QuotaValue(2.0)),
        })]);
        for (address, count) in [("10.0.0.1", 4), ("10.0.0.1", 2), ("10.0.0.2", 4)] {
            assert_eq!(burst(&gate, &nodes, Client, address).await.len(), count, "{address}");
        }
        assert_eq!(burst(&gate, &nodes, Controller, "10.0.0.1").await.len(), 10);
    }
}
