//! Keeps the containers from changing what the team's file mounts.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::path::Path;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};

use super::{Model, entries};

/// A directory that is mounted below these has a database's files, which the test does not want.
const DATA_DIRECTORIES: [&str; 3] = ["/var/lib", "/data", "/bitnami"];

impl Model {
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
        ensure!(
            path.is_file() || path.is_dir() || !path.exists(),
            "it mounts the socket or device {source}"
        );
        if path.exists() && mount["read_only"] == true {
            return Ok(());
        }
        if path.is_file() {
            std::fs::copy(path, copy).with_context(|| format!("cannot copy {source}"))?;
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
        let is_data = DATA_DIRECTORIES.iter().any(|data| Path::new(&target).starts_with(data));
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
