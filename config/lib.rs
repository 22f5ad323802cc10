//! Broker, topic, group and mirror settings with Kafka's names, types, defaults and ranges, and
//! their DescribeConfigs entries. Raw text is validated once and becomes plain data; the crate
//! reads no files, clocks or globals.
//!
//! Unknown keys and settings that are not built are refused, except in a node's startup settings
//! and in client files, where the harmless ones are ignored with a warning. All faults in a set of
//! settings are reported together.

pub mod schema;

mod broker;
mod broker_keys;
mod broker_not_built;
mod client_files;
mod describe;
mod dynamic;
mod error;
mod group;
mod host_port;
mod jaas;
mod layers;
mod listener;
mod listener_prefix;
mod log_keys;
mod mirror;
mod mirror_keys;
mod principal_rules;
mod properties;
mod reference;
mod scram;
mod secret;
mod security_keys;
mod security_protocol;
mod source_security;
mod throttled_replicas;
mod timing;
mod topic;
mod topic_keys;

pub use broker::authorizer::{AuthorizerConfig, STANDARD_AUTHORIZER};
pub use broker::chaos::ChaosConfig;
pub use broker::cleaner::CleanerConfig;
pub use broker::console::ConsoleConfig;
pub use broker::consumer_groups::{ConsumerGroupConfig, MigrationPolicy};
pub use broker::fetch::FetchConfig;
pub use broker::groups::GroupConfig;
pub use broker::mirror::MirrorBrokerConfig;
pub use broker::network::NetworkConfig;
pub use broker::quorum::{QuorumDiscovery, Roles, Voter};
pub use broker::quotas::{AddressLimits, QuotaWindows};
pub use broker::sasl::{
    EnabledMechanism, JwksLocation, JwtConfig, LoginCheck, SaslListenerConfig,
};
pub use broker::security::{ClientAuth, LinkConfig, ListenerTls, SecurityConfig};
pub use broker::transactions::TransactionConfig;
pub use broker::{BrokerConfig, ChangeScope, validate_broker_change};
pub use client_files::{ignored_keys_note, is_ignored_client_key};
pub use describe::{Described, Source, Synonym};
pub use dynamic::{DynamicConfig, describe_broker};
pub use error::{Error, Fault};
pub use group::{GroupSettings, check_group_setting, describe_group};
pub use host_port::HostPort;
pub use listener::{ListenerConfig, ListenerKind};
pub use listener_prefix::listener_of_store_key;
pub use mirror::{
    MirrorConfig, check_mirror_change, client_security, deletion_delay_ms, describe_mirror,
    follows_truncation, groups_sync_interval, loggable, mirror_keys, needs_reconnect,
    throttled_by_mirror,
};
pub use principal_rules::PrincipalRules;
pub use properties::{Properties, parse_properties};
pub use reference::settings_reference;
pub use scram::{
    SCRAM_ITERATIONS_MAX, SCRAM_ITERATIONS_MIN, SCRAM_SALT_BYTES, SaltedPassword, ScramCredential,
    ScramMechanism,
};
pub use secret::Secret;
pub use security_protocol::SecurityProtocol;
pub use source_security::{
    Credentials, KeyStore, OAuthConfig, PLAIN_MODULE, SaslConfig, SourceSecurity, Store,
    StoreFormat, TlsConfig, TlsVersion,
};
pub use throttled_replicas::ThrottledReplicas;
pub use timing::{Profile, Timing};
pub use topic::{
    CleanupPolicy, CompressionType, MIRROR_NAME, MessageTimestampType, TopicConfig,
    check_copied_topic_setting, check_topic_setting, check_topic_settings, describe_topic,
    is_never_mirrored, topic_keys,
};
