//! Runs the services of a Compose file, in a project that shares nothing with the team's own.

mod containers;
pub mod forwarder;
mod gateway;
mod image;
mod leftovers;
mod model;
mod network;
mod reading;
mod startup;
mod subnet;

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::rc::Rc;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use embedded::cluster::Cluster;
use tools::progress::with_spinner;

use crate::dependencies::Dependency;
use crate::plan::{DependencyKind, Requests, TestPlan};
use crate::process::{ChildProcess, Cleanup, Finished};
use crate::recorder::Recorder;
pub use containers::{Exit, OtherServices};
use model::{Model, ServiceEndpoint};

/// The name under which containers reach this process.
pub const HOST: &str = "heliograph";

/// Images may have to be pulled and built.
const DOCKER_TIMEOUT: Duration = Duration::from_secs(3600);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Its arguments are the file for the logs, and the directory of the project. Without a network,
/// at most its placeholders have been created. Unlike `down --rmi`, `image rm` also removes a
/// build's steps.
const REMOVAL: &str = r#"
placeholders=$(docker network ls --quiet --filter "name=$COMPOSE_PROJECT_NAME[.]")
[ -z "$placeholders" ] || docker network rm $placeholders >/dev/null
if docker network inspect "$COMPOSE_PROJECT_NAME" >/dev/null 2>&1; then
    docker compose logs --no-color >"$1" 2>&1
    own=$(docker ps --all --quiet --filter "name=$COMPOSE_PROJECT_NAME[.]")
    [ -z "$own" ] || docker rm --force $own >/dev/null
    docker compose down --volumes --remove-orphans --timeout 0 &&
        docker network rm "$COMPOSE_PROJECT_NAME" || exit
    images=$(docker images --format '{{.Repository}}' "$COMPOSE_PROJECT_NAME*")
    [ -z "$images" ] || docker image rm $images || exit
fi
rm -rf "$2""#;

/// The test's own project. Dropping it removes all that it has created.
pub struct Project {
    pub name: String,
    pub others: Rc<OtherServices>,
    model: Model,
    /// Has the changed file, which can contain passwords, and the copies of mounted files.
    directory: PathBuf,
    removal: Cleanup,
    /// The first of the team's files, by which Compose labels their containers.
    team_file: PathBuf,
    /// For each dependency of the plan, the service whose place its relay or stub takes.
    replaced: Vec<Option<ServiceEndpoint>>,
}

impl Project {
    /// Reads the files, and points the plan's addresses at the project's own containers. It
    /// creates nothing in Docker yet. The output of all services will be saved in `logs`.
    pub async fn prepare(plan: &mut TestPlan, logs: &Path) -> Result<Project> {
        let file = plan.compose.join(" and ");
        let read = reading::read(plan).await;
        let (root, warnings) = read.with_context(|| format!("--compose {file}"))?;
        let private = Permissions::from_mode(0o700);
        let name = leftovers::new_name();
        let directory =
            tempfile::Builder::new().prefix(&name).rand_bytes(0).permissions(private).tempdir()?;
        let model = Model::isolate(root, &name, plan, directory.path());
        let mut model = model.with_context(|| format!("--compose {file}"))?;
        model.warnings.extend(unused_override(&plan.compose));
        model.warnings.extend(leftovers::warnings().await?);
        model.warnings.extend(warnings);
        std::fs::create_dir(directory.path().join("bin"))?;
        for program in ["docker", "docker-compose"] {
            let path = directory.path().join("bin").join(program);
            std::fs::write(&path, include_str!("compose/docker.sh"))?;
            std::fs::set_permissions(&path, Permissions::from_mode(0o700))?;
        }
        let team_file = std::path::absolute(plan.compose.first().context("it has no file")?)?;
        share_variables(&team_file, directory.path())?;
        let replaced = point_at_project(&mut model, plan)?;
        let mut removal = Command::new("/bin/sh");
        removal.args(["-c", REMOVAL, "sh"]).arg(logs.join("services.log")).arg(directory.path());
        let directory = directory.keep();
        let removal = Cleanup::prepare(removal.envs(environment(&name, &directory)))?;
        let others = Rc::new(OtherServices::new(&name, &model.others, &model.selection));
        Ok(Project { name, others, model, directory, removal, team_file, replaced })
    }

    /// With these, Docker in the user's commands reaches only this project.
    pub fn environment(&self) -> Vec<(String, String)> {
        let path = format!(
            "{}/bin:{}",
            self.directory.display(),
            std::env::var("PATH").unwrap_or_default()
        );
        let guards = [
            ("PATH", path),
            ("HELIOGRAPH_TEAM_PROJECT", self.model.team_project.clone()),
            ("HELIOGRAPH_TEAM_FILE", self.team_file.display().to_string()),
        ];
        let guards = guards.map(|(name, value)| (name.to_owned(), value));
        let project = environment(&self.name, &self.directory);
        let copies = project.clone().map(|(name, value)| (format!("HELIOGRAPH_{name}"), value));
        project.into_iter().chain(copies).chain(guards).collect()
    }

    pub fn has_registry(&self) -> bool {
        self.model.registries.is_some() || self.model.registry_of_brokers().is_some()
    }

    pub fn warnings(&self) -> impl Iterator<Item = String> {
        self.model.warnings.iter().cloned()
    }

    /// Creates all containers, and starts those that are not the application.
    pub async fn start(
        &mut self,
        plan: &TestPlan,
        cluster: &Cluster,
        dependencies: &[Dependency],
        recorder: &Recorder,
    ) -> Result<()> {
        self.save()?;
        let connecting = self.connect(plan, cluster, dependencies, recorder);
        let watchers = with_spinner("creating the network", Box::pin(connecting)).await?;
        self.save()?;
        let build = async {
            self.docker(&["compose", "build"]).await?;
            self.docker(&["compose", "create"]).await
        };
        with_spinner("building and pulling images", build).await?;
        for (source, target) in &self.model.copies {
            self.fill_volume(source, target).await?;
        }
        with_spinner("starting the other services", self.start_others(plan)).await?;
        self.start_watchers(watchers).await
    }

    /// A new volume belongs to root, so it is first opened to the container's own user.
    async fn fill_volume(&self, source: &str, target: &str) -> Result<()> {
        let (parent, name) = target.rsplit_once('/').context("a mount needs an absolute path")?;
        let open = self.directory.join("empty").join(name);
        std::fs::create_dir_all(&open)?;
        std::fs::set_permissions(&open, Permissions::from_mode(0o777))?;
        // It fails if the parent is read-only.
        self.docker(&["cp", &open.to_string_lossy(), &format!("{parent}/")]).await.ok();
        self.docker(&["cp", source, target]).await.map(drop)
    }

    /// The services of the file that neither run nor are replaced.
    pub fn left_out(&self) -> Vec<String> {
        self.model.left_out.clone()
    }

    pub async fn remove(self) -> Result<()> {
        let removed = with_spinner("removing the containers", self.removal.run()).await;
        removed.with_context(|| format!("cannot remove the Compose project {}", self.name))
    }

    fn save(&self) -> Result<()> {
        Ok(std::fs::write(self.directory.join("compose.json"), self.model.text())?)
    }

    async fn docker(&self, arguments: &[&str]) -> Result<String> {
        let mut command = Command::new("docker");
        let output =
            run(command.args(arguments).envs(environment(&self.name, &self.directory))).await;
        output.with_context(|| format!("`docker {}` failed", arguments[..2].join(" ")))
    }
}

fn environment(name: &str, directory: &Path) -> [(String, String); 2] {
    let file = directory.join("compose.json").display().to_string();
    [("COMPOSE_FILE".to_owned(), file), ("COMPOSE_PROJECT_NAME".to_owned(), name.to_owned())]
}

/// Compose reads the `.env` beside its first file. It resolves the `environment` of a secret or a
/// config only when it creates a container, so our copy of that file needs the same variables.
fn share_variables(team_file: &Path, directory: &Path) -> Result<()> {
    let variables = team_file.with_file_name(".env");
    if variables.is_file() {
        std::os::unix::fs::symlink(variables, directory.join(".env"))?;
    }
    Ok(())
}

/// Without `--file`, Compose would read an override file by itself.
fn unused_override(files: &[String]) -> Option<String> {
    let [file] = files else { return None };
    let paths =
        ["override.yml", "override.yaml"].map(|ending| Path::new(file).with_extension(ending));
    let path = paths.into_iter().find(|path| path.exists())?;
    Some(format!("{0} was not used. To use it, add --compose {0}.", path.display()))
}

async fn run(command: &mut Command) -> Result<String> {
    let finished = ChildProcess::run_within(command, DOCKER_TIMEOUT).await;
    let finished =
        finished.context("cannot run Docker, which --compose needs: install it, or start it")?;
    Ok(String::from_utf8(Finished::check(finished)?)?)
}

/// The user names a service as its containers do, or by a port that the team's file publishes.
/// Returns the service that each dependency stands for.
fn point_at_project(
    model: &mut Model,
    plan: &mut TestPlan,
) -> Result<Vec<Option<ServiceEndpoint>>> {
    if let Some(Requests::Post { url, .. }) = &mut plan.requests {
        let rest = url.trim_start_matches("http://");
        let authority = rest.split(['/', '?']).next().unwrap_or_default();
        let address = authority.rsplit('@').next().unwrap_or_default();
        let advice = "with --compose, --post must name a service, as in http://shop:8080/orders";
        let (_, published) = model.publish(address)?.context(advice)?;
        *url = url.replacen(address, &published, 1);
    }
    let mut replaced = Vec::new();
    for dependency in &mut plan.dependencies {
        replaced.push(match &mut dependency.kind {
            DependencyKind::Tcp(address) | DependencyKind::Http(address) => {
                let (endpoint, published) =
                    model.publish(address)?.or_else(|| model.on_host(address)).unzip();
                let is_outside = address.contains(['.', '[']);
                let services = [&model.others[..], &model.left_out].concat().join(", ");
                ensure!(
                    published.is_some() || is_outside,
                    "--dependency names {address}, which is no service. Name one of these: \
                     {services}"
                );
                *address = published.unwrap_or_else(|| address.clone());
                endpoint
            }
            DependencyKind::Stub => model.stubbed.remove(&dependency.name),
            DependencyKind::Commands { .. } => None,
        });
    }
    Ok(replaced)
}

#[cfg(test)]
mod tests;
