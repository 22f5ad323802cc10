//! Caches the public keys of a token issuer (RFC 7517). A login loads them if they are too old or
//! lack its token's key, so an issuer can rotate keys at any time. While the issuer is down, the
//! known keys stay in use.

use std::io::{self, Read};
use std::sync::Arc;
use std::time::Duration;

use config::JwksLocation;
use http_body_util::Full;
use hyper::Method;
use parking_lot::Mutex;
use serde_json::Value;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep_until, timeout};

use super::LoginError;
use super::signatures::PublicKey;
use crate::sasl::endpoint::{HttpEndpoint, RESPONSE_BYTES_MAX};
use crate::stream::TcpConnector;

/// Minimum interval between loads, because anyone can present a token with an unknown key.
const LOAD_INTERVAL: Duration = Duration::from_secs(1);

/// Well below the timeout of a login.
const LOAD_TIMEOUT: Duration = Duration::from_secs(5);

/// How long logins with known keys go without a load after one has failed.
const RETRY_INTERVAL: Duration = Duration::from_secs(30);

/// The keys of one issuer.
#[derive(Debug)]
pub(super) struct KeySet {
    location: JwksLocation,
    refresh: Duration,
    cache: Mutex<Cache>,
    /// Admits one load at a time. Logins with a cached key do not wait for it.
    loading: Semaphore,
}

#[derive(Debug)]
struct Cache {
    keys: Vec<PublicKey>,
    /// The keys that the last load has skipped, each with its reason.
    skipped: Vec<String>,
    /// Counts finished loads, so that logins that wait together share one.
    loads: u64,
    next_load: Instant,
    fresh_until: Option<Instant>,
    /// Why the last load failed.
    failure: Option<String>,
}

impl KeySet {
    pub(super) fn new(location: JwksLocation, refresh: Duration) -> KeySet {
        let cache = Cache {
            keys: Vec::new(),
            skipped: Vec::new(),
            loads: 0,
            next_load: Instant::now(),
            fresh_until: None,
            failure: None,
        };
        KeySet { location, refresh, cache: Mutex::new(cache), loading: Semaphore::new(1) }
    }

    /// The keys that may have signed a token with this header.
    pub(super) async fn find(
        &self,
        algorithm: &str,
        id: Option<&str>,
    ) -> Result<Vec<PublicKey>, LoginError> {
        let loads = {
            let cache = self.cache.lock();
            let keys = cache.matching(algorithm, id);
            if !keys.is_empty() && cache.fresh_until.is_some_and(|end| Instant::now() < end) {
                return Ok(keys);
            }
            cache.loads
        };
        Box::pin(self.reload(loads)).await;
        let cache = self.cache.lock();
        match (cache.matching(algorithm, id), &cache.failure) {
            (keys, Some(why)) if keys.is_empty() => Err(LoginError::KeysUnavailable(why.clone())),
            (keys, _) => Ok(keys),
        }
    }

    /// Loads the keys, unless a load has finished since the caller counted `loads`.
    async fn reload(&self, loads: u64) {
        let _permit = self.loading.acquire().await;
        if self.cache.lock().loads != loads {
            return;
        }
        let next_load = self.cache.lock().next_load;
        sleep_until(next_load).await;
        self.cache.lock().next_load = Instant::now() + LOAD_INTERVAL;
        let read = timeout(LOAD_TIMEOUT, read(self.location.clone())).await;
        let loaded = read.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()));
        let loaded = loaded.and_then(|text| parse(&text));
        let mut cache = self.cache.lock();
        cache.loads += 1;
        let fresh_for =
            if loaded.is_ok() { self.refresh } else { RETRY_INTERVAL.min(self.refresh) };
        cache.fresh_until = Instant::now().checked_add(fresh_for);
        match loaded {
            Ok((keys, skipped)) => {
                if skipped != cache.skipped && !skipped.is_empty() {
                    let list = skipped.join("; ");
                    tracing::warn!("these keys of the token issuer are skipped: {list}");
                }
                cache.keys = keys;
                cache.skipped = skipped;
                cache.failure = None;
            }
            Err(error) => {
                if cache.failure.replace(error.to_string()).is_none() {
                    tracing::warn!("{}", LoginError::KeysUnavailable(error.to_string()));
                }
            }
        }
    }
}

impl Cache {
    fn matching(&self, algorithm: &str, id: Option<&str>) -> Vec<PublicKey> {
        let usable = self.keys.iter().filter(|key| key.algorithm == algorithm);
        usable.filter(|key| id.is_none() || id == key.id.as_deref()).cloned().collect()
    }
}

async fn read(location: JwksLocation) -> io::Result<Vec<u8>> {
    match location {
        JwksLocation::File(path) => {
            crate::task::spawn_blocking(move || {
                let file = std::fs::File::open(path)?;
                let mut text = Vec::new();
                file.take(RESPONSE_BYTES_MAX as u64).read_to_end(&mut text).map(|_| text)
            })
            .await?
        }
        JwksLocation::Http(url, truststore) => {
            let endpoint = HttpEndpoint::new(url, truststore, Arc::new(TcpConnector));
            let request = endpoint.request(Method::GET).body(Full::default());
            match endpoint.send(request.map_err(io::Error::other)?).await? {
                (status, body) if status.is_success() => Ok(body.into()),
                (status, _) => Err(io::Error::other(format!("it answered {status}"))),
            }
        }
    }
}

/// The usable keys, and a note on each other one. The RFC recommends skipping those.
fn parse(bytes: &[u8]) -> io::Result<(Vec<PublicKey>, Vec<String>)> {
    let set: Value = serde_json::from_str(&config::decode_text(bytes)?).unwrap_or_default();
    let all = set["keys"].as_array().ok_or_else(|| io::Error::other("it is not a JWK set"))?;

    let mut keys = Vec::new();
    let mut skipped = Vec::new();
    for (number, jwk) in (1..).zip(all) {
        match (PublicKey::from_jwk(jwk), jwk["kid"].as_str()) {
            (Ok(usable), _) => keys.extend(usable),
            (Err(why), Some(id)) => skipped.push(format!("{id:?}, because {why}")),
            (Err(why), None) => skipped.push(format!("number {number}, because {why}")),
        }
    }
    Ok((keys, skipped))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn skipped_key_is_named_with_the_reason() {
        let text = r#"{"keys": [{"kid": "a", "use": "enc"}, {"kty": "RSA"}]}"#;
        let (keys, skipped) = parse(text.as_bytes()).unwrap();

        assert!(keys.is_empty());
        assert_eq!(skipped[0], "\"a\", because its 'use' is not 'sig'");
        assert_eq!(skipped[1], "number 2, because its 'n' is missing, or is not base64");
    }
}
