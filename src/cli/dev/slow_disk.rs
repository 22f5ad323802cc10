//! Gives elections more time on a slow disk. A vote needs several syncs in a row, and with the
//! short timeout of a development cluster, every election would time out before they are done.

use std::io::{self, Write};
use std::path::Path;
use std::time::{Duration, Instant};

use config::Properties;

const ELECTION_TIMEOUT: &str = "controller.quorum.election.timeout.ms";

/// The default timeout is enough for syncs that take less than this.
const SLOW_SYNC: Duration = Duration::from_millis(15);
/// One slow sync may be chance.
const SAMPLES: usize = 3;
const SYNCS_PER_TIMEOUT: u32 = 20;
const TIMEOUT_MIN: Duration = Duration::from_millis(600);
const TIMEOUT_MAX: Duration = Duration::from_secs(5);

/// Sets the election timeout if the user has not, and syncs in `directory` are slow.
pub fn adapt(directory: &Path, settings: &mut Properties) {
    if settings.contains_key(ELECTION_TIMEOUT) {
        return;
    }
    // If the directory is unusable, the nodes say why.
    let Ok(mut file) = tempfile::tempfile_in(directory) else { return };
    let sync = || {
        let started = Instant::now();
        file.write_all(b"sync")?;
        file.sync_data().map(|()| started.elapsed())
    };
    if let Some(timeout) = election_timeout(sync) {
        tracing::info!(?timeout, "the disk syncs slowly, so elections get more time");
        settings.insert(ELECTION_TIMEOUT.to_owned(), timeout.as_millis().to_string());
    }
}

/// `None` keeps the default. A fast disk costs one sync.
fn election_timeout(mut sync: impl FnMut() -> io::Result<Duration>) -> Option<Duration> {
    let mut fastest = Duration::MAX;
    for _ in 0..SAMPLES {
        fastest = fastest.min(sync().ok().filter(|took| *took >= SLOW_SYNC)?);
    }
    Some((fastest * SYNCS_PER_TIMEOUT).clamp(TIMEOUT_MIN, TIMEOUT_MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_consistently_slow_disk_raises_the_election_timeout() {
        let timeout_ms = |samples: &[u64]| {
            let mut samples = samples.iter().copied().map(Duration::from_millis);
            election_timeout(|| Ok(samples.next().unwrap())).map(|timeout| timeout.as_millis())
        };
        assert_eq!(timeout_ms(&[2]), None);
        assert_eq!(timeout_ms(&[90, 90, 2]), None);
        assert_eq!(timeout_ms(&[90, 40, 60]), Some(800));
        assert_eq!(timeout_ms(&[900; 3]), Some(5_000));
    }
}
