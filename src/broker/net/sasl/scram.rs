//! The client side of SCRAM (RFC 5802) as pure computation, including the check of the server's
//! proof.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use config::{Credentials, SCRAM_SALT_BYTES, SaltedPassword, ScramMechanism, Secret};
use ring::rand::{SecureRandom, SystemRandom};
use subtle::ConstantTimeEq;

use crate::task::spawn_blocking;

/// Fewer would make the password easy to guess for whoever reads the exchange.
const ITERATIONS_MIN: u32 = 4_096;
/// A server that demands more wants to keep us busy.
const ITERATIONS_MAX: u32 = 1_000_000;

/// Random bytes for a salt or a nonce.
pub fn scram_salt() -> Vec<u8> {
    let mut random = vec![0; SCRAM_SALT_BYTES];
    SystemRandom::new().fill(&mut random).expect("the system provides random bytes");
    random
}

/// Why an exchange fails on our side.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum ScramFault {
    #[error("the server's message is not valid")]
    Malformed,
    #[error("the server demands {0} iterations, not {ITERATIONS_MIN} to {ITERATIONS_MAX}")]
    Iterations(u32),
    #[error("the server does not prove that it knows the user")]
    Impostor,
    #[error("this node is stopping")]
    Stopping,
}

/// One exchange.
pub(super) struct Scram {
    mechanism: ScramMechanism,
    password: Secret,
    nonce: String,
    /// The first message without its header.
    first: String,
}

/// The second message.
pub(super) struct ClientProof {
    pub(super) message: String,
    pub(super) signature: ServerSignature,
}

/// The signature that the server has to send.
pub(super) struct ServerSignature(Vec<u8>);

impl Scram {
    pub(super) fn new(mechanism: ScramMechanism, credentials: &Credentials) -> Scram {
        Scram::with_nonce(mechanism, credentials, BASE64_STANDARD.encode(scram_salt()))
    }

    fn with_nonce(mechanism: ScramMechanism, credentials: &Credentials, nonce: String) -> Scram {
        let user = credentials.username.replace('=', "=3D").replace(',', "=2C");
        let first = format!("n={user},r={nonce}");
        Scram { mechanism, password: credentials.password.clone(), nonce, first }
    }

    pub(super) fn first_message(&self) -> String {
        format!("n,,{}", self.first)
    }

    /// Responds to the server's challenge. The computation is slow on purpose, so it gets a thread
    /// of its own.
    pub(super) async fn prove(self, challenge: bytes::Bytes) -> Result<ClientProof, ScramFault> {
        spawn_blocking(move || self.compute(&challenge)).await.unwrap_or(Err(ScramFault::Stopping))
    }

    fn compute(&self, challenge: &[u8]) -> Result<ClientProof, ScramFault> {
        let challenge = std::str::from_utf8(challenge).map_err(|_| ScramFault::Malformed)?;
        let mut fields = challenge.split(',');
        let mut field = |name: &str| {
            fields.next().and_then(|field| field.strip_prefix(name)).ok_or(ScramFault::Malformed)
        };
        let nonce = field("r=")?;
        let salt = field("s=")?;
        let iterations = field("i=")?;
        let salt = BASE64_STANDARD.decode(salt).map_err(|_| ScramFault::Malformed)?;
        let iterations: u32 = iterations.parse().map_err(|_| ScramFault::Malformed)?;
        // The server appends its part to our nonce.
        if nonce.len() <= self.nonce.len() || !nonce.starts_with(&self.nonce) {
            return Err(ScramFault::Malformed);
        }
        if !(ITERATIONS_MIN..=ITERATIONS_MAX).contains(&iterations) {
            return Err(ScramFault::Iterations(iterations));
        }
        let mechanism = self.mechanism;
        let password = self.password.reveal();
        let salted = SaltedPassword::new(mechanism, password, iterations.cast_signed(), salt);
        let keys = salted.credential();

        // "biws" is the header of the first message in base64.
        let last = format!("c=biws,r={nonce}");
        let exchange = format!("{},{challenge},{last}", self.first);
        let signature = mechanism.sign(&keys.stored_key, exchange.as_bytes());
        let pairs = salted.client_key().into_iter().zip(signature);
        let proof: Vec<u8> = pairs.map(|(key, signature)| key ^ signature).collect();
        Ok(ClientProof {
            message: format!("{last},p={}", BASE64_STANDARD.encode(proof)),
            signature: ServerSignature(mechanism.sign(&keys.server_key, exchange.as_bytes())),
        })
    }
}

impl ServerSignature {
    /// Checks the server's last message.
    pub(super) fn verify(&self, message: &[u8]) -> Result<(), ScramFault> {
        let signature = message.strip_prefix(b"v=").ok_or(ScramFault::Impostor)?;
        let signature = signature.split(|byte| *byte == b',').next().unwrap_or_default();
        let signature = BASE64_STANDARD.decode(signature).map_err(|_| ScramFault::Impostor)?;
        bool::from(self.0.ct_eq(&signature)).then_some(()).ok_or(ScramFault::Impostor)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn scram(username: &str) -> Scram {
        let credentials =
            Credentials { username: username.to_owned(), password: Secret::new("pencil") };
        Scram::with_nonce(ScramMechanism::Sha256, &credentials, "rOprNGfwEbeRWgbNEkqO".to_owned())
    }

    /// The example of RFC 7677.
    #[test]
    fn exchange_matches_the_rfc_example() {
        let scram = scram("user");
        assert_eq!(scram.first_message(), "n,,n=user,r=rOprNGfwEbeRWgbNEkqO");
        let challenge = b"r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,\
                          s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096";
        let proof = scram.compute(challenge).unwrap();
        assert_eq!(
            proof.message,
            "c=biws,r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,\
             p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ="
        );
        let last = b"v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=";
        assert_eq!(proof.signature.verify(last), Ok(()));
        for forged in [&b"v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G5="[..], b"v=", b""] {
            assert_eq!(proof.signature.verify(forged), Err(ScramFault::Impostor));
        }
    }

    #[test]
    fn any_user_name_is_accepted() {
        assert_eq!(scram("a=b,c").first_message(), "n,,n=a=3Db=2Cc,r=rOprNGfwEbeRWgbNEkqO");
    }

    #[test]
    fn a_hostile_server_is_refused() {
        let scram = scram("user");
        let nonce = "r=rOprNGfwEbeRWgbNEkqOx";
        for (challenge, expected) in [
            (String::new(), ScramFault::Malformed),
            ("r=other,s=AQ==,i=4096".to_owned(), ScramFault::Malformed),
            ("r=rOprNGfwEbeRWgbNEkqO,s=AQ==,i=4096".to_owned(), ScramFault::Malformed),
            (format!("{nonce},s=?,i=4096"), ScramFault::Malformed),
            (format!("{nonce},s=AQ==,i=-1"), ScramFault::Malformed),
            (format!("{nonce},s=AQ==,i=1"), ScramFault::Iterations(1)),
            (format!("{nonce},s=AQ==,i=4294967295"), ScramFault::Iterations(u32::MAX)),
        ] {
            assert_eq!(scram.compute(challenge.as_bytes()).err(), Some(expected), "{challenge}");
        }
    }
}
