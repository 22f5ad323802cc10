//! Keeps the containers from changing what the team's file mounts.

use std::collections::VecDeque;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::io::ErrorKind;
use std::os::unix::fs::FileTypeExt;
use std::path::Path;

use anyhow::{Context, Result, bail, ensure};
use serde_json::{Value, json};

use super::{Model, entries, items};

/// A directory that is mounted below these has a database's files, which the test does not want.
const DATA_DIRECTORIES: [&str; 3] = ["/var/lib", "/data", "/bitnami"];

/// How many files of a mounted directory are searched for a socket.
const FILES_MAX: usize = 2_000_000;

const ADVICE: &str = "Remove that mount in a copy of the file, and give the copy to --compose";

impl Model {
    /// Compose mounts the file of a secret or a config as it is.
    pub(super) fn check_shared_files(&self, service: &Value) -> Result<()> {
        for kind in ["secrets", "configs"] {
            let names = items(&service[kind]).filter_map(|used| used["source"].as_str());
            for file in names.filter_map(|name| self.root[kind][name]["file"].as_str()) {
                refuse_sockets(Path::new(file))?;
            }
        }
        Ok(())
    }

    /// A mounted file becomes the file `copy`, and a directory a volume with the same contents.
    pub(super) fn isolate_mount(
        &mut self,
        mount: &mut Value,
        container: &str,
        copy: &Path,
    ) -> Result<()> {
        let [source, target] =
            ["source", "target"].map(|key| mount[key].as_str().unwrap_or_default().to_owned());
        if mount["type"] != "bind" {
            return Ok(());
        }
        let path = Path::new(&source);
        let is_read_only = mount["read_only"] == true;
        let is_data = DATA_DIRECTORIES.iter().any(|data| Path::new(&target).starts_with(data));
        // An empty volume takes the place of a database's directory, whatever that contains.
        if is_read_only || !is_data || !path.is_dir() {
            refuse_sockets(path)?;
        }
        if path.exists() && is_read_only {
            return Ok(());
        }
        if path.is_file() {
            std::fs::copy(path, copy).with_context(|| {
                format!("cannot copy {source}. Make it readable, or mount it with ro")
            })?;
            mount["source"] = copy.display().to_string().into();
            return Ok(());
        }
        // Services that share a directory share its volume.
        let volume = format!(
            "mount-{:x}",
            BuildHasherDefault::<DefaultHasher>::default().hash_one(&source)
        );
        let is_new =
            entries(&mut self.root, "volumes").insert(volume.clone(), json!({})).is_none();
        *mount = json!({"type": "volume", "source": volume, "target": target});
        if path.is_dir() && !is_data {
            // The directory would also have hidden the image's files.
            mount["volume"] = json!({"nocopy": true});
            let copy =
                (format!("{source}/."), format!("{container}:{}", target.trim_end_matches('/')));
            self.copies.extend(is_new.then_some(copy));
        }
        Ok(())
    }
}

/// A socket accepts connections even through a read-only mount. A symbolic link in the directory
/// is harmless, because the container resolves it among its own files.
fn refuse_sockets(source: &Path) -> Result<()> {
    let shown = source.display();
    if !source.is_dir() {
        let is_plain = source.is_file() || !source.exists();
        ensure!(is_plain, "it mounts the socket or device {shown}. {ADVICE}");
        return Ok(());
    }
    let mut directories = VecDeque::from([source.to_owned()]);
    let mut unreadable = None;
    let mut files = 0;
    while let Some(directory) = directories.pop_front() {
        let listing = std::fs::read_dir(&directory);
        if listing.as_ref().is_err_and(|error| error.kind() != ErrorKind::NotFound) {
            unreadable.get_or_insert(directory);
        }
        for entry in listing.into_iter().flatten().flatten() {
            files += 1;
            ensure!(files <= FILES_MAX, "it mounts {shown}, which has too many files. {ADVICE}");
            let Ok(kind) = entry.file_type() else { continue };
            ensure!(
                !kind.is_socket(),
                "it mounts {shown}, which contains the socket {}. {ADVICE}",
                entry.path().display()
            );
            directories.extend(kind.is_dir().then(|| entry.path()));
        }
    }
    if let Some(directory) = unreadable {
        bail!(
            "it mounts {shown}, and you may not read {}, which could contain a socket. {ADVICE}",
            directory.display()
        );
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::os::unix::net::UnixListener;

    use super::*;

    #[test]
    fn socket_is_found_at_any_depth_but_not_behind_a_link_in_the_directory() {
        let root = tempfile::tempdir().unwrap();
        let [run, var] = ["run", "var"].map(|name| root.path().join(name));
        std::fs::create_dir_all(run.join("user")).unwrap();
        std::fs::create_dir(&var).unwrap();
        std::os::unix::fs::symlink(&run, var.join("run")).unwrap();
        UnixListener::bind(run.join("user/docker.sock")).unwrap();
        let error = refuse_sockets(&var.join("run")).unwrap_err().to_string();
        assert!(error.contains("var/run/user/docker.sock"), "{error}");
        refuse_sockets(&var).unwrap();
    }
}
