//! Publishes every image and its changes to the node, in order. It reacts to none of them itself.

use std::sync::Arc;

use ractor::ActorRef;
use raft::MetadataImage;
use raft::consensus::{Consensus, Published};

use crate::host::Host;
use crate::host::directory::NodeDirectory;
use crate::runtime::tasks::Tasks;
use crate::supervision::supervisor::ActorResult;
use crate::supervision::worker::{Worker, WorkerActor};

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
    pub host: Arc<Host>,
    /// The Raft member.
    pub consensus: Consensus,
    /// The node's directory, which is bound to the cluster of the first image.
    pub directory: NodeDirectory,
}

/// The actor; everything mutable is in [`MetadataPublisherState`].
pub type MetadataPublisher = WorkerActor<MetadataPublisherState>;

/// The state of one incarnation.
#[derive(Debug)]
pub struct MetadataPublisherState {
    host: Arc<Host>,
    directory: NodeDirectory,
    source: ImageSource,
}

impl Worker for MetadataPublisherState {
    type Msg = MetadataPublisherMsg;
    type Args = MetadataPublisherArgs;

    async fn start(
        _: ActorRef<Self::Msg>,
        tasks: Tasks<Self::Msg>,
        args: Self::Args,
    ) -> ActorResult<Self> {
        let mut published = args.consensus.published();
        let publisher = tasks.clone();
        tasks.spawn(async move {
            while let Some(next) = published.recv().await {
                publisher.send(MetadataPublisherMsg::Published(Box::new(next)));
            }
            MetadataPublisherMsg::Ended
        });
        // A subscription begins with the whole image, which does not say what was removed while no
        // publisher ran.
        let source = ImageSource { last: None };
        Ok(MetadataPublisherState { host: args.host, directory: args.directory, source })
    }

    async fn handle(&mut self, message: Self::Msg) -> ActorResult {
        match message {
            MetadataPublisherMsg::Published(published) => {
                let result = self.source.publish(&self.host, &self.directory, *published).await;
                result.map_err(|why| self.host.fail(why).into())
            }
            MetadataPublisherMsg::Ended => Err("the Raft core is gone".into()),
        }
    }
}

/// A sequence of images: Raft's, or an observer's. A controller that joins or leaves the quorum
/// has both for a while.
#[derive(Debug)]
pub struct ImageSource {
    /// The image that the next delta is relative to.
    last: Option<Arc<MetadataImage>>,
}

impl ImageSource {
    /// A source whose first delta is relative to `image`.
    pub fn after(image: Arc<MetadataImage>) -> ImageSource {
        ImageSource { last: Some(image) }
    }

    /// Publishes an image to the node. Every image passes here, whatever the node's roles.
    ///
    /// # Errors
    /// The node must not act on the image, and has to end for the reason given.
    pub async fn publish(
        &mut self,
        host: &Host,
        directory: &NodeDirectory,
        published: Published,
    ) -> Result<(), String> {
        let image = &published.image;
        let level = image.feature_level(raft::HELIOGRAPH_VERSION);
        raft::check_formats(level).map_err(|error| error.to_string())?;
        if let Some(cluster_id) = image.cluster.id() {
            let bound = directory.bind(cluster_id, image.cluster.instance_id).await;
            bound.map_err(|error| error.to_string())?;
        }
        let previous = self.last.replace(Arc::clone(image));
        host.publish_unless_older(previous.as_ref(), published);
        Ok(())
    }
}
