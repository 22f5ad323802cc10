//! Runs the demo's commands from the very lines that it prints. This binary runs as a child
//! process, so no real shell is needed. The lines use only variables, single quotes and `\`.

use std::collections::BTreeMap;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use anyhow::{Context, Result, bail, ensure};
use tools::progress::with_spinner;

use super::narrator::Narrator;
use super::stage::{TIMEOUT, eventually};

/// A working directory and variables.
pub struct Shell<'a> {
    directory: PathBuf,
    variables: BTreeMap<String, String>,
    narrator: &'a Narrator,
}

impl<'a> Shell<'a> {
    pub fn new(directory: &Path, narrator: &'a Narrator) -> Shell<'a> {
        Shell { directory: directory.to_owned(), variables: BTreeMap::new(), narrator }
    }

    /// Where the commands read and write their files.
    pub fn directory(&self) -> &Path {
        &self.directory
    }

    /// Lets commands address the cluster `A` as `$A`, and mirror it with the file `a.conf`.
    pub fn name_cluster(&mut self, name: &str, bootstrap: &str) -> Result<()> {
        // One address is enough. Without its host, as in the KIP's examples, the line fits.
        let address = bootstrap.split(',').next().unwrap_or(bootstrap);
        let (_, port) = address.rsplit_once(':').context("a cluster's address has no port")?;
        let option = format!("--bootstrap-server=:{port}");
        let setting = format!("bootstrap.servers={address}");
        let file = format!("{}.conf", name.to_lowercase());
        self.narrator.command(&format!("{name}={option}; echo {setting} >{file}"));
        self.variables.insert(format!("${name}"), option);
        std::fs::write(self.directory.join(&file), format!("{setting}\n"))
            .with_context(|| format!("cannot write {file}"))
    }

    /// Shows a command of `heliograph` and runs it. If it fails, the error has its output.
    pub async fn run(&self, line: &str) -> Result<()> {
        self.narrator.command(line);
        let output = with_spinner("Running", Box::pin(self.execute(line))).await?;
        self.narrator.output(&output);
        Ok(())
    }

    /// Like [`Shell::run`], but repeats the command until it succeeds.
    pub async fn run_with_retries(&self, line: &str) -> Result<()> {
        self.narrator.command(line);
        let output = eventually("Running", || self.execute(line)).await?;
        self.narrator.output(&output);
        Ok(())
    }

    /// Returns the command's standard output and standard error.
    async fn execute(&self, line: &str) -> Result<String> {
        let arguments = self.arguments(line);
        let command = format!("heliograph {}", arguments.join(" "));
        // One pipe for both streams keeps their lines in order.
        let (mut reader, writer) = std::io::pipe()?;
        let child = Command::new(std::env::current_exe()?)
            .args(arguments)
            .current_dir(&self.directory)
            .stdin(Stdio::null())
            .stdout(writer.try_clone()?)
            .stderr(writer)
            .spawn()
            .with_context(|| format!("cannot run `{command}`"))?;
        let mut child = KillOnDrop(child);
        let reading = net::task::spawn_blocking(move || {
            let mut output = String::new();
            reader.read_to_string(&mut output).map(|_| output)
        });
        let Ok(output) = tokio::time::timeout(TIMEOUT, reading).await else {
            bail!("`{command}` did not end within {TIMEOUT:?}");
        };
        let output = output??;
        // The child has closed its output by exiting, so this does not block for long.
        let status = child.0.wait()?;
        ensure!(status.success(), "`{command}` failed ({status}):\n{}", output.trim_end());
        Ok(output)
    }

    /// The arguments that a shell would pass to the program that the line begins with.
    fn arguments<'b>(&'b self, line: &'b str) -> Vec<&'b str> {
        line.split_whitespace()
            .skip(1)
            .filter(|word| *word != "\\")
            .map(|word| match self.variables.get(word) {
                Some(value) => value,
                None => word.trim_matches('\''),
            })
            .collect()
    }
}

/// Ends the command of an interrupted demo before its directory is removed.
struct KillOnDrop(Child);

impl Drop for KillOnDrop {
    fn drop(&mut self) {
        self.0.kill().ok();
        self.0.wait().ok();
    }
}
