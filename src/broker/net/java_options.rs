//! Reads Java system properties from the environment variables that Kafka's scripts and the JVM
//! use. Existing deployments configure their JAAS file and their default truststore that way.

use config::{Properties, Secret, TlsStore};

/// The system property that names the JAAS file.
pub const JAAS_FILE: &str = "java.security.auth.login.config";

/// The property with the default truststore's path. It is also the prefix of the properties for
/// that store's password and type.
const TRUSTSTORE: &str = "javax.net.ssl.trustStore";

/// The environment variables that hold options for Java. Later ones take precedence.
pub const VARIABLES: [&str; 9] = [
    "JAVA_TOOL_OPTIONS",
    "JDK_JAVA_OPTIONS",
    "KAFKA_HEAP_OPTS",
    "KAFKA_JVM_PERFORMANCE_OPTS",
    "KAFKA_JMX_OPTS",
    "KAFKA_LOG4J_OPTS",
    "KAFKA_OPTS",
    "EXTRA_ARGS",
    "_JAVA_OPTIONS",
];

/// The properties that `-Dname=value` options in [`VARIABLES`] define.
pub fn system_properties() -> Properties {
    let options = VARIABLES.map(|name| std::env::var(name).unwrap_or_default()).join(" ");
    let defined = options.split_whitespace().filter_map(definition);
    defined.map(|(name, value)| (name.into(), value.into())).collect()
}

/// Whether an option is about the JAAS file or the truststore.
pub fn is_understood(option: &str) -> bool {
    definition(option).is_some_and(|(name, _)| name == JAAS_FILE || name.starts_with(TRUSTSTORE))
}

/// The truststore that replaces the system's certificates. Its type is detected from its content.
pub(crate) fn truststore() -> Option<TlsStore> {
    let mut properties = system_properties();
    // With NONE, Java uses a store of the operating system.
    let path = properties.remove(TRUSTSTORE).filter(|path| !path.is_empty() && path != "NONE")?;
    let password = properties.remove(&format!("{TRUSTSTORE}Password")).map(Secret::new);
    Some(TlsStore::File { path, format: None, password })
}

/// Splits `-Dname=value` into the name and the value.
fn definition(option: &str) -> Option<(&str, &str)> {
    option.strip_prefix("-D")?.split_once('=')
}
