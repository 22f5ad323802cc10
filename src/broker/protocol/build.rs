//! Generates Rust from the schema tables: messages, the enums over all APIs, the code for their
//! items, and the fillers for tests. The tables alone define the content of the generated files.

#[path = "generator/emit.rs"]
mod emit;
#[path = "generator/emit_api.rs"]
mod emit_api;
#[path = "generator/emit_fill.rs"]
mod emit_fill;
#[path = "generator/emit_inspect.rs"]
mod emit_inspect;
#[path = "generator/emit_items.rs"]
mod emit_items;
#[path = "generator/imports.rs"]
mod imports;
#[path = "generator/marks.rs"]
mod marks;
#[path = "generator/schema.rs"]
mod schema;

use std::error::Error;
use std::path::{Path, PathBuf};
use std::{env, fs};

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo::rerun-if-changed=schemas");
    println!("cargo::rerun-if-changed=generator");
    let mut files: Vec<PathBuf> = fs::read_dir("schemas")?
        .map(|entry| entry.map(|entry| entry.path()))
        .collect::<Result<_, _>>()?;
    files.retain(|file| file.extension().is_some_and(|extension| extension == "schema"));
    files.sort();
    let mut messages = Vec::new();
    for file in files {
        messages.extend(schema::parse(&file.to_string_lossy(), &fs::read_to_string(&file)?)?);
    }
    imports::resolve(&mut messages);
    let apis = schema::apis(&messages);
    for api in &apis {
        marks::check(api)?;
    }
    let out = PathBuf::from(env::var("OUT_DIR")?);
    write(&out, "messages.rs", &emit::messages(&messages))?;
    write(&out, "api.rs", &emit_api::api(&apis))?;
    write(&out, "items.rs", &emit_items::items(&apis))?;
    write(&out, "inspect.rs", &emit_inspect::inspect(&messages, &apis))?;
    write(&out, "fill.rs", &emit_fill::fill(&messages))?;
    Ok(())
}

fn write(directory: &Path, name: &str, text: &str) -> Result<(), Box<dyn Error>> {
    fs::write(directory.join(name), text)?;
    Ok(())
}
