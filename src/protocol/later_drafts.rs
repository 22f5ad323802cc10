//! Recognizes the commands of KIP-1279's later drafts, so that they can be refused with a reason.
//!
//! Those drafts keep the keys and version 0, but append an int64, and some also an int32. They
//! also drop the topics' ids from most commands, and change the number of lists of patterns. A
//! decoder for revision 205 would either fail, or ignore the new fields.

use crate::api::{ApiKey, Request, Response};
use crate::error_code::ErrorCode;
use crate::messages::{
    DeleteMirrorRequest, PauseMirrorTopicsRequest, ResumeMirrorTopicsRequest,
    StartMirrorTopicsRequest, StopMirrorTopicsRequest,
};
use crate::{Error, Reader};

const MESSAGE: &str = "Heliograph implements revision 205 of KIP-1279, but this request is from a \
                       later draft. Use the tools of revision 205, or `heliograph kafka-mirrors`.";

const TOPIC_ID_BYTES: usize = 16;

/// The size of the appended fields: an int64, or an int64 and an int32.
const APPENDED_BYTES: [usize; 2] = [8, 12];

/// A command that the later drafts change.
struct Command {
    key: ApiKey,
    /// Its layout in revision 205.
    layout: Layout,
    empty_request: fn() -> Request,
}

const COMMANDS: [Command; 5] = [
    Command {
        key: ApiKey::StartMirrorTopics,
        layout: Layout { partition_count_bytes: 4, pattern_lists: 2, ..Layout::WITH_TOPICS },
        empty_request: || StartMirrorTopicsRequest::default().into(),
    },
    Command {
        key: ApiKey::StopMirrorTopics,
        layout: Layout { pattern_lists: 1, ..Layout::WITH_TOPICS },
        empty_request: || StopMirrorTopicsRequest::default().into(),
    },
    Command {
        key: ApiKey::PauseMirrorTopics,
        layout: Layout::WITH_TOPICS,
        empty_request: || PauseMirrorTopicsRequest::default().into(),
    },
    Command {
        key: ApiKey::ResumeMirrorTopics,
        layout: Layout::WITH_TOPICS,
        empty_request: || ResumeMirrorTopicsRequest::default().into(),
    },
    Command {
        key: ApiKey::DeleteMirror,
        layout: Layout { has_topics: false, ..Layout::WITH_TOPICS },
        empty_request: || DeleteMirrorRequest::default().into(),
    },
];

/// The response that refuses a request's body, if that is a command of a later draft.
pub fn refusal(key: ApiKey, body: &Reader) -> Option<Response> {
    let command = COMMANDS.iter().find(|command| command.key == key)?;
    let fits = |layout: Layout| layout.skip(body.clone()).is_ok();
    if fits(command.layout) || !command.layout.later_ones().into_iter().any(fits) {
        return None;
    }
    Some((command.empty_request)().refused_whole(ErrorCode::UnsupportedVersion.code(), MESSAGE))
}

/// The fields that follow the mirror's name in a command.
#[derive(Clone, Copy)]
struct Layout {
    has_topics: bool,
    /// What precedes the name of each topic.
    topic_id_bytes: usize,
    /// What follows the name of each topic.
    partition_count_bytes: usize,
    pattern_lists: usize,
    appended_bytes: usize,
}

impl Layout {
    const WITH_TOPICS: Layout = Layout {
        has_topics: true,
        topic_id_bytes: TOPIC_ID_BYTES,
        partition_count_bytes: 0,
        pattern_lists: 0,
        appended_bytes: 0,
    };

    /// What the later drafts have made of this layout.
    fn later_ones(self) -> Vec<Layout> {
        let mut layouts = vec![Layout { topic_id_bytes: 0, ..self }];
        for appended_bytes in APPENDED_BYTES {
            for topic_id_bytes in [TOPIC_ID_BYTES, 0] {
                for pattern_lists in [self.pattern_lists, 1] {
                    layouts.push(Layout { topic_id_bytes, pattern_lists, appended_bytes, ..self });
                }
            }
        }
        layouts
    }

    /// Fails unless the input is exactly one body with this layout. It copies no field, because
    /// the request has not been granted any memory yet.
    fn skip(self, mut input: Reader) -> Result<(), Error> {
        input.bytes(true)?;
        let topics = if self.has_topics { input.count(true, 0)? } else { None };
        for _ in 0..topics.unwrap_or(0) {
            input.slice(self.topic_id_bytes)?;
            input.bytes(true)?;
            input.slice(self.partition_count_bytes)?;
            input.skip_tagged_fields()?;
        }
        for _ in 0..self.pattern_lists {
            for _ in 0..input.count(true, 0)?.unwrap_or(0) {
                input.bytes(true)?;
            }
        }
        input.slice(self.appended_bytes)?;
        input.skip_tagged_fields()?;
        input.finish()
    }
}
