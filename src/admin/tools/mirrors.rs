//! `heliograph kafka-mirrors`: creates mirrors and manages their topics, with the options, texts
//! and columns of KIP-1279. The operations themselves are in `operations`.
//!
//! Results go to standard output. Notes go to standard error, and [`wording::importance`] decides
//! which of them need `--verbose`.

mod arguments;
mod describe;
mod dry_run;
mod export;
mod findings;
mod groups;
mod list;
mod plan;
mod printout;
mod recover;
mod render;
mod source;
mod stop;
mod verdict;
mod verify;
mod wait;
mod watch;

use std::io::Write;
use std::path::Path;
use std::process::ExitCode;

use anyhow::Result;
use client::settings::ClientSettings;
use mirror::problem::Clusters;
use operations::admin::MirrorAdmin;
use operations::groups::GroupRequest;
use operations::note::Mode;
use operations::request::{LocalRecordsPolicy, TopicRequest};
use operations::selection::Filter;
use operations::{bootstrap, pause, resume, start};
use wording::importance::Verbosity;
use wording::text::printable;

pub use self::arguments::Arguments;
use self::plan::{MirrorsAction, MirrorsPlan, StartMode, UsageError};
use self::printout::{Messages, Printout, success};
pub use self::source::ConnectToSource;
use crate::interrupt::{Interrupt, without_signals};
use crate::layout::fit;
use crate::{cluster, terminal_width};

/// The exit code if `--verify` finds a difference.
const DIFFERENT: u8 = 2;

/// What a run of the tool prints when it ends.
#[derive(Debug)]
pub struct Transcript {
    /// For standard output.
    pub output: String,
    /// For standard error.
    pub messages: String,
    /// For standard output, after the messages.
    pub appendix: String,
    pub exit_code: ExitCode,
}

impl Transcript {
    fn failure(output: String, messages: String) -> Transcript {
        Transcript { output, messages, appendix: String::new(), exit_code: ExitCode::FAILURE }
    }
}

/// Validates the arguments, runs the action, prints the result, and returns the exit code.
pub fn run(arguments: &Arguments) -> ExitCode {
    let Transcript { output, messages, appendix, exit_code } = match plan::plan(arguments) {
        Ok(plan) => conclude(cluster::block_on(connect_and_perform(arguments, &plan)), arguments),
        Err(refusal) => refuse(&refusal),
    };

    let mut stdout = std::io::stdout().lock();
    let mut print = |text: &str| stdout.write_all(text.as_bytes()).and_then(|()| stdout.flush());
    let written = print(&output);
    eprint!("{messages}");
    let written = written.and_then(|()| print(&appendix));
    if written.is_err() && exit_code == ExitCode::SUCCESS { ExitCode::FAILURE } else { exit_code }
}

/// Runs the tool with these clients, whatever the arguments say about the connection. It installs
/// no signal handlers.
pub async fn execute(
    admin: &MirrorAdmin,
    connect_to_source: ConnectToSource<'_>,
    arguments: &Arguments,
) -> Transcript {
    match plan::plan(arguments) {
        Ok(plan) => {
            let action = Box::pin(perform(admin, connect_to_source, arguments, &plan));
            conclude(without_signals(action).await, arguments)
        }
        Err(refusal) => refuse(&refusal),
    }
}

fn refuse(refusal: &UsageError) -> Transcript {
    let mut messages = format!("{}\n", refusal.message);
    if refusal.with_help {
        messages.insert_str(0, &format!("{}\n\n", Arguments::subcommand().render_help()));
    }
    Transcript::failure(String::new(), messages)
}

fn conclude(result: Result<Printout>, arguments: &Arguments) -> Transcript {
    // The JSON of --describe is the array that KIP-1279 defines.
    let is_json = arguments.json && !arguments.describe;
    match result {
        Ok(printout) if is_json => transcribe(printout.into_json(), arguments.verbosity()),
        Ok(printout) => transcribe(printout, arguments.verbosity()),
        Err(error) => {
            let message = explain(&error, arguments);
            let messages =
                format!("Error while executing mirror command : {}\n", printable(&message));
            let printout =
                Printout { failures: Messages::uncoded([message]), ..Printout::default() };
            let output = if is_json { printout.into_json().output } else { String::new() };
            Transcript::failure(output, messages)
        }
    }
}

fn transcribe(printout: Printout, verbosity: Verbosity) -> Transcript {
    let terminal = terminal_width();
    let texts = printout.notes.shown(verbosity).iter().chain(printout.failures.iter());
    let messages = texts.map(|text| fit(text, terminal)).collect();
    let exit_code = if printout.differs {
        ExitCode::from(DIFFERENT)
    } else if printout.failures.is_empty() {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    };
    Transcript { output: printout.output, messages, appendix: printout.appendix, exit_code }
}

async fn connect_and_perform(arguments: &Arguments, plan: &MirrorsPlan) -> Result<Printout> {
    let settings = cluster::read_settings(arguments.command_config.as_deref(), "kafka-mirrors")?;
    let admin = MirrorAdmin::new(settings.client(&plan.bootstrap.join(",")));
    perform(&admin, &ClientSettings::client, arguments, plan).await
}

async fn perform(
    admin: &MirrorAdmin,
    connect_to_source: ConnectToSource<'_>,
    arguments: &Arguments,
    plan: &MirrorsPlan,
) -> Result<Printout> {
    let redirect_clients = arguments.redirect_clients;
    let verbosity = arguments.verbosity();
    match &plan.action {
        MirrorsAction::Create { mirror, config } => create(admin, mirror, config).await,
        MirrorsAction::Start { mirror, topics, exclude, mode } => {
            let request = TopicRequest {
                exclude,
                redirect_clients,
                from: arguments.from,
                ..TopicRequest::new(mirror, topics)
            };
            Box::pin(start_topics(admin, &request, mode, arguments.wait, verbosity)).await
        }
        MirrorsAction::Stop { mirror, topics, mode } => {
            let request = TopicRequest { redirect_clients, ..TopicRequest::new(mirror, topics) };
            Box::pin(stop::run(admin, &request, *mode, arguments)).await
        }
        MirrorsAction::StartGroups { mirror, groups, policy } => {
            Box::pin(groups::start(admin, GroupRequest { mirror, groups }, *policy)).await
        }
        MirrorsAction::StopGroups { mirror, groups, mode } => {
            Box::pin(groups::stop(admin, GroupRequest { mirror, groups }, *mode, verbosity)).await
        }
        MirrorsAction::Pause { mirror, topics } => {
            Ok(Printout::new(mirror, pause(admin, mirror, topics).await?))
        }
        MirrorsAction::Resume { mirror, topics } => {
            Ok(Printout::new(mirror, resume(admin, mirror, topics).await?))
        }
        MirrorsAction::Recover { mirror, topics } => {
            Box::pin(recover::run(admin, mirror, topics.as_ref())).await
        }
        MirrorsAction::Delete { mirror } => delete(admin, mirror).await,
        MirrorsAction::List => list::run(admin).await,
        MirrorsAction::Describe { mirror, topics } => {
            let filter = Filter {
                mirror: mirror.as_deref(),
                topics: topics.as_ref(),
                only_failed: arguments.failed,
            };
            if arguments.watch {
                Box::pin(watch::run(admin, filter, arguments.json, verbosity)).await
            } else {
                let file = arguments.command_config.as_deref();
                let options = verdict::ConnectionOptions::new(&plan.bootstrap.join(","), file);
                Box::pin(describe::run(admin, filter, &options, arguments.json)).await
            }
        }
        MirrorsAction::Verify { mirror, config, topics, rate_mb } => {
            let source = source::client(connect_to_source, config, "verify")?;
            Box::pin(verify::run(admin, &source, mirror, config, topics, *rate_mb, arguments))
                .await
        }
    }
}

/// The text of an error. If the cluster lacks one of Heliograph's APIs, the text names the option
/// that needed it, which means more to an operator than the name of the API.
fn explain(error: &anyhow::Error, arguments: &Arguments) -> String {
    let needs_heliograph = error
        .chain()
        .any(|cause| matches!(cause.downcast_ref(), Some(client::Error::NeedsHeliograph(_))));
    let option = match arguments {
        _ if !needs_heliograph => return format!("{error:#}"),
        Arguments { groups: Some(_), .. } => "--groups",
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
    verbosity: Verbosity,
) -> Result<Printout> {
    let mirror = request.mirror;
    if !matches!(mode, StartMode::DryRun { .. }) {
        warn_of_exclusions(admin, request).await?;
    }

    let mut printout = match mode {
        StartMode::Keep => {
            Printout::new(mirror, start::run(admin, request, LocalRecordsPolicy::Keep).await?)
        }
        StartMode::Discard => {
            Printout::new(mirror, start::run(admin, request, LocalRecordsPolicy::Discard).await?)
        }
        StartMode::Export(file) => {
            let interrupt = Interrupt::listen(|| {})?;
            Box::pin(export::start(admin, request, file, interrupt, verbosity)).await?
        }
        StartMode::DryRun { policy } => return dry_run::start(admin, request, *policy).await,
    };

    if printout.failures.is_empty() {
        Box::pin(wait::report_unmatched(admin, request, waits, &mut printout)).await?;
        let idle = Box::pin(findings::idle_patterns(admin, mirror)).await;
        printout.notes.add_uncoded(idle);
    }
    if request.redirect_clients || !printout.started.is_empty() {
        let started: Vec<_> = printout.started.iter().map(String::as_str).collect();
        let port_notes = bootstrap::start_notes(admin, request, &started, Mode::Real).await;
        printout.notes.add(port_notes);
    }

    if waits && !printout.started.is_empty() {
        printout = Box::pin(wait::until_caught_up(admin, mirror, printout, verbosity)).await?;
    }
    Ok(printout)
}

/// Names the running topics that `--exclude` stops on another implementation. It prints at once,
/// because the exclusion can take effect even if the command then fails or is interrupted.
async fn warn_of_exclusions(admin: &MirrorAdmin, request: &TopicRequest<'_>) -> Result<()> {
    let excluded = start::exclusion_note(admin, request).await?;
    for line in wording::notes::lines(excluded.as_slice(), Mode::Real, Clusters::MIRROR) {
        eprint!("{}", fit(&line, terminal_width()));
    }
    Ok(())
}

async fn create(admin: &MirrorAdmin, mirror: &str, config: &Path) -> Result<Printout> {
    let settings = crate::properties::read_mirror_properties(config)?;
    let mut notes = Messages::uncoded(admin.create(mirror, &settings).await?);
    notes.add_uncoded(crate::properties::providers::rotation_note(config));
    notes.add_uncoded(findings::comments_in_patterns(&settings));
    Ok(Printout { notes, ..success(format!("Created mirror {mirror}\n")) })
}

async fn delete(admin: &MirrorAdmin, mirror: &str) -> Result<Printout> {
    let had_topics = !admin.describe(Some(mirror)).await?.is_empty();
    admin.delete(mirror).await?;
    let mut deleted = success(format!("Deleted mirror {mirror}\n"));
    if !had_topics {
        return Ok(deleted);
    }
    let note = "Now that the mirror is deleted, a failback cannot tell which records the \
         destination and the source have in common. If you later want to mirror the topics from \
         the destination back to the source, you must first delete them at the source.";
    deleted.notes.add_details([note.to_owned()]);
    Ok(deleted)
}

#[cfg(test)]
mod fake_cluster;

#[cfg(test)]
mod tests {
    mod start;
}
