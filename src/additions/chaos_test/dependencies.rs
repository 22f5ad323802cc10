//! The databases and services that the application calls, and the means to break them.

mod bodies;
pub mod gate;
pub mod http;
mod tcp;
#[cfg(test)]
mod tests;

use std::cell::{Cell, RefCell};
use std::net::{Ipv4Addr, SocketAddr};
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use net::task;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Semaphore, mpsc};
use tokio::time::{sleep, timeout};

use crate::history::event::{Event, FaultKind};
use crate::history::now_ms;
use crate::ids::Ids;
use crate::plan::{DependencyKind, PlannedDependency, TestPlan};
use crate::process::{ChildProcess, Cleanup, Finished};
use crate::recorder::Recorder;
use gate::{Fate, Gate, Notice};

/// How many connections a relay or a stub serves at once. More end the test.
const CONNECTIONS_MAX: usize = 1024;

/// How many notices can wait for the history before the calls have to wait too.
const NOTICES_MAX: usize = 4096;

/// After a failed accept, usually for lack of file descriptors.
pub const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// One dependency of the plan.
pub struct Dependency {
    pub planned: PlannedDependency,
    /// Where the application finds its relay or stub. `--break` has none.
    pub address: Option<SocketAddr>,
    pub gate: Arc<Gate>,
    notices: RefCell<mpsc::Receiver<(f64, Notice)>>,
    /// The command of `--mend`, while it is due.
    mending: RefCell<Option<Cleanup>>,
    down_since_ms: Cell<Option<f64>>,
}

impl Dependency {
    /// Starts the relays and the stubs, which live as long as the runtime.
    pub async fn start_all(plan: &TestPlan, ids: &Ids) -> Result<Vec<Dependency>> {
        let mut all = Vec::new();
        for planned in &plan.dependencies {
            let started = Dependency::start(planned.clone(), ids.clone()).await;
            all.push(started.with_context(|| format!("the dependency {}", planned.name))?);
        }
        Ok(all)
    }

    async fn start(planned: PlannedDependency, ids: Ids) -> Result<Dependency> {
        let (sender, notices) = mpsc::channel(NOTICES_MAX);
        let gate = Arc::new(Gate::new(ids, sender));
        let mut address = None;
        if planned.kind.sees_calls() {
            let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
            address = Some(listener.local_addr()?);
            task::spawn(accept(listener, Arc::clone(&gate), planned.kind.clone()));
        }
        let notices = RefCell::new(notices);
        Ok(Dependency {
            planned,
            address,
            gate,
            notices,
            mending: RefCell::default(),
            down_since_ms: Cell::default(),
        })
    }

    /// Fails unless the real service accepts connections.
    pub async fn check(&self) -> Result<()> {
        let Some(address) = self.planned.kind.address() else { return Ok(()) };
        connect(address).await.map(drop).with_context(|| {
            format!(
                "{address} cannot be reached: start it, or fix --dependency {}",
                self.planned.name
            )
        })
    }

    /// Whether the application's work has not reached its relay or stub.
    pub fn is_uncalled(&self) -> bool {
        self.planned.kind.sees_calls() && self.gate.kinds().is_empty()
    }

    /// Whether the application's work has reached a real service through it, which may store the
    /// results. A stub has nothing behind it.
    pub fn has_relayed(&self) -> bool {
        self.planned.kind.address().is_some() && !self.is_uncalled()
    }

    /// Closes its connections and refuses new ones, or runs `--break` in the user's `shell`.
    pub async fn take_down(
        &self,
        recorder: &Recorder,
        shell: impl Fn(&str) -> Command,
    ) -> Result<()> {
        self.down_since_ms.set(Some(now_ms()));
        let DependencyKind::Commands { breaking, mending } = &self.planned.kind else {
            note_fault(recorder, format!("{} went down.", self.planned.name));
            self.gate.go_down();
            return Ok(());
        };
        note_fault(recorder, "The test ran --break.".to_owned());
        // A command that fails, or is interrupted, may have done half of its work.
        self.mending.replace(Some(Cleanup::prepare(&shell(mending))?));
        let finished = ChildProcess::run_and_leave(&mut shell(breaking)).await;
        finished.and_then(Finished::check).map(drop).context("--break failed")
    }

    /// Whether an outage is in effect.
    pub fn is_down(&self) -> bool {
        self.down_since_ms.get().is_some()
    }

    /// Lets nothing pass, but closes no connection.
    pub fn hang(&self) {
        self.down_since_ms.set(Some(now_ms()));
        self.gate.hold_all();
    }

    /// Fails every call for a record, but accepts connections.
    pub fn reject_work(&self, recorder: &Recorder) {
        self.down_since_ms.set(Some(now_ms()));
        let name = &self.planned.name;
        note_fault(recorder, format!("{name} began to fail every call, but took connections."));
        let is_http = self.planned.kind.is_http();
        self.gate.reject_work(if is_http { Fate::Status(503) } else { Fate::Reset });
    }

    /// Ends all its faults, and lets the calls go on that are held.
    pub async fn restore(&self, recorder: &Recorder) -> Result<()> {
        self.gate.reopen(Fate::Pass);
        let Some(began_ms) = self.down_since_ms.take() else { return Ok(()) };
        let mut sentence = format!("{} was back.", self.planned.name);
        if let Some(mending) = self.mending.take() {
            mending.run().await.context("--mend failed")?;
            "The test ran --mend.".clone_into(&mut sentence);
        }
        note_fault(recorder, sentence);
        recorder
            .record(Event::OutageEnded { dependency: Some(self.planned.name.clone()), began_ms });
        Ok(())
    }

    /// Takes what its relay or stub has seen since the last call, each with its time.
    pub fn take_notices(&self) -> Vec<(f64, Notice)> {
        let mut notices = self.notices.borrow_mut();
        std::iter::from_fn(|| notices.try_recv().ok()).take(NOTICES_MAX).collect()
    }
}

fn note_fault(recorder: &Recorder, sentence: String) {
    recorder.record(Event::Fault { kind: FaultKind::Dependency, sentence });
}

pub async fn connect(address: &str) -> std::io::Result<TcpStream> {
    let stream = timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await??;
    stream.set_nodelay(true)?;
    Ok(stream)
}

async fn accept(listener: TcpListener, gate: Arc<Gate>, kind: DependencyKind) {
    let permits = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    loop {
        if permits.available_permits() == 0 {
            gate.notify(Notice::Overload(
                "found 1,024 connections open, which is the test's limit",
            ))
            .await;
        }
        let permit = Arc::clone(&permits).acquire_owned().await;
        let Ok((mut stream, _)) = listener.accept().await else {
            sleep(ACCEPT_PAUSE).await;
            continue;
        };
        let gate = Arc::clone(&gate);
        let kind = kind.clone();
        task::spawn(async move {
            stream.set_nodelay(true).ok();
            let served = async {
                if let DependencyKind::Tcp(address) = &kind {
                    return tcp::relay(&mut stream, address, &gate).await;
                }
                http::serve(&mut stream, kind.address(), &gate).await
            };
            if gate.while_up(Box::pin(served)).await.is_err() {
                // The client gets a reset, and not what could pass for the end of a response.
                stream.set_zero_linger().ok();
            }
            drop(permit);
        });
    }
}
