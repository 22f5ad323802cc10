//! The SCRAM credentials of `kafka-storage format --add-scram` (KIP-900). The controller that
//! creates the cluster copies them from its directory into the metadata log; after that the file
//! has no effect.

use config::{BrokerConfig, SaltedPassword};
use raft::envelope::{self, EnvelopeKind};
use raft::{ScramImage, ScramRecord};
use storage::disk::Disk;

use super::{Error, create_durably, io_error, path_of};

const FILE: &str = "initial-users";
const VERSION: u16 = 1;
const BYTES_MAX: usize = 1 << 20;

/// Stores the credentials of these users, but not their passwords. Call it before the directory is
/// formatted, so that no crash leaves a formatted directory without them.
///
/// # Errors
/// The directory or the file cannot be created.
pub fn write(
    disk: &Disk,
    config: &BrokerConfig,
    users: &[(String, SaltedPassword)],
) -> Result<(), Error> {
    let records: Vec<_> = users
        .iter()
        .map(|(user, password)| ScramRecord {
            user: user.clone(),
            mechanism: password.mechanism,
            credential: Some(password.credential()),
        })
        .collect();
    let file = path_of(config).join(FILE);
    let write = || {
        let bytes = envelope::encode(EnvelopeKind::InitialUsers, VERSION, &records, BYTES_MAX);
        create_durably(disk, path_of(config))?;
        disk.write_atomically(&file, &bytes.map_err(std::io::Error::other)?)
    };
    write().map_err(|source| io_error(&file, source))
}

/// The stored credentials; none without the file.
///
/// # Errors
/// The file cannot be read, or is damaged.
pub(crate) fn read(disk: &Disk, config: &BrokerConfig) -> Result<ScramImage, Error> {
    let file = path_of(config).join(FILE);
    let mut users = ScramImage::default();
    let failed = |source| io_error(&file, source);
    if disk.exists(&file).map_err(failed)? {
        let bytes = disk.read(&file).map_err(failed)?;
        let records: Vec<ScramRecord> =
            envelope::decode(EnvelopeKind::InitialUsers, VERSION, &bytes, BYTES_MAX).map_err(
                |error| Error::Invalid {
                    path: file.display().to_string(),
                    why: error.to_string(),
                },
            )?;
        for record in &records {
            users.replay(record);
        }
    }
    Ok(users)
}
