//! `/api/standby`: the failover and the switchover of a whole mirror, with the rules of
//! `heliograph standby`, and the words of KIP-1279.

use std::time::Duration;

use axum::Json;
use axum::extract::State;
use axum::extract::rejection::JsonRejection;
use chaos_api::{Error, ErrorKind};
use mirror::problem::Clusters;
use operations::admin::MirrorAdmin;
use operations::check::{self, Verdict};
use operations::note::Mode;
use operations::notice::Notice;
use operations::request::Deletions;
use operations::stop::{self, Stopped};
use operations::wait::WaitOptions;
use serde::{Deserialize, Serialize};
use standby::codes::StandbyNotice;
use standby::failover::{Assessment, Standby, allows_switchover, switchover_needs_force};
use utoipa::ToSchema;
use wording::importance::Verbosity;
use wording::line::lay_out;

use crate::failover::{LossReport, client_listeners};
use crate::mirrors::{admin_for_change, within_timeout};
use crate::paragraph::{Paragraph, paragraphs};
use crate::protection::MirrorCheck;
use crate::scan::{abridged, best_broker};
use crate::switchover::{self, Switchovers};
use crate::{Console, Reply, take_turn};

/// How long a failover waits for its partitions.
pub const STOP_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct StandbyChange {
    /// The name of the mirror.
    name: String,
    action: StandbyAction,
    /// Fail over even though Kafka still works, or switch over to a standby that is NOT READY.
    #[serde(default)]
    force: bool,
    /// Whether a switchover applies the source's deletions of groups, and its delayed settings.
    /// Needed if the dry run has `needs_choice`.
    #[serde(default)]
    apply_deletions: Option<bool>,
}

#[derive(Debug, Clone, Copy, Deserialize, ToSchema)]
#[serde(rename_all = "kebab-case")]
enum StandbyAction {
    FailoverDryRun,
    Failover,
    SwitchoverDryRun,
    /// Returns once the switchover has begun. `/api/mirrors` has its progress and its outcome.
    Switchover,
    /// Cancels a switchover that is waiting, or forgets the outcome of one that has ended.
    CancelSwitchover,
    /// Turns the bootstrap port after a failover that has left it leading to Kafka.
    RedirectClients,
}

/// What `heliograph standby` would print.
#[derive(Clone, Default, Serialize, ToSchema)]
pub struct StandbyOutcome {
    /// False if the action has failed, or was refused. For a dry run, false if it would be.
    ok: bool,
    /// Whether it was refused, and `force` would overrule that. Nothing was changed.
    needs_force: bool,
    /// Whether a switchover needs `apply_deletions`, for the changes that the lines name.
    needs_choice: bool,
    /// The most important fact.
    headline: String,
    /// The rest of the text.
    lines: Vec<Paragraph>,
    /// What the operator has to confirm; only for a dry run or a refusal.
    question: Option<String>,
    /// What a failover has left behind, or would.
    report: Option<LossReport>,
    /// Remarks on the report.
    notes: Vec<Paragraph>,
    /// The check that has decided whether a switchover may begin.
    check: Option<MirrorCheck>,
    /// Identifies the switchover that has begun, or was running already.
    switchover_began_ms: Option<i64>,
}

impl StandbyOutcome {
    fn success(headline: &str) -> StandbyOutcome {
        StandbyOutcome { ok: true, headline: headline.to_owned(), ..StandbyOutcome::default() }
    }

    pub fn failure(headline: &str, lines: Vec<String>) -> StandbyOutcome {
        let lines = lines.into_iter().map(Paragraph::from).collect();
        StandbyOutcome { headline: headline.to_owned(), lines, ..StandbyOutcome::default() }
    }
}

/// Fails over or switches over all topics of a mirror, or shows what that would do.
#[utoipa::path(post, path = "/api/standby", operation_id = "change_standby",
    request_body = StandbyChange,
    responses(
        (status = 200, description = "The result, or the refusal", body = StandbyOutcome),
        (status = "default", description = "Why it failed as a whole", body = Error),
    )
)]
pub async fn change(
    console: State<Console>,
    change: Result<Json<StandbyChange>, JsonRejection>,
) -> Reply<StandbyOutcome> {
    // The extractor demands a JSON content type, which no HTML form can send.
    let Json(change) = change.map_err(|error| ErrorKind::Invalid.because(error.body_text()))?;
    let switchovers = &console.shared.switchovers;
    // This needs neither a turn nor a broker, so that nothing can delay it.
    if matches!(change.action, StandbyAction::CancelSwitchover) {
        return Ok(Json(if switchovers.cancel(&change.name) {
            StandbyOutcome::success("The switchover is cancelled, unless it has just finished.")
        } else {
            StandbyOutcome::failure(
                "This console is not running a switchover of that mirror. Cancel the switchover \
                 in the console or terminal where it was started.",
                Vec::new(),
            )
        }));
    }
    let _turn = take_turn(&console.shared.changes).await?;
    let admin = admin_for_change(&console, &change.name)?;
    let listener = client_listeners(&*best_broker(&console)?).into_iter().next();
    let servers = listener.map(|listener| listener.servers).unwrap_or_default();
    let performing = async {
        let standby = Standby::describe(&admin, &change.name).await?;
        let deletions = change
            .apply_deletions
            .map(|applies| if applies { Deletions::Apply } else { Deletions::Keep });
        let takeover = Takeover { admin, standby, deletions, servers, is_forced: change.force };
        Box::pin(takeover.perform(change.action, switchovers)).await
    };
    Ok(Json(within_timeout(Box::pin(performing)).await?))
}

/// A standby that is about to take over from Kafka.
pub struct Takeover {
    pub admin: MirrorAdmin,
    pub standby: Standby,
    pub deletions: Option<Deletions>,
    /// The standby's addresses for clients.
    servers: String,
    is_forced: bool,
}

impl Takeover {
    async fn perform(
        self,
        action: StandbyAction,
        switchovers: &Switchovers,
    ) -> client::Result<StandbyOutcome> {
        if self.standby.rows.is_empty() {
            return Ok(StandbyOutcome::failure("The mirror has no topics yet.", Vec::new()));
        }
        if let Some(error) = self.standby.lost_quorum() {
            return Ok(StandbyOutcome::failure(&error.text(Clusters::MIRROR), Vec::new()));
        }
        let has_stopped = self.standby.has_stopped();
        match action {
            StandbyAction::CancelSwitchover => unreachable!("the handler cancels by itself"),
            StandbyAction::FailoverDryRun | StandbyAction::SwitchoverDryRun if has_stopped => {
                Ok(StandbyOutcome::success(standby::wording::failover::REQUESTED_EARLIER))
            }
            _ if has_stopped => self.stop().await,
            StandbyAction::FailoverDryRun => Ok(self.forecast(&self.assess().await)),
            StandbyAction::Failover => self.fail_over(switchovers).await,
            StandbyAction::SwitchoverDryRun => self.plan_switchover().await,
            StandbyAction::Switchover => self.switch_over(switchovers).await,
            StandbyAction::RedirectClients => Ok(StandbyOutcome::failure(
                "Clients can be redirected only while the mirror is FAILED OVER.",
                Vec::new(),
            )),
        }
    }

    async fn assess(&self) -> Assessment {
        Box::pin(self.standby.assess(&self.admin, self.is_forced)).await
    }

    fn forecast(&self, assessment: &Assessment) -> StandbyOutcome {
        let is_allowed = assessment.allows_failover(self.is_forced);
        let headline = if is_allowed {
            standby::wording::failover::headline(assessment, Clusters::MIRROR)
        } else {
            StandbyNotice::KafkaStillWorks.text(Clusters::MIRROR)
        };
        StandbyOutcome {
            ok: is_allowed,
            needs_force: !is_allowed,
            headline,
            lines: paragraphs(standby::wording::failover::forecast(
                &self.standby,
                assessment,
                Verbosity::Verbose,
                Clusters::MIRROR,
            )),
            question: Some(standby::wording::failover::question(
                &self.standby,
                &self.servers,
                Clusters::MIRROR,
            )),
            report: assessment.report().map(LossReport::from),
            ..StandbyOutcome::default()
        }
    }

    async fn fail_over(&self, switchovers: &Switchovers) -> client::Result<StandbyOutcome> {
        // Kafka may have come back since the dry run.
        if !self.is_forced {
            let forecast = self.forecast(&self.assess().await);
            if !forecast.ok {
                return Ok(forecast);
            }
        }
        switchovers.forget(&self.standby.mirror);
        self.stop().await
    }

    async fn stop(&self) -> client::Result<StandbyOutcome> {
        let request = self.standby.stop_request();
        let stopped = stop::run(&self.admin, &request, WaitOptions::silent(STOP_TIMEOUT)).await?;
        Ok(self.conclude(&stopped))
    }

    async fn plan_switchover(&self) -> client::Result<StandbyOutcome> {
        let readiness =
            Box::pin(self.admin.check_patiently(&self.standby.mirror, check::TIMEOUT)).await?;
        let headline = match readiness.verdict {
            Verdict::Ready => "The mirror is READY, and a switchover loses nothing.",
            Verdict::NotReady => "The mirror is NOT READY. Fix the problems first.",
            Verdict::KafkaUnavailable | Verdict::KafkaLostData => {
                "A switchover needs a healthy source. Repair it first, or fail over instead."
            }
            Verdict::FailedOver | Verdict::FailingBack => {
                standby::wording::switchover::FINISH_FAILBACK
            }
        };
        let is_allowed = allows_switchover(readiness.verdict, self.is_forced);
        let mut lines: Vec<Paragraph> =
            vec![standby::wording::switchover::plan(switchover::TIMEOUT, Clusters::MIRROR).into()];
        let mut needs_choice = false;
        if allows_switchover(readiness.verdict, true) && self.deletions != Some(Deletions::Keep) {
            let found = stop::deletions::preview(&self.admin, &self.standby.stop_request()).await;
            needs_choice = stop::deletions::is_refused(&found, self.deletions);
            let notice = if self.deletions.is_some() {
                wording::drain::question(&found)
            } else {
                Notice::DrainWouldAsk { deletions: wording::drain::deletions(&found) }
            };
            lines.extend(needs_choice.then(|| Paragraph::from(notice.text(Clusters::MIRROR))));
        }
        Ok(StandbyOutcome {
            ok: is_allowed,
            needs_force: !is_allowed && switchover_needs_force(readiness.verdict),
            headline: headline.to_owned(),
            needs_choice,
            lines,
            question: Some(standby::wording::failover::question(
                &self.standby,
                &self.servers,
                Clusters::MIRROR,
            )),
            check: Some(readiness.into()),
            ..StandbyOutcome::default()
        })
    }

    async fn switch_over(self, switchovers: &Switchovers) -> client::Result<StandbyOutcome> {
        let plan = self.plan_switchover().await?;
        if !plan.ok || plan.needs_choice {
            return Ok(StandbyOutcome { ok: false, ..plan });
        }
        Ok(StandbyOutcome {
            switchover_began_ms: Some(switchovers.begin(self)),
            ..StandbyOutcome::success(&switchover::instruction())
        })
    }

    /// Says how a stop has ended, and what the operator must do next.
    pub fn conclude(&self, stopped: &Stopped) -> StandbyOutcome {
        let Takeover { standby, servers, .. } = self;
        let failures = abridged(wording::outcome::failure_lines(
            &stopped.outcome,
            &standby.mirror,
            Clusters::MIRROR,
        ));
        let outcome = match &stopped.report {
            Some(report) if failures.is_empty() => StandbyOutcome {
                lines: paragraphs(standby::wording::failover::precautions(
                    standby,
                    report,
                    Clusters::MIRROR,
                )),
                ..StandbyOutcome::success(&standby::wording::failover::next_step(
                    standby,
                    report,
                    servers,
                    Clusters::MIRROR,
                ))
            },
            None if stopped.is_drain_abandoned() || stopped.needs_choice() => {
                StandbyOutcome::failure(
                    &Clusters::MIRROR.fill(standby::wording::switchover::ABANDONED),
                    failures,
                )
            }
            Some(_) | None => StandbyOutcome::failure(
                "Errors occurred during the move to the destination.",
                failures,
            ),
        };
        StandbyOutcome {
            report: stopped.report.as_ref().map(LossReport::from),
            notes: abridged(paragraphs(lay_out(
                &wording::stop::notes(stopped, Mode::Real),
                Clusters::MIRROR,
            ))),
            ..outcome
        }
    }
}
