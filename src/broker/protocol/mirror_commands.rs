//! Converts between the messages that describe the same start or stop of mirror topics: that of
//! KIP-1279, ours with its options, and the preview.

use crate::messages::preview_mirror_start_response::StartPreview;
use crate::messages::start_mirror_topics_response::MirrorTopicResult;
use crate::messages::{
    LeaseMirrorDrainRequest, PreviewMirrorStartRequest, PreviewMirrorStopRequest,
    StartMirrorTopicsRequest, StartMirroringRequest, StopMirrorTopicsRequest,
    StopMirroringRequest,
};

impl From<StartMirrorTopicsRequest> for StartMirroringRequest {
    fn from(request: StartMirrorTopicsRequest) -> Self {
        let StartMirrorTopicsRequest { mirror_name, topics, include_patterns, exclude_patterns } =
            request;
        Self { mirror_name, topics, include_patterns, exclude_patterns, ..Self::default() }
    }
}

impl StartMirroringRequest {
    /// The request of KIP-1279 that means the same; `None` if any of our options is set.
    pub fn to_standard(&self) -> Option<StartMirrorTopicsRequest> {
        let standard = StartMirrorTopicsRequest {
            mirror_name: self.mirror_name.clone(),
            topics: self.topics.clone(),
            include_patterns: self.include_patterns.clone(),
            exclude_patterns: self.exclude_patterns.clone(),
        };
        (Self::from(standard.clone()) == *self).then_some(standard)
    }

    /// The request that previews this start.
    pub fn into_preview(self) -> PreviewMirrorStartRequest {
        PreviewMirrorStartRequest {
            mirror_name: self.mirror_name,
            topics: self.topics,
            include_patterns: self.include_patterns,
            exclude_patterns: self.exclude_patterns,
            redirect_clients: self.redirect_clients,
            start_position: self.start_position,
            estimate_sizes: false,
            copy_starts: self.copy_starts,
        }
    }
}

impl PreviewMirrorStartRequest {
    /// The start that it previews.
    pub fn to_start(&self) -> StartMirroringRequest {
        StartMirroringRequest {
            mirror_name: self.mirror_name.clone(),
            topics: self.topics.clone(),
            include_patterns: self.include_patterns.clone(),
            exclude_patterns: self.exclude_patterns.clone(),
            redirect_clients: self.redirect_clients,
            start_position: self.start_position.clone(),
            keep_local_records: false,
            discard_local_records: false,
            copy_starts: self.copy_starts.clone(),
            running_topics: Vec::new(),
            deleted_topics: Vec::new(),
        }
    }
}

impl From<MirrorTopicResult> for StartPreview {
    fn from(result: MirrorTopicResult) -> Self {
        let MirrorTopicResult { name, error_code, error_message, notes } = result;
        Self { name, error_code, error_message, notes, ..Self::default() }
    }
}

impl From<StartPreview> for MirrorTopicResult {
    fn from(preview: StartPreview) -> Self {
        let StartPreview { name, error_code, error_message, notes, .. } = preview;
        Self { name, error_code, error_message, notes }
    }
}

impl From<StopMirrorTopicsRequest> for StopMirroringRequest {
    fn from(request: StopMirrorTopicsRequest) -> Self {
        let StopMirrorTopicsRequest { mirror_name, topics, patterns } = request;
        Self { mirror_name, topics, patterns, ..Self::default() }
    }
}

impl StopMirroringRequest {
    /// The request of KIP-1279 that means the same; `None` if any of our options is set.
    pub fn to_standard(&self) -> Option<StopMirrorTopicsRequest> {
        let standard = StopMirrorTopicsRequest {
            mirror_name: self.mirror_name.clone(),
            topics: self.topics.clone(),
            patterns: self.patterns.clone(),
        };
        (Self::from(standard.clone()) == *self).then_some(standard)
    }

    /// The request that previews this stop.
    pub fn into_preview(self) -> PreviewMirrorStopRequest {
        let Self { mirror_name, topics, patterns, redirect_clients, .. } = self;
        PreviewMirrorStopRequest { mirror_name, topics, patterns, redirect_clients }
    }
}

impl PreviewMirrorStopRequest {
    /// The stop that it previews.
    pub fn to_stop(&self) -> StopMirroringRequest {
        let Self { mirror_name, topics, patterns, redirect_clients } = self.clone();
        StopMirroringRequest { mirror_name, topics, patterns, redirect_clients, is_drained: false }
    }
}

impl LeaseMirrorDrainRequest {
    /// The stop that follows the drain.
    pub fn to_stop(&self) -> StopMirroringRequest {
        let Self { mirror_name, topics, patterns, closes_port, .. } = self.clone();
        StopMirroringRequest {
            mirror_name,
            topics,
            patterns,
            redirect_clients: closes_port,
            is_drained: true,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_command_without_our_options_has_a_standard_form() {
        let start = StartMirroringRequest::default;
        assert!(start().to_standard().is_some());
        for request in [
            StartMirroringRequest { keep_local_records: true, ..start() },
            StartMirroringRequest { redirect_clients: true, ..start() },
            StartMirroringRequest { start_position: Some("latest".to_owned()), ..start() },
        ] {
            assert_eq!(request.to_standard(), None);
        }
        let stop = StopMirroringRequest::default;
        assert!(stop().to_standard().is_some());
        assert_eq!(StopMirroringRequest { redirect_clients: true, ..stop() }.to_standard(), None);
        assert_eq!(StopMirroringRequest { is_drained: true, ..stop() }.to_standard(), None);
    }
}
