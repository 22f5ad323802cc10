//! Settings for one listener: `listener.name.LISTENER.KEY`. A SASL mechanism may come before the
//! key.

/// The keys with a value for each listener, besides `ssl.*` and `sasl.*`.
const OTHER_KEYS: &[&str] = &["connections.max.reauth.ms"];

const MECHANISMS: [&str; 5] = ["gssapi", "oauthbearer", "plain", "scram-sha-256", "scram-sha-512"];

/// The parts of such a name.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ListenerKey<'a> {
    pub listener: &'a str,
    pub mechanism: Option<&'a str>,
    pub key: &'a str,
}

impl ListenerKey<'_> {
    /// `None` for a name without the prefix.
    pub fn parse(name: &str) -> Option<ListenerKey<'_>> {
        let (listener, rest) = name.strip_prefix("listener.name.")?.split_once('.')?;
        Some(match rest.split_once('.').filter(|(first, _)| MECHANISMS.contains(first)) {
            Some((mechanism, key)) => ListenerKey { listener, mechanism: Some(mechanism), key },
            None => ListenerKey { listener, mechanism: None, key: rest },
        })
    }

    /// Whether the key can have such a prefix.
    pub fn is_valid(&self) -> bool {
        (self.key.starts_with("ssl.") && self.mechanism.is_none())
            || self.key.starts_with("sasl.")
            || OTHER_KEYS.contains(&self.key)
    }
}

/// Whether the key describes a keystore or a truststore, which may be replaced at run time.
pub(crate) fn is_store_key(key: &str) -> bool {
    ["ssl.key.", "ssl.keystore.", "ssl.truststore."].iter().any(|start| key.starts_with(start))
}

/// The listener, in upper case, whose keystore or truststore this broker setting describes.
pub fn listener_of_store_key(name: &str) -> Option<String> {
    ListenerKey::parse(name)
        .filter(|parsed| is_store_key(parsed.key))
        .map(|parsed| parsed.listener.to_uppercase())
}
