//! Lists the pages and sample files that `heliograph guide` embeds.

use std::error::Error;
use std::path::{Path, PathBuf};
use std::{env, fs, io};

fn main() -> Result<(), Box<dyn Error>> {
    let output = PathBuf::from(env::var("OUT_DIR")?);
    let is_markdown = |path: &Path| path.extension().is_some_and(|extension| extension == "md");
    let pages = embed("../guides", |path| is_markdown(path) && !path.ends_with("SUMMARY.md"))?;
    fs::write(output.join("pages.rs"), pages)?;
    let is_sample = |path: &Path| !is_markdown(path) && !path.ends_with("alerts_test.yml");
    let samples = embed("../../config/samples", is_sample)?;
    fs::write(output.join("samples.rs"), samples)?;
    Ok(())
}

/// Rust code for a slice with a `File` for each wanted file under the directory.
fn embed(directory: &str, wanted: impl Fn(&Path) -> bool) -> Result<String, Box<dyn Error>> {
    println!("cargo::rerun-if-changed={directory}");
    let mut entries = Vec::new();
    for file in files_under(Path::new(directory))?.iter().filter(|file| wanted(file)) {
        let path = file.strip_prefix(directory)?.to_string_lossy();
        entries.push(format!("File {{ path: {path:?}, text: {:?} }}", fs::read_to_string(file)?));
    }
    entries.sort();
    Ok(format!("&[{}]", entries.join(",\n")))
}

/// Skips hidden files, such as those that editors leave.
fn files_under(directory: &Path) -> io::Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            files.extend(files_under(&entry.path())?);
        } else if !entry.file_name().to_string_lossy().starts_with('.') {
            files.push(entry.path());
        }
    }
    Ok(files)
}
