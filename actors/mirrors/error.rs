//! Why a mirror's sync, or a check of its source, has failed. Operators read these messages in
//! the mirror's description and in the output of the tools.

use std::fmt::Display;
use std::sync::Arc;

use mirror::SourceError;
use protocol::error_code::ErrorCode;
use protocol::ids::{NodeId, TopicName};

use super::source::CallError;
use super::source::allowance::AllowanceExceeded;

/// How many items a message lists. The rest are only counted.
const ITEMS_MAX: usize = 5;

/// The failure of a whole step, or of one topic or group in it.
#[derive(Debug, Clone, thiserror::Error)]
pub enum Error {
    // Errors of lower layers.
    #[error(transparent)]
    Network(Arc<net::Error>),
    #[error(transparent)]
    Protocol(#[from] protocol::Error),
    #[error(transparent)]
    Source(#[from] SourceError),
    #[error(transparent)]
    LocalCall(#[from] crate::error::Error),
    #[error(transparent)]
    LocalRefusal(#[from] crate::error::Refusal),
    #[error(transparent)]
    Metadata(#[from] raft::Error),
    #[error(transparent)]
    Replay(#[from] raft::ReplayError),
    #[error(transparent)]
    Pattern(#[from] mirror::patterns::Error),
    #[error(transparent)]
    Allowance(#[from] AllowanceExceeded),

    // The source does not respond.
    #[error("the source does not answer")]
    SourceUnreachable,
    #[error("the source did not answer in time")]
    SourceTimedOut,
    #[error("its mirrors were not described in time")]
    MirrorsTimedOut,
    #[error("the source did not describe its groups in time")]
    GroupsTimedOut,

    // The mirror's user lacks a right at the source.
    #[error("the mirror's user needs DESCRIBE on the source cluster")]
    ClusterDenied,
    #[error("the mirror's user needs DESCRIBE_CONFIGS on the source cluster")]
    ClusterSettingsDenied,
    #[error("the mirror's user sees no group at the source: it needs DESCRIBE on groups")]
    GroupsHidden,
    #[error("the mirror's user lacks DESCRIBE on group {group} at the source")]
    GroupDenied { group: String },
    #[error("the mirror's user lacks DESCRIBE_CONFIGS on group {group} at the source")]
    GroupSettingsDenied { group: String },
    #[error("the mirror's user needs DESCRIBE on transactional ids")]
    TransactionsHidden,

    // The source refuses a request, or its response is incomplete.
    #[error("the source has no authorizer")]
    NoSourceAuthorizer,
    #[error("the source does not list its {items}: {code}")]
    ListRefused { items: &'static str, code: ErrorCode },
    #[error("ListGroups at the source: {}", .0.message())]
    GroupsNotListedForSync(ErrorCode),
    #[error("the source did not list its groups: {}", .0.message())]
    GroupsNotListedForCheck(ErrorCode),
    #[error("{0}")]
    TransactionsNotListed(ErrorCode),
    #[error("some of the source's groups have no coordinator")]
    SourceCoordinatorsOffline,
    #[error("the source did not report the offsets of all groups")]
    SourceOffsetsIncomplete,
    #[error("the source did not report the ends of partitions of share groups")]
    ShareLogEndsMissing,
    #[error("the source does not report the rights of the mirror's user")]
    RightsNotReported,
    #[error("{topic}: {error}")]
    TopicSettingsRefused { topic: TopicName, error: SourceError },
    #[error("{topic}: the source did not report its settings")]
    TopicSettingsMissing { topic: TopicName },

    // The source has more than a mirror can copy.
    #[error("'mirror.acl.include' selects too many ACLs")]
    TooManyAcls,
    #[error("the source has too many quotas")]
    TooManyQuotas,
    #[error("group {group} has too many offsets at the source: add it to mirror.groups.exclude")]
    TooManyOffsets { group: String },

    // The controller of this cluster refuses a change.
    #[error("{message}")]
    CommandRefused { message: String },
    #[error("{name}: {message}")]
    ItemRefused { name: String, message: String },
    #[error("the controller refused: error {code}")]
    EpochsRefused { code: i16 },
    #[error("partition {partition}: {}", .code.message())]
    PartitionRefused { partition: i32, code: ErrorCode },

    // A group cannot be read or changed.
    #[error("group {group}: {}", .code.message())]
    GroupRefused { group: String, code: ErrorCode },
    #[error("group {group}: {remedy}, or add the group to mirror.groups.exclude")]
    GroupNotCopyable { group: String, remedy: &'static str },
    #[error("group {group}: {difference}")]
    GroupSettingDiffers { group: String, difference: String },
    #[error("group {group} has no coordinator on this cluster")]
    NoLocalCoordinator { group: String },
    #[error("some groups have no coordinator on this cluster")]
    LocalCoordinatorsOffline,
    #[error("node {node} did not list its groups: {}", .code.message())]
    LocalGroupsNotListed { node: NodeId, code: ErrorCode },
    #[error("this cluster did not report the offsets of all groups")]
    LocalOffsetsIncomplete,

    // This broker cannot do the work.
    #[error("the mirror is restarting")]
    Restarting,
    #[error("the mirror is not running on this node")]
    NotRunning,
    #[error("another broker coordinates the mirror now")]
    NotCoordinator,
    #[error("the offsets were not copied in time")]
    OffsetCopyTimedOut,
    #[error("the ACLs are copied but not enforced: set 'authorizer.class.name'")]
    AclsNotEnforced,

    // Errors that contain others.
    #[error(
        "{error}; new topics such as {topic} cannot be read or written until this works or \
         'mirror.acl.include' is removed"
    )]
    TopicAwaitsAcls { topic: String, error: Box<Error> },
    #[error("{holdup}. {error}")]
    WithHoldup { holdup: String, error: Box<Error> },
    #[error("{}", abbreviate(.0).unwrap_or_default())]
    Several(Vec<Error>),
}

impl From<net::Error> for Error {
    fn from(error: net::Error) -> Error {
        Error::Network(Arc::new(error))
    }
}

impl From<CallError> for Error {
    fn from(error: CallError) -> Error {
        match error {
            CallError::Link(_) => Error::SourceUnreachable,
            CallError::Source(error) => Error::Source(error),
        }
    }
}

/// Lists the first few items, and counts the rest. Returns `None` if there are no items.
pub(crate) fn abbreviate(items: impl IntoIterator<Item = impl Display>) -> Option<String> {
    let mut items = items.into_iter();
    let shown: Vec<String> = items.by_ref().take(ITEMS_MAX).map(|item| item.to_string()).collect();
    if shown.is_empty() {
        return None;
    }
    let list = shown.join("; ");
    match items.count() {
        0 => Some(list),
        more => Some(format!("{list}; and {more} more")),
    }
}
