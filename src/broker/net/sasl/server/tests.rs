//! PLAIN messages, and tokens that are checked against a key set in a file.

use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD as BASE64;
use config::{JwksLocation, JwtConfig};
use ring::rand::SystemRandom;
use ring::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, KeyPair};
use serde_json::{Value, json};
use tempfile::NamedTempFile;

use super::*;

const HOUR: Duration = Duration::from_secs(3600);

fn now() -> u64 {
    std::time::UNIX_EPOCH.elapsed().unwrap().as_secs()
}

struct SigningKey(&'static str, EcdsaKeyPair);

impl SigningKey {
    fn new(id: &'static str) -> SigningKey {
        let algorithm = &ECDSA_P256_SHA256_FIXED_SIGNING;
        let random = SystemRandom::new();
        let encoded = EcdsaKeyPair::generate_pkcs8(algorithm, &random).unwrap();
        SigningKey(id, EcdsaKeyPair::from_pkcs8(algorithm, encoded.as_ref(), &random).unwrap())
    }

    /// Makes this key the only usable one in the file.
    fn publish(&self, file: &NamedTempFile) {
        let (x, y) = self.1.public_key().as_ref()[1..].split_at(32);
        let x = BASE64.encode(x);
        let y = BASE64.encode(y);
        let own = json!({"kty": "EC", "crv": "P-256", "kid": self.0, "x": x, "y": y});
        let keys = json!({"keys": [7, {"kty": "oct", "k": BASE64.encode("shared")}, own]});
        std::fs::write(file, keys.to_string()).unwrap();
    }

    fn token(&self, changes: &Value) -> String {
        let text = unsigned(&json!({"alg": "ES256", "kid": self.0}), changes);
        let signature = self.1.sign(&SystemRandom::new(), text.as_bytes()).unwrap();
        format!("{text}.{}", BASE64.encode(signature))
    }
}

/// A header and valid claims with some changes, where null removes a claim.
fn unsigned(header: &Value, changes: &Value) -> String {
    let mut claims = json!({"sub": "alice", "iss": "us", "aud": ["kafka"], "exp": now() + 3600});
    let map = claims.as_object_mut().unwrap();
    map.extend(changes.as_object().unwrap().clone());
    map.retain(|_, value| !value.is_null());
    format!("{}.{}", BASE64.encode(header.to_string()), BASE64.encode(claims.to_string()))
}

fn server(file: &NamedTempFile) -> SaslServer {
    SaslServer::new(LoginCheck::OAuthBearer(Box::new(JwtConfig {
        jwks: Some(JwksLocation::File(file.path().to_owned())),
        jwks_refresh: HOUR,
        audiences: vec!["kafka".to_owned()],
        issuer: Some("us".to_owned()),
        user_claim: "sub".to_owned(),
        clock_skew: HOUR / 2,
    })))
}

/// Returns the lifetime of the login.
async fn present(server: &SaslServer, token: &str) -> Result<Duration, LoginError> {
    let message = format!("n,a=alice,\u{1}auth=Bearer {token}\u{1}cluster=x\u{1}\u{1}");
    match server.clone().step(message.as_bytes(), |_, _| unreachable!()).await? {
        (_, LoginProgress::Complete { lifetime, .. }) => Ok(lifetime.unwrap()),
        (reply, LoginProgress::Next(next)) => {
            assert_eq!(reply, INVALID_TOKEN);
            Err(next.step(&[1], |_, _| unreachable!()).await.unwrap_err())
        }
    }
}

#[test]
fn plain_needs_the_users_own_password() {
    let users = [("alice".to_owned(), Secret::new("secret"))].into();
    for message in ["\0alice\0secret", "alice\0alice\0secret"] {
        assert_eq!(check_password(&users, message).unwrap(), "alice");
    }
    for message in ["\0alice\0secre", "\0alice\0", "\0bob\0secret", "\0bob\0", "\0\0"] {
        assert_eq!(check_password(&users, message), Err(LoginError::Credentials));
    }
    assert_eq!(check_password(&users, "bob\0alice\0secret"), Err(LoginError::Impersonation));
    assert_eq!(check_password(&users, "\0alice\0secret\0"), Err(LoginError::Malformed));
}

#[tokio::test(start_paused = true)]
async fn token_needs_the_issuers_signature_and_valid_claims() {
    let file = NamedTempFile::new().unwrap();
    let key = SigningKey::new("a");
    let valid = json!({});
    key.publish(&file);
    let server = server(&file);
    assert!(present(&server, &key.token(&valid)).await.unwrap() <= HOUR);
    let within_skew = key.token(&json!({"exp": now() - 1}));
    assert!(present(&server, &within_skew).await.unwrap() < HOUR / 2);
    let symmetric = unsigned(&json!({"alg": "HS256"}), &valid);
    let tag = BASE64.encode(ScramMechanism::Sha256.sign(b"shared", symmetric.as_bytes()));
    for (token, expected) in [
        (format!("{}.", unsigned(&json!({"alg": "none"}), &valid)), "not a signed JWT"),
        (format!("{symmetric}.{tag}"), "no key"),
        (SigningKey::new("a").token(&valid), "no key"),
        (key.token(&json!({"exp": now() - 3600})), "expired"),
        (key.token(&json!({"exp": null})), "'exp'"),
        (key.token(&json!({"nbf": now() + 3600})), "not valid yet"),
        (key.token(&json!({"aud": "mail"})), "another audience"),
        (key.token(&json!({"aud": null})), "'aud'"),
        (key.token(&json!({"iss": "them"})), "another issuer"),
        (key.token(&json!({"iss": null})), "'iss'"),
        (key.token(&json!({"sub": " "})), "no user"),
        (key.token(&json!({"sub": "bob"})), "another user"),
    ] {
        let error = present(&server, &token).await.unwrap_err().to_string();
        assert!(error.contains(expected), "{expected}: {error}");
    }
}

#[tokio::test(start_paused = true)]
async fn keys_follow_rotations_and_survive_an_outage() {
    let file = NamedTempFile::new().unwrap();
    let old = SigningKey::new("a");
    let new = SigningKey::new("b");
    let server = server(&file);
    let log_in = async |key: &SigningKey| present(&server, &key.token(&json!({}))).await;
    assert!(matches!(log_in(&old).await, Err(LoginError::KeysUnavailable(_))));
    old.publish(&file);
    log_in(&old).await.unwrap();
    new.publish(&file);
    log_in(&old).await.expect("the key is cached");
    log_in(&new).await.expect("an unknown key causes a load");

    std::fs::write(&file, "").unwrap();
    tokio::time::sleep(HOUR).await;
    log_in(&new).await.expect("known keys outlast an outage");
    old.publish(&file);
    tokio::time::sleep(HOUR).await;
    assert!(matches!(log_in(&new).await, Err(LoginError::Token(_))), "the key was withdrawn");
}
