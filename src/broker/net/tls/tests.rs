//! Tests of TLS over real sockets: whom a client trusts, what it presents, and renewed stores.

use std::path::Path;

use config::{KeyStore, Secret, StoreFormat, TlsStore};
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};
use rustls::pki_types::{CertificateDer, PrivatePkcs8KeyDer};
use rustls::server::WebPkiClientVerifier;
use rustls::{RootCertStore, ServerConfig};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;
use tokio::task::JoinHandle;
use tokio_rustls::TlsAcceptor;

use super::*;
use crate::stream::TcpConnector;

/// Signs certificates.
pub(crate) struct Authority {
    issuer: Issuer<'static, KeyPair>,
    pem: String,
    der: CertificateDer<'static>,
}

/// A certificate with its key.
pub(crate) struct Identity {
    chain: Vec<CertificateDer<'static>>,
    key: KeyPair,
    pem: String,
}

impl Authority {
    pub(crate) fn new() -> Authority {
        let key = KeyPair::generate().unwrap();
        let mut params = CertificateParams::new(vec![]).unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let certificate = params.self_signed(&key).unwrap();
        let pem = certificate.pem();
        let der = certificate.der().clone();
        Authority { issuer: Issuer::new(params, key), pem, der }
    }

    pub(crate) fn truststore(&self) -> TlsStore {
        TlsStore::Pem(Secret::new(self.pem.clone()))
    }

    /// A certificate for `name`, which lists `hosts`.
    pub(crate) fn identity(&self, name: &str, hosts: &[&str]) -> Identity {
        let hosts: Vec<String> = hosts.iter().map(|host| (*host).to_owned()).collect();
        let mut params = CertificateParams::new(hosts).unwrap();
        params.distinguished_name.push(DnType::CommonName, name);
        let key = KeyPair::generate().unwrap();
        let certificate = params.signed_by(&key, &self.issuer).unwrap();
        Identity { chain: vec![certificate.der().clone()], key, pem: certificate.pem() }
    }
}

impl Identity {
    fn keystore(&self) -> KeyStore {
        let text = format!("{}{}", self.pem, self.key.serialize_pem());
        KeyStore { store: TlsStore::Pem(Secret::new(text)), key_password: None }
    }
}

/// Serves TLS with this certificate, and repeats the first byte of each connection.
pub(crate) async fn echo(
    identity: &Identity,
    clients: Option<&Authority>,
) -> (u16, JoinHandle<()>) {
    let key = PrivatePkcs8KeyDer::from(identity.key.serialize_der());
    #[expect(deprecated, reason = "as in the client")]
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let config = ServerConfig::builder_with_provider(provider.clone())
        .with_safe_default_protocol_versions()
        .unwrap();
    let config = match clients {
        Some(authority) => {
            let mut roots = RootCertStore::empty();
            roots.add(authority.der.clone()).unwrap();
            let verifier =
                WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider).build();
            config.with_client_cert_verifier(verifier.unwrap())
        }
        None => config.with_no_client_auth(),
    };
    let config = config.with_single_cert(identity.chain.clone(), key.into()).unwrap();
    let acceptor = TlsAcceptor::from(Arc::new(config));
    let listener = TcpListener::bind(("127.0.0.1", 0)).await.unwrap();
    let port = listener.local_addr().unwrap().port();
    let task = tokio::spawn(async move {
        loop {
            let (stream, _) = listener.accept().await.unwrap();
            if let Ok(mut stream) = acceptor.accept(stream).await
                && let Ok(byte) = stream.read_u8().await
            {
                stream.write_u8(byte).await.unwrap();
                stream.shutdown().await.unwrap();
            }
        }
    });
    (port, task)
}

fn config(truststore: TlsStore) -> TlsConfig {
    TlsConfig {
        truststore: Some(truststore),
        keystore: None,
        check_hostname: true,
        versions: vec![TlsVersion::V1_2, TlsVersion::V1_3],
        cipher_suites: Vec::new(),
    }
}

/// Connects and sends a byte. An error is why that failed.
async fn connect(address: &str, config: &TlsConfig) -> Result<(), String> {
    let connector = TlsConnector::new(TcpConnector::shared(), config.clone());
    let exchange = async {
        let mut stream = connector.connect(address).await?;
        stream.write_u8(7).await?;
        stream.flush().await?;
        stream.read_u8().await
    };
    match exchange.await {
        Ok(byte) => {
            assert_eq!(byte, 7);
            Ok(())
        }
        Err(error) => Err(authentication_fault(&error).unwrap_or_else(|| panic!("{error}"))),
    }
}

#[track_caller]
fn assert_fault(outcome: Result<(), String>, expected: &str) {
    let fault = outcome.unwrap_err();
    assert!(fault.contains(expected), "{fault}");
}

#[tokio::test]
async fn a_server_needs_a_trusted_issuer_or_is_trusted_itself() {
    let ours = Authority::new();
    let other = Authority::new();
    let server = ours.identity("", &["localhost"]);
    let (port, _task) = echo(&server, None).await;
    let address = format!("localhost:{port}");
    assert_eq!(connect(&address, &config(ours.truststore())).await, Ok(()));
    let itself = TlsStore::Pem(Secret::new(server.pem.clone()));
    assert_eq!(connect(&address, &config(itself)).await, Ok(()));
    assert_fault(connect(&address, &config(other.truststore())).await, "no trusted certificate");
}

#[tokio::test]
async fn untrusted_server_is_unverified_but_one_that_refuses_our_certificate_is_not() {
    let ours = Authority::new();
    let other = Authority::new();
    let (port, _task) = echo(&ours.identity("", &["localhost"]), Some(&ours)).await;
    let address = format!("localhost:{port}");
    for (trusted, is_unverified) in [(&other, true), (&ours, false)] {
        let connector = TlsConnector::new(TcpConnector::shared(), config(trusted.truststore()));
        let exchange = async { connector.connect(&address).await?.read_u8().await };
        let error = exchange.await.unwrap_err();
        assert!(authentication_fault(&error).is_some(), "{error}");
        assert_eq!(is_peer_unverified(&error), is_unverified, "{error}");
    }
}

#[tokio::test]
async fn a_certificate_must_name_the_host_unless_that_is_switched_off() {
    let authority = Authority::new();
    for (name, hosts, expected) in [
        ("other", &["localhost"][..], true),
        ("localhost", &["other"][..], false),
        ("localhost", &[][..], true),
        ("other", &[][..], false),
    ] {
        let (port, _task) = echo(&authority.identity(name, hosts), None).await;
        let mut config = config(authority.truststore());
        let strict = connect(&format!("localhost:{port}"), &config).await;
        assert_eq!(strict.is_ok(), expected, "{name} {hosts:?}: {strict:?}");
        config.check_hostname = false;
        assert_eq!(connect(&format!("127.0.0.1:{port}"), &config).await, Ok(()));
    }
}

#[tokio::test]
async fn subject_does_not_escape_the_name_constraints_of_a_root_or_an_intermediate() {
    let root = Authority::new();
    let key = KeyPair::generate().unwrap();
    let mut params = CertificateParams::new(vec![]).unwrap();
    params.distinguished_name.push(DnType::CommonName, "constrained");
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.name_constraints = Some(rcgen::NameConstraints {
        permitted_subtrees: vec![rcgen::GeneralSubtree::DnsName("example.com".to_owned())],
        excluded_subtrees: Vec::new(),
    });
    let certificate = params.signed_by(&key, &root.issuer).unwrap();
    let pem = certificate.pem();
    let der = certificate.der().clone();
    let constrained = Authority { issuer: Issuer::new(params, key), pem, der };
    let mut identity = constrained.identity("localhost", &[]);
    identity.chain.push(constrained.der.clone());
    let (port, _task) = echo(&identity, None).await;
    for trusted in [root, constrained] {
        let address = format!("localhost:{port}");
        let mut config = config(trusted.truststore());
        assert!(connect(&address, &config).await.is_err());
        config.check_hostname = false;
        assert_eq!(connect(&address, &config).await, Ok(()));
    }
}

#[tokio::test]
async fn a_client_presents_the_certificate_in_its_keystore() {
    let authority = Authority::new();
    let other = Authority::new();
    let server = authority.identity("", &["localhost"]);
    let (port, _task) = echo(&server, Some(&authority)).await;
    let address = format!("localhost:{port}");
    let mut config = config(authority.truststore());
    for version in [TlsVersion::V1_2, TlsVersion::V1_3] {
        config.versions = vec![version];
        config.keystore = Some(authority.identity("alice", &[]).keystore());
        assert_eq!(connect(&address, &config).await, Ok(()));
        config.keystore = Some(other.identity("alice", &[]).keystore());
        assert_fault(connect(&address, &config).await, "check the keystore");
        config.keystore = None;
        assert!(connect(&address, &config).await.is_err());
    }
}

#[tokio::test]
async fn each_connection_uses_the_current_store_files() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("trust");
    let old = Authority::new();
    let new = Authority::new();
    let (port, _task) = echo(&new.identity("", &["localhost"]), None).await;
    let connector = TlsConnector::new(TcpConnector::shared(), config(file(&path, None, None)));
    let address = format!("localhost:{port}");
    std::fs::write(&path, &old.pem).unwrap();
    assert!(connector.connect(&address).await.is_err());
    std::fs::write(&path, &new.pem).unwrap();
    assert!(connector.connect(&address).await.is_ok());
}

fn file(path: &Path, format: Option<StoreFormat>, password: Option<&str>) -> TlsStore {
    let path = path.to_str().unwrap().to_owned();
    TlsStore::File { path, format, password: password.map(Secret::new) }
}

#[test]
fn pkcs12_stores_are_read() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("store");
    let authority = Authority::new();
    let alice = authority.identity("alice", &[]);
    let der = |der: &[u8]| p12_keystore::Certificate::from_der(der).unwrap();
    let key = p12_keystore::PrivateKey::from_der(&alice.key.serialize_der()).unwrap();
    let chain = p12_keystore::PrivateKeyChain::new("1", key, [der(&alice.chain[0])]);
    let mut store = p12_keystore::KeyStore::new();
    store.add_entry("alice", p12_keystore::KeyStoreEntry::PrivateKeyChain(chain));
    store.add_entry("ca", p12_keystore::KeyStoreEntry::Certificate(der(&authority.der)));
    let writer = store.writer("hunter2").encryption_iterations(10).mac_iterations(10);
    std::fs::write(&path, writer.write().unwrap()).unwrap();

    let store = file(&path, None, Some("hunter2"));
    assert_eq!(stores::trusted(&store).unwrap(), [authority.der, alice.chain[0].clone()]);
    let keystore = KeyStore { store, key_password: None };
    assert_eq!(stores::identity(&keystore).unwrap().0, alice.chain);
    let wrong = stores::trusted(&file(&path, None, Some("hunter3"))).unwrap_err().to_string();
    assert!(wrong.contains("password is wrong") && !wrong.contains("hunter"), "{wrong}");
    let pem = stores::trusted(&file(&path, Some(StoreFormat::Pem), None)).unwrap_err();
    assert!(pem.to_string().contains("not in the format PEM"), "{pem}");
}

/// A JKS store with the password `hunter2`, whose key has the password `hunter3`.
fn jks_store(private_key: Vec<u8>, own: &[u8], trusted: &[u8]) -> Vec<u8> {
    let x509 =
        |der: &[u8]| jks::Certificate { cert_type: "X.509".to_owned(), content: der.to_vec() };
    let creation_time = std::time::UNIX_EPOCH;
    let key =
        jks::PrivateKeyEntry { creation_time, private_key, certificate_chain: vec![x509(own)] };
    let trusted = jks::TrustedCertificateEntry { creation_time, certificate: x509(trusted) };
    let mut store = jks::KeyStore::new();
    let mut bytes = Vec::new();
    store.set_private_key_entry("alice", key, b"hunter3").unwrap();
    store.set_trusted_certificate_entry("ca", trusted).unwrap();
    store.store(&mut bytes, b"hunter2").unwrap();
    bytes
}

#[test]
fn jks_stores_are_read() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("store");
    let authority = Authority::new();
    let alice = authority.identity("alice", &[]);
    let bytes = jks_store(alice.key.serialize_der(), &alice.chain[0], &authority.der);
    std::fs::write(&path, bytes).unwrap();
    for password in [None, Some("hunter2")] {
        assert!(stores::trusted(&file(&path, None, password)).unwrap().contains(&authority.der));
    }
    let wrong = stores::trusted(&file(&path, None, Some("hunter3"))).unwrap_err().to_string();
    assert!(wrong.contains("password is wrong") && !wrong.contains("hunter"), "{wrong}");

    let mut keystore = KeyStore { store: file(&path, None, Some("hunter2")), key_password: None };
    assert!(stores::identity(&keystore).unwrap_err().to_string().contains("ssl.key.password"));
    keystore.key_password = Some(Secret::new("hunter3"));
    let (chain, key) = stores::identity(&keystore).unwrap();
    assert_eq!((chain, key.secret_der().to_vec()), (alice.chain, alice.key.serialize_der()));
}

#[test]
fn jks_store_with_any_byte_damaged_is_refused_without_a_panic() {
    let intact = jks_store(b"key".to_vec(), b"own", b"ca");
    for at in 0..intact.len() {
        assert!(java_store::entries(&intact[..at], Some("hunter2")).is_err());
        for flipped in [0x01, 0x08, 0x40, 0x7f, 0x80, 0xff] {
            let mut damaged = intact.clone();
            damaged[at] ^= flipped;
            assert!(java_store::entries(&damaged, Some("hunter2")).is_err());
            // Without the store's password, damage reaches the decryption of the key.
            for entry in java_store::entries(&damaged, None).into_iter().flatten() {
                if let java_store::StoreEntry::PrivateKey(entry) = entry {
                    assert!(
                        java_store::private_key(&entry, "hunter3").is_none_or(|key| key == b"key")
                    );
                }
            }
        }
    }
}

#[test]
fn unusable_store_is_refused_with_the_reason() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("store");
    let keystore = || KeyStore { store: file(&path, None, None), key_password: None };
    let missing = stores::trusted(&file(&path, None, None)).unwrap_err().to_string();
    assert!(missing.contains("cannot be read: No such file"), "{missing}");
    for (content, expected) in [
        (&[0xfe, 0xed, 0xfe, 0xed, 0, 0, 0, 2][..], "is damaged"),
        (&b"-----BEGIN CERTIFICATE-----"[..], "holds no certificate"),
        (&b"-----BEGIN CERTIFICATE-----?-----END CERTIFICATE-----"[..], "format PEM"),
        (
            &b"-----BEGIN CERTIFICATE-----AQ==-----END CERTIFICATE-----\n\
               -----BEGIN ENCRYPTED PRIVATE KEY-----AQ==-----END ENCRYPTED PRIVATE KEY-----"[..],
            "set ssl.key.password",
        ),
        (&b"-----BEGIN CERTIFICATE-----AQ==-----END CERTIFICATE-----"[..], "no private key"),
        (&[][..], "cannot be opened"),
    ] {
        std::fs::write(&path, content).unwrap();
        let fault = stores::identity(&keystore()).unwrap_err().to_string();
        assert!(fault.contains(expected), "{fault}");
    }
}

#[test]
fn endless_store_file_is_refused() {
    let store = file(std::path::Path::new("/dev/zero"), None, None);
    let fault = stores::check_passwords(&TlsConfig {
        keystore: Some(KeyStore { store, key_password: Some(Secret::new("hunter2")) }),
        ..config(TlsStore::Pem(Secret::new("")))
    });
    assert!(fault.unwrap_err().to_string().contains("/dev/zero"));
}

#[test]
fn password_for_an_unencrypted_store_is_refused() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("store");
    let alice = Authority::new().identity("alice", &[]);
    std::fs::write(&path, format!("{}{}", alice.pem, alice.key.serialize_pem())).unwrap();
    let check = |truststore, keystore, key_password: Option<&str>| {
        let key_password = key_password.map(Secret::new);
        let keystore = KeyStore { store: file(&path, None, keystore), key_password };
        let truststore = file(&path, None, truststore);
        let config = TlsConfig { keystore: Some(keystore), ..config(truststore) };
        stores::check_passwords(&config).map_err(|error| error.to_string())
    };
    assert_eq!(check(None, None, None), Ok(()));
    for (refused, setting) in [
        (check(Some("hunter2"), None, None), "ssl.truststore.password"),
        (check(None, Some("hunter2"), None), "ssl.keystore.password"),
        (check(None, None, Some("hunter2")), "ssl.key.password"),
    ] {
        let refused = refused.unwrap_err();
        assert!(refused.starts_with(setting) && !refused.contains("hunter2"), "{refused}");
    }
}

#[test]
fn every_cipher_suite_that_can_be_set_exists() {
    let key = config::mirror_keys().iter().find(|key| key.name == "ssl.cipher.suites").unwrap();
    let config::schema::Valid::OneOf(names) = key.valid else { panic!("{:?}", key.valid) };
    let suites = rustls::crypto::ring::ALL_CIPHER_SUITES.iter();
    let known: Vec<String> = suites.map(|suite| java_name(suite.suite())).collect();
    assert_eq!(names, known);
}
