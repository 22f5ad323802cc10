//! Runs one round: causes its scenario, waits for the application, and judges the result.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use client::admin::offsets::Offsets;
use client::wait::Wait;
use embedded::cluster::Cluster;
use tools::progress::with_spinner;
use wording::remedy::shell_word;

use crate::explanation::{Cause, Evidence, Explanation, line};
use crate::history::{History, InputKind, now_ms};
use crate::judge::{self, FindingKind, Judge, Progress};
use crate::options::Guarantee;
use crate::process::Process;
use crate::report::RoundResult;
use crate::scenario::Scenario;
use crate::scenarios::failover::{Crossing, Rehearsal};
use crate::scenarios::{self, Miss};
use crate::stage::Stage;

const VERIFY_INTERVAL: Duration = Duration::from_millis(300);

/// The exit codes with which a shell says that it cannot run a command.
const NOT_RUNNABLE: [i32; 2] = [126, 127];

/// What one round leaves for the next.
pub struct Rounds<'a> {
    pub judge: Judge,
    directory: &'a Path,
    /// A broken invariant stays broken, so `--verify` then says nothing about later rounds.
    can_verify: bool,
}

impl<'a> Rounds<'a> {
    pub fn new(directory: &'a Path) -> Rounds<'a> {
        Rounds { judge: Judge::default(), directory, can_verify: true }
    }

    pub async fn run(&mut self, stage: &Stage<'_>, scenario: Scenario) -> Result<RoundResult> {
        let mut result = begin(stage, scenario);
        let round = async {
            if stage.history(|history| history.is_blocked) {
                result.miss = Some("it cannot get past an earlier record".to_owned());
                return Ok(());
            }
            result.miss = scenarios::cause(stage, scenario).await?.map(|miss| miss.to_string());
            self.conclude(stage, &mut result).await
        };
        let outcome = with_spinner(&scenario.to_string(), round).await;
        outcome.with_context(|| format!("in the scenario {scenario}"))?;
        Ok(result)
    }

    /// Judges the application once on the standby, and once after it has gone back.
    pub async fn rehearse_failover(
        &mut self,
        stage: Stage<'_>,
        standby: &Cluster,
    ) -> Result<RoundResult> {
        let mut result = begin(&stage, Scenario::Failover);
        let directory = tempfile::tempdir()?;
        let rehearsal = Rehearsal { standby, directory: directory.path() };
        let working = with_spinner("working with a standby", rehearsal.work_with_lag(&stage));
        if let Err(error) = stage.observing(working).await {
            result.miss = Some(error.downcast::<Miss>()?.to_string());
            return Ok(result);
        }
        // The invariant would count input that the lag has lost.
        self.can_verify = false;
        let move_to = |cluster| {
            let moved = Stage::new(stage.subject, cluster);
            let members = &stage.observation.members_per_instance;
            moved.observation.members_per_instance.set(members.get());
            moved
        };
        with_spinner("failing over", rehearsal.fail_over(stage.cluster)).await?;
        let on_standby = move_to(standby);
        let mut crossing = Crossing::to(&on_standby).await?;
        let work = async {
            crossing
                .start_application(&on_standby, "The application was started on the standby.")
                .await?;
            self.conclude(&on_standby, &mut result).await?;
            result.lag_cost = Some(on_standby.history(|history| crossing.cost(history)));
            rehearsal.stop_application(&on_standby).await
        };
        with_spinner("working on the standby", on_standby.observing(work)).await?;
        with_spinner("failing back", rehearsal.fail_back(stage.cluster)).await?;
        let back = move_to(stage.cluster);
        let mut crossing = Crossing::to(&back).await?;
        crossing.ensure_complete()?;
        back.subject.history.borrow_mut().begin_round(now_ms());
        let work = async {
            let sentence = "After a failback, the application was started on the first cluster.";
            crossing.start_application(&back, sentence).await?;
            self.conclude(&back, &mut result).await
        };
        with_spinner("working after the failback", back.observing(work)).await?;
        Ok(result)
    }

    /// Checks that the application works again, and adds what is found to the result.
    async fn conclude(&mut self, stage: &Stage<'_>, result: &mut RoundResult) -> Result<()> {
        // Some clients rejoin as new members after a fault, and would wait for their old ones.
        stage.has_dead_members.set(true);
        if stage.history(|history| history.is_blocked) {
            stage.subject.history.borrow_mut().excuse_round();
            self.can_verify = false;
        } else {
            stage.write_after_fault().await?;
            stage.settle().await?;
        }
        let is_stuck = self.add_findings(stage, result);
        if is_stuck {
            self.recover(stage).await?;
        }
        result.is_checked = stage.history(History::has_ids) || self.can_verify;
        if let Some(story) = self.verify(stage).await?
            && result.failures.is_empty()
        {
            let faults = stage.history(|it| Vec::from_iter(it.faults_of_round().iter().map(line)));
            let (summary, story) = ("--verify failed".to_owned(), [faults, story].concat());
            result.failures.push(Explanation { summary, story, cause: Cause::BrokenInvariant });
        }
        result.warnings.append(&mut stage.subject.history.borrow_mut().round.warnings);
        result.ended_ms = now_ms();
        Ok(())
    }

    /// Returns whether the application is stuck.
    fn add_findings(&mut self, stage: &Stage<'_>, result: &mut RoundResult) -> bool {
        let (options, application) = (stage.subject.options, stage.subject.application.borrow());
        let history = &*stage.subject.history.borrow();
        let instances = application.events_since(history.round.began_ms);
        let evidence = Evidence { history, scenario: result.scenario, instances };
        let findings = self.judge.findings(history);
        result.records += history.current().count();
        for finding in &findings {
            let is_bug = match finding.kind {
                FindingKind::Lost | FindingKind::Stuck => true,
                FindingKind::Duplicated | FindingKind::AbortedInput => {
                    options.guarantee == Guarantee::ExactlyOnce
                }
                FindingKind::Reordered => options.ordered,
                FindingKind::DeadLetter => false,
            };
            if !is_bug {
                // Unless the user has promised an order, that of a query's rows means nothing.
                let is_shown = finding.kind != FindingKind::Reordered;
                result.tolerated.extend(is_shown.then(|| finding.summary()));
                continue;
            }
            let mut explanation = evidence.explain(finding);
            if finding.kind == FindingKind::Stuck {
                explanation.story.extend(application.last_lines(history.round.began_ms));
            }
            result.failures.push(explanation);
        }
        if findings.iter().any(|finding| finding.kind == FindingKind::DeadLetter) {
            let warning = format!("In {}, valid records became dead letters.", result.scenario);
            result.warnings.push(warning);
        }
        let reads_aborted = findings.iter().any(|it| it.kind == FindingKind::AbortedInput);
        if reads_aborted && options.guarantee == Guarantee::AtLeastOnce {
            let warning = "The application processes aborted input. With --guarantee \
                           exactly-once, that would fail.";
            result.warnings.push(warning.to_owned());
        }
        findings.iter().any(|finding| finding.kind == FindingKind::Stuck)
    }

    /// Gets a stuck application going, so that the other scenarios can run: first by a restart,
    /// and then by skipping this round's input.
    async fn recover(&mut self, stage: &Stage<'_>) -> Result<()> {
        stage.kill(&[]).await?;
        stage.undo_all().await?;
        stage.settle().await?;
        if stage.history(judge::progress) == Progress::Behind {
            stage.kill(&[]).await?;
            let ends: Offsets = stage.history(|history| {
                let inputs = history.inputs[history.round.first..].iter();
                inputs.filter_map(|input| Some((input.at.clone(), input.offset? + 1))).collect()
            });
            scenarios::input::skip_to(stage, ends).await?;
            stage.undo_all().await?;
            self.can_verify = false;
            let history = &mut *stage.subject.history.borrow_mut();
            history.is_blocked = history.habits.commit_delay_ms.is_none();
        }
        // What these steps have done to the round's records is no new finding.
        stage.subject.history.borrow_mut().excuse_round();
        Ok(())
    }

    /// Runs `--verify` until it succeeds or the wait is over. Returns its last lines if it fails.
    pub async fn verify(&mut self, stage: &Stage<'_>) -> Result<Option<Vec<String>>> {
        let subject = stage.subject;
        let Some(command) = subject.options.verify.as_ref().filter(|_| self.can_verify) else {
            return Ok(None);
        };
        let value = |(number, kind)| match kind {
            InputKind::Valid(sample) => {
                Some(subject.samples[sample].value(&subject.ids.of(number)) + "\n")
            }
            InputKind::Aborted(_) | InputKind::Unparsable | InputKind::Tombstone => None,
        };
        let values = stage.history(|it| {
            Vec::from_iter(it.inputs.iter().map(|it| it.kind).enumerate().filter_map(value))
        });
        let path = self.directory.join("input.txt");
        std::fs::write(&path, values.concat()).with_context(|| path.display().to_string())?;
        let command = command.replace("{records}", &values.len().to_string());
        let command = command.replace("{input}", &shell_word(&path.to_string_lossy()));
        let wait = Wait::new(subject.options.wait, VERIFY_INTERVAL);
        loop {
            let finished = Process::run(&mut stage.shell(&command)).await.context("--verify")?;
            let (status, lines) = (finished.status, finished.last_lines());
            let has_run = status.code().is_some_and(|code| !NOT_RUNNABLE.contains(&code));
            ensure!(has_run, "--verify cannot be run ({status})\n{}", lines.join("\n"));
            if status.success() {
                return Ok(None);
            }
            if !wait.pause().await {
                self.can_verify = false;
                return Ok(Some([vec![format!("--verify failed ({status}).")], lines].concat()));
            }
        }
    }
}

fn begin(stage: &Stage<'_>, scenario: Scenario) -> RoundResult {
    let began_ms = now_ms();
    stage.subject.history.borrow_mut().begin_round(began_ms);
    RoundResult::new(scenario, began_ms)
}
