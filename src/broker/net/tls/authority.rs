//! Issues the certificates of a development cluster. They do not expire.

use std::io;

use config::Secret;
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose,
};

/// A certificate authority. Those with the same key are interchangeable.
pub struct CertificateAuthority {
    /// Its certificate as PEM text, for truststores.
    pub certificate: String,
    /// Its private key as PEM text.
    pub key: Secret,
    issuer: Issuer<'static, KeyPair>,
}

impl CertificateAuthority {
    /// The authority with this PEM key, or with a new one.
    ///
    /// # Errors
    /// The text holds no key.
    pub fn new(key: Option<&str>) -> io::Result<CertificateAuthority> {
        let key =
            key.map_or_else(KeyPair::generate, KeyPair::from_pem).map_err(io::Error::other)?;
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, "Heliograph development CA");
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
        Ok(CertificateAuthority {
            certificate: params.self_signed(&key).map_err(io::Error::other)?.pem(),
            key: Secret::new(key.serialize_pem()),
            issuer: Issuer::new(params, key),
        })
    }

    /// A PEM keystore for `CN=name`, valid for a client and for a server on `hosts`.
    ///
    /// # Errors
    /// A host is neither an ASCII name nor an IP address.
    pub fn issue(&self, name: &str, hosts: &[String]) -> io::Result<Secret> {
        let mut params = CertificateParams::new(hosts).map_err(io::Error::other)?;
        params.distinguished_name.push(DnType::CommonName, name);
        // Python refuses certificates without it.
        params.use_authority_key_identifier_extension = true;
        params.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        let key = KeyPair::generate().map_err(io::Error::other)?;
        let certificate = params.signed_by(&key, &self.issuer).map_err(io::Error::other)?;
        Ok(Secret::new(key.serialize_pem() + &certificate.pem()))
    }
}
