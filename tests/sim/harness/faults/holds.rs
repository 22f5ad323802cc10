//! Holds chosen requests and responses in a proxy, so that a test can act at an exact step of a
//! protocol, and then decide what becomes of them.

use std::sync::Mutex;

use protocol::api::{Request, Response};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use crate::harness::simulation::WAIT_TIMEOUT;

/// What passes through a proxy.
#[derive(Clone, Copy)]
pub enum Message<'a> {
    Request(&'a Request),
    Response(&'a Response),
}

/// What has happened to a hold. A watch channel would wake its receivers in a random order, and a
/// seed would not repeat its run.
#[derive(Clone, Default)]
struct Signals {
    reached: CancellationToken,
    /// It holds no further messages.
    ended: CancellationToken,
    disconnected: CancellationToken,
    lost: CancellationToken,
    dropped: CancellationToken,
}

struct Rule {
    matches: Box<dyn Fn(Message<'_>) -> bool + Send>,
    signals: Signals,
}

/// The holds of one proxy.
#[derive(Default)]
pub struct Holds(Mutex<Vec<Rule>>);

impl Holds {
    /// Holds each matching message, and with it all that follow on its connection.
    pub fn add(&self, matches: impl Fn(Message<'_>) -> bool + Send + 'static) -> Hold {
        let signals = Signals::default();
        self.0.lock().unwrap().push(Rule { matches: Box::new(matches), signals: signals.clone() });
        Hold(signals)
    }

    /// Forgets the holds that have ended, and tells whether any is left.
    pub(super) fn is_active(&self) -> bool {
        let mut rules = self.0.lock().unwrap();
        rules.retain(|rule| !rule.signals.ended.is_cancelled());
        !rules.is_empty()
    }

    /// Waits until no hold matches a message.
    pub(super) async fn pass(&self, message: Message<'_>) -> Result<(), Disconnect> {
        while self.is_active()
            && let Some(signals) = self.catch(message)
        {
            signals.ended.cancelled().await;
            if signals.disconnected.is_cancelled() {
                return Err(Disconnect(signals));
            }
        }
        Ok(())
    }

    fn catch(&self, message: Message<'_>) -> Option<Signals> {
        let rules = self.0.lock().unwrap();
        let rule = rules.iter().find(|rule| (rule.matches)(message))?;
        rule.signals.reached.cancel();
        Some(rule.signals.clone())
    }
}

/// The connection of a held message has to break.
pub(super) struct Disconnect(Signals);

impl Disconnect {
    /// Waits for the end of the hold, and tells whether the request arrives after all.
    pub(super) async fn arrives_late(self) -> bool {
        self.0.dropped.cancelled().await;
        !self.0.lost.is_cancelled()
    }
}

/// Dropping it delivers the held messages.
#[must_use]
pub struct Hold(Signals);

impl Hold {
    /// Waits until it holds a message.
    pub async fn reached(&self) {
        timeout(WAIT_TIMEOUT, self.0.reached.cancelled())
            .await
            .expect("the awaited message is sent");
    }

    /// Discards the held messages, and breaks their connections.
    pub fn lose(self) {
        self.0.lost.cancel();
        self.disconnect();
    }

    /// Breaks the connections, and lets retries pass. The held requests still arrive at the drop.
    pub fn disconnect(&self) {
        self.0.disconnected.cancel();
        self.0.ended.cancel();
    }
}

impl Drop for Hold {
    fn drop(&mut self) {
        self.0.ended.cancel();
        self.0.dropped.cancel();
    }
}
