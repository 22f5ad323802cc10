//! The switchovers that this process runs. One waits for minutes while the operator stops the
//! applications, so it runs in a task of its own, and survives a reload of the page.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use mirror::problem::Clusters;
use net::task;
use operations::request::TopicRequest;
use operations::stop::{self, drain::DrainProgress};
use operations::wait::WaitOptions;
use parking_lot::Mutex;
use serde::Serialize;
use tokio::runtime::Handle;
use tokio::sync::oneshot;
use utoipa::ToSchema;

use crate::now_ms;
use crate::paragraph::{Paragraph, paragraphs};
use crate::standby::{STOP_TIMEOUT, StandbyOutcome, Takeover};

/// How long a switchover waits for the applications, as `heliograph standby switchover` does.
pub const TIMEOUT: Duration = Duration::from_secs(600);

/// The latest switchover of each mirror.
#[derive(Default)]
pub struct Switchovers(Mutex<BTreeMap<String, Switchover>>);

struct Switchover {
    progress: Arc<Mutex<SwitchoverProgress>>,
    /// Dropping this cancels the wait. A stop that has been requested still finishes.
    keep_waiting: Option<oneshot::Sender<()>>,
}

#[derive(Clone, Serialize, ToSchema)]
pub struct SwitchoverProgress {
    began_ms: i64,
    /// When it gives up, and leaves Kafka in charge.
    deadline_ms: i64,
    /// What the operator must do now.
    headline: String,
    /// What it is waiting for.
    lines: Vec<Paragraph>,
    /// Null until it has ended.
    outcome: Option<StandbyOutcome>,
}

impl Switchovers {
    /// Begins a switchover, unless one is running for this mirror. Returns when it began.
    pub fn begin(&self, takeover: Takeover) -> i64 {
        let mut switchovers = self.0.lock();
        let mirror = takeover.standby.mirror.clone();
        if let Some(running) = switchovers.get(&mirror).filter(|earlier| earlier.is_running()) {
            return running.progress.lock().began_ms;
        }
        let began_ms = now_ms();
        let progress = Arc::new(Mutex::new(SwitchoverProgress {
            began_ms,
            deadline_ms: began_ms + TIMEOUT.as_secs().cast_signed() * 1_000,
            headline: instruction(),
            lines: Vec::new(),
            outcome: None,
        }));
        let (keep_waiting, cancelled) = oneshot::channel();
        let watched = Arc::clone(&progress);
        let on_panic = move |why: &str| watched.lock().outcome = Some(failure(why.to_owned()));
        let running = run(takeover, Arc::clone(&progress), cancelled);
        task::spawn_watched(&Handle::current(), running, on_panic);
        switchovers.insert(mirror, Switchover { progress, keep_waiting: Some(keep_waiting) });
        began_ms
    }

    pub fn progress(&self, mirror: &str) -> Option<SwitchoverProgress> {
        self.0.lock().get(mirror).map(|switchover| switchover.progress.lock().clone())
    }

    /// Cancels a running switchover, whose outcome then says whether that came in time. Forgets
    /// one that has ended. Returns `false` if this process knows of neither.
    pub fn cancel(&self, mirror: &str) -> bool {
        let mut switchovers = self.0.lock();
        let is_known = switchovers.contains_key(mirror);
        match switchovers.get_mut(mirror).filter(|switchover| switchover.is_running()) {
            Some(running) => running.keep_waiting = None,
            None => drop(switchovers.remove(mirror)),
        }
        is_known
    }

    /// Cancels a switchover, and discards its outcome.
    pub fn forget(&self, mirror: &str) {
        self.0.lock().remove(mirror);
    }
}

impl Switchover {
    fn is_running(&self) -> bool {
        self.progress.lock().outcome.is_none()
    }
}

impl SwitchoverProgress {
    fn update(&mut self, drain: DrainProgress) {
        match drain {
            DrainProgress::Began => {}
            DrainProgress::Forwards => {
                let exception = Clusters::MIRROR.fill(standby::wording::switchover::FORWARDING);
                self.headline = format!("{} {exception}", instruction());
            }
            DrainProgress::WaitingFor(active) => {
                self.lines = paragraphs(standby::wording::switchover::waiting_for(
                    &active,
                    Clusters::MIRROR,
                ));
            }
        }
    }
}

/// The instruction to the operator once a switchover has begun.
pub fn instruction() -> String {
    format!("{}.", Clusters::MIRROR.fill(standby::wording::switchover::STOP_APPLICATIONS))
}

async fn run(
    takeover: Takeover,
    progress: Arc<Mutex<SwitchoverProgress>>,
    cancelled: oneshot::Receiver<()>,
) {
    let drain_progress = Arc::clone(&progress);
    let draining = WaitOptions {
        timeout: TIMEOUT,
        on_progress: Box::new(move |drain| drain_progress.lock().update(drain)),
        cancelled: cancelled.map(drop).boxed(),
    };
    let stopping = WaitOptions::silent(STOP_TIMEOUT);
    let request =
        TopicRequest { deletions: takeover.deletions, ..takeover.standby.stop_request() };
    let switching = stop::after_drain(&takeover.admin, &request, None, draining, stopping);
    let outcome = match Box::pin(switching).await {
        Ok(stopped) => takeover.conclude(&stopped),
        Err(error) => failure(format!("{error:#}")),
    };
    progress.lock().outcome = Some(outcome);
}

fn failure(why: String) -> StandbyOutcome {
    StandbyOutcome::failure("The switchover has failed.", vec![why])
}
