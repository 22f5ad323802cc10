//! Compares test output with golden files, or rewrites them with `UPDATE_GOLDEN=1`. It also
//! defines the script format; only tests depend on this crate.

#![expect(clippy::missing_panics_doc, reason = "a failed comparison fails its test by panicking")]

use std::path::{Path, PathBuf};

/// The golden files of one crate.
#[derive(Clone, Copy, Debug)]
pub struct Golden {
    crate_directory: &'static str,
}

impl Golden {
    /// The files in `testscripts` of a crate; pass `env!("CARGO_MANIFEST_DIR")`.
    #[must_use]
    pub const fn of(crate_directory: &'static str) -> Golden {
        Golden { crate_directory }
    }

    /// The directory that holds the files.
    #[must_use]
    pub fn directory(self) -> PathBuf {
        Path::new(self.crate_directory).join("testscripts")
    }

    /// Compares `actual` with the golden file, or writes it.
    pub fn check(self, file: &str, actual: &str) {
        let path = self.directory().join(file);
        if std::env::var_os("UPDATE_GOLDEN").is_some() {
            std::fs::write(&path, actual).expect("the golden file is writable");
            return;
        }
        let expected = std::fs::read_to_string(&path).unwrap_or_default();
        assert!(
            expected == actual,
            "{} differs; read the difference, then run with UPDATE_GOLDEN=1\n\
             --- expected\n{expected}\n--- actual\n{actual}",
            path.display()
        );
    }

    /// The names of all `.script` files, sorted.
    #[must_use]
    pub fn scripts(self) -> Vec<String> {
        let mut names: Vec<String> = std::fs::read_dir(self.directory())
            .expect("the directory of the golden files exists")
            .filter_map(|entry| entry.ok()?.file_name().into_string().ok())
            .filter(|name| name.ends_with(".script"))
            .collect();
        names.sort();
        names
    }

    /// Runs a script. Comments and commands are kept; each command's output follows it.
    pub fn run(self, name: &str, mut command: impl FnMut(&str) -> String) {
        let path = self.directory().join(name);
        let text = std::fs::read_to_string(path).expect("the script is readable");
        let mut out = String::new();
        for line in text.lines() {
            if line.starts_with('#') || line.is_empty() {
                out.push_str(line);
                out.push('\n');
            } else if let Some(words) = line.strip_prefix("> ") {
                out.push_str(line);
                out.push('\n');
                out.push_str(&command(words));
            }
        }
        self.check(name, &out);
    }
}
