//! Finds and remembers the source's coordinators of groups and transactional ids.

use std::time::Duration;

use net::Client;
use protocol::api::ApiKey;
use protocol::error_code::ErrorCode;
use protocol::messages::{FindCoordinatorRequest, FindCoordinatorResponse};

use crate::host::Host;
use crate::mirrors::shared::MirrorShared;
use crate::mirrors::source::check_cluster;

/// The key types of FindCoordinator.
pub(super) const GROUP: i8 = 0;
pub(super) const TRANSACTION: i8 = 1;

/// The first version of FindCoordinator with a list of keys (KIP-699).
const MANY_KEYS_VERSION: i16 = 4;

/// The most coordinators that a mirror remembers.
const COORDINATORS_MAX: usize = 4_096;

const TIMEOUT: Duration = Duration::from_secs(3);

/// The type and the name of a coordinator's key.
pub(super) type CoordinatorKey = (i8, String);

/// The id of the broker that coordinates a key, if the source is still the same cluster.
pub(super) async fn find(
    host: &Host,
    client: &Client,
    mirror: &str,
    key: &CoordinatorKey,
) -> Result<i32, ErrorCode> {
    let unavailable = ErrorCode::CoordinatorNotAvailable;
    let view = client.refresh(TIMEOUT).await.map_err(|_| unavailable)?;
    check_cluster(host, mirror, view.cluster_id.as_deref()).map_err(|_| unavailable)?;
    let versions = client.versions(TIMEOUT).await.map_err(|_| unavailable)?;
    let has_many_keys = versions.pick(ApiKey::FindCoordinator) >= Some(MANY_KEYS_VERSION);
    let (key_type, key) = key.clone();
    let request = if has_many_keys {
        FindCoordinatorRequest { key_type, coordinator_keys: vec![key], ..Default::default() }
    } else {
        FindCoordinatorRequest { key_type, key, ..Default::default() }
    };
    let response = client.call_any(request, TIMEOUT).await.map_err(|_| unavailable)?;
    let response = FindCoordinatorResponse::try_from(response).map_err(|_| unavailable)?;
    let (code, broker) = match response.coordinators.first() {
        Some(found) => (found.error_code, found.node_id),
        None if has_many_keys => return Err(unavailable),
        None => (response.error_code, response.node_id),
    };
    if code == 0 { Ok(broker) } else { Err(ErrorCode::from_code(code)) }
}

pub(super) fn remember(mirror: &MirrorShared, key: CoordinatorKey, broker: i32) {
    let mut coordinators = mirror.standby.coordinators.lock();
    if coordinators.len() >= COORDINATORS_MAX {
        coordinators.pop_first();
    }
    coordinators.insert(key, broker);
}
