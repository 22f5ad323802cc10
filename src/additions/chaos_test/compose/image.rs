//! Runs this binary in containers, without a download.
//!
//! The image is empty. The binary and its libraries are mounted into each container, which takes
//! no time however large they are. These containers are no services of the Compose project, so
//! the user's `docker compose` commands neither list nor stop them.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use client::wait::Wait;

use super::forwarder::{READY, TASK_VARIABLE, Task};
use super::{Project, run};
use crate::process::last_lines;

/// Two blocks of zeros end a tar archive.
const EMPTY_ARCHIVE: [u8; 1024] = [0; 1024];

/// Before version 2.34, glibc loads these to resolve a name, so `ldd` does not list them.
const RESOLVER_LIBRARIES: [&str; 3] = ["libnss_dns.so.2", "libnss_files.so.2", "libresolv.so.2"];

/// Root may only listen on any port and read the user's files. SELinux's labels would forbid it to
/// read the mounts.
const OPTIONS: [&str; 6] = [
    "--read-only",
    "--cap-drop=ALL",
    "--cap-add=NET_BIND_SERVICE",
    "--cap-add=DAC_OVERRIDE",
    "--security-opt=label=disable",
    "--log-driver=json-file",
];

const START_TIMEOUT: Duration = Duration::from_secs(300);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

pub struct Image {
    name: String,
    /// The options of `docker run` that provide the binary and its libraries.
    options: Vec<String>,
}

impl Image {
    /// Fails if this binary cannot run in a container.
    pub async fn create(project: &Project) -> Result<Image> {
        ensure!(cfg!(target_os = "linux"), "this binary is not built for Linux");
        let binary = std::env::current_exe()?;
        let mut options = vec![mount(&binary, Path::new("/heliograph"))];
        let libraries = libraries(&binary).await;
        options.extend(libraries.iter().map(|library| mount(library, library)));
        let directories = libraries.iter().filter_map(|library| library.parent());
        let directories = std::env::join_paths(directories)?;
        options.push(format!("--env=LD_LIBRARY_PATH={}", directories.display()));
        let archive = project.directory.join("empty.tar");
        std::fs::write(&archive, EMPTY_ARCHIVE)?;
        let name = format!("{}.forwarder", project.name);
        project.docker(&["import", &archive.to_string_lossy(), &name]).await?;
        let image = Image { name, options };
        let probe = format!("{}.probe", project.name);
        image.run(project, &probe, &Task::Probe, &["--rm", "--network=none"]).await?;
        Ok(image)
    }

    /// Starts a container with further `options` of `docker run`, and waits until its task works.
    pub async fn start(
        &self,
        project: &Project,
        container: &str,
        task: &Task,
        options: &[&str],
    ) -> Result<()> {
        self.run(project, container, task, &[options, &["--detach"]].concat()).await?;
        let wait = Wait::new(START_TIMEOUT, POLL_INTERVAL);
        loop {
            let is_running = project.is_running(container).await?;
            let output = project.docker(&["logs", container]).await?;
            if output.starts_with(READY) {
                return Ok(());
            }
            ensure!(
                is_running && wait.pause().await,
                "the test's own container {container} has not started\n{}",
                last_lines(output.as_bytes()).join("\n")
            );
        }
    }

    async fn run(
        &self,
        project: &Project,
        container: &str,
        task: &Task,
        options: &[&str],
    ) -> Result<()> {
        let file = project.directory.join(container);
        std::fs::write(&file, serde_json::to_vec(task)?).context("cannot save a task")?;
        let task_mount = mount(&file, Path::new("/task"));
        let variable = format!("--env={TASK_VARIABLE}=/task");
        let mut arguments = vec!["run", "--name", container, &task_mount, &variable];
        arguments.extend(OPTIONS.iter().chain(options));
        arguments.extend(self.options.iter().map(String::as_str));
        arguments.extend([&self.name, "/heliograph", "chaos", "test"]);
        project.docker(&arguments).await.map(drop)
    }
}

/// The fields of `--mount` are CSV, so that a path may contain a comma if it is quoted.
fn mount(source: &Path, target: &Path) -> String {
    let [source, target] = [source, target].map(Path::display);
    format!(r#"--mount=type=bind,readonly,"source={source}","target={target}""#)
}

/// A static binary has none, and `ldd` may then fail.
async fn libraries(binary: &Path) -> Vec<PathBuf> {
    let listing = run(Command::new("ldd").arg(binary)).await.unwrap_or_default();
    let paths = listing.split_whitespace().filter(|word| word.starts_with('/'));
    let mut libraries: Vec<_> = paths.map(PathBuf::from).collect();
    let resolvers = libraries.iter().filter(|library| library.ends_with("libc.so.6"));
    let resolvers: Vec<_> = resolvers
        .flat_map(|libc| RESOLVER_LIBRARIES.map(|name| libc.with_file_name(name)))
        .collect();
    libraries.extend(resolvers);
    libraries.retain(|library| library.is_file());
    libraries.sort();
    libraries.dedup();
    libraries
}
