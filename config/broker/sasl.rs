//! How each SASL listener checks logins. Whatever would check them differently from Kafka, such as
//! a Java class of the operator's own, is refused.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use super::layers::Layers;
use super::listeners::{ListenerConfig, Listeners};
use super::quorum;
use super::timing::Profile;
use crate::error::ConfigFault;
use crate::resolved::Resolved;
use crate::schema::SettingKind::{Boolean, Class, Int, List, Long};
use crate::schema::{SettingKey, SettingKind, Valid};
use crate::security::connection::TlsStore;
use crate::security::jaas;
use crate::security::jaas::file::{MissingLogin, OAUTH_MODULE, PLAIN_MODULE};
use crate::security::scram::ScramMechanism;
use crate::security::secret::Secret;
use crate::syntax::properties::Properties;

const MECHANISMS: &str = "sasl.enabled.mechanisms";
const JWKS_URL: &str = "sasl.oauthbearer.jwks.endpoint.url";
const ALLOW_UNSIGNED: &str = "sasl.oauthbearer.unsafe.allow.unsigned.tokens";

/// The package of Kafka's own classes for SASL.
const PACKAGE: &str = "org.apache.kafka.common.security.";

const UNSIGNED_HANDLER: &str =
    "oauthbearer.internals.unsecured.OAuthBearerUnsecuredValidatorCallbackHandler";

/// The classes in that package whose behaviour is built in.
const CLASSES: [&str; 7] = [
    UNSIGNED_HANDLER,
    "plain.internals.PlainServerCallbackHandler",
    "scram.internals.ScramServerCallbackHandler",
    "oauthbearer.OAuthBearerValidatorCallbackHandler",
    "oauthbearer.secured.OAuthBearerValidatorCallbackHandler",
    "oauthbearer.BrokerJwtValidator",
    "oauthbearer.DefaultJwtValidator",
];

pub(super) const KEYS: &[SettingKey] = &[
    SettingKey::new(
        "connection.failed.authentication.delay.ms",
        Int,
        Some("100"),
        "How long the response to a failed login is delayed.",
    )
    .at_least(0),
    SettingKey::new(
        "connections.max.reauth.ms",
        Long,
        Some("0"),
        "How long a SASL login lasts before the client must repeat it; 0 for no limit.",
    ),
    SettingKey::new(
        MECHANISMS,
        List,
        Some("GSSAPI"),
        "The mechanisms of SASL listeners: PLAIN, SCRAM-SHA-256, SCRAM-SHA-512, OAUTHBEARER.",
    ),
    SettingKey::new(
        "sasl.oauthbearer.allow.unverified.audience",
        Boolean,
        Some("false"),
        "Whether sasl.oauthbearer.expected.audience may be left out.",
    ),
    SettingKey::new(
        "sasl.oauthbearer.allow.unverified.issuer",
        Boolean,
        Some("false"),
        "Whether sasl.oauthbearer.expected.issuer may be left out.",
    ),
    SettingKey::new(
        "sasl.oauthbearer.clock.skew.seconds",
        Int,
        Some("30"),
        "How far the clock of a token's issuer may differ from this node's.",
    )
    .valid(Valid::Between(0, 86_400)),
    SettingKey::new(
        "sasl.oauthbearer.expected.audience",
        List,
        Some(""),
        "A token must name one of these audiences.",
    ),
    SettingKey::new(
        "sasl.oauthbearer.expected.issuer",
        SettingKind::String,
        None,
        "A token must name this issuer.",
    ),
    SettingKey::new(
        "sasl.oauthbearer.jwks.endpoint.refresh.ms",
        Long,
        Some("3600000"),
        "How long the issuer's public keys are cached.",
    )
    .at_least(1),
    SettingKey::new(
        JWKS_URL,
        SettingKind::String,
        None,
        "The https, http or file URL of the issuer's public keys.",
    ),
    SettingKey::new(
        "sasl.oauthbearer.jwt.validator.class",
        Class,
        None,
        "Only Kafka's own validator for brokers is accepted.",
    ),
    SettingKey::new(
        "sasl.oauthbearer.sub.claim.name",
        SettingKind::String,
        Some("sub"),
        "The claim of a token that names the user.",
    )
    .valid(Valid::NotEmpty),
    SettingKey::new(
        ALLOW_UNSIGNED,
        Boolean,
        Some("false"),
        "Whether a listener without a JWKS URL takes unsigned tokens: anyone can be any user.",
    ),
    SettingKey::new(
        "sasl.server.callback.handler.class",
        Class,
        None,
        "Only Kafka's own handlers are accepted.",
    ),
    SettingKey::new(
        "sasl.server.max.receive.size",
        Int,
        Some("524288"),
        "Maximum bytes of a request before the login.",
    )
    .at_least(1),
];

/// The settings of a listener with SASL.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SaslListenerConfig {
    /// `sasl.enabled.mechanisms`; never empty.
    pub mechanisms: Vec<EnabledMechanism>,
    /// `sasl.server.max.receive.size`.
    pub frame_bytes_max: usize,
    /// `connection.failed.authentication.delay.ms`.
    pub failure_delay: Duration,
}

impl SaslListenerConfig {
    /// Whether anyone can log in as any user.
    pub fn accepts_unsigned_tokens(&self) -> bool {
        let mut checks = self.mechanisms.iter().map(|mechanism| &mechanism.check);
        checks.any(|check| matches!(check, LoginCheck::OAuthBearer(jwt) if jwt.jwks.is_none()))
    }
}

/// One mechanism of a listener.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EnabledMechanism {
    /// Its name in SASL.
    pub name: String,
    /// The way in which a login is verified.
    pub check: LoginCheck,
    /// `connections.max.reauth.ms`; `None` for no limit.
    pub session_max: Option<Duration>,
}

/// The way in which a login is verified.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LoginCheck {
    /// Passwords by user, from the options `user_NAME` of `sasl.jaas.config`.
    Plain(BTreeMap<String, Secret>),
    /// The credentials in the cluster's metadata.
    Scram(ScramMechanism),
    /// The signature and claims of a token.
    OAuthBearer(Box<JwtConfig>),
}

/// Which tokens are valid (KIP-768): the settings `sasl.oauthbearer.*`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JwtConfig {
    /// `jwks.endpoint.url`; `None` if tokens are unsigned.
    pub jwks: Option<JwksLocation>,
    /// `jwks.endpoint.refresh.ms`.
    pub jwks_refresh: Duration,
    /// `expected.audience`; empty accepts any.
    pub audiences: Vec<String>,
    /// `expected.issuer`; `None` accepts any.
    pub issuer: Option<String>,
    /// `sub.claim.name`.
    pub user_claim: String,
    /// `clock.skew.seconds`.
    pub clock_skew: Duration,
}

/// Where the public keys of an issuer are.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum JwksLocation {
    /// In a file on every node.
    File(PathBuf),
    /// At an `http` or `https` URL, with certificates to trust besides those of the system.
    Http(http::Uri, Option<TlsStore>),
}

/// The login modules that Kafka would take from a JAAS file: for the mechanisms that a node
/// accepts, and for its login to controllers.
pub fn missing_node_logins(settings: &Properties) -> Vec<MissingLogin> {
    let layers = Layers::fixed(settings.clone(), Profile::Server);
    let values = layers.fixed_values();
    // The faults are reported when the completed settings are validated.
    let listeners = Listeners::read(&values, quorum::roles(&values), &mut Vec::new());
    let mut missing = Vec::new();
    for (name, _) in listeners.protocols.iter().filter(|(_, protocol)| protocol.has_sasl()) {
        let values = layers.of_listener(name, None).fixed_values();
        let used = if listeners.bound.iter().any(|bound| bound.name == *name) {
            values.entries(MECHANISMS).to_vec()
        } else {
            values.text("sasl.mechanism.controller.protocol").into_iter().collect::<Vec<_>>()
        };
        missing.extend(
            used.iter()
                .filter_map(|mechanism| MissingLogin::find(settings, Some(name), mechanism)),
        );
    }
    missing
}

/// The settings of each listener with SASL, by its name.
pub(super) fn read(
    layers: &Layers,
    listeners: &[ListenerConfig],
    faults: &mut Vec<ConfigFault>,
) -> BTreeMap<String, SaslListenerConfig> {
    let secured = listeners.iter().filter(|listener| listener.protocol.has_sasl());
    secured
        .map(|listener| (listener.name.clone(), read_listener(layers, &listener.name, faults)))
        .collect()
}

fn read_listener(
    layers: &Layers,
    listener: &str,
    faults: &mut Vec<ConfigFault>,
) -> SaslListenerConfig {
    let values = layers.of_listener(listener, None).fixed_values();
    if values.entries(MECHANISMS).is_empty() {
        faults.push(ConfigFault::missing(MECHANISMS, &format!("listener {listener} uses SASL")));
    }
    let mechanisms = values.entries(MECHANISMS).iter().filter_map(|name| {
        read_mechanism(layers, listener, name).map_err(|fault| faults.push(fault)).ok()
    });
    SaslListenerConfig {
        mechanisms: mechanisms.collect(),
        frame_bytes_max: values.size("sasl.server.max.receive.size"),
        failure_delay: values.millis("connection.failed.authentication.delay.ms"),
    }
}

fn read_mechanism(
    layers: &Layers,
    listener: &str,
    name: &str,
) -> Result<EnabledMechanism, ConfigFault> {
    let values = layers.of_listener(listener, Some(name)).fixed_values();
    for key in ["sasl.server.callback.handler.class", "sasl.oauthbearer.jwt.validator.class"] {
        if let Some(class) = text(&values, key)
            && !class.strip_prefix(PACKAGE).is_some_and(|class| CLASSES.contains(&class))
        {
            let reason = "Java classes cannot run here, so remove it to use the built-in checks";
            return Err(ConfigFault::invalid(key, &class, reason));
        }
    }
    let jaas_key = format!("listener.name.{listener}.{name}.sasl.jaas.config").to_lowercase();
    let check = match (name, ScramMechanism::from_name(name)) {
        (_, Some(scram)) => LoginCheck::Scram(scram),
        ("PLAIN", None) => LoginCheck::Plain(plain_users(&values, &jaas_key)?),
        ("OAUTHBEARER", None) => LoginCheck::OAuthBearer(Box::new(jwt(&values, &jaas_key)?)),
        _ => {
            let name = if name == "GSSAPI" { "GSSAPI (Kerberos, Kafka's default)" } else { name };
            return Err(ConfigFault::conflict(format!(
                "Listener {listener} asks for {name}, which is not supported: set '{MECHANISMS}' \
                 to any of PLAIN, SCRAM-SHA-256, SCRAM-SHA-512 and OAUTHBEARER"
            )));
        }
    };
    let session_max =
        Some(values.millis("connections.max.reauth.ms")).filter(|lifetime| !lifetime.is_zero());
    Ok(EnabledMechanism { name: name.to_owned(), check, session_max })
}

fn text(values: &Resolved, key: &str) -> Option<String> {
    values.text(key).filter(|text| !text.is_empty())
}

/// The options of the login module, which must be of this class; none without a module.
fn module_options(
    values: &Resolved,
    jaas_key: &str,
    class: &str,
) -> Result<BTreeMap<String, Secret>, ConfigFault> {
    let Some(text) = text(values, "sasl.jaas.config") else { return Ok(BTreeMap::new()) };
    let invalid = |reason: &str| ConfigFault::invalid(jaas_key, "[hidden]", reason);
    let module = jaas::parse(&text).map_err(invalid)?;
    if module.class != class {
        return Err(invalid(&format!("the mechanism needs the login module {class}")));
    }
    Ok(module.options)
}

fn plain_users(
    values: &Resolved,
    jaas_key: &str,
) -> Result<BTreeMap<String, Secret>, ConfigFault> {
    let options = module_options(values, jaas_key, PLAIN_MODULE)?.into_iter();
    let users: BTreeMap<String, Secret> = options
        .filter_map(|(name, password)| Some((name.strip_prefix("user_")?.to_owned(), password)))
        .collect();
    if users.is_empty() {
        let reason = format!(
            "list the users there, as in {PLAIN_MODULE} required user_alice=\"secret\"; or in the \
             section KafkaServer of a JAAS file that KAFKA_OPTS names"
        );
        return Err(ConfigFault::missing(jaas_key, &reason));
    }
    Ok(users)
}

fn jwt(values: &Resolved, jaas_key: &str) -> Result<JwtConfig, ConfigFault> {
    let handler = text(values, "sasl.server.callback.handler.class");
    let expects_keys = text(values, JWKS_URL).is_some()
        || handler.is_some_and(|class| !class.ends_with(UNSIGNED_HANDLER));
    if !expects_keys {
        return unsigned_jwt(values, jaas_key);
    }
    let jwks = Some(jwks_location(values, jaas_key)?);
    let audiences = values.entries("sasl.oauthbearer.expected.audience").to_vec();
    let issuer = text(values, "sasl.oauthbearer.expected.issuer");
    for (claim, is_unset) in [("audience", audiences.is_empty()), ("issuer", issuer.is_none())] {
        let waiver = format!("sasl.oauthbearer.allow.unverified.{claim}");
        if is_unset && !values.boolean(&waiver) {
            let reason = format!("set it, or accept tokens of any {claim} with {waiver}=true");
            return Err(ConfigFault::missing(
                &format!("sasl.oauthbearer.expected.{claim}"),
                &reason,
            ));
        }
    }
    let skew_seconds = values.number("sasl.oauthbearer.clock.skew.seconds").unsigned_abs();
    Ok(JwtConfig {
        jwks,
        jwks_refresh: values.millis("sasl.oauthbearer.jwks.endpoint.refresh.ms"),
        audiences,
        issuer,
        user_claim: values.text("sasl.oauthbearer.sub.claim.name").unwrap_or_default(),
        clock_skew: Duration::from_secs(skew_seconds),
    })
}

/// Kafka's default validator, which takes its settings from the login module.
fn unsigned_jwt(values: &Resolved, jaas_key: &str) -> Result<JwtConfig, ConfigFault> {
    if !values.boolean(ALLOW_UNSIGNED) {
        let reason = format!(
            "OAUTHBEARER accepts only signed tokens. For a test, {ALLOW_UNSIGNED}=true lets \
             anyone log in as any user"
        );
        return Err(ConfigFault::missing(JWKS_URL, &reason));
    }
    let options = module_options(values, jaas_key, OAUTH_MODULE)?;
    let option =
        |name: &str| options.get(&format!("unsecuredValidator{name}")).map(Secret::reveal);
    let invalid = |reason: &str| ConfigFault::invalid(jaas_key, "[hidden]", reason);
    if option("RequiredScope").is_some() {
        return Err(invalid("scopes are not checked, so remove unsecuredValidatorRequiredScope"));
    }
    let skew_ms = option("AllowableClockSkewMs").map_or(Ok(0), str::parse::<u32>);
    let skew_ms = skew_ms.map_err(|_| invalid("the allowable clock skew must be a number"))?;
    Ok(JwtConfig {
        jwks: None,
        jwks_refresh: Duration::ZERO,
        audiences: Vec::new(),
        issuer: None,
        user_claim: option("PrincipalClaimName").unwrap_or("sub").to_owned(),
        clock_skew: Duration::from_millis(skew_ms.into()),
    })
}

fn jwks_location(values: &Resolved, jaas_key: &str) -> Result<JwksLocation, ConfigFault> {
    let mut options = module_options(values, jaas_key, OAUTH_MODULE)?;
    let url = text(values, JWKS_URL).ok_or_else(|| {
        ConfigFault::missing(JWKS_URL, "this handler accepts only signed tokens")
    })?;
    if let Some(path) = url.strip_prefix("file://").or_else(|| url.strip_prefix("file:")) {
        return Ok(JwksLocation::File(PathBuf::from(path)));
    }
    let url = crate::security::connection::endpoint(&url).map_err(|_| {
        ConfigFault::invalid(
            JWKS_URL,
            "[hidden]",
            "it must be an https, http or file URL without a user",
        )
    })?;
    // As in Kafka, the endpoint's truststore is given in options of the login module.
    let file = options.remove("ssl.truststore.location").map(|path| TlsStore::File {
        path: path.reveal().to_owned(),
        format: None,
        password: options.remove("ssl.truststore.password"),
    });
    let inline = options.remove("ssl.truststore.certificates").map(TlsStore::Pem);
    Ok(JwksLocation::Http(url, file.or(inline)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{BrokerConfig, Error, Profile, parse_properties};

    fn config(settings: &str) -> Result<BrokerConfig, Error> {
        let text = format!(
            "node.id=1\nprocess.roles=broker,controller\ncontroller.listener.names=C\n\
             listeners=PLAINTEXT://:1,C://:2,OUT://:3\ncontroller.quorum.voters=1@localhost:2\n\
             listener.security.protocol.map=PLAINTEXT:PLAINTEXT,C:PLAINTEXT,OUT:SASL_PLAINTEXT\n\
             {settings}"
        );
        BrokerConfig::from_settings(parse_properties(&text).unwrap(), Profile::Dev)
    }

    #[test]
    fn settings_of_a_listener_and_a_mechanism_take_precedence() {
        let config = config(&format!(
            "{MECHANISMS}=GSSAPI\nlistener.name.out.{MECHANISMS}=PLAIN,SCRAM-SHA-512\n\
             connections.max.reauth.ms=5\nlistener.name.out.plain.connections.max.reauth.ms=0\n\
             listener.name.out.plain.sasl.jaas.config={PLAIN_MODULE} required user_a=hunter2;"
        ))
        .unwrap();
        assert_eq!((config.sasl.len(), config.ignored_warning()), (1, None));
        let [plain, scram] = &config.sasl["OUT"].mechanisms[..] else { panic!("two mechanisms") };
        assert_eq!(plain.check, LoginCheck::Plain([("a".into(), Secret::new("hunter2"))].into()));
        assert_eq!((plain.session_max, scram.session_max), (None, Some(Duration::from_millis(5))));
        assert!(!format!("{config:?}").contains("hunter2"));
    }

    #[test]
    fn listener_that_cannot_check_logins_as_configured_is_refused() {
        let oauth = format!("OAUTHBEARER\n{JWKS_URL}=file:/keys");
        for (settings, expected) in [
            ("", "uses SASL"),
            ("SCRAM-SHA-256,GSSAPI", "Kerberos"),
            ("PLAIN", "'listener.name.out.plain.sasl.jaas.config' is required"),
            ("PLAIN\nsasl.jaas.config=my.Ldap required user_a=hunter2;", "login module"),
            ("SCRAM-SHA-256\nsasl.server.callback.handler.class=my.Ldap", "Java classes"),
            ("OAUTHBEARER", "only signed tokens"),
            (&format!("OAUTHBEARER\n{JWKS_URL}=https://a:hunter2@host/"), "without a user"),
            (&oauth, "any audience"),
            (&format!("{oauth}\n{ALLOW_UNSIGNED}=true"), "any audience"),
            (&format!("{oauth}\nsasl.oauthbearer.allow.unverified.audience=true"), "any issuer"),
        ] {
            let error = config(&format!("{MECHANISMS}={settings}")).unwrap_err().to_string();
            assert!(error.contains(expected) && !error.contains("hunter2"), "{error}");
        }
    }
}
