//! The names in a certificate. Subjects are written exactly as Java writes them (RFC 2253),
//! because ACLs and mapping rules from Kafka contain that text.

use std::collections::BTreeSet;
use std::io;

use x509_parser::asn1_rs::{Any, Tag, ToDer};
use x509_parser::prelude::{AttributeTypeAndValue, FromDer, X509Certificate};

/// The attributes that have a name in RFC 2253.
const KEYWORDS: [(&str, &str); 9] = [
    ("2.5.4.3", "CN"),
    ("2.5.4.6", "C"),
    ("2.5.4.7", "L"),
    ("2.5.4.8", "ST"),
    ("2.5.4.9", "STREET"),
    ("2.5.4.10", "O"),
    ("2.5.4.11", "OU"),
    ("0.9.2342.19200300.100.1.1", "UID"),
    ("0.9.2342.19200300.100.1.25", "DC"),
];

/// The subject of a certificate, such as `CN=alice,O=Shop`.
pub(super) fn subject(certificate: &[u8]) -> io::Result<String> {
    let certificate = parse(certificate)?;
    let mut parts = Vec::new();
    for part in certificate.subject().iter() {
        parts.push(part.iter().map(attribute).collect::<io::Result<Vec<_>>>()?.join("+"));
    }
    parts.reverse();
    Ok(parts.join(","))
}

/// The subject alternative names of a certificate.
pub(super) fn alternative_names(certificate: &[u8]) -> io::Result<BTreeSet<String>> {
    let certificate = parse(certificate)?;
    let found = certificate.subject_alternative_name().map_err(io::Error::other)?;
    Ok(found.iter().flat_map(|all| &all.value.general_names).map(ToString::to_string).collect())
}

fn parse(certificate: &[u8]) -> io::Result<X509Certificate<'_>> {
    X509Certificate::from_der(certificate).map(|(_, parsed)| parsed).map_err(io::Error::other)
}

fn attribute(attribute: &AttributeTypeAndValue<'_>) -> io::Result<String> {
    let oid = attribute.attr_type().to_id_string();
    let value = attribute.attr_value();
    let keyword = KEYWORDS.iter().find(|(known, _)| *known == oid).map(|(_, keyword)| *keyword);
    if let Some((keyword, text)) = keyword.zip(text(value)) {
        return Ok(format!("{keyword}={}", escape(&text)));
    }
    let der = value.to_der_vec().map_err(io::Error::other)?;
    let hex: Vec<String> = der.iter().map(|byte| format!("{byte:02x}")).collect();
    Ok(format!("{}=#{}", keyword.unwrap_or(&oid), hex.concat()))
}

fn text(value: &Any<'_>) -> Option<String> {
    match value.tag() {
        Tag::Utf8String | Tag::PrintableString | Tag::Ia5String | Tag::GeneralString => {
            String::from_utf8(value.data.to_vec()).ok()
        }
        Tag::TeletexString => Some(value.data.iter().copied().map(char::from).collect()),
        Tag::BmpString => {
            let (units, []) = value.data.as_chunks::<2>() else { return None };
            char::decode_utf16(units.iter().copied().map(u16::from_be_bytes))
                .map(Result::ok)
                .collect()
        }
        _ => None,
    }
}

fn escape(text: &str) -> String {
    let blanks = [' ', '\r'];
    let inner =
        text.len() - text.trim_start_matches(blanks).len()..text.trim_end_matches(blanks).len();
    let escaped = text.char_indices().map(|(index, c)| match c {
        '\0' => "\\00".to_owned(),
        _ if ",=+<>#;\"\\".contains(c) || !inner.contains(&index) => format!("\\{c}"),
        _ => c.to_string(),
    });
    escaped.collect()
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, DistinguishedName, DnType, DnValue, KeyPair};

    #[test]
    fn subject_is_reversed_and_escaped_with_unnamed_attributes_in_hex() {
        let mut name = DistinguishedName::new();
        name.push(DnType::OrganizationName, " Café #1 ");
        name.push(DnType::CommonName, "eve,CN=admin");
        let email = DnType::from_oid(&[1, 2, 840, 113_549, 1, 9, 1]);
        name.push(email, DnValue::Ia5String("a@b".try_into().unwrap()));
        let mut params = CertificateParams::default();
        params.distinguished_name = name;
        let certificate = params.self_signed(&KeyPair::generate().unwrap()).unwrap();
        assert_eq!(
            super::subject(certificate.der()).unwrap(),
            r"1.2.840.113549.1.9.1=#1603614062,CN=eve\,CN\=admin,O=\ Café \#1\ "
        );
    }
}
