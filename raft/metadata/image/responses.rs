//! A bounded cache of responses to forwarded requests that changed something. A broker that lost a
//! response retries its request, perhaps on another controller, and must get the original
//! response.

use std::sync::Arc;

use imbl::{OrdMap, Vector};
use uuid::Uuid;

use super::MetadataImage;
use crate::metadata::records::RequestCompleted;

/// Maximum number of responses kept. A broker gives up on a request after `request.timeout.ms`.
const RESPONSES_MAX: usize = 1_000;

/// Maximum bytes of all responses kept; the newest one stays whatever its size.
const RESPONSE_BYTES_MAX: usize = 4 << 20;

/// The latest responses, by request id.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ResponsesImage {
    by_request: OrdMap<Uuid, Arc<RequestCompleted>>,
    /// The same responses, oldest first.
    in_order: Vector<Arc<RequestCompleted>>,
    bytes: usize,
}

impl ResponsesImage {
    /// The encoded response to a request.
    pub fn get(&self, request_id: Uuid) -> Option<&[u8]> {
        self.by_request.get(&request_id).map(|completed| completed.response.as_slice())
    }

    /// Every response kept, oldest first.
    pub(super) fn iter(&self) -> impl Iterator<Item = &Arc<RequestCompleted>> {
        self.in_order.iter()
    }

    fn forget_oldest(&mut self) {
        if let Some(oldest) = self.in_order.pop_front() {
            self.bytes -= oldest.response.len();
            self.by_request.remove(&oldest.request_id);
        }
    }
}

impl MetadataImage {
    pub(super) fn replay_request_completed(&mut self, record: &RequestCompleted) {
        let responses = &mut self.responses;
        let completed = Arc::new(record.clone());
        responses.bytes += record.response.len();
        responses.by_request.insert(record.request_id, Arc::clone(&completed));
        responses.in_order.push_back(completed);
        while responses.in_order.len() > RESPONSES_MAX
            || (responses.bytes > RESPONSE_BYTES_MAX && responses.in_order.len() > 1)
        {
            responses.forget_oldest();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metadata::records::MetadataRecord;

    fn complete(image: &mut MetadataImage, id: u128, bytes: usize) {
        let request_id = Uuid::from_u128(id);
        let record = RequestCompleted { request_id, response: vec![7; bytes] };
        image.replay(&MetadataRecord::RequestCompleted(record)).unwrap();
    }

    fn kept(image: &MetadataImage) -> Vec<u128> {
        image.responses.iter().map(|completed| completed.request_id.as_u128()).collect()
    }

    #[test]
    fn oldest_responses_are_evicted_first() {
        let mut image = MetadataImage::default();
        for id in 0..1_003 {
            complete(&mut image, id, 1);
        }
        assert_eq!(kept(&image), (3..1_003).collect::<Vec<u128>>());
        assert_eq!(image.responses.get(Uuid::from_u128(2)), None);
        assert_eq!(image.responses.get(Uuid::from_u128(3)), Some(&[7][..]));
    }

    #[test]
    fn large_response_evicts_others_and_is_kept() {
        let mut image = MetadataImage::default();
        complete(&mut image, 1, RESPONSE_BYTES_MAX / 2);
        complete(&mut image, 2, RESPONSE_BYTES_MAX / 2);
        assert_eq!(kept(&image), [1, 2]);
        complete(&mut image, 3, 1);
        assert_eq!(kept(&image), [2, 3]);
        complete(&mut image, 4, RESPONSE_BYTES_MAX * 2);
        assert_eq!(kept(&image), [4]);
        complete(&mut image, 5, 1);
        assert_eq!(kept(&image), [5]);
    }
}
