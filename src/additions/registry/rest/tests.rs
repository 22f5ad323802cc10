//! Runs the scripts in `testscripts`, and tests the limits.
//!
//! A command is `METHOD PATH [BODY]`, `replay KEY [VALUE]`, `parse ID`, `reset`,
//! `first-free-id ID`, or `compact`, which also restarts the registry. `records` prints what the
//! last command wrote. In a body, text between backticks becomes a JSON string.

use std::sync::Arc;

use golden::Golden;

use super::*;

#[derive(Default)]
struct Fixture {
    state: RegistryState,
    log: Vec<Record>,
    last_written: Vec<Record>,
}

impl Fixture {
    fn run(&mut self, line: &str) -> String {
        self.try_run(line).unwrap_or_else(|error| format!("error {}: {error}", error.code))
    }

    fn try_run(&mut self, line: &str) -> Result<String, Error> {
        let (command, rest) = line.split_once(' ').unwrap_or((line, ""));
        let (argument, body) = rest.split_once(' ').unwrap_or((rest, ""));
        let body = quote(body);
        match command {
            "replay" => {
                let value = (!body.is_empty()).then(|| body.into());
                self.write(vec![Record { key: argument.into(), value }])?;
            }
            "parse" => drop(self.state.schema(argument.parse().unwrap())?),
            "reset" => self.write(self.state.decide_reset().records)?,
            "first-free-id" => self.state.set_first_free_id(argument.parse().unwrap()),
            "compact" => self.compact()?,
            "records" => return Ok(self.last_written.iter().map(show).collect()),
            method => {
                let (path, query) = argument.split_once('?').unwrap_or((argument, ""));
                let [method, path, query] = [method, path, query].map(str::to_owned);
                let request = RestRequest { method, path, query, body: body.into() };
                let decision = decide(&self.state, "cluster", &request)?;
                self.write(decision.records)?;
                return Ok(decision.response);
            }
        }
        Ok(String::new())
    }

    fn write(&mut self, records: Vec<Record>) -> Result<(), Error> {
        for record in &records {
            self.state.replay(&record.key, record.value.as_deref())?;
            self.log.push(record.clone());
        }
        self.last_written = records;
        Ok(())
    }

    fn compact(&mut self) -> Result<(), Error> {
        let mut log = std::mem::take(self).log;
        let mut keys = BTreeSet::new();
        log.reverse();
        log.retain(|record| keys.insert(record.key.clone()) && record.value.is_some());
        log.reverse();
        self.write(log)
    }

    /// Stores a schema with the subject `s<id>` without any check, as a mirror would.
    fn store(&mut self, id: i32, target: i32) {
        let target = format!("s{target}");
        let value = json!({
            "subject": format!("s{id}"), "version": 1, "id": id, "schema": "\"int\"",
            "references": [{"name": target, "subject": target, "version": 1}],
        });
        assert_eq!(self.run(&format!(r#"replay {{"keytype":"SCHEMA"}} {value}"#)), "");
    }
}

fn quote(body: &str) -> String {
    let parts = body.split('`').enumerate();
    parts.map(|(i, part)| if i % 2 == 0 { part.into() } else { json!(part).to_string() }).collect()
}

fn show(record: &Record) -> String {
    let value = String::from_utf8_lossy(record.value.as_deref().unwrap_or(b"tombstone"));
    format!("{} {value}\n", String::from_utf8_lossy(&record.key))
}

#[test]
fn scripts_give_their_recorded_output() {
    let golden = Golden::of(env!("CARGO_MANIFEST_DIR"));
    for script in golden.scripts() {
        let mut fixture = Fixture::default();
        golden.run(&script, |command| {
            let output = fixture.run(command);
            output.lines().flat_map(|line| [line, "\n"]).collect()
        });
    }
}

#[test]
fn long_chain_of_references_is_refused() {
    let mut fixture = Fixture::default();
    (1..=200).for_each(|id| fixture.store(id, id + 1));
    assert!(fixture.run("parse 1").contains("too many references"));
}

#[test]
fn cycle_of_references_is_followed_once() {
    let mut fixture = Fixture::default();
    fixture.store(1, 2);
    fixture.store(2, 1);
    assert_eq!(fixture.run("parse 1"), "");
    fixture.run("reset");
    assert_eq!(fixture.last_written.len(), 4);
}

#[test]
fn removal_keeps_the_parsed_schemas_that_do_not_depend_on_it() {
    let mut fixture = Fixture::default();
    for (id, target) in [(1, 2), (2, 3), (3, 3), (4, 4)] {
        fixture.store(id, target);
    }
    let [_, unrelated] = [1, 4].map(|id| fixture.state.schema(id).unwrap());
    fixture.run(r#"replay {"keytype":"SCHEMA","subject":"s3","version":1}"#);
    assert!(fixture.run("parse 1").contains("does not exist"));
    assert!(Arc::ptr_eq(&unrelated, &fixture.state.schema(4).unwrap()));
}

#[test]
fn schema_larger_than_a_record_is_refused() {
    let body = json!({"schema": "\"int\"", "metadata": {"note": "x".repeat(1_000_000)}});
    let response = Fixture::default().run(&format!("POST /subjects/a/versions {body}"));
    assert!(response.starts_with("error 42209"));
}

#[test]
fn each_level_checks_its_directions_and_versions() {
    // Each of these types reads the ones before it. The versions are in both orders.
    let types = ["int", "long", "float", "double"];
    for (level, after_widening, after_narrowing) in [
        ("NONE", "int long float double", "int long float double"),
        ("BACKWARD", "float double", "long float double"),
        ("BACKWARD_TRANSITIVE", "float double", "float double"),
        ("FORWARD", "int long float", "int long"),
        ("FORWARD_TRANSITIVE", "int long", "int long"),
        ("FULL", "float", "long"),
        ("FULL_TRANSITIVE", "", ""),
    ] {
        let cases = [(["long", "float"], after_widening), (["float", "long"], after_narrowing)];
        for (versions, expected) in cases {
            let post = |prefix, name| {
                format!(r#"POST {prefix}/subjects/a/versions {{"schema":`"{name}"`}}"#)
            };
            let mut fixture = Fixture::default();
            fixture.run(r#"PUT /config {"compatibility":"NONE"}"#);
            for name in versions {
                fixture.run(&post("", name));
            }
            fixture.run(&format!(r#"PUT /config/a {{"compatibility":"{level}"}}"#));
            let mut accepted = types.to_vec();
            accepted.retain(|name| fixture.run(&post("/compatibility", name)).contains("true"));
            assert_eq!(accepted.join(" "), expected, "{level} after {versions:?}");
        }
    }
}
