//! Publishes the image to readers and the deltas to a single subscriber, in a fixed order. No
//! delta is ever dropped.

use std::sync::Arc;

use arc_swap::ArcSwap;
use parking_lot::Mutex;
use tokio::sync::mpsc;

use crate::{MetadataDelta, MetadataImage};

/// One update of the metadata: what changed, and the image that includes it.
#[derive(Clone, Debug)]
pub struct Published {
    /// The image after the change.
    pub image: Arc<MetadataImage>,
    /// The changes since this receiver's last `Published`. The first one covers the whole image.
    pub delta: MetadataDelta,
    /// The Raft index of the image; -1 if no entry has been applied yet.
    pub index: i64,
}

/// The image and its subscriber.
#[derive(Debug)]
pub(crate) struct Publisher {
    image: Arc<ArcSwap<MetadataImage>>,
    subscription: Mutex<Subscription>,
}

#[derive(Debug)]
struct Subscription {
    index: i64,
    /// Unbounded, but fed only by applied entries: while the subscriber lags, it grows no faster
    /// than the Raft log. `None` without a subscriber.
    sender: Option<mpsc::UnboundedSender<Published>>,
}

impl Publisher {
    pub(crate) fn new() -> Publisher {
        Publisher {
            image: Arc::new(ArcSwap::from_pointee(MetadataImage::default())),
            subscription: Mutex::new(Subscription { index: -1, sender: None }),
        }
    }

    /// The current image.
    pub(crate) fn image(&self) -> Arc<MetadataImage> {
        self.image.load_full()
    }

    /// The Raft index of the current image; -1 before the first entry.
    pub(crate) fn index(&self) -> i64 {
        self.subscription.lock().index
    }

    /// The cell readers load the image from.
    pub(crate) fn image_cell(&self) -> Arc<ArcSwap<MetadataImage>> {
        Arc::clone(&self.image)
    }

    /// Replaces the image and notifies the subscriber.
    pub(crate) fn publish(&self, image: Arc<MetadataImage>, delta: MetadataDelta, index: u64) {
        let mut subscription = self.subscription.lock();
        let index = i64::try_from(index).unwrap_or(i64::MAX);
        self.image.store(Arc::clone(&image));
        subscription.index = index;
        if let Some(sender) = &subscription.sender {
            let sent = sender.send(Published { image, delta, index });
            if sent.is_err() {
                subscription.sender = None;
            }
        }
    }

    /// Starts a subscription with the whole current image, and ends the previous one.
    pub(crate) fn subscribe(&self) -> mpsc::UnboundedReceiver<Published> {
        let (sender, receiver) = mpsc::unbounded_channel();
        let mut subscription = self.subscription.lock();
        let image = self.image();
        let delta = MetadataDelta::between(&MetadataImage::default(), &image);
        let first = Published { image, delta, index: subscription.index };
        let sent = sender.send(first);
        assert!(sent.is_ok(), "the receiver is in this function's hands");
        subscription.sender = Some(sender);
        receiver
    }
}
