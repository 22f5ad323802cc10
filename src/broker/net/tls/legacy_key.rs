//! Decrypts PEM keys that use a scheme of PKCS#12, such as PBE-SHA1-3DES. The library that has
//! those schemes reads only whole PKCS#12 archives, so this module wraps the key in an archive
//! (RFC 7292, section 4).

use p12_keystore::Pkcs12Archive;
use p12_keystore::error::Error;
use pkcs8::der::asn1::AnyRef;
use pkcs8::der::{self, Decode, Encode, Tag, TagNumber};
use pkcs8::{AlgorithmIdentifierRef, ObjectIdentifier};

const ARCHIVE_VERSION: u8 = 3;
const DATA: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.113549.1.7.1");
const ENCRYPTED_KEY: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.113549.1.12.10.1.2");

/// PBE-SHA1-3DES and PBE-SHA1-RC2-40.
const SCHEMES: [ObjectIdentifier; 2] = [
    ObjectIdentifier::new_unwrap("1.2.840.113549.1.12.1.3"),
    ObjectIdentifier::new_unwrap("1.2.840.113549.1.12.1.6"),
];

/// Whether an `EncryptedPrivateKeyInfo` in DER uses one of [`SCHEMES`].
pub(super) fn is_supported(key: &[u8]) -> bool {
    let fields = Vec::<AnyRef<'_>>::from_der(key).unwrap_or_default();
    let scheme =
        fields.first().and_then(|field| field.decode_as::<AlgorithmIdentifierRef<'_>>().ok());
    scheme.is_some_and(|scheme| SCHEMES.contains(&scheme.oid))
}

/// Decrypts the key to PKCS#8. The library limits the iterations of the key derivation.
pub(super) fn decrypt(key: &[u8], password: &str) -> Result<Vec<u8>, Error> {
    let key_bag = typed_content(ENCRYPTED_KEY, key)?;
    let safe_contents = content_info(&key_bag)?;
    let auth_safe = content_info(&safe_contents)?;
    let archive = element(Tag::Sequence, &[ARCHIVE_VERSION.to_der()?, auth_safe].concat())?;
    let key_entry = Pkcs12Archive::from_pkcs12(&archive, password)?.keys.pop();
    key_entry.map(|bag| bag.key.as_der().to_vec()).ok_or(Error::InvalidParameters)
}

/// Encodes an unencrypted `ContentInfo` that holds a sequence of one entry.
fn content_info(entry: &[u8]) -> der::Result<Vec<u8>> {
    typed_content(DATA, &element(Tag::OctetString, &element(Tag::Sequence, entry)?)?)
}

/// Encodes `SEQUENCE { kind, [0] EXPLICIT content }`, as in a `SafeBag` or a `ContentInfo`.
fn typed_content(kind: ObjectIdentifier, content: &[u8]) -> der::Result<Vec<u8>> {
    let explicit = Tag::ContextSpecific { constructed: true, number: TagNumber(0) };
    element(Tag::Sequence, &[kind.to_der()?, element(explicit, content)?].concat())
}

fn element(tag: Tag, content: &[u8]) -> der::Result<Vec<u8>> {
    AnyRef::new(tag, content)?.to_der()
}
