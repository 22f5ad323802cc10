//! Holds chosen requests and responses in a proxy, so that a test can act at an exact step of a
//! protocol, and then decide what becomes of them.

use std::sync::Mutex;

use protocol::api::{Request, Response};
use tokio::sync::watch;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use crate::harness::simulation::PATIENCE;

/// What passes through a proxy.
#[derive(Clone, Copy)]
pub enum Message<'a> {
    Request(&'a Request),
    Response(&'a Response),
}

/// How the wait of a held message ends, unless it is simply delivered.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Fate {
    Lost,
    Late,
}

struct Rule {
    matches: Box<dyn Fn(Message<'_>) -> bool + Send>,
    reached: CancellationToken,
    fate: watch::Receiver<Option<Fate>>,
}

/// The holds of one proxy.
#[derive(Default)]
pub struct Holds(Mutex<Vec<Rule>>);

impl Holds {
    /// Holds each matching message, and with it all that follow on its connection.
    pub fn add(&self, matches: impl Fn(Message<'_>) -> bool + Send + 'static) -> Hold {
        let (sender, fate) = watch::channel(None);
        let reached = CancellationToken::new();
        let rule = Rule { matches: Box::new(matches), reached: reached.clone(), fate };
        self.0.lock().unwrap().push(rule);
        Hold { reached, fate: sender }
    }

    /// Forgets the holds that have ended, and tells whether any is left.
    pub(super) fn is_active(&self) -> bool {
        let mut rules = self.0.lock().unwrap();
        rules.retain(|rule| rule.fate.has_changed().is_ok() && rule.fate.borrow().is_none());
        !rules.is_empty()
    }

    /// Waits until no hold matches a message.
    pub(super) async fn pass(&self, message: Message<'_>) -> Result<(), Disconnect> {
        while self.is_active()
            && let Some(mut fate) = self.catch(message)
        {
            if fate.wait_for(Option::is_some).await.is_ok() {
                return Err(Disconnect(fate));
            }
        }
        Ok(())
    }

    fn catch(&self, message: Message<'_>) -> Option<watch::Receiver<Option<Fate>>> {
        let rules = self.0.lock().unwrap();
        let rule = rules.iter().find(|rule| (rule.matches)(message))?;
        rule.reached.cancel();
        Some(rule.fate.clone())
    }
}

/// The connection of a held message has to break.
pub(super) struct Disconnect(watch::Receiver<Option<Fate>>);

impl Disconnect {
    /// Waits for the end of the hold, and tells whether the request arrives after all.
    pub(super) async fn arrives_late(mut self) -> bool {
        self.0.wait_for(|fate| *fate == Some(Fate::Lost)).await.is_err()
    }
}

/// Dropping it delivers the held messages.
#[must_use]
pub struct Hold {
    reached: CancellationToken,
    fate: watch::Sender<Option<Fate>>,
}

impl Hold {
    /// Waits until it holds a message.
    pub async fn reached(&self) {
        timeout(PATIENCE, self.reached.cancelled()).await.expect("the awaited message is sent");
    }

    /// Discards the held messages, and breaks their connections.
    pub fn lose(self) {
        self.fate.send_replace(Some(Fate::Lost));
    }

    /// Breaks the connections, and lets retries pass. The held requests still arrive at the drop.
    pub fn disconnect(&self) {
        self.fate.send_replace(Some(Fate::Late));
    }
}
