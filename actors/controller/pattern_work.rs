//! Keeps slow regular expressions out of the controller's queue. If a decision has to compile a
//! pattern or to match many names, another thread does that first and memoizes the results. The
//! controller then makes the decision from the memo.

use std::time::Duration;

use mirror::patterns::Memo;
use protocol::api::Response;
use raft::{Decision, MetadataImage};
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::time::Instant;

use super::decide::{self, IncomingRequest, Inputs};
use crate::error::Error;
use crate::limits::admission::LongWork;

/// The most that one decision may spend on matching in the controller's queue, in the units of
/// [`Memo::run`].
const QUICK_COST_MAX: usize = 16 << 20;

/// How long one request may occupy a thread before the requests of other users get their turn.
const TIME_SLICE: Duration = Duration::from_millis(100);

/// A request, with the results of the pattern matches that have been computed for it so far.
#[derive(Debug)]
pub struct PatternWork {
    pub(super) incoming: IncomingRequest,
    memo: Memo,
    /// Whether the last time slice has computed all results.
    pub(super) is_prepared: bool,
}

impl PatternWork {
    pub(super) fn new(incoming: IncomingRequest) -> Box<PatternWork> {
        Box::new(PatternWork { incoming, memo: Memo::default(), is_prepared: false })
    }

    /// Decides the request. Returns `None` if that would take too long without a call of
    /// [`PatternWork::prepare`].
    pub(super) fn try_decide(
        &mut self,
        image: &MetadataImage,
        inputs: &Inputs,
    ) -> Option<Result<Decision<Response>, Error>> {
        self.is_prepared = false;
        // A simulation has no cost limit, because its behaviour must not depend on which patterns
        // the process has compiled before.
        let is_simulated = Handle::current().runtime_flavor() == RuntimeFlavor::CurrentThread;
        let mut total_cost = 0_usize;
        let admit = move |cost| {
            total_cost = total_cost.saturating_add(cost);
            is_simulated || total_cost <= QUICK_COST_MAX
        };
        self.memo.run(admit, || decide::decide(image, &self.incoming, inputs))
    }

    /// Works on the patterns for one time slice. Returns `None` if the node is stopping.
    pub(super) async fn prepare(
        mut self: Box<Self>,
        threads: &LongWork,
        image: MetadataImage,
        inputs: Inputs,
    ) -> Option<Box<PatternWork>> {
        let owner = self.incoming.owner();
        let work_for_one_slice = move || {
            let mut started = None;
            let admit = move |_| started.get_or_insert_with(Instant::now).elapsed() < TIME_SLICE;
            let decided = self.memo.run(admit, || decide::decide(&image, &self.incoming, &inputs));
            self.is_prepared = decided.is_some();
            self
        };
        threads.run(owner, work_for_one_slice).await
    }
}
