//! The generator rejects a table that lacks a mark.

use crate::{marks, schema};

const TABLE: &str = include_str!("../../schemas/delete_records.schema");

fn check(table: &str) -> Result<(), String> {
    let messages = schema::parse("table", table).map_err(|error| error.to_string())?;
    schema::apis(&messages).iter().try_for_each(marks::check)
}

#[test]
fn table_is_rejected_without_any_one_of_its_marks() {
    assert_eq!(check(TABLE), Ok(()));
    let marks = ["divisible", "topic", "partition", "per Topics", "per Partitions", "error"];
    for mark in marks {
        let ending = format!(" {mark}\n");
        assert!(TABLE.contains(&ending), "{mark}");
        for (at, _) in TABLE.match_indices(&ending) {
            let table = format!("{}\n{}", &TABLE[..at], &TABLE[at + ending.len()..]);
            assert!(check(&table).is_err(), "{table}");
        }
    }
}

#[test]
fn divisible_request_must_say_what_an_empty_list_means() {
    let problem = check(&TABLE.replace(" empty none", "")).unwrap_err();
    assert!(problem.contains("`empty none` or `empty all`"), "{problem}");
}

#[test]
fn mark_on_a_field_of_another_type_is_rejected() {
    let problem = check(&TABLE.replace(" partition\n", " topic\n")).unwrap_err();
    assert!(problem.ends_with("this field cannot be \"topic\""), "{problem}");
}
