//! Tests of the security settings of a mirror: what they become, and what is refused.

use super::*;
use crate::mirror::{MirrorConfig, check_mirror_setting};

const PLAIN: &str = "org.apache.kafka.common.security.plain.PlainLoginModule required \
                     username=\"alice\" password=\"hunter2\";";
const SCRAM: &str = "org.apache.kafka.common.security.scram.ScramLoginModule required \
                     username=\"alice\" password=\"hunter2\";";
const OAUTH: &str = "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required";
const URL: (&str, &str) = ("sasl.oauthbearer.token.endpoint.url", "https://id.example/token?a=b");

fn config(pairs: &[(&str, &str)]) -> Result<SourceSecurity, String> {
    let pairs = pairs.iter().chain(&[("bootstrap.servers", "source:9092")]);
    let settings = pairs.map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
    MirrorConfig::from_settings(&settings)
        .map(|config| config.security)
        .map_err(|error| error.to_string())
}

#[track_caller]
fn refused(pairs: &[(&str, &str)], expected: &str) {
    let text = config(pairs).unwrap_err();
    assert!(text.contains(expected) && !text.contains("hunter2"), "{text}");
}

#[test]
fn tls_needs_nothing_but_the_protocol() {
    let security = config(&[("security.protocol", "SSL"), ("ssl.keystore.type", "JKS")]).unwrap();
    assert_eq!(security.sasl, None);
    let tls = security.tls.unwrap();
    assert!(tls.truststore.is_none() && tls.keystore.is_none() && tls.check_hostname);
    assert_eq!(tls.versions, [TlsVersion::V1_2, TlsVersion::V1_3]);
}

#[test]
fn tls_settings_are_parsed() {
    let tls = config(&[
        ("security.protocol", "SSL"),
        ("ssl.protocol", "TLSv1.2"),
        ("ssl.endpoint.identification.algorithm", ""),
        ("ssl.cipher.suites", "TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384"),
        ("ssl.truststore.location", "/certs/trust.p12"),
        ("ssl.truststore.password", "hunter2"),
        ("ssl.keystore.key", "key"),
        ("ssl.keystore.certificate.chain", "chain"),
        ("ssl.key.password", "hunter2"),
    ]);
    let tls = tls.unwrap().tls.unwrap();
    assert_eq!(tls.versions, [TlsVersion::V1_2]);
    assert!(!tls.check_hostname && !format!("{tls:?}").contains("hunter2"), "{tls:?}");
    let password = Some(Secret::new("hunter2"));
    let path = "/certs/trust.p12".to_owned();
    let truststore = TlsStore::File { path, format: None, password: password.clone() };
    assert_eq!(tls.truststore, Some(truststore));
    let store = TlsStore::Pem(Secret::new("key\nchain"));
    assert_eq!(tls.keystore, Some(KeyStore { store, key_password: password }));
}

#[test]
fn credentials_are_parsed_for_every_mechanism() {
    let credentials =
        Credentials { username: "alice".to_owned(), password: Secret::new("hunter2") };
    for (mechanism, jaas, expected) in [
        ("PLAIN", PLAIN, SaslConfig::Plain(credentials.clone())),
        ("SCRAM-SHA-256", SCRAM, SaslConfig::ScramSha256(credentials.clone())),
        ("SCRAM-SHA-512", SCRAM, SaslConfig::ScramSha512(credentials)),
    ] {
        let given = [
            ("security.protocol", "SASL_SSL"),
            ("sasl.mechanism", mechanism),
            ("sasl.jaas.config", jaas),
        ];
        let security = config(&given).unwrap();
        assert!(security.tls.is_some() && !format!("{security:?}").contains("hunter2"));
        assert_eq!(security.sasl, Some(expected));
    }
}

#[test]
fn client_credentials_come_from_settings_or_the_login_module() {
    let common = [("security.protocol", "SASL_PLAINTEXT"), ("sasl.mechanism", "OAUTHBEARER"), URL];
    let old = format!(
        "{OAUTH} clientId=\"app\" clientSecret=\"hunter2\" scope=\"kafka\" \
         extension_logicalCluster=\"lkc-1\";"
    );
    let old = config(&[&common[..], &[("sasl.jaas.config", old.as_str())]].concat()).unwrap();
    let new = [
        ("sasl.jaas.config", &*format!("{OAUTH} extension_logicalCluster=\"lkc-1\" ;")),
        ("sasl.login.callback.handler.class", OAUTH_HANDLERS[1]),
        ("sasl.oauthbearer.client.credentials.client.id", "app"),
        ("sasl.oauthbearer.client.credentials.client.secret", "hunter2"),
        ("sasl.oauthbearer.scope", "kafka"),
    ];
    let new = config(&[&common[..], &new[..]].concat()).unwrap();
    assert_eq!(old, new);
    let Some(SaslConfig::OAuthBearer(oauth)) = old.sasl else { panic!("{old:?}") };
    assert_eq!(oauth.endpoint.to_string(), URL.1);
    assert_eq!((oauth.client_id.as_str(), oauth.scope.as_deref()), ("app", Some("kafka")));
    assert_eq!(oauth.extensions, [("logicalCluster".to_owned(), "lkc-1".to_owned())]);
}

#[test]
fn iam_settings_that_are_unsafe_or_without_effect_are_refused() {
    let tls = ("security.protocol", "SASL_SSL");
    let iam = ("sasl.mechanism", "AWS_MSK_IAM");
    assert_eq!(config(&[tls, iam]).unwrap().sasl.unwrap().mechanism(), "AWS_MSK_IAM");
    refused(&[("security.protocol", "SASL_PLAINTEXT"), iam], "needs security.protocol=SASL_SSL");
    refused(&[("security.protocol", "SSL"), iam], "no effect");
    refused(&[tls, (CLIENT_HANDLER, aws::CLIENT_HANDLER)], "no effect with sasl.mechanism=PLAIN");
    for (options, expected) in [
        ("awsRoleArn=a awsStsRegion=example.org/eu-west-1", "must be a region"),
        ("awsRoleArn=a awsRoleSecretAccessKey=hunter2", "give both"),
        ("awsRoleExternalId=hunter2", "with a role"),
    ] {
        let module = format!("{} required {options};", aws::LOGIN_MODULE);
        refused(&[tls, iam, ("sasl.jaas.config", &module)], expected);
    }
}

#[test]
fn incomplete_settings_are_refused() {
    let sasl = ("security.protocol", "SASL_SSL");
    let ssl = ("security.protocol", "SSL");
    refused(&[sasl], "'sasl.jaas.config' is required");
    refused(&[sasl, ("sasl.jaas.config", &PLAIN.replace(';', ""))], "semicolon");
    refused(&[sasl, ("sasl.jaas.config", SCRAM)], "PlainLoginModule");
    refused(&[sasl, ("sasl.jaas.config", &PLAIN.replace("password", "pasword"))], "a password");
    refused(&[sasl, ("sasl.mechanism", "OAUTHBEARER")], "token.endpoint.url' is required");
    refused(&[sasl, ("sasl.mechanism", "OAUTHBEARER"), URL], "client.id' is required");
    refused(&[ssl, ("ssl.keystore.key", "hunter2")], "certificate.chain' is required");
    refused(&[ssl, ("ssl.key.password", "hunter2")], "without a keystore");
    refused(&[ssl, ("ssl.truststore.password", "hunter2")], "truststore.location' is required");
}

#[test]
fn settings_without_effect_are_refused() {
    let ssl = ("security.protocol", "SSL");
    refused(&[("ssl.truststore.location", "a")], "security.protocol=PLAINTEXT");
    refused(&[ssl, ("sasl.jaas.config", PLAIN)], "no effect with security.protocol=SSL");
    let plain = [("security.protocol", "SASL_SSL"), ("sasl.jaas.config", PLAIN), URL];
    refused(&plain, "no effect with sasl.mechanism=PLAIN");
    let old = ("ssl.protocol", "TLSv1.2");
    let new = ("ssl.enabled.protocols", "TLSv1.3");
    refused(&[ssl, old, new], "older than every version");
    let suite = ("ssl.cipher.suites", "TLS_AES_128_GCM_SHA256");
    refused(&[ssl, old, suite], "enabled version");
    let both = [ssl, ("ssl.truststore.location", "a"), ("ssl.truststore.certificates", "b")];
    refused(&both, "keep one");
    for prefix in ["ssl.truststore", "ssl.keystore"] {
        let [location, kind, password] =
            ["location", "type", "password"].map(|name| format!("{prefix}.{name}"));
        let store = [ssl, (&location, "a"), (&password, "hunter2")];
        assert!(config(&store).is_ok(), "the store may be PKCS#12");
        refused(&[&store[..], &[(&kind, "PEM")]].concat(), "no effect on a PEM store");
    }
    let oauth = [
        ("sasl.mechanism", "OAUTHBEARER"),
        ("sasl.oauthbearer.client.credentials.client.id", "app"),
        ("sasl.oauthbearer.client.credentials.client.secret", "hunter2"),
        ("ssl.truststore.location", "a"),
    ];
    let plain_url = ("sasl.oauthbearer.token.endpoint.url", "http://id.example/token");
    for (protocol, url, is_used) in [
        ("SASL_PLAINTEXT", URL, true),
        ("SASL_PLAINTEXT", plain_url, false),
        ("SASL_SSL", plain_url, true),
    ] {
        let given = [&oauth[..], &[("security.protocol", protocol), url]].concat();
        assert_eq!(config(&given).is_ok(), is_used, "{protocol} {url:?}");
    }
    let idle = [&oauth[..], &[("security.protocol", "SASL_PLAINTEXT"), plain_url]].concat();
    refused(&idle, "'ssl.truststore.location' has no effect with an http token endpoint");
}

#[test]
fn java_specific_settings_are_accepted_only_if_they_change_nothing() {
    for (name, same, other) in [
        ("ssl.provider", "", "SunJSSE"),
        ("ssl.engine.factory.class", "", "org.example.Factory"),
        ("ssl.trustmanager.algorithm", "PKIX", "SunX509"),
        ("sasl.login.class", "", "org.example.Login"),
        ("sasl.login.callback.handler.class", "", "org.example.Handler"),
        ("sasl.kerberos.service.name", "", "kafka"),
        ("sasl.mechanism", "PLAIN", "GSSAPI"),
        ("ssl.enabled.protocols", "TLSv1.2", "TLSv1.1"),
        ("ssl.cipher.suites", "", "TLS_RSA_WITH_AES_128_CBC_SHA"),
        ("ssl.endpoint.identification.algorithm", "https", "ldaps"),
        ("sasl.oauthbearer.token.endpoint.url", "http://a", "ftp://a/token"),
    ] {
        assert_eq!(check_mirror_setting(name, same), Ok(()), "{name}");
        let fault = check_mirror_setting(name, other).unwrap_err().to_string();
        assert!(fault.contains(name), "{fault}");
    }
}
