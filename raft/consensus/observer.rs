//! Builds the image on a node that does not vote, from what it fetches from the leader. Stores
//! nothing: after a restart it fetches the image again. The caller sends the requests.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use protocol::ids::{DirectoryId, NodeId};
use protocol::messages::{FetchMetadataRequest, FetchMetadataResponse};

use super::feed::{EntryPosition, UNKNOWN_TERM, VERSION, signed};
use super::options::{SNAPSHOT_BYTES_MAX, Threading};
use super::published::Published;
use super::snapshot::off_thread;
use crate::envelope::{self, EnvelopeKind};
use crate::{MetadataDelta, MetadataImage, MetadataRecord};

/// Follows the committed metadata from outside the quorum.
#[derive(Debug)]
pub struct Observer {
    last: EntryPosition,
    /// The image that the caller has.
    published: Arc<MetadataImage>,
    /// A snapshot may be old, so it is published together with the entries after it.
    unpublished: Option<MetadataImage>,
    /// The index of the snapshot being received, and its chunks so far.
    snapshot_index: i64,
    chunks: Vec<u8>,
    threading: Threading,
}

impl Observer {
    /// Continues from `image`, which has the entries up to `index` or is empty.
    #[must_use]
    pub fn new(image: Arc<MetadataImage>, index: u64, threading: Threading) -> Observer {
        let last = match image.cluster.id() {
            Some(_) => EntryPosition { term: UNKNOWN_TERM, index: signed(index) },
            None => EntryPosition::START,
        };
        let unpublished = None;
        let chunks = Vec::new();
        Observer { last, published: image, unpublished, snapshot_index: -1, chunks, threading }
    }

    /// The next request. The leader holds it for up to `wait` if there is nothing new.
    #[must_use]
    pub fn request(
        &self,
        node_id: NodeId,
        directory_id: DirectoryId,
        wait: Duration,
    ) -> FetchMetadataRequest {
        let wait_ms = i32::try_from(wait.as_millis()).unwrap_or(i32::MAX);
        FetchMetadataRequest {
            node_id: node_id.0,
            directory_id: directory_id.0,
            instance_id: self.unpublished.as_ref().unwrap_or(&self.published).cluster.instance_id,
            last_term: self.last.term,
            last_index: self.last.index,
            snapshot_index: self.snapshot_index,
            snapshot_offset: signed(self.chunks.len()),
            max_wait_ms: if self.unpublished.is_some() { 0 } else { wait_ms },
        }
    }

    /// Applies a successful response to the last request. Returns the new image, if there is one.
    ///
    /// # Errors
    /// The records cannot be decoded, or do not fit the image. The observer is unusable then.
    pub async fn apply(
        &mut self,
        response: FetchMetadataResponse,
    ) -> io::Result<Option<Published>> {
        let last = EntryPosition { term: response.last_term, index: response.last_index };
        if response.snapshot_size > 0 {
            if let Some(bytes) = self.add_chunk(&response)? {
                let (image, _delta) = self.replay(MetadataImage::default(), bytes).await?;
                self.unpublished = Some(image);
                self.last = last;
            }
            return Ok(None);
        }
        let (image, delta) = match self.unpublished.take() {
            None if last == self.last => return Ok(None),
            None => self.replay((*self.published).clone(), response.payload).await?,
            Some(snapshot) => {
                let (image, _delta) = self.replay(snapshot, response.payload).await?;
                let delta = MetadataDelta::of_snapshot(&self.published, &image);
                (image, delta)
            }
        };
        self.published = Arc::new(image);
        self.last = last;
        Ok(Some(Published { image: Arc::clone(&self.published), delta, index: last.index }))
    }

    /// Returns the snapshot once it is complete. Its checksum reveals a misplaced chunk.
    fn add_chunk(&mut self, chunk: &FetchMetadataResponse) -> io::Result<Option<Bytes>> {
        let size = chunk.snapshot_size;
        if size > signed(SNAPSHOT_BYTES_MAX) {
            let why = format!("the snapshot has {size} bytes, the limit is {SNAPSHOT_BYTES_MAX}");
            return Err(io::Error::other(why));
        }
        if chunk.snapshot_offset == 0 {
            self.chunks.clear();
            self.snapshot_index = chunk.last_index;
        }
        self.chunks.extend_from_slice(&chunk.payload);
        Ok((signed(self.chunks.len()) >= size).then(|| std::mem::take(&mut self.chunks).into()))
    }

    async fn replay(
        &self,
        mut image: MetadataImage,
        bytes: Bytes,
    ) -> io::Result<(MetadataImage, MetadataDelta)> {
        off_thread(self.threading, move || {
            let records: Vec<MetadataRecord> =
                envelope::decode(EnvelopeKind::Records, VERSION, &bytes, SNAPSHOT_BYTES_MAX)
                    .map_err(io::Error::other)?;
            let delta = image.replay_batch(&records).map_err(io::Error::other)?;
            Ok((image, delta))
        })
        .await?
    }
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::super::feed::{Feed, FetchError};
    use super::super::test_cluster::record;
    use super::*;

    struct Leader {
        feed: Feed,
        image: MetadataImage,
        term: i64,
        index: i64,
    }

    impl Leader {
        fn new(instance: u128) -> Leader {
            let feed = Feed::new(Threading::InPlace);
            let image = MetadataImage::default();
            let mut leader = Leader { feed, image, term: 1, index: -1 };
            leader.commit(crate::bootstrap_records("same", Uuid::from_u128(instance)));
            leader
        }

        fn commit(&mut self, records: Vec<MetadataRecord>) {
            self.image.replay_batch(&records).unwrap();
            self.index += 1;
            let position = EntryPosition { term: self.term, index: self.index };
            self.feed.append(position, Arc::new(records), Arc::new(self.image.clone()));
        }

        async fn serve(&self, observer: &mut Observer) -> Result<Option<Published>, FetchError> {
            let request = observer.request(NodeId(4), DirectoryId(Uuid::nil()), Duration::ZERO);
            Ok(observer.apply(self.feed.fetch(&request).await?).await.unwrap())
        }
    }

    async fn caught_up(leader: &Leader) -> Observer {
        let mut observer = Observer::new(Arc::default(), 0, Threading::InPlace);
        assert_eq!(*leader.serve(&mut observer).await.unwrap().unwrap().image, leader.image);
        assert!(leader.serve(&mut observer).await.unwrap().is_none());
        observer
    }

    #[tokio::test]
    async fn lagging_observer_gets_a_snapshot_in_chunks_while_entries_are_committed() {
        let mut leader = Leader::new(1);
        let mut observer = caught_up(&leader).await;
        (0..1_100).for_each(|number| leader.commit(vec![record(&format!("{number:0600}"), 1)]));
        for chunk in 1..=3 {
            assert!(leader.serve(&mut observer).await.unwrap().is_none());
            leader.commit(vec![record("meanwhile", chunk)]);
        }
        let published = leader.serve(&mut observer).await.unwrap().unwrap();
        assert_eq!((&*published.image, published.index), (&leader.image, leader.index));
        assert!(published.delta.cluster && published.delta.from_snapshot);
    }

    #[tokio::test]
    async fn image_never_goes_back_to_that_of_a_deposed_leader() {
        let deposed = Leader::new(1);
        let mut leader = Leader::new(1);
        leader.term = 2;
        leader.commit(vec![record("later", 1)]);
        let restarted = Observer::new(Arc::new(leader.image.clone()), 1, Threading::InPlace);
        for mut observer in [caught_up(&leader).await, restarted] {
            assert_eq!(deposed.serve(&mut observer).await.unwrap_err(), FetchError::NotLeader);
        }
    }

    #[tokio::test]
    async fn quorum_restored_from_a_backup_refuses_the_observer() {
        let mut restored = Leader::new(1);
        let mut leader = Leader::new(1);
        (1..=3).for_each(|level| leader.commit(vec![record("lost", level)]));
        let mut observer = caught_up(&leader).await;
        restored.term = 2;
        for level in 1..=5 {
            restored.commit(vec![record("other", level)]);
            assert_eq!(restored.serve(&mut observer).await.unwrap_err(), FetchError::OtherCluster);
        }
    }

    #[tokio::test]
    async fn new_quorum_with_the_same_cluster_id_refuses_the_observer() {
        let mut observer = caught_up(&Leader::new(1)).await;
        let refused = Leader::new(2).serve(&mut observer).await.unwrap_err();
        assert_eq!(refused, FetchError::OtherCluster);
    }
}
