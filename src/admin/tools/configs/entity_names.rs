//! `--entity-name` and `--entity-default` in the order of the command line, which says what
//! `--entity-type` each belongs to. Derived arguments lose the order between two options.

use clap::{Arg, ArgAction, ArgMatches, Command};

const NAME: &str = "entity-name";
const DEFAULT: &str = "entity-default";

/// The names; an empty one stands for the default.
pub struct EntityNames(pub Vec<String>);

impl clap::Args for EntityNames {
    fn augment_args(command: Command) -> Command {
        let option = |name: &'static str| Arg::new(name).long(name).action(ArgAction::Append);
        let name = option(NAME)
            .value_name("NAME")
            .value_parser(clap::builder::NonEmptyStringValueParser::new())
            .help("Name of the topic, mirror or user; id of the broker, group or client; address");
        let default = option(DEFAULT)
            .num_args(0)
            .default_missing_value("")
            .help("The default of all brokers, users, clients or addresses");
        command.arg(name).arg(default)
    }

    fn augment_args_for_update(command: Command) -> Command {
        EntityNames::augment_args(command)
    }
}

impl clap::FromArgMatches for EntityNames {
    fn from_arg_matches(matches: &ArgMatches) -> Result<EntityNames, clap::Error> {
        let mut names = Vec::new();
        for option in [NAME, DEFAULT] {
            let values = matches.get_many::<String>(option).into_iter().flatten();
            names.extend(matches.indices_of(option).into_iter().flatten().zip(values));
        }
        names.sort();
        Ok(EntityNames(names.into_iter().map(|(_, name)| name.clone()).collect()))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        EntityNames::from_arg_matches(matches).map(|names| *self = names)
    }
}
