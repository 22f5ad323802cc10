//! The server side of SCRAM (RFC 5802) as pure computation.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use config::{ScramCredential, ScramMechanism};
use subtle::ConstantTimeEq;

use super::{LoginError, check_acting_as, split_header, unescaped};
use crate::sasl::scram::scram_salt;

/// The first message stays in memory until the second arrives.
const FIRST_MESSAGE_BYTES_MAX: usize = 4_096;

/// An exchange after the client's first message.
#[derive(Debug, Clone)]
pub(super) struct Challenge {
    pub(super) user: String,
    mechanism: ScramMechanism,
    credential: ScramCredential,
    /// The header of the first message in base64, which the last one repeats.
    header: String,
    /// The rest of the first message.
    first: String,
    /// The client's part, then ours.
    nonce: String,
}

impl Challenge {
    pub(super) fn new(
        mechanism: ScramMechanism,
        message: &str,
        credential_of: impl FnOnce(&str, ScramMechanism) -> ScramCredential,
    ) -> Result<Challenge, LoginError> {
        if message.len() > FIRST_MESSAGE_BYTES_MAX {
            return Err(LoginError::Malformed);
        }
        let (acting_as, first) = split_header(message)?;
        let mut fields = first.split(',');
        let user = unescaped(field(&mut fields, "n=")?);
        let nonce = field(&mut fields, "r=")?;
        if fields.any(|extension| extension.eq_ignore_ascii_case("tokenauth=true")) {
            return Err(LoginError::DelegationToken);
        }
        check_acting_as(&acting_as, &user)?;
        Ok(Challenge {
            credential: credential_of(&user, mechanism),
            user,
            mechanism,
            header: BASE64_STANDARD.encode(&message[..message.len() - first.len()]),
            first: first.to_owned(),
            nonce: format!("{nonce}{}", BASE64_STANDARD.encode(scram_salt())),
        })
    }

    /// The server's first message.
    pub(super) fn message(&self) -> String {
        let ScramCredential { salt, iterations, .. } = &self.credential;
        format!("r={},s={},i={iterations}", self.nonce, BASE64_STANDARD.encode(salt))
    }

    /// Checks the client's proof, and returns the server's last message.
    pub(super) fn verify(&self, message: &str) -> Result<String, LoginError> {
        let (last, proof) = message.rsplit_once(",p=").ok_or(LoginError::Malformed)?;
        let proof = BASE64_STANDARD.decode(proof).map_err(|_| LoginError::Malformed)?;
        let mut fields = last.split(',');
        let header = field(&mut fields, "c=")?;
        let nonce = field(&mut fields, "r=")?;
        let Challenge { mechanism, credential, .. } = self;
        let exchange = format!("{},{},{last}", self.first, self.message());
        let signature = mechanism.sign(&credential.stored_key, exchange.as_bytes());
        // Before version 2.6.1, librdkafka sends its own part of the nonce twice.
        if header != self.header || !nonce.ends_with(&self.nonce) || proof.len() != signature.len()
        {
            return Err(LoginError::Malformed);
        }
        let client_key: Vec<u8> = proof.iter().zip(signature).map(|(a, b)| a ^ b).collect();
        if !bool::from(mechanism.hash(&client_key).ct_eq(&credential.stored_key)) {
            return Err(LoginError::Credentials);
        }
        let signature = mechanism.sign(&credential.server_key, exchange.as_bytes());
        Ok(format!("v={}", BASE64_STANDARD.encode(signature)))
    }
}

fn field<'a>(
    fields: &mut impl Iterator<Item = &'a str>,
    name: &str,
) -> Result<&'a str, LoginError> {
    let value = fields.next().and_then(|field| field.strip_prefix(name));
    value.filter(|value| !value.is_empty()).ok_or(LoginError::Malformed)
}

#[cfg(test)]
mod tests {
    use config::SaltedPassword;

    use super::*;

    const FIRST: &str = "n,,n=user,r=rOprNGfwEbeRWgbNEkqO";
    const NONCE: &str = "rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0";

    fn challenge(first: &str) -> Result<Challenge, LoginError> {
        Challenge::new(ScramMechanism::Sha256, first, |_, mechanism| {
            let salt = BASE64_STANDARD.decode("W22ZaJ0SNY7soEsUEjb6gQ==").unwrap();
            SaltedPassword::new(mechanism, "pencil", 4096, salt).credential()
        })
    }

    #[test]
    fn proof_of_rfc_7677_is_accepted_only_in_its_own_exchange() {
        let last = format!("c=biws,r={NONCE},p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ=");
        let other = challenge(FIRST).unwrap();
        assert_eq!(other.verify(&last), Err(LoginError::Malformed));
        assert_eq!(other.verify(&last.replace(NONCE, &other.nonce)), Err(LoginError::Credentials));
        let own = Challenge { nonce: NONCE.to_owned(), ..other };
        assert_eq!(own.verify(&last).unwrap(), "v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=");
        assert_eq!(own.verify(&last.replace("dHzb", "AHzb")), Err(LoginError::Credentials));
        assert!((0..last.len()).all(|length| own.verify(&last[..length]).is_err()));
    }

    #[test]
    fn invalid_first_message_is_refused() {
        assert_eq!(challenge("n,a=a=2C=3D2C,n=a=2C=3D2C,r=x,k=v").unwrap().user, "a,=2C");
        for (first, expected) in [
            ("", LoginError::Malformed),
            ("n,,n=,r=x", LoginError::Malformed),
            ("p=tls-unique,,n=user,r=x", LoginError::Malformed),
            (&FIRST.repeat(200), LoginError::Malformed),
            ("n,a=admin,n=user,r=x", LoginError::Impersonation),
            ("n,,n=user,r=x,tokenauth=true", LoginError::DelegationToken),
        ] {
            assert_eq!(challenge(first).err(), Some(expected), "{first}");
        }
    }
}
