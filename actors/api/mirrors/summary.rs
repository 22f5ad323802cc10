//! The top-level error of a command on several topics. The admin client of KIP-1279 reads only
//! that error, and otherwise would report success when every topic was refused.

use protocol::messages::{
    LeaseMirrorDrainResponse, PauseMirrorTopicsResponse, PreviewMirrorStartResponse,
    PreviewMirrorStopResponse, ResumeMirrorTopicsResponse, StartMirrorTopicsResponse,
    StartMirroringResponse, StopMirrorTopicsResponse, StopMirroringResponse,
};

/// A response with a result for each topic.
pub trait Summary {
    /// Repeats the first topic's error at the top level if no topic succeeded.
    #[must_use]
    fn summarized(self) -> Self;
}

macro_rules! summaries {
    ($($response:ty),*) => {
        $(impl Summary for $response {
            fn summarized(mut self) -> Self {
                if let [first, others @ ..] = &self.topics[..]
                    && self.error_code == 0
                    && self.topics.iter().all(|topic| topic.error_code != 0)
                {
                    let reason = first.error_message.as_deref();
                    self.error_code = first.error_code;
                    self.error_message = Some(message(&first.name, reason, others.len()));
                }
                self
            }
        })*
    };
}

summaries!(
    StartMirrorTopicsResponse,
    StopMirrorTopicsResponse,
    PauseMirrorTopicsResponse,
    ResumeMirrorTopicsResponse,
    StartMirroringResponse,
    PreviewMirrorStartResponse,
    StopMirroringResponse,
    PreviewMirrorStopResponse,
    LeaseMirrorDrainResponse
);

fn message(topic: &str, reason: Option<&str>, others: usize) -> String {
    let reason = reason.map(|reason| format!(": {reason}")).unwrap_or_default();
    match others {
        0 => format!("Topic {topic} failed{reason}"),
        _ => format!("All {} topics failed. The first is {topic}{reason}", others + 1),
    }
}
