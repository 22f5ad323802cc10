//! `heliograph kafka-mirrors`: creates mirrors and manages their topics, with the options, texts
//! and columns of KIP-1279. The operations themselves are in `operations`.

mod arguments;
mod dry_run;
mod export;
mod list;
mod plan;
mod printout;
mod recover;
mod render;
mod source;
mod stop;
mod verify;
mod wait;
mod watch;

use std::io::Write;
use std::path::Path;
use std::process::ExitCode;

use anyhow::Result;
use mirror::problem::Clusters;
use operations::admin::MirrorAdmin;
use operations::request::{LocalRecordsPolicy, TopicRequest};
use operations::selection::Filter;
use operations::{bootstrap, pause, resume, start};
use wording::notes::Mode;
use wording::text::printable;
use wording::{problems, syncs};

pub use self::arguments::Arguments;
use self::plan::{Action, Plan, StartMode, UsageError};
use self::printout::{Messages, Printout, success};
use crate::interrupt::{Interrupt, without_signals};
use crate::layout::{fit, paragraph};
use crate::{cluster, terminal_width};

/// The exit code if `--verify` finds a difference.
const DIFFERENT: u8 = 2;

/// Validates the arguments, runs the action, prints the result, and returns the exit code.
pub fn run(arguments: &Arguments) -> ExitCode {
    let plan = match plan::plan(arguments) {
        Ok(plan) => plan,
        Err(refusal) => return refuse(&refusal),
    };
    match cluster::block_on(connect_and_perform(arguments, &plan)) {
        // The JSON of --describe is the array that KIP-1279 defines.
        Ok(outcome) if arguments.json && !arguments.describe => report(&outcome.into_json()),
        Ok(outcome) => report(&outcome),
        Err(error) => {
            let message = explain(&error, arguments);
            eprintln!("Error while executing mirror command : {}", printable(&message));
            if arguments.json && !arguments.describe {
                let failures = Messages::uncoded([message]);
                let json = Printout { failures, ..Printout::default() }.into_json();
                report(&success(json.output));
            }
            ExitCode::FAILURE
        }
    }
}

fn refuse(refusal: &UsageError) -> ExitCode {
    if refusal.with_help {
        let help = Arguments::subcommand().render_help();
        eprintln!("{help}\n");
    }
    eprintln!("{}", refusal.message);
    ExitCode::FAILURE
}

fn report(outcome: &Printout) -> ExitCode {
    let mut stdout = std::io::stdout().lock();
    let written = stdout.write_all(outcome.output.as_bytes()).and_then(|()| stdout.flush());
    let terminal = terminal_width();
    for text in outcome.notes.iter().chain(outcome.failures.iter()) {
        eprint!("{}", fit(text, terminal));
    }
    if outcome.differs {
        ExitCode::from(DIFFERENT)
    } else if written.is_ok() && outcome.failures.is_empty() {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    }
}

/// Runs the tool with this client, whatever the arguments say about the connection. It installs
/// no signal handlers.
pub async fn execute(admin: &MirrorAdmin, arguments: &Arguments) -> Result<ExitCode> {
    Ok(match plan::plan(arguments) {
        Ok(plan) => report(&without_signals(Box::pin(perform(admin, arguments, &plan))).await?),
        Err(refusal) => refuse(&refusal),
    })
}

async fn connect_and_perform(arguments: &Arguments, plan: &Plan) -> Result<Printout> {
    let settings = cluster::read_settings(arguments.command_config.as_deref(), "kafka-mirrors")?;
    let admin = MirrorAdmin::new(settings.client(&plan.bootstrap.join(",")));
    perform(&admin, arguments, plan).await
}

async fn perform(admin: &MirrorAdmin, arguments: &Arguments, plan: &Plan) -> Result<Printout> {
    let redirect_clients = arguments.redirect_clients;
    match &plan.action {
        Action::Create { mirror, config } => create(admin, mirror, config).await,
        Action::Start { mirror, topics, exclude, mode } => {
            let request =
                TopicRequest { mirror, topics, exclude, redirect_clients, from: arguments.from };
            Box::pin(start_topics(admin, &request, mode, arguments.wait)).await
        }
        Action::Stop { mirror, topics, mode } => {
            let request = TopicRequest { redirect_clients, ..TopicRequest::new(mirror, topics) };
            Box::pin(stop::run(admin, &request, *mode, arguments.json)).await
        }
        Action::Pause { mirror, topics } => {
            Ok(Printout::new(mirror, pause(admin, mirror, topics).await?))
        }
        Action::Resume { mirror, topics } => {
            Ok(Printout::new(mirror, resume(admin, mirror, topics).await?))
        }
        Action::Recover { mirror, topics } => {
            Box::pin(recover::run(admin, mirror, topics.as_ref())).await
        }
        Action::Delete { mirror } => delete(admin, mirror).await,
        Action::List => list::run(admin).await,
        Action::Export { mirror, config, topics, file } => {
            Box::pin(export::from_source(admin, mirror, config, topics.clone(), file)).await
        }
        Action::Describe { mirror, topics } => {
            let filter = Filter {
                mirror: mirror.as_deref(),
                topics: topics.as_ref(),
                only_failed: arguments.failed,
            };
            match arguments.watch {
                true => Box::pin(watch::run(admin, filter, arguments.json)).await,
                false => describe(admin, filter, arguments.json).await,
            }
        }
        Action::Verify { mirror, config, topics, rate_mb } => {
            Box::pin(verify::run(admin, mirror, config, topics, *rate_mb, arguments.complete))
                .await
        }
    }
}

/// The text of an error. If the cluster lacks one of our operations, it names the option that
/// needed it, which means more to an operator than the name of an API.
fn explain(error: &anyhow::Error, arguments: &Arguments) -> String {
    let needs_heliograph = error
        .chain()
        .any(|cause| matches!(cause.downcast_ref(), Some(client::Error::NeedsHeliograph(_))));
    let option = match arguments {
        _ if !needs_heliograph => return format!("{error:#}"),
        Arguments { from: Some(_), .. } => "--from",
        Arguments { dry_run: true, .. } => "--dry-run",
        Arguments { export: Some(_), .. } => "--export",
        Arguments { drain: true, .. } => "--drain",
        Arguments { redirect_clients: true, .. } => "--redirect-clients",
        Arguments { .. } => "This command",
    };
    format!("{option} works only with Heliograph, which this cluster is not. Nothing changed.")
}

async fn start_topics(
    admin: &MirrorAdmin,
    request: &TopicRequest<'_>,
    mode: &StartMode,
    waits: bool,
) -> Result<Printout> {
    let mirror = request.mirror;
    let mut outcome = match mode {
        StartMode::Keep => {
            Printout::new(mirror, start::run(admin, request, LocalRecordsPolicy::Keep).await?)
        }
        StartMode::Discard => {
            Printout::new(mirror, start::run(admin, request, LocalRecordsPolicy::Discard).await?)
        }
        StartMode::Export(file) => {
            let interrupt = Interrupt::listen(|| {})?;
            Box::pin(export::start(admin, request, file, interrupt)).await?
        }
        StartMode::DryRun { discard } => return dry_run::start(admin, request, *discard).await,
    };
    if outcome.failures.is_empty() {
        Box::pin(wait::report_unmatched(admin, request, waits, &mut outcome)).await?;
    }
    if request.redirect_clients || !outcome.started.is_empty() {
        let started = Vec::from_iter(outcome.started.iter().map(String::as_str));
        let port_notes = bootstrap::start_notes(admin, request, &started, false).await;
        outcome.notes.add(port_notes);
    }
    if !outcome.started.is_empty() {
        let excluded = start::to_be_stopped(admin, request).await;
        outcome.notes.add(wording::notes::notices(excluded.as_slice(), Mode::Real));
        if waits {
            outcome = Box::pin(wait::until_caught_up(admin, mirror, outcome)).await?;
        }
    }
    Ok(outcome)
}

async fn create(admin: &MirrorAdmin, mirror: &str, config: &Path) -> Result<Printout> {
    let settings = crate::properties::read_properties(config)?;
    let mut notes = Messages::uncoded(admin.create(mirror, &settings).await?);
    notes.add_uncoded(crate::properties::providers::rotation_note(config));
    Ok(Printout { notes, ..success(format!("Created mirror {mirror}\n")) })
}

async fn delete(admin: &MirrorAdmin, mirror: &str) -> Result<Printout> {
    let had_topics = !admin.describe(Some(mirror)).await?.is_empty();
    admin.delete(mirror).await?;
    let deleted = success(format!("Deleted mirror {mirror}\n"));
    if !had_topics {
        return Ok(deleted);
    }
    let note = "Now that the mirror is deleted, a failback cannot tell which records the \
         destination and the source have in common. If you later want to mirror the topics from \
         the destination back to the source, you must first delete them at the source.";
    let notes = Messages::uncoded([note.to_owned()]);
    Ok(Printout { notes, ..deleted })
}

async fn describe(admin: &MirrorAdmin, filter: Filter<'_>, json: bool) -> Result<Printout> {
    let (mut description, unmatched) = filter.describe(admin).await?;
    let failures = Messages::uncoded(wording::outcome::unmatched_filters(&unmatched));
    operations::gaps::add_groups(admin, &mut description.rows).await;
    if json {
        // Rows carry what is known of their mirror; only mirrors without rows need a note.
        let mut problems = description.problems();
        let rows = description.rows;
        problems.retain(|mirror, _| !rows.iter().any(|row| row.mirror == *mirror));
        let notes = Messages::uncoded(problems::lines(&[], &problems));
        return Ok(Printout { notes, failures, ..success(render::json(&rows)?) });
    }
    if filter.only_failed && description.rows.is_empty() {
        return Ok(Printout { failures, ..success("No partition is FAILED\n".to_owned()) });
    }
    if let Some(warning) = problems::state_topic_warning(admin.state_topic_replicas().await?) {
        eprint!("{}", paragraph(&warning, terminal_width()));
    }
    let terminal = terminal_width();
    let mut text = render::table(&description.rows, terminal);
    let mut states = description.protection();
    if states.len() < description.mirrors.len() && filter.topics.is_none() {
        // A mirror without topics has no rows.
        states = admin.protection(filter.mirror).await?;
    }
    let below = [
        wording::check::lines(&states),
        wording::bootstrap::lines(&description),
        render::round_trips(&description.rows),
        problems::stopped_patterns(&description),
        syncs::lines(&description),
        wording::line::printed(&syncs::offset_copies(&description.rows), Clusters::MIRROR),
        problems::all(&description),
    ]
    .concat();
    if !below.is_empty() {
        text.push('\n');
        text.extend(below.iter().map(|line| paragraph(line, terminal)));
    }
    Ok(Printout { failures, ..success(text) })
}

#[cfg(test)]
mod fake_cluster;

#[cfg(test)]
mod tests {
    mod start;
}
