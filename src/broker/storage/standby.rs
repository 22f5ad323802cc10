//! What a log directory does only for a standby's failback: a *staging log* begins with records of
//! its live log, and later takes that log's place. The steps are in `writer/standby/` and
//! `partition_log/standby/`.

pub(crate) mod hard_links;
