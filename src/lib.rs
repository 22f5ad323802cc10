//! A Kafka-compatible cluster inside your test, which you can break on purpose.
//!
//! ```
//! use heliograph::{Cluster, Effect, Rule};
//!
//! let cluster = Cluster::builder().nodes(3).topic("orders", 6).start()?;
//! println!("bootstrap.servers={}", cluster.bootstrap()); // for any Kafka client
//!
//! cluster.kill("node/*/partition/orders-0")?;
//! cluster.inject(Rule::new("Produce", Effect::LoseResponse))?;
//! let crashed = cluster.crash("leader:orders-1")?;
//! assert_eq!(crashed.hit.len(), 1);
//! // Check here that your application survives.
//!
//! cluster.undo_all()?; // every partition has its full ISR again
//! # Ok::<(), heliograph::Error>(())
//! ```
//!
//! A [`Cluster`] takes free ports and a temporary directory, so tests can run in parallel.
//! Dropping it ends its nodes and deletes the data. It logs through `tracing`.
//!
//! The crate is not on crates.io, and can write and read only a few records itself: bring your
//! own Kafka client.
//!
//! ```toml
//! [dev-dependencies]
//! heliograph = { path = "../heliograph", default-features = false }
//! ```
//!
//! That compiles only the broker. A test that needs more asks for it with a Cargo feature:
//!
//! | Feature    | What it adds                                                                   |
//! |------------|--------------------------------------------------------------------------------|
//! | `registry` | the schema registry: [`ClusterBuilder::schema_registry`], and a file's schemas |
//! | `console`  | the web console at [`Cluster::http_url`]; it implies `registry`                |
//!
//! The other default features, `cli`, `standby`, `chaos-test` and `mimalloc`, only change the
//! binary.
//!
//! # Rules for requests
//!
//! ```
//! use heliograph::{Cluster, Effect, Rule};
//!
//! let cluster = Cluster::builder().nodes(1).topic("orders", 1).start()?;
//! let name = cluster.inject(Rule {
//!     topic: Some("orders".into()),
//!     count: Some(3),
//!     ..Rule::new("Produce", Effect::Error("NOT_ENOUGH_REPLICAS".into()))
//! })?;
//! assert_eq!(cluster.status().rules[0].hits, 0);
//! cluster.remove_rule(&name)?;
//! # Ok::<(), heliograph::Error>(())
//! ```
//!
//! # In async tests
//!
//! A cluster runs on threads of its own. Its methods block the calling thread, and work the same
//! in `#[test]` and `#[tokio::test]`. On a single-threaded runtime your other tasks are blocked
//! during a call: where they must keep running, use [`Cluster::execute_async`] and
//! [`Cluster::await_rule_async`].
//!
//! ```
//! use heliograph::{Cluster, Command};
//!
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> heliograph::Result<()> {
//! let cluster = Cluster::builder().nodes(1).start()?;
//! cluster.crash(1)?;
//! assert!(tokio::net::TcpStream::connect(cluster.bootstrap()).await.is_err());
//! cluster.execute_async(Command::UndoAll { timeout_ms: None }).await?;
//! assert!(tokio::net::TcpStream::connect(cluster.bootstrap()).await.is_ok());
//! # Ok(())
//! # }
//! ```
//!
//! # Mirroring and failover
//!
//! [`ClusterBuilder::start_pair`] starts a [`MirroredPair`] in one call. These are the steps:
//!
//! ```
//! use heliograph::{Cluster, MirroringState};
//!
//! let primary = Cluster::builder().nodes(1).topic("orders", 2).start()?;
//! let standby = Cluster::builder().nodes(1).start()?;
//! standby.create_mirror("from-primary", primary.bootstrap())?;
//! standby.start_mirror_topics("from-primary", &["orders"])?;
//! standby.await_mirror("from-primary", |partition| partition.lag == Some(0))?;
//!
//! primary.crash("all")?;
//! standby.stop_mirror_topics("from-primary", &["orders"])?;
//! standby.await_mirror("from-primary", |partition| partition.state == MirroringState::Stopped)?;
//! # Ok::<(), heliograph::Error>(())
//! ```

pub use chaos_api::{
    ActorInfo, Command, DiskFault, Effect, Endpoint, Error as ChaosError,
    ErrorKind as ChaosErrorKind, Event, EventFilter, EventKind, Header, NewRecord, NodeInfo,
    NodeRef, NodeState, Page, PartitionEntry, Report, RequestEntry, RequestFilter, Rule, RuleInfo,
    Status, StoredRecord, Story,
};
pub use embedded::admin::command::{MirrorListing, MirrorPartition};
pub use embedded::builder::ClusterBuilder;
pub use embedded::client_files::ClientFiles;
pub use embedded::cluster::Cluster;
pub use embedded::error::{Error, Result};
pub use embedded::mirrors::{AwaitOptions, StartOptions};
pub use embedded::pair::MirroredPair;
pub use mirror::MirroringState;
