//! Broker, topic, group and mirror settings with Kafka's names, types, defaults and ranges, and
//! their DescribeConfigs entries. Raw text is validated once and becomes plain data; the crate
//! reads no files, clocks or globals.
//!
//! Unknown keys and settings that are not built are refused, except in a node's startup settings
//! and in client files, where the harmless ones are ignored with a warning. All faults in a set of
//! settings are reported together.
//!
//! `broker/` has one file for each area of a node's settings: its keys, and the struct that they
//! are read into. `topic`, `group` and `mirror` hold the settings of those resources, and
//! [`standby`] those of a mirror that only a standby needs.

pub mod schema;
pub mod standby;

mod broker;
mod client_metrics;
mod describe;
mod error;
mod group;
mod mirror;
#[cfg(test)]
mod reference;
mod resolved;
mod security;
mod syntax;
mod topic;

pub use broker::authorizer::{AuthorizerConfig, PLACEHOLDER_PRINCIPAL, STANDARD_AUTHORIZER};
pub use broker::bounded::GroupTimingSettings;
pub use broker::chaos::ChaosConfig;
pub use broker::cleaner::CleanerConfig;
pub use broker::console::ConsoleConfig;
pub use broker::console::KEYS as CONSOLE_KEYS;
pub use broker::consumer_groups::{ConsumerGroupConfig, MigrationPolicy};
pub use broker::dynamic::{DynamicConfig, describe_broker};
pub use broker::fetch::{FetchConfig, MirrorFetchConfig};
pub use broker::groups::GroupConfig;
pub use broker::listener_prefix::listener_of_store_key;
pub use broker::listeners::{ListenerConfig, ListenerKind};
pub use broker::mirror::{ALLOW_OPEN_LISTENERS, MirrorBrokerConfig};
pub use broker::network::NetworkConfig;
pub use broker::not_built::BROKER_NOT_BUILT;
pub use broker::open_listeners::{needs_login, open_listeners};
pub use broker::quorum::{QuorumDiscovery, Roles, Voter};
pub use broker::quotas::{AddressLimits, QuotaWindows};
pub use broker::sasl::{
    EnabledMechanism, JwksLocation, JwtConfig, LoginCheck, SaslListenerConfig, missing_node_logins,
};
pub use broker::security::{ClientAuth, LinkConfig, ListenerTls, SecurityConfig};
pub use broker::share_groups::{ShareGroupConfig, ShareSettings};
pub use broker::streams_groups::{StreamsGroupConfig, StreamsGroupSettings};
pub use broker::timing::{Profile, Timing};
pub use broker::transactions::TransactionConfig;
pub use broker::{BrokerConfig, ChangeScope, takes_number, validate_broker_change};
pub use client_metrics::{
    CLIENT_METRICS_KEYS, check_client_metrics_setting, describe_client_metrics,
};
pub use describe::{SettingDescription, SettingSource, Synonym};
pub use error::{ConfigFault, Error};
pub use group::{check_group_setting, describe_group};
pub use mirror::client_files::{
    check_swallowed_security, ignored_keys_note, is_ignored_client_key, keep_security_settings,
};
pub use mirror::keys::{
    AFTER_RECORDS, BOOTSTRAP_PORT, CHECK_EXCLUDE, OFFSET_TOPICS, QUOTAS_INCLUDE,
    is_connection_setting, is_kip_setting, mirror_key_name,
};
pub use mirror::start_position::{StartPosition, StartPositionError};
pub use mirror::{
    MirrorConfig, bootstrap_port, check_mirror_setting, client_security, defers_pid_reset,
    deletion_delay_ms, describe_mirror, excluded_topic_settings, follows_truncation,
    groups_sync_interval, has_local_retention, keeps_tombstones, loggable, mirror_keys,
    offset_topics, source_protocol, source_servers, throttled_by_mirror,
};
pub use security::aws::{AwsAccessKey, AwsConfig, AwsMechanism, AwsRole, is_aws_region};
pub use security::connection::{
    Credentials, IssuedToken, KeyStore, OAuthConfig, SaslConfig, SourceSecurity, StoreFormat,
    TlsConfig, TlsStore, TlsVersion,
};
pub use security::jaas::file::{JaasFile, MissingLogin, PLAIN_MODULE};
pub use security::jaas::restate_login;
pub use security::placeholders::{
    DIRECTORY_PROVIDER, FILE_PROVIDER, WithPlaceholders, has_file_placeholder,
    replace_placeholders, uses_secrets_of_broker,
};
pub use security::principal_rules::PrincipalRules;
pub use security::protocol::SecurityProtocol;
pub use security::redaction::{names_secret, shown_name, shown_value};
pub use security::scram::{
    SCRAM_ITERATIONS_MAX, SCRAM_ITERATIONS_MIN, SCRAM_SALT_BYTES, SaltedPassword, ScramCredential,
    ScramMechanism,
};
pub use security::secret::Secret;
pub use security::unsigned_token::UnsignedToken;
pub use syntax::host_port::HostPort;
pub use syntax::java_regex;
pub use syntax::properties::{
    Properties, decode_properties, decode_provided_value, decode_settings, format_properties,
    parse_properties,
};
pub use syntax::text::{
    NotText, Text, decode_commented, decode_secret, decode_text, numbered_lines,
};
pub use syntax::throttled_replicas::ThrottledReplicas;
pub use topic::{
    CleanupPolicy, CompressionType, DECISIVE_TOPIC_KEYS, MIRROR_NAME, MessageTimestampType,
    TopicConfig, check_topic_setting, check_topic_settings, describe_topic, in_topic_units,
    is_never_mirrored, mirrored_topic_keys, topic_keys,
};
