//! Limits the number of files that add methods to one type. Each of them can change any field, so
//! a reader has to know all of them before changing one.

use std::collections::{BTreeMap, BTreeSet};

use super::cycles::{crate_directories, crates};
use super::{Fault, assert_tidy, fault, metadata, regex, tree};

const FILES_MAX: usize = 8;

/// The failback replaces a user's last copy of their records, so it must be the easiest to review.
const STANDBY: &str = "src/additions/standby/";
const STANDBY_FILES_MAX: usize = 3;

/// The types that were larger when this limit came. They may shrink, but not grow.
const LARGER_TYPES: [(&str, usize); 8] = [
    ("MetadataImage", 49),
    ("GroupMachine", 20),
    ("PartitionState", 11),
    ("Groups", 12),
    ("Admin", 11),
    ("PartitionLog", 10),
    ("LogWriter", 10),
    ("ReadView", 9),
];

/// Checks the texts of the files in one crate's directory.
fn check_extensions(directory: &str, texts: impl Iterator<Item = String>) -> Vec<Fault> {
    let mut counts = BTreeMap::<String, usize>::new();
    for text in texts {
        let blocks = regex(r"(?m)^impl(?:<[^>]*>)? (\w+)(?:<[^{]*>)? \{").captures_iter(&text);
        for name in blocks.map(|block| block[1].to_owned()).collect::<BTreeSet<_>>() {
            *counts.entry(name).or_default() += 1;
        }
    }
    let limit = |name: &str| match LARGER_TYPES.iter().find(|(larger, _)| *larger == name) {
        _ if directory == STANDBY => STANDBY_FILES_MAX,
        Some((_, files)) => *files,
        None => FILES_MAX,
    };
    counts.retain(|name, files| *files > limit(name));
    let faults = counts.iter().map(|(name, files)| {
        let advice = "give the new methods a type of their own, or make them functions";
        fault(
            directory,
            1,
            format!("{files} files extend {name}, above {}: {advice}", limit(name)),
        )
    });
    faults.collect()
}

#[test]
fn few_files_extend_one_type() {
    let files = tree();
    let directories = crate_directories(&metadata());
    for (directory, sources) in crates(&files, &directories) {
        assert_tidy(&check_extensions(directory, sources.into_values()));
    }
}

#[test]
fn fourth_file_that_extends_a_type_of_the_standby_is_found() {
    let faults = |directory, text: &str, files| {
        check_extensions(directory, std::iter::repeat_n(text.to_owned(), files)).len()
    };
    let methods = "impl<'a, O: Operator> Run<'a, O> {\n}\nimpl Run {\n}\n";
    assert_eq!([3, 4].map(|files| faults(STANDBY, methods, files)), [0, 1]);
    assert_eq!([8, 9].map(|files| faults("actors/", methods, files)), [0, 1]);
    assert_eq!(faults(STANDBY, "impl Display for Run {\n}\n", 9), 0);
}
