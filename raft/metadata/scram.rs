//! The SCRAM credentials of users (KIP-554): their part of the image, and the admin requests that
//! read and change them.

use std::collections::BTreeMap;

use config::{
    SCRAM_ITERATIONS_MAX, SCRAM_ITERATIONS_MIN, SaltedPassword, ScramCredential, ScramMechanism,
};
use imbl::OrdMap;
use protocol::error_code::ErrorCode;
use protocol::messages::alter_user_scram_credentials_request::{
    ScramCredentialDeletion, ScramCredentialUpsertion,
};
use protocol::messages::alter_user_scram_credentials_response::AlterUserScramCredentialsResult;
use protocol::messages::describe_user_scram_credentials_response::{
    CredentialInfo, DescribeUserScramCredentialsResult,
};
use protocol::messages::{
    AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse,
    DescribeUserScramCredentialsRequest, DescribeUserScramCredentialsResponse,
};

use crate::metadata::decision::Decision;
use crate::metadata::records::{MetadataRecord, ScramRecord};

/// Maximum bytes of a name or a salt. Both are sent before a client has logged in.
const FIELD_BYTES_MAX: usize = 1_024;

/// Why a request fails for one user.
#[derive(Debug, thiserror::Error)]
enum Error {
    #[error("A request may name each user only once.")]
    Duplicate,
    #[error("The user has no such SCRAM credential.")]
    NotFound,
    #[error("No SCRAM mechanism has the number {0}.")]
    Mechanism(i8),
    #[error("The {0} must have 1 to {FIELD_BYTES_MAX} bytes.")]
    Length(&'static str),
    #[error("Use {SCRAM_ITERATIONS_MIN} to {SCRAM_ITERATIONS_MAX} iterations, not {0}.")]
    Iterations(i32),
}

/// The error code and message in a user's result.
fn outcome(error: Option<Error>) -> (i16, Option<String>) {
    let code = match &error {
        None => ErrorCode::None,
        Some(Error::Duplicate) => ErrorCode::DuplicateResource,
        Some(Error::NotFound) => ErrorCode::ResourceNotFound,
        Some(Error::Mechanism(_)) => ErrorCode::UnsupportedSaslMechanism,
        Some(Error::Length(_) | Error::Iterations(_)) => ErrorCode::UnacceptableCredential,
    };
    (code.code(), error.map(|error| error.to_string()))
}

/// Credentials by user and mechanism.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ScramImage(OrdMap<(String, ScramMechanism), ScramCredential>);

impl ScramImage {
    /// A user's credential for one mechanism.
    pub fn get(&self, user: &str, mechanism: ScramMechanism) -> Option<&ScramCredential> {
        self.0.get(&(user.to_owned(), mechanism))
    }

    /// Applies one record.
    pub fn replay(&mut self, record: &ScramRecord) {
        let key = (record.user.clone(), record.mechanism);
        match &record.credential {
            Some(credential) => self.0.insert(key, credential.clone()),
            None => self.0.remove(&key),
        };
    }

    /// The records whose replay gives these credentials.
    pub fn records(&self) -> impl Iterator<Item = MetadataRecord> {
        self.0.iter().map(|((user, mechanism), credential)| {
            let user = user.clone();
            let credential = Some(credential.clone());
            MetadataRecord::Scram(ScramRecord { user, mechanism: *mechanism, credential })
        })
    }

    /// Lists the mechanisms and iterations of the named users, or of all if none is named.
    pub fn describe(
        &self,
        request: &DescribeUserScramCredentialsRequest,
    ) -> DescribeUserScramCredentialsResponse {
        let mut mentions: BTreeMap<&str, usize> = BTreeMap::new();
        for user in request.users.iter().flatten() {
            *mentions.entry(&user.name).or_default() += 1;
        }
        if mentions.is_empty() {
            mentions.extend(self.0.keys().map(|(user, _)| (user.as_str(), 1)));
        }
        let results = mentions.into_iter().map(|(user, count)| {
            let infos: Vec<_> = ScramMechanism::ALL
                .into_iter()
                .filter_map(|mechanism| {
                    let iterations = self.get(user, mechanism)?.iterations;
                    Some(CredentialInfo { mechanism: mechanism.id(), iterations })
                })
                .collect();
            let (error, credential_infos) = match count {
                1 => (infos.is_empty().then_some(Error::NotFound), infos),
                _ => (Some(Error::Duplicate), Vec::new()),
            };
            let user = user.to_owned();
            let (error_code, error_message) = outcome(error);
            DescribeUserScramCredentialsResult {
                user,
                error_code,
                error_message,
                credential_infos,
            }
        });
        DescribeUserScramCredentialsResponse {
            results: results.collect(),
            error_message: None,
            ..Default::default()
        }
    }

    /// Decides for each user separately. As in Kafka, a request changes one credential of a user
    /// at most.
    pub fn decide_alter(
        &self,
        request: &AlterUserScramCredentialsRequest,
    ) -> Decision<AlterUserScramCredentialsResponse> {
        let deletions = request.deletions.iter().map(|entry| (&entry.name, self.deletion(entry)));
        let upsertions = request.upsertions.iter().map(|entry| (&entry.name, upsertion(entry)));
        let mut changes: BTreeMap<&String, Result<ScramRecord, Error>> = BTreeMap::new();
        for (user, change) in deletions.chain(upsertions) {
            let change = match changes.remove(user) {
                Some(earlier) => earlier.and(Err(Error::Duplicate)),
                None => change,
            };
            changes.insert(user, change);
        }
        let mut decision = Decision::unchanged(AlterUserScramCredentialsResponse::default());
        for (user, change) in changes {
            let error = match change {
                Ok(record) => {
                    decision.records.push(MetadataRecord::Scram(record));
                    None
                }
                Err(error) => Some(error),
            };
            let user = user.clone();
            let (error_code, error_message) = outcome(error);
            let result = AlterUserScramCredentialsResult { user, error_code, error_message };
            decision.response.results.push(result);
        }
        decision
    }

    fn deletion(&self, deletion: &ScramCredentialDeletion) -> Result<ScramRecord, Error> {
        let mechanism = checked_mechanism(&deletion.name, deletion.mechanism)?;
        self.get(&deletion.name, mechanism).ok_or(Error::NotFound)?;
        Ok(ScramRecord { user: deletion.name.clone(), mechanism, credential: None })
    }
}

fn upsertion(upsertion: &ScramCredentialUpsertion) -> Result<ScramRecord, Error> {
    let mechanism = checked_mechanism(&upsertion.name, upsertion.mechanism)?;
    let iterations = upsertion.iterations;
    if !(SCRAM_ITERATIONS_MIN..=SCRAM_ITERATIONS_MAX).contains(&iterations) {
        return Err(Error::Iterations(iterations));
    }
    check_length("salt", &upsertion.salt)?;
    check_length("salted password", &upsertion.salted_password)?;
    let salt = upsertion.salt.to_vec();
    let hash = upsertion.salted_password.to_vec();
    let credential = Some(SaltedPassword { mechanism, iterations, salt, hash }.credential());
    Ok(ScramRecord { user: upsertion.name.clone(), mechanism, credential })
}

fn checked_mechanism(user: &str, id: i8) -> Result<ScramMechanism, Error> {
    check_length("user name", user.as_bytes())?;
    ScramMechanism::from_id(id).ok_or(Error::Mechanism(id))
}

fn check_length(field: &'static str, bytes: &[u8]) -> Result<(), Error> {
    if (1..=FIELD_BYTES_MAX).contains(&bytes.len()) { Ok(()) } else { Err(Error::Length(field)) }
}

#[cfg(test)]
mod tests {
    use protocol::messages::describe_user_scram_credentials_request::UserName;

    use super::*;
    use crate::MetadataImage;

    /// Returns the codes in the order of the users' names.
    fn alter(
        image: &mut MetadataImage,
        delete: &[(&str, i8)],
        set: &[(&str, i8, i32)],
    ) -> Vec<i16> {
        let deletions = delete.iter().map(|&(name, mechanism)| ScramCredentialDeletion {
            name: name.to_owned(),
            mechanism,
        });
        let upsertions = set.iter().map(|&(name, mechanism, iterations)| {
            let name = name.to_owned();
            let salt = "salt".into();
            let salted_password = "hash".into();
            ScramCredentialUpsertion { name, mechanism, iterations, salt, salted_password }
        });
        let deletions = deletions.collect();
        let upsertions = upsertions.collect();
        let decision =
            image.scram.decide_alter(&AlterUserScramCredentialsRequest { deletions, upsertions });
        image.replay_batch(&decision.records).unwrap();
        decision.response.results.iter().map(|result| result.error_code).collect()
    }

    /// The code and the iterations of each user.
    fn describe(image: &MetadataImage, users: &[&str]) -> Vec<(i16, Vec<i32>)> {
        let users = Some(users.iter().map(|name| UserName { name: (*name).to_owned() }).collect());
        let results = image.scram.describe(&DescribeUserScramCredentialsRequest { users }).results;
        let iterations =
            |infos: &[CredentialInfo]| infos.iter().map(|info| info.iterations).collect();
        results
            .iter()
            .map(|result| (result.error_code, iterations(&result.credential_infos)))
            .collect()
    }

    #[test]
    fn credentials_are_set_replaced_deleted_and_kept_in_snapshots() {
        let mut image = MetadataImage::default();
        assert_eq!(alter(&mut image, &[], &[("a", 1, 4096), ("b", 1, 4096)]), [0, 0]);
        assert_eq!(alter(&mut image, &[], &[("a", 2, 5000), ("b", 1, 6000)]), [0, 0]);
        assert_eq!(describe(&image, &[]), [(0, vec![4096, 5000]), (0, vec![6000])]);
        assert_eq!(MetadataImage::try_from(image.to_records()).unwrap(), image);
        assert_eq!(alter(&mut image, &[("a", 1), ("b", 1)], &[]), [0, 0]);
        assert_eq!(describe(&image, &["a", "b"]), [(0, vec![5000]), (91, vec![])]);
        assert_eq!(describe(&image, &["a", "a"]), [(92, vec![])]);
    }

    #[test]
    fn invalid_change_fails_only_for_its_user() {
        let mut image = MetadataImage::default();
        let invalid = [("", 1, 4096), ("b", 3, 4096), ("c", 1, 4095), ("d", 1, 16_385)];
        assert_eq!(alter(&mut image, &[("a", 1)], &invalid), [93, 91, 33, 93, 93]);
        let twice = [("a", 1, 4096), ("a", 2, 4096), ("b", 1, 16_384)];
        assert_eq!(alter(&mut image, &[], &twice), [92, 0]);
        assert_eq!(describe(&image, &[]), [(0, vec![16_384])]);
    }
}
