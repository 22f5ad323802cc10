//! The steps of a mirror's periodic sync.

/// One kind of data that is kept in sync with the source.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum SyncStep {
    /// Topics that match the mirror's patterns are started, and excluded ones stopped.
    Topics,
    /// Topics get as many partitions as at the source.
    Partitions,
    /// Topic settings are set and unset.
    Settings,
    /// Offsets that the source's groups committed are committed here.
    Groups,
    /// Leader epochs here stay above the source's.
    Epochs,
    /// ACLs are created and deleted, if the mirror is set to copy them.
    Acls,
    /// Quotas are set and removed, if the mirror is set to copy them.
    Quotas,
}

impl SyncStep {
    /// All steps, including the optional ones.
    pub const ALL: [SyncStep; 7] = [
        SyncStep::Topics,
        SyncStep::Partitions,
        SyncStep::Settings,
        SyncStep::Groups,
        SyncStep::Epochs,
        SyncStep::Acls,
        SyncStep::Quotas,
    ];

    /// The steps that every mirror has. ACLs and quotas are copied only on request.
    pub const MANDATORY: [SyncStep; 5] = [
        SyncStep::Topics,
        SyncStep::Partitions,
        SyncStep::Settings,
        SyncStep::Groups,
        SyncStep::Epochs,
    ];

    /// The step with this name. Returns `None` for a step of a newer version.
    #[must_use]
    pub fn from_name(name: &str) -> Option<SyncStep> {
        SyncStep::ALL.into_iter().find(|step| step.name() == name)
    }

    /// The name that identifies it on the wire and in JSON, and therefore never changes.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            SyncStep::Topics => "topics",
            SyncStep::Partitions => "partitions",
            SyncStep::Settings => "settings",
            SyncStep::Groups => "group offsets",
            SyncStep::Epochs => "leader epochs",
            SyncStep::Acls => "ACLs",
            SyncStep::Quotas => "quotas",
        }
    }
}
