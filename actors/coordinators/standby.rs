//! The coordinators' part of a standby that forwards offsets and transactions.

pub(crate) mod forwarding;
pub(super) mod hanging_offsets;
mod metadata;
pub(crate) mod unfinished;

use std::sync::Arc;

use coordinator::EffectToken;
use coordinator::standby::{CallResult, StandbyCall};
use futures_util::future::BoxFuture;
use ractor::Message;

use super::ShardKind;
use super::load_source::LoadSource;
use super::markers::MarkerSender;
use crate::host::Host;
use crate::runtime::tasks::{AbortOnDrop, Tasks};
use forwarding::Forwarder;
pub(crate) use forwarding::SourceCoordinators;

/// Notifies a shard that a call to a mirror's source has ended.
#[derive(Debug)]
pub struct CallEnded {
    /// The shard's generation in which it began.
    pub(super) generation: u64,
    pub(super) token: EffectToken,
    pub(super) result: CallResult,
}

/// A shard's state for a standby.
pub(super) struct ShardStandby {
    forwarder: Forwarder,
    /// A serving group coordinator's search for pending offsets that will never get a marker.
    hanging_offsets: Option<AbortOnDrop>,
}

impl ShardStandby {
    pub(super) fn new(host: Arc<Host>, sources: Arc<dyn SourceCoordinators>) -> ShardStandby {
        ShardStandby { forwarder: Forwarder { host, sources }, hanging_offsets: None }
    }

    /// Starts the work that runs while the shard serves.
    pub(super) fn on_loaded(
        &mut self,
        kind: ShardKind,
        source: &LoadSource,
        markers: &MarkerSender,
        tasks: &Tasks<impl Message>,
    ) {
        if kind == ShardKind::Group {
            let search = hanging_offsets::abort_all(source.clone(), markers.clone());
            let task = tasks.spawn_background(search);
            self.hanging_offsets = Some(AbortOnDrop::new(task));
        }
    }

    /// Ends that work.
    pub(super) fn on_reload(&mut self) {
        self.hanging_offsets = None;
    }

    /// The future that carries out a call of the shard's machine.
    pub(super) fn run(&self, call: StandbyCall) -> BoxFuture<'static, CallResult> {
        self.forwarder.start(call)
    }
}
