//! Opens stores with the files that a crash leaves behind.

use tempfile::TempDir;

use super::*;

fn open(dir: &Path) -> SledStore {
    SledStore::open(dir, Durability::ProcessCrash).unwrap()
}

fn close(store: SledStore) {
    let dir = store.dir.clone();
    drop(store);
    SledStore::wait_until_unlocked(&dir);
}

/// Opens the store, and adds the entry `index`.
fn append(dir: &Path, index: u64) {
    let mut store = open(dir);
    let identity = StoreWrite::Put(StoreKey::Identity, vec![1]);
    store.write(vec![identity, StoreWrite::Entry(index, vec![7; 100])]).unwrap();
    store.flush().unwrap();
    close(store);
}

fn indexes(dir: &Path) -> Vec<u64> {
    let store = open(dir);
    let entries = store.entries(0, u64::MAX, usize::MAX).unwrap();
    close(store);
    entries.into_iter().map(|(index, _)| index).collect()
}

/// A store with the entries 0 and 1, of which sled's snapshot covers the first.
fn used_store() -> TempDir {
    let dir = TempDir::new().unwrap();
    append(dir.path(), 0);
    append(dir.path(), 1);
    dir
}

#[test]
fn store_with_half_of_sleds_snapshot_opens_with_all_entries() {
    for halves in 0..=2 {
        let dir = used_store();
        let files = fs::read_dir(dir.path().join("raft")).unwrap().map(Result::unwrap);
        let mut snapshots =
            files.filter(|file| file.file_name().to_str().unwrap().contains("snap"));
        let whole = fs::read(snapshots.next().unwrap().path()).unwrap();
        let planted = dir.path().join("raft/snap.00000000000FFFFF.generating");
        fs::write(&planted, &whole[..whole.len() * halves / 2]).unwrap();

        assert_eq!(indexes(dir.path()), [0, 1]);
        assert!(!planted.exists());
    }
}

#[test]
fn store_with_a_part_of_sleds_settings_opens_with_all_entries() {
    let dir = used_store();
    let path = dir.path().join("raft/conf");
    let whole = fs::read(&path).unwrap();
    let zeros = vec![0; whole.len()];

    // sled writes the last four bytes, its checksum, with a call of their own.
    for part in [&[], &whole[..20], &whole[..whole.len() - 4], &zeros] {
        fs::write(&path, part).unwrap();
        assert_eq!(indexes(dir.path()), [0, 1]);
        assert_eq!(fs::read(&path).unwrap(), whole);
    }
}

#[test]
fn intact_settings_of_another_version_of_sled_are_kept_and_refused() {
    let dir = used_store();
    let text = b"segment_size: 524288\nuse_compression: false\nversion: 0.99\n";
    let checksum = crc_fast::checksum(crc_fast::CrcAlgorithm::Crc32IsoHdlc, text).to_le_bytes();
    let path = dir.path().join("raft/conf");
    let own = fs::read(&path).unwrap();
    let (own_text, own_checksum) = own.split_at(own.len() - 4);
    let computed = crc_fast::checksum(crc_fast::CrcAlgorithm::Crc32IsoHdlc, own_text);
    assert_eq!(computed.to_le_bytes()[..4], *own_checksum, "sled uses this checksum");
    fs::write(&path, [&text[..], &checksum[..4]].concat()).unwrap();

    let error = SledStore::open(dir.path(), Durability::ProcessCrash).err().unwrap();
    assert!(error.to_string().contains("0.99"), "{error}");
}

#[test]
fn store_with_half_a_blob_opens_with_all_entries() {
    let dir = used_store();
    let planted = dir.path().join("raft/blobs/1000000");
    fs::write(&planted, [1, 2, 3]).unwrap();

    assert_eq!(indexes(dir.path()), [0, 1]);
    assert!(!planted.exists());
}

#[test]
fn first_start_that_wrote_any_part_of_sleds_log_is_completed() {
    let first = TempDir::new().unwrap();
    append(first.path(), 0);
    let whole = fs::read(first.path().join("raft/db")).unwrap();

    // No message of sled's log is shorter than this step.
    for length in (0..whole.len()).step_by(8) {
        let dir = TempDir::new().unwrap();
        fs::create_dir(dir.path().join("raft")).unwrap();
        fs::write(dir.path().join("raft/db"), &whole[..length]).unwrap();

        append(dir.path(), 0);
        assert_eq!(indexes(dir.path()), [0], "after {length} bytes");
    }
}

#[test]
fn unfinished_files_of_an_open_store_are_left_to_its_owner() {
    let dir = used_store();
    let owner = open(dir.path());
    let unfinished = dir.path().join("snapshots/1.snapshot.tmp");
    fs::write(&unfinished, "half").unwrap();

    let second = SledStore::open(dir.path(), Durability::ProcessCrash);
    assert!(matches!(second, Err(Error::InUse { .. })));
    assert!(unfinished.exists());

    close(owner);
    close(open(dir.path()));
    assert!(!unfinished.exists());
}
