//! Lists what a mounted directory contains, and copies what a container may get of it.

use std::collections::VecDeque;
use std::fs::{self, File, Permissions};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{FileTypeExt, PermissionsExt, symlink};
use std::path::{Path, PathBuf};

use anyhow::{Result, ensure};

use super::mounts::ADVICE;

/// How many files a mounted directory may have.
const FILES_MAX: usize = 2_000_000;

/// All paths are relative to the mounted directory.
#[derive(Debug, Default)]
pub struct Contents {
    /// Directories, files and symbolic links, each after its parent. A link is harmless, because
    /// the container resolves it among its own files.
    ordinary: Vec<PathBuf>,
    pub sockets: Vec<PathBuf>,
    /// Those with a service's data, and those that cannot be read.
    pub skipped_directories: Vec<PathBuf>,
    /// Pipes, devices, and the files that cannot be read.
    pub skipped_files: Vec<PathBuf>,
}

impl Contents {
    /// It does not look into the directories in `data`.
    pub fn of(source: &Path, data: &[PathBuf]) -> Result<Contents> {
        let shown = source.display();
        ensure!(
            fs::read_dir(source).is_ok(),
            "it mounts {shown}, which you may not read. Make it readable"
        );
        let mut contents = Contents::default();
        let mut directories = VecDeque::from([PathBuf::new()]);
        let mut files = 0;
        while let Some(directory) = directories.pop_front() {
            let Ok(listing) = fs::read_dir(source.join(&directory)) else {
                let exists = !matches!(source.join(&directory).try_exists(), Ok(false));
                contents.skipped_directories.extend(exists.then_some(directory));
                continue;
            };
            for entry in listing.flatten() {
                files += 1;
                ensure!(files <= FILES_MAX, "it mounts {shown}, with too many files. {ADVICE}");
                let Ok(kind) = entry.file_type() else { continue };
                let path = directory.join(entry.file_name());
                if kind.is_dir() {
                    contents.ordinary.push(path.clone());
                    if data.contains(&entry.path()) {
                        contents.skipped_directories.push(path);
                    } else {
                        directories.push_back(path);
                    }
                } else if kind.is_socket() {
                    contents.sockets.push(path);
                } else if kind.is_symlink() || (kind.is_file() && File::open(entry.path()).is_ok())
                {
                    contents.ordinary.push(path);
                } else {
                    contents.skipped_files.push(path);
                }
            }
        }
        Ok(contents)
    }

    /// The skipped directories become empty ones.
    pub fn copy(&self, source: &Path, target: &Path) -> io::Result<()> {
        fs::create_dir(target)?;
        for path in &self.ordinary {
            match copy_entry(&source.join(path), &target.join(path)) {
                // The team's containers may be at work in the directory.
                Err(error) if error.kind() == ErrorKind::NotFound => {}
                outcome => outcome?,
            }
        }
        Ok(())
    }
}

fn copy_entry(source: &Path, target: &Path) -> io::Result<()> {
    let metadata = source.symlink_metadata()?;
    if metadata.is_symlink() {
        symlink(fs::read_link(source)?, target)
    } else if metadata.is_dir() {
        fs::create_dir(target)?;
        // This process has to fill it, and later to remove it.
        fs::set_permissions(target, Permissions::from_mode(metadata.permissions().mode() | 0o700))
    } else {
        fs::copy(source, target).map(drop)
    }
}
