//! Reads JKS, the keystore format of Java 8 and earlier.
//!
//! Clients choose which file a broker reads, so no length in a file is trusted. That rules out the
//! `jks` crate, which panics on a wrong length. The tests use it to write their stores.
//!
//! A store has a magic number, a version, a count of entries, the entries, and a SHA-1 digest. All
//! numbers are big-endian.

use bytes::Buf;
use pkcs8::der::Decode;
use pkcs8::der::asn1::AnyRef;
use ring::digest::{Context, Digest, SHA1_FOR_LEGACY_USE_ONLY, SHA1_OUTPUT_LEN};
use rustls::pki_types::CertificateDer;
use subtle::ConstantTimeEq;

const MAGIC: &[u8] = &[0xfe, 0xed, 0xfe, 0xed];
const PRIVATE_KEY_TAG: u32 = 1;
const TRUSTED_CERTIFICATE_TAG: u32 = 2;
/// The fixed text between the password and the content in a store's digest.
const DIGEST_SEPARATOR: &[u8] = b"Mighty Aphrodite";
/// The object identifier of the only key encryption in JKS, 1.3.6.1.4.1.42.2.17.1.1, in DER.
const KEY_PROTECTOR: &[u8] = &[6, 10, 43, 6, 1, 4, 1, 42, 2, 17, 1, 1];

/// An entry of a store, without its alias and its date.
pub(super) enum StoreEntry {
    PrivateKey(PrivateKeyEntry),
    TrustedCertificate(CertificateDer<'static>),
}

/// A key that [`private_key`] can decrypt.
pub(super) struct PrivateKeyEntry {
    encrypted_key: Vec<u8>,
    /// The key's certificate, followed by those of its issuers.
    pub certificate_chain: Vec<CertificateDer<'static>>,
}

/// Why a store cannot be read.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    #[error("an entry is incomplete or invalid")]
    InvalidEntry,
    #[error("its digest does not match")]
    WrongDigest,
}

/// Whether a file begins like a JKS store.
pub(super) fn is_jks(bytes: &[u8]) -> bool {
    bytes.starts_with(MAGIC)
}

/// The entries of a store. As in Java, its integrity is checked only if a password is given.
pub(super) fn entries(bytes: &[u8], password: Option<&str>) -> Result<Vec<StoreEntry>, Error> {
    let mut rest = bytes.strip_prefix(MAGIC).ok_or(Error::InvalidEntry)?;
    let entries = read_entries(&mut rest).ok_or(Error::InvalidEntry)?;
    if let Some(password) = password {
        let content = &bytes[..bytes.len() - rest.len()];
        let digest = sha1(&[&utf16(password), DIGEST_SEPARATOR, content]);
        let stored = rest.get(..SHA1_OUTPUT_LEN).unwrap_or_default();
        if !bool::from(digest.as_ref().ct_eq(stored)) {
            return Err(Error::WrongDigest);
        }
    }
    Ok(entries)
}

/// An entry's key as PKCS#8; `None` if the password is wrong or the key is damaged.
pub(super) fn private_key(entry: &PrivateKeyEntry, password: &str) -> Option<Vec<u8>> {
    let fields = Vec::<AnyRef<'_>>::from_der(&entry.encrypted_key).ok()?;
    let [algorithm, protected] = fields[..] else { return None };
    // The algorithm's parameters are absent or NULL.
    if !matches!(algorithm.value().strip_prefix(KEY_PROTECTOR)?, [] | [5, 0]) {
        return None;
    }
    let (salt, rest) = protected.value().split_first_chunk::<SHA1_OUTPUT_LEN>()?;
    let (encrypted, checksum) = rest.split_last_chunk::<SHA1_OUTPUT_LEN>()?;
    let password = utf16(password);
    // Each block of the key stream is the digest of the password and the previous block.
    let mut stream = sha1(&[&password, salt]);
    let mut key = Vec::with_capacity(encrypted.len());
    for block in encrypted.chunks(SHA1_OUTPUT_LEN) {
        key.extend(block.iter().zip(stream.as_ref()).map(|(byte, mask)| byte ^ mask));
        stream = sha1(&[&password, stream.as_ref()]);
    }
    bool::from(sha1(&[&password, &key]).as_ref().ct_eq(checksum)).then_some(key)
}

fn read_entries(input: &mut &[u8]) -> Option<Vec<StoreEntry>> {
    let version = input.try_get_u32().ok().filter(|version| matches!(version, 1 | 2))?;
    let count = input.try_get_u32().ok()?;
    (0..count).map(|_| read_entry(input, version)).collect()
}

fn read_entry(input: &mut &[u8], version: u32) -> Option<StoreEntry> {
    let tag = input.try_get_u32().ok()?;
    let _alias = read_field(input, 2)?;
    let _created = input.try_get_u64().ok()?;
    match tag {
        PRIVATE_KEY_TAG => {
            let encrypted_key = read_field(input, 4)?.to_vec();
            let count = input.try_get_u32().ok()?;
            let certificate_chain =
                (0..count).map(|_| read_certificate(input, version)).collect::<Option<_>>()?;
            Some(StoreEntry::PrivateKey(PrivateKeyEntry { encrypted_key, certificate_chain }))
        }
        TRUSTED_CERTIFICATE_TAG => {
            read_certificate(input, version).map(StoreEntry::TrustedCertificate)
        }
        _ => None,
    }
}

fn read_certificate(input: &mut &[u8], version: u32) -> Option<CertificateDer<'static>> {
    if version > 1 {
        let _type = read_field(input, 2)?;
    }
    Some(read_field(input, 4)?.to_vec().into())
}

/// Takes a field whose length precedes it in `width` bytes.
fn read_field<'a>(input: &mut &'a [u8], width: usize) -> Option<&'a [u8]> {
    let length = usize::try_from(input.try_get_uint(width).ok()?).ok()?;
    input.split_off(..length)
}

/// A password as Java hashes it.
fn utf16(password: &str) -> Vec<u8> {
    password.encode_utf16().flat_map(u16::to_be_bytes).collect()
}

fn sha1(parts: &[&[u8]]) -> Digest {
    let mut context = Context::new(&SHA1_FOR_LEGACY_USE_ONLY);
    for part in parts {
        context.update(part);
    }
    context.finish()
}
