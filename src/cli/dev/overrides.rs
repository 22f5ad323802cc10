//! Parses `--override [NODE:]KEY=VALUE`.

use anyhow::{Context, Result};
use embedded::file::ClusterFile;
use protocol::ids::NodeId;

/// Adds the setting to those of the file. It replaces an earlier value.
pub fn apply(argument: &str, file: &mut ClusterFile) -> Result<()> {
    let usage = |text| format!("--override {text} is not KEY=VALUE or NODE:KEY=VALUE");
    let (target, value) = argument.split_once('=').with_context(|| usage(argument))?;
    let (node, key) = match target.split_once(':') {
        Some((node, key)) => (Some(node.trim().parse().ok().with_context(|| usage(target))?), key),
        None => (None, target),
    };
    file.set(node.map(NodeId), key.trim().to_owned(), value.trim().to_owned());
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn last_duplicate_wins_and_values_may_contain_separators() {
        let mut file = ClusterFile::default();
        for argument in ["a=1", "b = x:z=y", "a=2", "2:a=3"] {
            apply(argument, &mut file).unwrap();
        }
        assert_eq!(file.settings["a"], "2");
        assert_eq!(file.settings["b"], "x:z=y");
        assert_eq!(file.node_settings[&NodeId(2)]["a"], "3");
    }

    #[test]
    fn malformed_override_is_named() {
        for (argument, named) in [("nonsense", "nonsense"), ("two:a=1", "two:a")] {
            let error = apply(argument, &mut ClusterFile::default()).unwrap_err();
            assert!(error.to_string().contains(named), "{error}");
        }
    }
}
