//! Reads JKS, the keystore format of Java 8 and earlier, with the `jks` crate.
//!
//! That crate trusts the lengths in a file: a wrong one makes it panic, or allocate so much that
//! the process aborts. Clients choose which file a broker reads, so all lengths are checked first.

use bytes::Buf;
use jks::common::{MAGIC, PRIVATE_KEY_TAG, TRUSTED_CERT_TAG, VERSION_01, WHITENER_MESSAGE};
use jks::decoder::Decoder;
use jks::{Entry, KeyStoreError, PrivateKeyEntry};
use pkcs8::der::Decode;
use pkcs8::der::asn1::AnyRef;

/// The object identifier of the only key encryption in JKS, 1.3.6.1.4.1.42.2.17.1.1, in DER.
const KEY_PROTECTOR: &[u8] = &[6, 10, 43, 6, 1, 4, 1, 42, 2, 17, 1, 1];

/// Whether a file begins like a JKS store.
pub(super) fn is_jks(bytes: &[u8]) -> bool {
    bytes.starts_with(&MAGIC.to_be_bytes())
}

/// The entries of a store. As in Java, its integrity is checked only if a password is given.
pub(super) fn entries(mut bytes: &[u8], password: Option<&str>) -> jks::Result<Vec<Entry>> {
    check_lengths(bytes).ok_or(KeyStoreError::InvalidEntry)?;
    let mut decoder = Decoder::new(&mut bytes);
    decoder.update_digest(&utf16(password.unwrap_or_default()));
    decoder.update_digest(WHITENER_MESSAGE);
    let (_magic, version, count) = (decoder.read_u32()?, decoder.read_u32()?, decoder.read_u32()?);
    let entries = (0..count).map(|_| decoder.read_entry(version).map(|(_alias, entry)| entry));
    let entries = entries.collect::<jks::Result<_>>()?;
    if password.is_some() {
        decoder.verify_digest()?;
    }
    Ok(entries)
}

/// An entry's key as PKCS#8; `None` if the password is wrong or the key is damaged.
pub(super) fn private_key(entry: &PrivateKeyEntry, password: &str) -> Option<Vec<u8>> {
    let fields = Vec::<AnyRef<'_>>::from_der(&entry.private_key).ok()?;
    let [algorithm, _encrypted] = fields[..] else { return None };
    // Its parameters are absent or NULL.
    if !matches!(algorithm.value().strip_prefix(KEY_PROTECTOR)?, [] | [5, 0]) {
        return None;
    }
    jks::keyprotector::decrypt(&entry.private_key, &utf16(password), <[u8]>::to_vec).ok()
}

/// A password as Java hashes it. The crate's own conversion is right only for ASCII.
fn utf16(password: &str) -> Vec<u8> {
    password.encode_utf16().flat_map(u16::to_be_bytes).collect()
}

/// Checks that the file holds everything that its lengths and counts announce.
fn check_lengths(bytes: &[u8]) -> Option<()> {
    let input = &mut bytes.get(size_of_val(&MAGIC)..)?;
    let version = input.try_get_u32().ok()?;
    for _ in 0..input.try_get_u32().ok()? {
        let tag = input.try_get_u32().ok()?;
        let _alias = field(input, 2)?;
        let _created = input.try_get_u64().ok()?;
        let certificates = match tag {
            PRIVATE_KEY_TAG => field(input, 4).and_then(|_key| input.try_get_u32().ok())?,
            TRUSTED_CERT_TAG => 1,
            _ => return None,
        };
        for _ in 0..certificates {
            if version != VERSION_01 {
                let _type = field(input, 2)?;
            }
            field(input, 4)?;
        }
    }
    Some(())
}

/// Takes a field whose length precedes it in `width` bytes.
fn field<'a>(input: &mut &'a [u8], width: usize) -> Option<&'a [u8]> {
    let length = usize::try_from(input.try_get_uint(width).ok()?).ok()?;
    input.split_off(..length)
}
