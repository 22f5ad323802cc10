//! Keeps slow regular expressions out of the controller's queue. A decision that has to compile
//! one, or to match many names, is first tried on another thread, and the controller then decides
//! with the results of that.

use std::time::Duration;

use mirror::patterns::Memo;
use protocol::api::Response;
use raft::{Decision, MetadataImage};
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::time::Instant;

use super::decide::{self, IncomingRequest, Inputs};
use crate::error::Error;
use crate::limits::admission::LongWork;

/// What the matches of a decision may cost in the controller's queue; see [`Memo::run`].
const QUICK_COST_MAX: usize = 16 << 20;

/// How long one request's patterns keep a thread before those of other users get their turn.
const TIME_SLICE: Duration = Duration::from_millis(100);

/// A request, and what is known about its patterns.
#[derive(Debug)]
pub struct PatternWork {
    pub(super) incoming: IncomingRequest,
    memo: Memo,
}

impl PatternWork {
    pub(super) fn new(incoming: IncomingRequest) -> Box<PatternWork> {
        Box::new(PatternWork { incoming, memo: Memo::default() })
    }

    /// `None` if it needs [`PatternWork::prepare`] first.
    pub(super) fn try_decide(
        &mut self,
        image: &MetadataImage,
        inputs: &Inputs,
    ) -> Option<Result<Decision<Response>, Error>> {
        // The course of a simulation must not depend on what the process has compiled before.
        let is_simulated = Handle::current().runtime_flavor() == RuntimeFlavor::CurrentThread;
        let mut total = 0_usize;
        let admit = move |cost| {
            total = total.saturating_add(cost);
            is_simulated || total <= QUICK_COST_MAX
        };
        self.memo.run(admit, || decide::decide(image, &self.incoming, inputs))
    }

    /// Works on the patterns for one time slice, and returns whether that has finished them.
    /// `None` if the node is stopping.
    pub(super) async fn prepare(
        mut self: Box<Self>,
        threads: &LongWork,
        image: MetadataImage,
        inputs: Inputs,
    ) -> Option<(Box<PatternWork>, bool)> {
        let owner = self.incoming.owner();
        let slice = move || {
            let mut started = None;
            let admit = move |_| started.get_or_insert_with(Instant::now).elapsed() < TIME_SLICE;
            let decided = self.memo.run(admit, || decide::decide(&image, &self.incoming, &inputs));
            (self, decided.is_some())
        };
        threads.run(owner, slice).await
    }
}
