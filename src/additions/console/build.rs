//! Lists the files in `assets/`, so that `assets.rs` embeds them all.

use std::error::Error;
use std::path::Path;
use std::{env, fs};

const DIRECTORY: &str = "assets";

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo::rerun-if-changed={DIRECTORY}");
    let mut entries = Vec::new();
    for entry in fs::read_dir(DIRECTORY)? {
        let name = entry?.file_name().to_string_lossy().into_owned();
        let media_type = match name.rsplit_once('.').map(|(_, extension)| extension) {
            Some("html") => "text/html; charset=utf-8",
            Some("css") => "text/css; charset=utf-8",
            Some("js") => "text/javascript; charset=utf-8",
            Some("svg") => "image/svg+xml",
            // Such as the backups of editors.
            _ => continue,
        };
        let path = format!("concat!(env!(\"CARGO_MANIFEST_DIR\"), \"/{DIRECTORY}/{name}\")");
        entries.push(format!("({name:?}, {media_type:?}, include_bytes!({path})),\n"));
    }
    entries.sort();
    let list = Path::new(&env::var("OUT_DIR")?).join("assets.rs");
    Ok(fs::write(list, format!("&[\n{}]\n", entries.concat()))?)
}
