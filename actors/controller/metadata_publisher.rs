//! Publishes every image and its changes to the node, in order. It reacts to none of them itself.

use std::sync::Arc;

use ractor::{Actor, ActorProcessingErr, ActorRef};
use raft::MetadataDelta;
use raft::consensus::{Consensus, Published};

use crate::folder::Folder;
use crate::host::Host;
use crate::runtimes::AbortOnDrop;

/// Messages to the publisher.
#[derive(Debug)]
pub enum MetadataPublisherMsg {
    /// Raft applied records.
    Published(Box<Published>),
    /// The Raft core is gone and publishes nothing more.
    Ended,
}

/// The publisher's start arguments.
#[derive(Debug, Clone)]
pub struct MetadataPublisherArgs {
    /// The node.
    pub host: Arc<Host>,
    /// The Raft member.
    pub consensus: Consensus,
    /// The node's directory, which is bound to the cluster of the first image.
    pub folder: Folder,
}

/// The actor; everything mutable is in [`MetadataPublisherState`].
#[derive(Debug)]
pub struct MetadataPublisher;

/// The state of one incarnation.
#[derive(Debug)]
pub struct MetadataPublisherState {
    host: Arc<Host>,
    folder: Folder,
    _receiver: AbortOnDrop,
}

impl Actor for MetadataPublisher {
    type Msg = MetadataPublisherMsg;
    type State = MetadataPublisherState;
    type Arguments = MetadataPublisherArgs;

    async fn pre_start(
        &self,
        myself: ActorRef<Self::Msg>,
        args: Self::Arguments,
    ) -> Result<Self::State, ActorProcessingErr> {
        let mut published = args.consensus.published();
        // A subscription begins with the whole image, which does not say what was removed while no
        // publisher ran. So compare it with the node's image, like a snapshot.
        let mut known = Some(args.host.image());
        let receive = async move {
            while let Some(mut next) = published.recv().await {
                if let Some(known) = known.take() {
                    let missed = MetadataDelta::between(&known, &next.image);
                    next.delta = MetadataDelta { from_snapshot: true, ..missed };
                }
                if myself.cast(MetadataPublisherMsg::Published(Box::new(next))).is_err() {
                    return;
                }
            }
            if myself.cast(MetadataPublisherMsg::Ended).is_err() {
                tracing::trace!("the publisher is gone");
            }
        };
        let receiver = AbortOnDrop::new(tokio::spawn(receive));
        Ok(MetadataPublisherState { host: args.host, folder: args.folder, _receiver: receiver })
    }

    async fn handle(
        &self,
        _myself: ActorRef<Self::Msg>,
        message: Self::Msg,
        state: &mut Self::State,
    ) -> Result<(), ActorProcessingErr> {
        match message {
            MetadataPublisherMsg::Published(published) => {
                let result = publish(&state.host, &state.folder, *published).await;
                result.map_err(|why| state.host.fail(why).into())
            }
            MetadataPublisherMsg::Ended => Err("the Raft core is gone".into()),
        }
    }
}

/// Publishes an image to the node. Every image passes here, whatever the node's roles.
///
/// # Errors
/// The node must not act on the image, and has to end for the reason given.
pub async fn publish(host: &Host, folder: &Folder, published: Published) -> Result<(), String> {
    let Published { image, delta, index } = published;
    let level = image.feature_level(raft::HELIOGRAPH_VERSION);
    raft::check_formats(level).map_err(|error| error.to_string())?;
    if let Some(cluster_id) = image.cluster.id() {
        let bound = folder.bind(cluster_id, image.cluster.instance_id).await;
        bound.map_err(|error| error.to_string())?;
    }
    host.publish(image, &Arc::new(delta), u64::try_from(index).unwrap_or(0));
    Ok(())
}
