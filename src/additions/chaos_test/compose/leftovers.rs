//! Names a test's project, and finds the projects of earlier tests whose cleanup was killed.

use std::collections::BTreeSet;
use std::hash::{BuildHasher, RandomState};
use std::path::Path;
use std::process::Command;

use anyhow::Result;
use futures_util::future::try_join_all;
use sysinfo::{ProcessRefreshKind, RefreshKind, System, UpdateKind};

use super::run;

const PREFIX: &str = "heliograph-";
/// So many hexadecimal digits follow the prefix, which no project of a team would have.
const DIGITS: usize = 10;

/// A kind of Docker's objects, in the order in which they can be removed.
struct Kind {
    plural: &'static str,
    listing: &'static [&'static str],
    /// The command that removes those of the project `{}`. A longer one would be wrapped.
    removal: &'static str,
}

const KINDS: [Kind; 4] = [
    Kind {
        plural: "containers",
        listing: &["ps", "--all", "--format={{.Names}}"],
        removal: "docker rm -fv $(docker ps -aqf name={})",
    },
    Kind {
        plural: "network",
        listing: &["network", "ls", "--format={{.Name}}"],
        removal: "docker network rm $(docker network ls -qf name={})",
    },
    Kind {
        plural: "volumes",
        listing: &["volume", "ls", "--format={{.Name}}"],
        removal: "docker volume rm $(docker volume ls -qf name={})",
    },
    Kind {
        plural: "images",
        listing: &["images", "--format={{.Repository}}"],
        removal: "docker rmi $(docker images --format {{.Repository}} '{}*')",
    },
];

/// The name of a new project, which is also that of its directory.
pub fn new_name() -> String {
    let digits = format!("{:016x}", RandomState::new().hash_one(0));
    format!("{PREFIX}{}", &digits[..DIGITS])
}

/// One warning for each project that no running test will remove.
pub async fn warnings() -> Result<Vec<String>> {
    // A test can begin or end while Docker is queried.
    let mut running = running_projects();
    let listings = KINDS.map(async |kind| run(Command::new("docker").args(kind.listing)).await);
    let listings = try_join_all(listings).await?;
    running.extend(running_projects());
    let names = listings.iter().flat_map(|listing| listing.lines());
    let projects: BTreeSet<_> = names.filter_map(project_of).collect();
    let left = projects.into_iter().filter(|project| !running.contains(*project));
    Ok(left.map(|project| warning(project, &listings)).collect())
}

fn warning(project: &str, listings: &[String]) -> String {
    let mut plurals = Vec::new();
    let mut commands = Vec::new();
    for (kind, listing) in KINDS.iter().zip(listings) {
        if listing.lines().any(|name| project_of(name) == Some(project)) {
            plurals.push(kind.plural);
            commands.push(kind.removal.replace("{}", project));
        }
    }
    let directory = std::env::temp_dir().join(project);
    if directory.exists() {
        plurals.push("files");
        commands.push(format!("rm -rf '{}'", directory.display()));
    }
    format!(
        "Another test has left the project {project} behind ({}). Unless that test still runs on \
         another machine, remove it with:\n{}",
        plurals.join(", "),
        commands.join("\n")
    )
}

/// The test's project to which a container, a network, a volume or an image belongs.
fn project_of(name: &str) -> Option<&str> {
    let id = name.strip_prefix(PREFIX)?.split(['-', '_', '.']).next()?;
    let is_id = id.len() == DIGITS && id.chars().all(|digit| digit.is_ascii_hexdigit());
    is_id.then(|| &name[..PREFIX.len() + DIGITS])
}

/// A project's cleanup waits in a process whose last argument is the project's directory.
fn running_projects() -> BTreeSet<String> {
    let commands = ProcessRefreshKind::nothing().without_tasks().with_cmd(UpdateKind::Always);
    let system = System::new_with_specifics(RefreshKind::nothing().with_processes(commands));
    let processes = system.iter().flat_map(|system| system.processes().values());
    let arguments = processes.filter_map(|process| process.cmd().last());
    let names = arguments.filter_map(|argument| Path::new(argument).file_name()?.to_str());
    names.filter(|name| project_of(name) == Some(name)).map(str::to_owned).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_names_of_a_test_count_as_leftovers() {
        let project = new_name();
        for ending in ["", "-db", "_rows", ".forwarder-0"] {
            assert_eq!(project_of(&format!("{project}{ending}")), Some(&*project));
        }
        for name in ["heliograph", "heliograph-broker-1", "heliograph-production", "shop-db-1"] {
            assert_eq!(project_of(name), None);
        }
    }
}
