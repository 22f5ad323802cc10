//! Tests of TLS on a listener: whom it accepts, under which name, and renewed stores.

use config::{KeyStore, PrincipalRules, Secret};
use rcgen::{CertificateParams, DnType, Issuer, KeyPair};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::*;
use crate::CertificateAuthority;

const MINUTE: Duration = Duration::from_secs(60);

fn authority() -> CertificateAuthority {
    CertificateAuthority::new(None).unwrap()
}

fn issue(authority: &CertificateAuthority, name: &str) -> Secret {
    authority.issue(name, &["node".to_owned()]).unwrap()
}

fn tls(trusted: &str, keystore: Option<TlsStore>) -> TlsConfig {
    TlsConfig {
        truststore: Some(TlsStore::Pem(Secret::new(trusted))),
        keystore: keystore.map(|store| KeyStore { store, key_password: None }),
        ..TlsConfig::default()
    }
}

fn listener(trusted: &str, keystore: TlsStore, client_auth: ClientAuth) -> ListenerTls {
    ListenerTls {
        tls: tls(trusted, Some(keystore)),
        is_server: true,
        is_client: true,
        client_auth,
        principal_rules: Some(PrincipalRules::parse("RULE:CN=(a.*)/$1/U").unwrap()),
        allow_dn_changes: false,
        allow_san_changes: false,
    }
}

/// The user as whom the server accepts a client; `None` if the handshake fails.
async fn user(server: &TlsContext, trusted: &str, keystore: Option<Secret>) -> Option<String> {
    let config = client_config(&tls(trusted, keystore.map(TlsStore::Pem)), false).unwrap();
    let (near, far) = tokio::io::duplex(1 << 16);
    let connector = tokio_rustls::TlsConnector::from(Arc::new(config));
    let connecting = connector.connect("node".try_into().unwrap(), near);
    let (client, accepted) = tokio::join!(connecting, server.accept(far, MINUTE));
    let (stream, user) = accepted.ok()?;
    drop(stream);
    assert_eq!(client.unwrap().read(&mut [0]).await.unwrap(), 0, "close_notify is sent");
    Some(user.unwrap_or("anonymous".to_owned()))
}

#[tokio::test]
async fn client_auth_and_mapping_rules_decide_who_is_accepted() {
    let ours = authority();
    let other = authority();
    let clients =
        [None, Some(issue(&ours, "ada")), Some(issue(&ours, "bob")), Some(issue(&other, "ada"))];
    for (client_auth, expected) in [
        (ClientAuth::None, [Some("anonymous"); 4]),
        (ClientAuth::Requested, [Some("anonymous"), Some("ADA"), None, None]),
        (ClientAuth::Required, [None, Some("ADA"), None, None]),
    ] {
        let config = listener(&ours.certificate, TlsStore::Pem(issue(&ours, "node")), client_auth);
        let server = TlsContext::new("SSL", config);
        for (client, expected) in clients.clone().into_iter().zip(expected) {
            let user = user(&server, &ours.certificate, client).await;
            assert_eq!(user.as_deref(), expected, "{client_auth:?}");
        }
    }
}

#[tokio::test]
async fn client_in_the_truststore_is_accepted_but_cannot_sign_for_others() {
    let [(ada, ada_key), (admin, admin_key)] = ["ada", "admin"].map(|name| {
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, name);
        (params, KeyPair::generate().unwrap())
    });
    let own = ada_key.serialize_pem() + &ada.self_signed(&ada_key).unwrap().pem();
    let forged = admin.signed_by(&admin_key, &Issuer::new(ada, ada_key)).unwrap().pem();
    let ours = authority();
    let config = listener(&own, TlsStore::Pem(issue(&ours, "node")), ClientAuth::Required);
    let server = TlsContext::new("SSL", config);
    for (keystore, expected) in [(own, Some("ADA")), (forged + &admin_key.serialize_pem(), None)] {
        let user = user(&server, &ours.certificate, Some(Secret::new(keystore))).await;
        assert_eq!(user.as_deref(), expected);
    }
}

#[tokio::test]
async fn replaced_keystore_is_used_at_once_and_a_damaged_one_is_not() {
    let old = authority();
    let new = authority();
    let file = tempfile::NamedTempFile::new().unwrap();
    let path = file.path().display().to_string();
    let store = TlsStore::File { path, format: None, password: None };
    let server = TlsContext::new("SSL", listener(&old.certificate, store, ClientAuth::None));
    assert!(server.check(TlsCheck::Stores).await.is_err());
    let first = issue(&old, "node");
    let second = issue(&new, "node");
    for (text, is_new) in
        [(first.reveal(), false), (&second.reveal()[..300], false), (second.reveal(), true)]
    {
        std::fs::write(file.path(), text).unwrap();
        assert_eq!(user(&server, &new.certificate, None).await.is_some(), is_new);
        assert_eq!(user(&server, &old.certificate, None).await.is_none(), is_new);
    }
}

#[tokio::test]
async fn keystore_change_must_keep_subject_hosts_and_trust() {
    let ours = authority();
    let config =
        |keystore| listener(&ours.certificate, TlsStore::Pem(keystore), ClientAuth::Required);
    let server = TlsContext::new("SSL", config(issue(&ours, "node")));
    server.check_change(config(issue(&ours, "node")), TlsCheck::MutualTrust).await.unwrap();
    for (keystore, expected) in [
        (issue(&ours, "other"), "ssl.allow.dn.changes"),
        (ours.issue("node", &[]).unwrap(), "ssl.allow.san.changes"),
        (issue(&authority(), "node"), "would refuse"),
    ] {
        let error = server
            .check_change(config(keystore.clone()), TlsCheck::MutualTrust)
            .await
            .unwrap_err();
        assert!(error.to_string().contains(expected), "{error}");
        let lenient =
            ListenerTls { allow_dn_changes: true, allow_san_changes: true, ..config(keystore) };
        server.check_change(lenient, TlsCheck::Stores).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn silent_and_plaintext_clients_are_dropped() {
    let keystore = TlsStore::Pem(issue(&authority(), "node"));
    let server =
        TlsContext::new("SSL", listener(&authority().certificate, keystore, ClientAuth::None));
    for (bytes, kind) in [(0, io::ErrorKind::TimedOut), (20, io::ErrorKind::InvalidData)] {
        let (mut near, far) = tokio::io::duplex(1 << 16);
        near.write_all(&vec![0; bytes]).await.unwrap();
        assert_eq!(server.accept(far, MINUTE).await.map(drop).unwrap_err().kind(), kind);
    }
}
