//! Lets Compose read the team's files, including the services that have a profile.

use std::process::Command;

use anyhow::{Context, Result};
use serde_json::Value;

use super::run;
use crate::plan::TestPlan;

/// Returns what `docker compose config` prints, and a warning for each profile that it lacks.
pub async fn read(plan: &TestPlan) -> Result<(Value, Vec<String>)> {
    let listed = config(plan, &[], &["--profiles"]).await.unwrap_or_default();
    let all: Vec<_> = listed.lines().map(str::to_owned).collect();
    if let Ok(root) = services(plan, &all, &[]).await {
        return Ok((root, Vec::new()));
    }
    // Profiles can exclude each other, or need a file that only some of the team have.
    let mut usable = profiles_of_named(plan).await;
    let advice = "Compose cannot read it. Fix what `docker compose config` reports";
    let mut root = services(plan, &usable, &[]).await.context(advice)?;
    let mut warnings = Vec::new();
    for profile in all {
        usable.push(profile.clone());
        if let Ok(larger) = services(plan, &usable, &[]).await {
            root = larger;
        } else {
            usable.pop();
            warnings.push(format!(
                "The profile {profile} was left out, because Compose cannot read it together \
                 with the others. If you need it, see `docker compose --profile '*' config`."
            ));
        }
    }
    Ok((root, warnings))
}

/// One profile for each service that the user has named. Compose enables those by itself.
async fn profiles_of_named(plan: &TestPlan) -> Vec<String> {
    let mut profiles = Vec::new();
    for name in plan.services.iter().chain(&plan.added_services) {
        let root = services(plan, &[], &[name]).await.unwrap_or_default();
        profiles.extend(root["services"][name]["profiles"][0].as_str().map(str::to_owned));
    }
    profiles
}

/// Without `names`, it reads all services.
async fn services(plan: &TestPlan, profiles: &[String], names: &[&str]) -> Result<Value> {
    let arguments = [&["--format", "json"], names].concat();
    Ok(serde_json::from_str(&config(plan, profiles, &arguments).await?)?)
}

async fn config(plan: &TestPlan, profiles: &[String], arguments: &[&str]) -> Result<String> {
    let mut command = Command::new("docker");
    command.arg("compose");
    command.args(plan.compose.iter().flat_map(|file| ["--file", file]));
    command.args(profiles.iter().flat_map(|profile| ["--profile", profile]));
    run(command.arg("config").args(arguments)).await
}
