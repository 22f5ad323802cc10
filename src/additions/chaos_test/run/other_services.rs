//! Reports on the other services of a Compose file, so that the application is not blamed.

use anyhow::{Result, anyhow};

use super::Interrupted;
use crate::compose::Exit;
use crate::dependencies::Dependency;
use crate::history::event::Event;
use crate::stage::TestSubject;

/// Warns of the services that have exited since the last call, and returns those exits.
pub async fn note_exits(subject: &TestSubject) -> Vec<Exit> {
    let exits = subject.other_services.new_exits().await;
    let mut warnings = subject.other_services.take_warnings();
    for Exit { service, code, .. } in &exits {
        warnings.push(format!("The service {service} has exited with code {code}."));
    }
    for warning in warnings {
        subject.recorder.record(Event::Warning(warning));
    }
    exits
}

/// Fails if a server has exited since the application was last seen to work without it.
pub async fn check_servers(subject: &TestSubject) -> Result<()> {
    let exit = note_exits(subject).await.into_iter().find(|exit| exit.is_server);
    exit.map_or(Ok(()), |exit| Err(exit.into()))
}

/// Adds to an error what the other services may have to do with it.
pub async fn explain(subject: &TestSubject, outcome: Result<()>) -> Result<()> {
    let is_interrupted = outcome.as_ref().is_err_and(|error| error.is::<Interrupted>());
    // `--break` may have stopped a service on purpose.
    if is_interrupted || subject.dependencies.iter().any(Dependency::is_down) {
        return outcome;
    }
    let exits = note_exits(subject).await;
    let Err(mut error) = outcome else { return Ok(()) };
    let failure = exits.iter().find(|exit| exit.is_server || exit.code != 0);
    if let Some(exit) = failure.filter(|_| !error.is::<Exit>()) {
        error = anyhow!("{exit}. That may be the reason for what followed: {error:#}");
    }
    let judge = subject.recorder.judge();
    let left_out = &judge.history().left_out;
    if !left_out.is_empty() && !judge.history().was_ready {
        error = anyhow!(
            "{error:#}\nThese services were left out: {}. If one is needed, add --with SERVICE.",
            left_out.join(", ")
        );
    }
    Err(error)
}
