//! The options of one test as words, from the command line and from the `tests` of a kafka.yaml.
//! Both go through the same parser.

use std::collections::BTreeMap;

use anyhow::{Result, anyhow};
use clap::parser::ValueSource;
use clap::{Arg, ArgMatches, Args, Command, FromArgMatches};
use embedded::file::{FilePlace, YamlEntry, YamlNode};
use wording::shell::shell_word;

use super::TestOptions;
use crate::ids::{ID_PLACEHOLDER, UUID_PLACEHOLDER};
use crate::secrets::without_passwords;

/// The key of the words that follow `--`.
const COMMAND: &str = "command";

/// The options that a command for one scenario leaves out.
const CHOICES: [&str; 5] = ["only", "skip", "duration", "seed", "failover"];

/// The values of each option that is given, by its long name. A switch has one empty value.
#[derive(Debug, Clone, Default)]
pub struct GivenOptions(Vec<(String, Vec<String>)>);

/// A test of the file.
#[derive(Debug)]
pub struct Declared {
    pub name: String,
    pub settings: GivenOptions,
    /// Why findings are accepted, by `SCENARIO:FINDING`.
    pub reasons: BTreeMap<String, String>,
    place: FilePlace,
    places: Vec<(String, FilePlace)>,
}

fn parser() -> Command {
    TestOptions::augment_args(Command::new("heliograph chaos test"))
}

fn key_of(option: &Arg) -> &str {
    option.get_long().unwrap_or(COMMAND)
}

impl GivenOptions {
    pub fn from_matches(matches: &ArgMatches) -> GivenOptions {
        let given = |option: &Arg| {
            let id = option.get_id().as_str();
            let values = matches
                .get_raw(id)
                .filter(|_| matches.value_source(id) == Some(ValueSource::CommandLine))?;
            let text = |value: &std::ffi::OsStr| {
                if option.get_action().takes_values() {
                    value.to_string_lossy().into_owned()
                } else {
                    String::new()
                }
            };
            Some((key_of(option).to_owned(), values.map(text).collect()))
        };
        GivenOptions(parser().get_arguments().filter_map(given).collect())
    }

    pub fn get(&self, key: &str) -> Option<&[String]> {
        self.0.iter().find(|(own, _)| own == key).map(|(_, values)| &values[..])
    }

    /// Whether they say what the application is.
    pub fn has_application(&self) -> bool {
        self.get(COMMAND).or(self.get("compose").and(self.get("service"))).is_some()
    }

    /// Each of these replaces the option of that name among `others`.
    pub fn over(&self, others: &GivenOptions) -> GivenOptions {
        let kept = others.0.iter().filter(|(key, _)| self.get(key).is_none());
        GivenOptions(kept.chain(&self.0).cloned().collect())
    }

    pub fn with(mut self, key: &str, value: &str) -> GivenOptions {
        self.0.retain(|(own, _)| own != key);
        self.0.push((key.to_owned(), vec![value.to_owned()]));
        self
    }

    pub fn parse(&self) -> Result<TestOptions> {
        let options = self
            .options()
            .flat_map(|(key, values)| values.iter().map(move |value| argument_of(key, value)));
        let command = self.get(COMMAND).into_iter().flatten().cloned();
        let words = options.chain(["--".to_owned()]).chain(command);
        let matches = parser().no_binary_name(true).try_get_matches_from(words);
        matches.and_then(|matches| TestOptions::from_arg_matches(&matches)).map_err(|error| {
            let text = error.to_string();
            let problem =
                text.trim_start_matches("error: ").split("\n\n").next().unwrap_or_default();
            anyhow!("{}", problem.split_whitespace().collect::<Vec<_>>().join(" "))
        })
    }

    fn options(&self) -> impl Iterator<Item = &(String, Vec<String>)> {
        self.0.iter().filter(|(key, _)| key != COMMAND)
    }

    /// The command for the test with this `name`, with these settings but another `choice` of
    /// scenarios.
    pub fn repeat(&self, name: Option<&str>, choice: &str) -> String {
        let mut words = vec!["heliograph chaos test".to_owned()];
        words.extend(name.map(shell_word));
        for (key, values) in self.options().filter(|(key, _)| !CHOICES.contains(&&**key)) {
            words.extend(values.iter().map(|value| match value.split_once(':') {
                _ if is_switch(key) => format!("--{key}"),
                // A placeholder for the value would be sent as it is, so the shell must refuse it.
                Some((name, value))
                    if key == "header"
                        && ![ID_PLACEHOLDER, UUID_PLACEHOLDER].contains(&value.trim()) =>
                {
                    let variable = name
                        .to_uppercase()
                        .replace(|letter: char| !letter.is_ascii_alphanumeric(), "_");
                    format!("--header {}\"${{{variable}:?}}\"", shell_word(&format!("{name}: ")))
                }
                _ => format!("--{key} {}", shell_word(&without_passwords(value))),
            }));
        }
        words.push(choice.to_owned());
        if let Some(command) = self.get(COMMAND) {
            words.push("--".to_owned());
            words.extend(command.iter().map(|word| shell_word(&without_passwords(word))));
        }
        words.join(" ")
    }
}

fn is_switch(key: &str) -> bool {
    parser()
        .get_arguments()
        .any(|option| key_of(option) == key && !option.get_action().takes_values())
}

impl Declared {
    pub fn read(YamlEntry { key: name, place, value: test }: &YamlEntry) -> Result<Declared> {
        if name.is_empty() || !name.chars().all(super::is_plain) {
            return Err(place
                .error("the name of a test has only letters, digits, - and _")
                .into());
        }
        let parser = parser();
        let keys = parser.get_arguments().map(key_of).filter(|key| *key != "file");
        test.check_keys(&keys.collect::<Vec<_>>())?;
        let mut settings = Vec::new();
        let mut reasons = BTreeMap::new();
        let mut places = Vec::new();
        for YamlEntry { key, place, value } in
            test.entries("")?.iter().filter(|entry| !entry.key.starts_with("x-"))
        {
            let values = match &**key {
                "accept" => {
                    for finding in
                        value.entries("a map of SCENARIO:FINDING: REASON for 'accept'")?
                    {
                        let reason = finding.value.text("the reason why it is accepted")?;
                        reasons.insert(finding.key.clone(), reason.to_owned());
                    }
                    reasons.keys().cloned().collect()
                }
                COMMAND if value.is_scalar() => {
                    ["/bin/sh", "-c", value.text("")?].map(str::to_owned).into()
                }
                _ if is_switch(key) => (test.parsed(key, "true or false")? == Some(true))
                    .then(String::new)
                    .into_iter()
                    .collect::<Vec<_>>(),
                _ => values_of(key, value)?,
            };
            settings.extend((!values.is_empty()).then(|| (key.clone(), values)));
            places.push((format!("--{key}"), place.clone()));
        }
        Ok(Declared {
            name: name.clone(),
            settings: GivenOptions(settings),
            reasons,
            place: place.clone(),
            places,
        })
    }

    /// Puts the line before an error: that of the first option which it names, or else the test's.
    pub fn locate(&self, error: &anyhow::Error) -> anyhow::Error {
        let text = format!("{error:#}");
        let mut words = text.split(|letter: char| !letter.is_ascii_alphabetic() && letter != '-');
        let named = words.find_map(|word| self.places.iter().find(|(option, _)| option == word));
        named.map_or(&self.place, |(_, place)| place).error(text).into()
    }
}

/// One value, a list of them, or a map for the options whose values have two parts.
fn values_of(key: &str, node: &YamlNode) -> Result<Vec<String>> {
    let expected = format!("a value for '{key}'. A value that begins with {{ needs quotes");
    let separator = match key {
        "dependency" | "env" | "input" | "results-per-record" => Some("="),
        "header" => Some(": "),
        _ => None,
    };
    let mut values = Vec::new();
    if let Some((separator, entries)) = separator.zip(node.entries("").ok()) {
        for entry in entries {
            values.push(format!("{}{separator}{}", entry.key, entry.value.text(&expected)?));
        }
        return Ok(values);
    }
    for item in node.items() {
        values.push(item.text(&expected)?.to_owned());
    }
    if values.is_empty() { Err(node.unexpected(&expected).into()) } else { Ok(values) }
}

/// A setting as it is written on the command line.
fn argument_of(key: &str, value: &str) -> String {
    match key {
        COMMAND => value.to_owned(),
        _ if is_switch(key) => format!("--{key}"),
        _ => format!("--{key}={value}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeated_command_has_one_scenario_and_quotes_its_words() {
        let given = "test|--skip=stop|--post|http://a|--header=Key: 1|--results|cat 'a b'|--ordered|--|app|--only|x";
        let settings = GivenOptions::from_matches(&parser().get_matches_from(given.split('|')));
        assert_eq!(
            settings.repeat(None, "--only freeze"),
            "heliograph chaos test --post http://a --header 'Key: '\"${KEY:?}\" --results \
             'cat '\\''a b'\\''' --ordered --only freeze -- app --only x"
        );
    }
}
