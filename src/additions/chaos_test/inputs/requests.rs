//! Gives the application its input as HTTP requests, or through a shell command. A 2xx response or
//! the exit code 0 is a promise. After any other outcome, the request may have been executed.

mod quirks;

use std::cell::Cell;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use client::wait::Wait;
use futures_util::future::try_join_all;
use http_body_util::{BodyExt, Full, Limited};
use hyper::header::{self, HeaderName};
use hyper::{Request, StatusCode, Uri};
use net::task;
use tokio::time::{sleep, timeout};
use wording::shell::shell_word;

use super::odd::Variation;
use crate::dependencies::http;
use crate::history::event::{Event, InputKind};
use crate::history::odd::ODD_FOLLOWERS;
use crate::history::{History, Input};
use crate::ids::{self, Number, RECORDS_MAX};
use crate::plan::Requests;
use crate::process::{ChildProcess, Finished};
use crate::stage::{Stage, TestSubject};

/// How many requests are on their way at once. Each lane sends one after the other.
const LANES: usize = 4;

/// A lane's pause after a promise, and after a failure.
const INTERVAL: Duration = Duration::from_millis(80);
const RETRY_INTERVAL: Duration = Duration::from_millis(250);

/// A stream pauses while so many promises have no results.
const BACKLOG_MAX: usize = 500;

/// How many requests are sent again after a fault.
const RESENT_MAX: usize = 8;

/// How much of a response is read, so that its server can finish writing it.
const RESPONSE_BYTES_MAX: usize = 1 << 20;

/// The reasons for a missing promise that the test's advice depends on.
#[derive(Debug, thiserror::Error)]
pub enum RequestFailure {
    #[error("no response")]
    NoResponse,
    #[error("the status {}", .0.as_u16())]
    Status(StatusCode),
}

/// Plays the callers of the application.
pub struct InputCaller<'a> {
    stage: &'a Stage<'a>,
    requests: &'a Requests,
}

impl<'a> InputCaller<'a> {
    /// `None` if the input comes through topics.
    pub fn of(stage: &'a Stage<'a>) -> Option<InputCaller<'a>> {
        Some(InputCaller { stage, requests: stage.plan.requests.as_ref()? })
    }

    pub(super) async fn stream(&self, is_over: &Cell<bool>) -> Result<()> {
        let lane = |lane| async move {
            while !is_over.get() {
                let has_room =
                    self.stage.history(|history| history.missing().count()) < BACKLOG_MAX;
                let has_failed = has_room && self.send(self.next_sample(), lane).await?.is_err();
                sleep(if has_failed { RETRY_INTERVAL } else { INTERVAL }).await;
            }
            anyhow::Ok(())
        };
        try_join_all((0..LANES).map(lane)).await.map(drop)
    }

    /// Sends requests until `count` have got a promise, or the application has declined them for
    /// too long. A sample that it has never accepted gets only one attempt.
    pub(super) async fn send_accepted(&self, count: usize) -> Result<()> {
        let first = self.next_sample();
        let samples = (first..first + count).map(|turn| turn % self.stage.subject.samples.len());
        self.send_until_accepted(samples).await
    }

    /// Sends an odd request for each variation, and valid requests after it. The application is
    /// free to decline the odd ones.
    pub async fn send_odd(&self, variations: &[Variation]) -> Result<()> {
        let TestSubject { samples, ids, .. } = self.stage.subject;
        for variation in variations {
            if self.stage.history(|history| history.round.refused.is_some()) {
                break;
            }
            let record = self.offer(InputKind::Odd(variation.sample), 0)?;
            self.stage.record(variation.event(record));
            self.attempt_with(record, 0, variation.value(samples, &ids.of(record))).await.ok();
            self.send_followers().await?;
        }
        Ok(())
    }

    /// Sends the valid requests that follow an unusual one.
    async fn send_followers(&self) -> Result<()> {
        let follower = self.stage.history(|history| {
            let accepted = history.accepted_samples.iter().copied();
            accepted.max_by_key(|sample| history.expected_total(*sample))
        });
        self.send_until_accepted(follower.into_iter().cycle().take(ODD_FOLLOWERS)).await
    }

    async fn send_until_accepted(&self, samples: impl Iterator<Item = usize>) -> Result<()> {
        let stage = self.stage;
        for sample in samples {
            let wait = Wait::new(stage.plan.stuck_after, RETRY_INTERVAL);
            while stage.history(|history| history.round.refused.is_none())
                && self.send(sample, 0).await?.is_err()
                && stage.history(|history| history.accepted_samples.contains(&sample))
            {
                if !wait.pause().await {
                    stage.record(Event::Refusing(
                        stage.history(|history| history.inputs.len() - 1),
                    ));
                }
            }
        }
        Ok(())
    }

    /// Sends some of the round's failed requests again, as real callers do. It prefers those that
    /// have results. But it spares the first of them, whose sinks must agree without such help.
    pub async fn resend_some(&self) -> Result<()> {
        if self.stage.history(|history| history.round.refused.is_none()) {
            self.stage.refresh().await?;
            for record in self.stage.history(requests_to_resend) {
                self.stage.record(Event::Resent(record));
                self.attempt(record, 0).await.ok();
            }
        }
        Ok(())
    }

    pub fn next_sample(&self) -> usize {
        self.stage.history(|history| history.inputs.len()) % self.stage.subject.samples.len()
    }

    /// Sends a new request. The inner error says why it has got no promise.
    pub async fn send(&self, sample: usize, lane: usize) -> Result<Result<()>> {
        let record = self.offer(InputKind::Valid(sample), lane)?;
        Ok(self.attempt(record, lane).await)
    }

    fn offer(&self, kind: InputKind, lane: usize) -> Result<Number> {
        let record = self.stage.history(|history| history.inputs.len());
        ensure!(record < RECORDS_MAX, "all ids of this run are used up");
        let topic_partition = Input::place_of_requests();
        self.stage.record(Event::Offered { kind, topic_partition, key: lane.to_string() });
        Ok(record)
    }

    async fn attempt(&self, record: Number, lane: usize) -> Result<()> {
        let stage = self.stage;
        let id = self.stage.subject.ids.of(record);
        let sample = stage.history(|history| history.inputs[record].kind.sample());
        let value =
            stage.subject.samples[sample.expect("only valid requests are repeated")].value(&id);
        self.attempt_with(record, lane, value).await
    }

    async fn attempt_with(&self, record: Number, lane: usize, value: String) -> Result<()> {
        let stage = self.stage;
        let id = stage.subject.ids.of(record);
        let instance = (lane % usize::from(stage.plan.instances) + 1).to_string();
        let fill = |text: &str| ids::fill(text, &id).replace("{instance}", &instance);
        let call = async {
            match self.requests {
                Requests::Post { url, headers } => {
                    let headers = headers.iter().map(|(name, value)| (&**name, fill(value)));
                    post(request(&fill(url), headers, value)?).await
                }
                Requests::Feed(command) => {
                    let command = fill(command).replace("{sample}", &shell_word(&value));
                    let mut command = stage.shell(&command);
                    let line = value + "\n";
                    let finished =
                        ChildProcess::run_with_input(&mut command, line.as_bytes()).await;
                    finished.and_then(Finished::check).map(drop)
                }
            }
        };
        let outcome = timeout(stage.plan.stuck_after, Box::pin(call)).await;
        let outcome = outcome.unwrap_or_else(|_| Err(anyhow!(RequestFailure::NoResponse)));
        stage.record(match &outcome {
            Ok(()) => Event::Stored { record, offset: record.try_into()? },
            // Its further lines can repeat the request's body.
            Err(error) => {
                let outcome = error.to_string().lines().take(1).collect();
                Event::Declined { record, outcome }
            }
        });
        outcome
    }
}

/// Returns the server's address, and the request.
pub fn request<'a>(
    url: &str,
    headers: impl Iterator<Item = (&'a str, String)>,
    body: String,
) -> Result<(String, Request<Full<Bytes>>)> {
    let uri = url.parse::<Uri>().ok().filter(|uri| uri.scheme_str() == Some("http"));
    let expected =
        "--post needs a URL such as http://127.0.0.1:8080/orders. For https, use --feed";
    let uri = uri.context(expected)?;
    let authority = uri.authority().context(expected)?;
    let address = format!("{}:{}", authority.host(), authority.port_u16().unwrap_or(80));
    let path = uri.path_and_query().map_or("/", |path| path.as_str());
    let mut request = Request::post(path)
        .header(header::HOST, &address)
        .header(header::CONTENT_TYPE, "application/json");
    if let Some((login, _)) = authority.as_str().rsplit_once('@') {
        let login = BASE64_STANDARD.encode(login);
        request = request.header(header::AUTHORIZATION, format!("Basic {login}"));
    }
    let mut request = request.body(Full::from(body))?;
    for (name, value) in headers {
        let invalid = || format!("--header {name} has a character that HTTP does not allow");
        let name = HeaderName::try_from(name).with_context(invalid)?;
        request.headers_mut().insert(name, value.try_into().with_context(invalid)?);
    }
    Ok((address, request))
}

async fn post((address, request): (String, Request<Full<Bytes>>)) -> Result<()> {
    let response = http::send(&address, request).await.context(RequestFailure::NoResponse)?;
    let status = response.status();
    // The status is the promise, whatever the server still does before it ends the body.
    task::spawn(Limited::new(response.into_body(), RESPONSE_BYTES_MAX).collect());
    ensure!(status.is_success(), RequestFailure::Status(status));
    Ok(())
}

/// The failed requests that [`InputCaller::resend_some`] sends again.
fn requests_to_resend(history: &History) -> Vec<Number> {
    let failed = (history.round.first..history.inputs.len()).filter(|number| {
        let Input { kind, offset, .. } = &history.inputs[*number];
        let is_accepted = |sample| history.accepted_samples.contains(&sample);
        offset.is_none() && kind.sample().is_some_and(is_accepted)
    });
    let (mut begun, others): (Vec<_>, Vec<_>) =
        failed.partition(|number| history.is_begun(*number));
    let spared = begun.iter().position(|number| !history.has_results(*number));
    spared.map(|index| begun.remove(index));
    begun.into_iter().chain(others.into_iter().step_by(2)).take(RESENT_MAX).collect()
}
