//! What a writer does only for a standby: it seeds staging logs, and runs their takeovers.

pub(crate) mod seeds;
pub(crate) mod takeovers;
