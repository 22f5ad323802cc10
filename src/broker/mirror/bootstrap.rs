//! Where a mirror's bootstrap port leads the clients that connect to it.

/// The direction of a bootstrap port, numbered as in DescribeMirrorDetails.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BootstrapTarget {
    /// Connections are relayed to the source.
    Source = 1,
    /// They are served like those of this cluster's client listener.
    Destination = 2,
    /// They are refused, so that clients wait for the end of a drain.
    Nowhere = 3,
}

impl BootstrapTarget {
    /// Its number on the wire.
    pub fn code(self) -> i8 {
        self as i8
    }

    /// `None` for a mirror without a port.
    pub fn from_code(code: i8) -> Option<Self> {
        [Self::Source, Self::Destination, Self::Nowhere]
            .into_iter()
            .find(|target| target.code() == code)
    }

    /// Its name in JSON and in logs.
    pub fn name(self) -> &'static str {
        match self {
            Self::Source => "source",
            Self::Destination => "destination",
            Self::Nowhere => "nowhere",
        }
    }
}
