//! A member of a consumer group.

use protocol::messages::ConsumerGroupMemberMetadataValue;
use protocol::messages::consumer_group_member_metadata_value::ClassicMemberMetadata;

use crate::groups::modern;
use crate::groups::modern::member::MemberPartition;

/// The metadata that a member has reported, in its stored form. Its topics are sorted and
/// distinct.
pub(super) type Profile = ConsumerGroupMemberMetadataValue;

pub(super) type ConsumerMember = modern::member::ModernMember<Profile, MemberPartition>;

/// The profile of a member that has reported nothing yet.
pub(super) fn blank_profile() -> Profile {
    Profile {
        instance_id: None,
        rack_id: None,
        subscribed_topic_regex: Some(String::new()),
        server_assignor: None,
        classic_member_metadata: None,
        ..Profile::default()
    }
}

pub(super) fn regex_of(profile: &Profile) -> Option<&str> {
    profile.subscribed_topic_regex.as_deref().filter(|regex| !regex.is_empty())
}

impl ConsumerMember {
    /// Set if the member speaks the classic protocol.
    pub(super) fn classic(&self) -> Option<&ClassicMemberMetadata> {
        self.profile.classic_member_metadata.as_ref()
    }
}
