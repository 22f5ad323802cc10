//! Keeps the containers from changing what the team's file mounts.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail, ensure};
use serde_json::{Value, json};

use super::contents::Contents;
use super::{Model, entries, items};

/// A directory that is mounted below these has a database's files, which the test does not want.
const DATA_DIRECTORIES: [&str; 3] = ["/var/lib", "/data", "/bitnami"];

/// The devices that have no state, so that a container may share them with the host.
const HARMLESS_DEVICES: [&str; 4] = ["/dev/null", "/dev/zero", "/dev/random", "/dev/urandom"];

pub(super) const ADVICE: &str =
    "Remove that mount in a copy of the file, and give the copy to --compose";

impl Model {
    /// Compose mounts the file of a secret or a config as it is.
    pub(super) fn check_shared_files(&self, service: &Value) -> Result<()> {
        for kind in ["secrets", "configs"] {
            let names = items(&service[kind]).filter_map(|used| used["source"].as_str());
            for file in names.filter_map(|name| self.root[kind][name]["file"].as_str()) {
                let path = Path::new(file);
                refuse_special_file(path)?;
                if path.is_dir() {
                    let contents = Contents::of(path, &[])?;
                    refuse_socket(path, contents.sockets.first())?;
                    if let Some(directory) = contents.skipped_directories.first() {
                        bail!("you may not read {file}/{}: make it readable", directory.display());
                    }
                }
            }
        }
        Ok(())
    }

    /// A writable file becomes the file `copy`, and a writable directory a volume with the same
    /// contents. Returns the directories in the container that must be covered.
    pub(super) fn isolate_mount(
        &mut self,
        mount: &mut Value,
        container: &str,
        copy: &Path,
    ) -> Result<Vec<PathBuf>> {
        let [source, target] =
            ["source", "target"].map(|key| mount[key].as_str().unwrap_or_default().to_owned());
        if mount["type"] != "bind" || HARMLESS_DEVICES.contains(&&*source) {
            return Ok(Vec::new());
        }
        let path = Path::new(&source);
        refuse_special_file(path)?;
        if path.exists() && mount["read_only"] == true {
            return self.check_read_only(path, &target);
        }
        if path.is_file() {
            std::fs::copy(path, copy).with_context(|| {
                format!("cannot copy {source}. Make it readable, or mount it with ro")
            })?;
            mount["source"] = copy.display().to_string().into();
            return Ok(Vec::new());
        }
        // Services that share a directory share its volume.
        let volume = format!(
            "mount-{:x}",
            BuildHasherDefault::<DefaultHasher>::default().hash_one(&source)
        );
        let is_new =
            entries(&mut self.root, "volumes").insert(volume.clone(), json!({})).is_none();
        // An empty volume takes the place of a database's directory, whatever that contains.
        let is_copied = path.is_dir() && !is_data(mount);
        *mount = json!({"type": "volume", "source": volume, "target": target});
        if is_copied {
            // The directory would also have hidden the image's files.
            mount["volume"] = json!({"nocopy": true});
            if is_new {
                let source = self.prepare_copy(path, copy)?;
                let target = format!("{container}:{}", target.trim_end_matches('/'));
                self.copies.push((format!("{}/.", source.display()), target));
            }
        }
        Ok(Vec::new())
    }

    /// A socket accepts connections even through a read-only mount. Returns the directories in the
    /// container in which one could be hidden.
    fn check_read_only(&mut self, source: &Path, target: &str) -> Result<Vec<PathBuf>> {
        if !source.is_dir() {
            return Ok(Vec::new());
        }
        let contents = Contents::of(source, &self.data_directories())?;
        refuse_socket(source, contents.sockets.first())?;
        self.warn_of_missing(source, &contents.skipped_directories);
        Ok(contents.skipped_directories.iter().map(|path| Path::new(target).join(path)).collect())
    }

    /// Returns the directory from which Docker can copy everything: `source` itself, or `copy`.
    fn prepare_copy<'a>(&mut self, source: &'a Path, copy: &'a Path) -> Result<&'a Path> {
        let contents = Contents::of(source, &self.data_directories())?;
        // Such a service is meant to control Docker, and would not work without it.
        refuse_socket(source, contents.sockets.iter().find(|path| path.ends_with("docker.sock")))?;
        let missing = [&contents.skipped_directories[..], &contents.skipped_files].concat();
        if missing.is_empty() && contents.sockets.is_empty() {
            return Ok(source);
        }
        self.warn_of_missing(source, &missing);
        let copied = contents.copy(source, copy);
        copied.with_context(|| format!("cannot copy {}", source.display()))?;
        Ok(copy)
    }

    fn warn_of_missing(&mut self, source: &Path, missing: &[PathBuf]) {
        let Some(first) = missing.first() else { return };
        let more = match missing.len() - 1 {
            0 => String::new(),
            count => format!(" and {count} more"),
        };
        let warning = format!(
            "The containers do not get {}{more}, because the test leaves out a service's data \
             and what you may not read.",
            source.join(first).display()
        );
        if !self.warnings.contains(&warning) {
            self.warnings.push(warning);
        }
    }

    /// The directories in which the team's own containers keep their data.
    fn data_directories(&self) -> Vec<PathBuf> {
        let mounts = self.originals.values().flat_map(|service| items(&service["volumes"]));
        let writable = mounts.filter(|mount| mount["read_only"] != true);
        let data = writable.filter(|mount| mount["type"] == "bind" && is_data(mount));
        data.filter_map(|mount| mount["source"].as_str().map(PathBuf::from)).collect()
    }
}

/// Mounts an empty directory at each target at which the service mounts nothing itself.
pub(super) fn cover(service: &mut Value, targets: Vec<PathBuf>) {
    let Some(mounts) = service["volumes"].as_array_mut() else { return };
    for target in targets {
        let mut taken = mounts.iter().filter_map(|mount| mount["target"].as_str());
        if !taken.any(|taken| target == Path::new(taken)) {
            let target = target.display().to_string();
            mounts.push(json!({"type": "tmpfs", "target": target}));
        }
    }
}

/// A warning for each directory with files that a service gets as an empty volume.
pub(super) fn emptied_warnings(name: &str, service: &Value) -> Vec<String> {
    let mut warnings = Vec::new();
    for mount in items(&service["volumes"]) {
        let source = mount["source"].as_str().unwrap_or_default();
        let is_emptied = mount["type"] == "bind" && mount["read_only"] != true && is_data(mount);
        if is_emptied && std::fs::read_dir(source).is_ok_and(|mut files| files.next().is_some()) {
            warnings.push(format!(
                "The service {name} gets an empty directory in place of {source}. If it needs \
                 those files, mount them with ro."
            ));
        }
    }
    warnings
}

fn is_data(mount: &Value) -> bool {
    let target = Path::new(mount["target"].as_str().unwrap_or_default());
    DATA_DIRECTORIES.iter().any(|data| target.starts_with(data))
}

fn refuse_special_file(source: &Path) -> Result<()> {
    let is_plain = source.is_dir() || source.is_file() || !source.exists();
    ensure!(is_plain, "it mounts the socket or device {}. {ADVICE}", source.display());
    Ok(())
}

fn refuse_socket(source: &Path, socket: Option<&PathBuf>) -> Result<()> {
    let Some(socket) = socket else { return Ok(()) };
    bail!(
        "it mounts {}, which contains the socket {}. Move the socket out of it, or mount only \
         what the service needs",
        source.display(),
        source.join(socket).display()
    )
}

#[cfg(test)]
mod tests {
    use std::os::unix::net::UnixListener;

    use super::*;
    use crate::plan::TestPlan;

    /// The application mounts `team`, in which the database has its directory.
    fn isolated(team: &Path, own: &Path, mode: &str) -> Result<Model> {
        let data = team.join("rows");
        std::fs::create_dir_all(&data)?;
        std::fs::write(team.join("app.py"), "code")?;
        std::fs::write(data.join("table"), "precious")?;
        UnixListener::bind(data.join("mysql.sock")).ok();
        let code =
            json!({"type": "bind", "source": team, "target": "/app", "read_only": mode == "ro"});
        let data = json!({"type": "bind", "source": data, "target": "/var/lib/mysql"});
        let root = json!({"services": {"app": {"volumes": [code]}, "db": {"volumes": [data]}}});
        let plan = TestPlan { services: vec!["app".to_owned()], ..TestPlan::default() };
        Model::isolate(root, "own", &plan, own)
    }

    #[test]
    fn copy_has_neither_sockets_nor_the_data_of_a_service() {
        let [team, own] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        UnixListener::bind(team.path().join("server.sock")).unwrap();
        std::os::unix::fs::symlink("app.py", team.path().join("link")).unwrap();
        let model = isolated(team.path(), own.path(), "rw").unwrap();
        let copy = Path::new(&model.copies[0].0);
        assert_eq!(std::fs::read_to_string(copy.join("link")).unwrap(), "code");
        assert!(!copy.join("server.sock").exists() && !copy.join("rows/table").exists());
        assert!(model.warnings[0].contains("/rows, because"), "{:?}", model.warnings);
    }

    #[test]
    fn data_of_a_service_is_covered_in_a_read_only_mount() {
        let [team, own] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let model = isolated(team.path(), own.path(), "ro").unwrap();
        let cover = json!({"type": "tmpfs", "target": "/app/rows"});
        assert_eq!(model.services["app"]["volumes"][1], cover);
    }

    #[test]
    fn socket_is_refused_at_any_depth_but_not_behind_a_link_in_the_directory() {
        let root = tempfile::tempdir().unwrap();
        let [run, var] = ["run", "var"].map(|name| root.path().join(name));
        std::fs::create_dir_all(run.join("user")).unwrap();
        std::fs::create_dir(&var).unwrap();
        std::os::unix::fs::symlink(&run, var.join("run")).unwrap();
        UnixListener::bind(run.join("user/docker.sock")).unwrap();
        for mode in ["ro", "rw"] {
            let error = isolated(&var.join("run"), root.path(), mode).unwrap_err();
            assert!(format!("{error:#}").contains("var/run/user/docker.sock"), "{error:#}");
        }
        isolated(&var, root.path(), "ro").unwrap();
    }
}
