//! The steps of a drill. Every request that changes anything goes to the temporary cluster.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, bail, ensure};
use client::admin::configs::{self, SettingsResource};
use client::admin::offsets::{OffsetMap, OffsetSpec, by_topic};
use client::admin::topics::new_topic;
use client::text::plural;
use client::topic::{self, Isolation, PartitionReader, Topic};
use embedded::cluster::Cluster;
use indicatif::DecimalBytes;
use mirror::problem::Clusters;
use operations::admin::MirrorAdmin;
use operations::check::{self, Verdict};
use operations::request::{LocalRecordsPolicy, TopicRequest, TopicSelector};
use operations::selection::{PatternScope, select};
use operations::wait::{WaitOptions, WaitStatus};
use operations::{catch_up, stop};
use protocol::batch::BatchBuilder;
use protocol::ids::TopicPartition;
use storage::disk::Disk;
use tools::cluster::read_settings;
use tools::now;
use tools::progress::{LINE_PERIOD, StepProgress};
use tools::properties::Properties;
use tools::waiting::with_progress;
use wording::text::some_of;
use wording::timestamp::utc;

use super::Arguments;
use super::groups::{self, OffsetsByGroup};
use super::records::equal_offsets;
use super::report::{self, DrillReport, DrillStep, TopicResult, span};
use crate::connection::StandbyConnection;

/// The name of the temporary cluster's mirror, of our clients, and of the topic for test records.
const NAME: &str = "heliograph-drill";

pub struct Rehearsal<'a> {
    arguments: &'a Arguments,
    cluster: &'a Cluster,
    standby: MirrorAdmin,
    /// The admin client of the temporary cluster, which holds the copy.
    copy: MirrorAdmin,
    topics: TopicSelector,
    /// The temporary cluster's last stable offsets before its failover. The failover changes
    /// nothing below these offsets.
    ends: OffsetMap,
    /// The standby's committed offsets at that time.
    groups: OffsetsByGroup,
    report: DrillReport,
}

impl<'a> Rehearsal<'a> {
    /// Selects the topics, reads the standby's state, and creates the mirror. Copies nothing yet.
    pub async fn prepare(
        arguments: &'a Arguments,
        connection: &StandbyConnection,
        cluster: &'a Cluster,
    ) -> Result<Self> {
        let StandbyConnection { mirror, servers, .. } = connection;
        let settings = read_settings(connection.command_config(), NAME)?;
        let standby = MirrorAdmin::new(settings.client(servers));
        let rows = standby.describe(Some(mirror)).await?;
        let mirrored: BTreeSet<_> = rows.iter().map(|row| &row.topic).collect();
        let selection =
            select(&TopicSelector::parse(&arguments.topics), PatternScope::NotStopped, &rows)?;
        fail_if_any(selection.failures.iter().flat_map(|failure| {
            wording::outcome::error_lines(failure, mirror, Clusters::STANDBY)
        }))?;
        let names = selection.names;
        let unknown = names.iter().filter(|name| !mirrored.contains(name));
        fail_if_any(unknown.map(|name| format!("Topic {name} is not in mirror {mirror}.")))?;
        ensure!(!names.is_empty(), "--topics names no topic");
        let listed = standby.list().await?.into_iter().find(|row| row.mirror_name == *mirror);
        let check = match Box::pin(standby.check_patiently(mirror, check::TIMEOUT)).await {
            Ok(check) => check,
            // A login that may not request a new check can still read the last one.
            Err(_) => standby.check(mirror, Duration::ZERO).await?,
        };
        let report = DrillReport {
            passed: false,
            mirror: mirror.clone(),
            started_at: utc(now().0),
            version: env!("CARGO_PKG_VERSION"),
            standby: servers.clone(),
            source: listed.map(|row| row.source_bootstrap).unwrap_or_default(),
            from: arguments.since.to_string(),
            recovery_point: check.protection.clone(),
            check,
            failover_ms: None,
            steps: Vec::new(),
            topics: Vec::new(),
            groups: Vec::new(),
            not_proven: report::not_proven(arguments, mirrored.len() - names.len()),
            bootstrap: None,
        };
        let copy = cluster.mirror_admin(cluster.bootstrap(), NAME);

        let rehearsal = Rehearsal {
            arguments,
            cluster,
            standby,
            copy,
            topics: TopicSelector::names(names),
            ends: OffsetMap::new(),
            groups: OffsetsByGroup::new(),
            report,
        };
        rehearsal.create_mirror(connection).await.context("cannot mirror the standby")?;
        Ok(rehearsal)
    }

    async fn create_mirror(&self, connection: &StandbyConnection) -> Result<()> {
        // Only the login: with the file's `mirror.writes`, a drill would write to the standby.
        let mut settings = Properties::read(connection.command_config(), &[])?.into_map();
        config::keep_security_settings(&mut settings);

        let mut set = |key: &str, value: &str| settings.insert(key.to_owned(), value.to_owned());
        set("bootstrap.servers", &self.report.standby);
        // Applications should find the topics as they are on the standby, but on one node.
        set("mirror.topic.properties.exclude", "min.insync.replicas,.*throttled.replicas");
        // The standby's offsets have waited already. A failover would use them as they are, even
        // if a transaction is open.
        set(config::AFTER_RECORDS, "false");
        // The temporary cluster has no ACLs, and only the users that the operator has chosen.
        set(config::CHECK_EXCLUDE, mirror::verdict::waivers::AUTHORIZER);

        if let Some(rate) = self.arguments.rate {
            set("mirror.replication.throttled.replicas", "*");
            let bytes = (u64::from(rate) * 1_000_000).to_string();
            let change = ("mirror.replication.throttled.rate".to_owned(), Some(bytes));
            self.copy.admin.ensure_configs(&[(SettingsResource::broker(1), vec![change])]).await?;
        }

        let mirror = SettingsResource { kind: configs::MIRROR, name: connection.mirror.clone() };
        let stop_settings = self.standby.admin.settings(&mirror, &["mirror.pid.reset"]).await;
        settings.extend(stop_settings.unwrap_or_default());
        Ok(self.copy.create(NAME, &settings).await.map(drop)?)
    }

    fn request(&self) -> TopicRequest<'_> {
        TopicRequest { from: Some(self.arguments.since), ..TopicRequest::new(NAME, &self.topics) }
    }

    /// Says how much will be copied to `disk`, and fails if that does not fit.
    pub async fn check_space(&self, disk: &Path) -> Result<()> {
        let previews = self.copy.estimate_start(&self.request()).await?;
        fail_if_any(previews.iter().filter_map(|preview| preview.outcome.failure_line()))
            .context("cannot mirror the standby")?;
        let bytes: Option<u64> = previews.iter().map(|preview| preview.bytes_to_copy).sum();
        let free = Disk::os().free_bytes(disk)?;
        let size = match bytes {
            Some(bytes) => format!("about {}", DecimalBytes(bytes)),
            None => "of unknown size (that needs DESCRIBE on the cluster)".to_owned(),
        };
        self.arguments.print(&format!(
            "The drill copies {}, {size}, from the standby to a temporary cluster in the local \
             directory {}. That disk has {} free.",
            plural(previews.len(), "topic"),
            disk.display(),
            DecimalBytes(free)
        ));
        ensure!(
            bytes.unwrap_or(0) < free / 10 * 9,
            "the drill would fill the disk: copy less with --topics or --since, or use --temp-dir"
        );
        Ok(())
    }

    /// Runs the steps in order. If the copy or the failover fails, the later steps are skipped.
    pub async fn run(mut self) -> DrillReport {
        self.step("Check the standby", async |rehearsal| rehearsal.check_standby()).await;
        if self.step("Copy the topics", Self::copy_topics).await
            && self.step("Fail over", Self::fail_over).await
        {
            self.step("Compare group offsets", Self::compare_groups).await;
            self.step("Compare records", Self::compare_records).await;
            self.step("Write and read", Self::write_and_read).await;
            self.report.bootstrap = self.arguments.keep.then(|| self.cluster.bootstrap().into());
        }
        DrillReport { passed: self.report.steps.iter().all(|step| step.passed), ..self.report }
    }

    /// Runs one step within the time limit, records its result, and returns whether it passed.
    async fn step(
        &mut self,
        name: &'static str,
        work: impl AsyncFnOnce(&mut Self) -> Result<String>,
    ) -> bool {
        let began = Instant::now();
        let limit = self.arguments.timeout;
        let result = tokio::time::timeout(limit, Box::pin(work(self))).await;
        let result = result.unwrap_or_else(|_| {
            let limit = span(millis(limit));
            Err(anyhow!("This step did not finish within {limit}; raise --timeout."))
        });
        let passed = result.is_ok();
        let detail = result.unwrap_or_else(|error| format!("{error:#}"));
        let verdict = if passed { "ok" } else { "FAILED" };
        self.arguments.print(&format!("{name}: {verdict}. {detail}"));
        self.report.steps.push(DrillStep { name, passed, ms: millis(began.elapsed()), detail });
        passed
    }

    fn check_standby(&self) -> Result<String> {
        let DrillReport { check, mirror, .. } = &self.report;
        let verdict = wording::check::verdict(check);
        if check.verdict != Verdict::Ready {
            let lines =
                check.blockers().map(|finding| format!(" {}: {finding}", finding.subject.title()));
            bail!("{verdict}{}", lines.collect::<String>());
        }
        Ok(format!("{} {verdict}", wording::check::state_line(mirror, &check.protection)))
    }

    async fn copy_topics(&mut self) -> Result<String> {
        let outcomes = self.copy.start(&self.request(), LocalRecordsPolicy::Keep).await?;
        fail_if_any(outcomes.iter().filter_map(|outcome| outcome.failure_line()))?;
        // This wait needs no cancellation of its own, because Ctrl-C ends the whole drill.
        let cancelled = Box::pin(std::future::pending());
        let options = WaitOptions { cancelled, ..with_progress("copied", Duration::MAX) };
        let names = &self.topics.literals;
        let caught_up = catch_up::wait(&self.copy, NAME, names, options).await?;
        let caught_up = caught_up.context("The copy did not catch up.")?;
        fail_if_any(wording::wait::failures(&caught_up))?;
        let rows = caught_up.rows.iter();
        let all: Vec<_> = rows.map(|row| TopicPartition::new(&row.topic, row.partition)).collect();
        self.ends =
            self.copy.admin.offsets(&all, OffsetSpec::Latest(Isolation::Committed)).await?;
        ensure!(
            self.ends.len() == all.len(),
            "Some partitions of the temporary cluster are \
                                               offline."
        );
        self.groups = groups::read(&self.standby.admin, &self.ends).await?;
        let errors = catch_up::copy_group_offsets(&self.copy, NAME, names).await;
        fail_if_any(wording::wait::offset_warnings(&errors, Clusters::STANDBY))?;
        let partitions = plural(all.len(), "partition");
        let topics = plural(names.len(), "topic");
        Ok(format!("{partitions} of {topics} caught up with the standby."))
    }

    async fn fail_over(&mut self) -> Result<String> {
        let began = Instant::now();
        let writable_after_ms = Arc::new(OnceLock::new());
        // The callback measures the time, because `stop::run` goes on to watch the source after
        // the partitions have become writable.
        let measurement = Arc::clone(&writable_after_ms);
        let on_progress = Box::new(move |status: WaitStatus| {
            if status.is_over {
                measurement.get_or_init(|| millis(began.elapsed()));
            }
        });
        let options = WaitOptions { on_progress, ..WaitOptions::silent(Duration::MAX) };
        let stopped = stop::run(&self.copy, &self.request(), options).await?;
        fail_if_any(wording::outcome::failure_lines(&stopped.outcome, NAME, Clusters::STANDBY))?;
        let failover_ms = *writable_after_ms.get().context("No topic was stopped.")?;
        self.report.failover_ms = Some(failover_ms);
        // Delete the mirror, so that the users of a kept cluster cannot use its login.
        self.copy.delete(NAME).await?;
        Ok(format!(
            "Every partition of the temporary cluster was writable {} after its failover began.",
            span(failover_ms)
        ))
    }

    async fn compare_groups(&mut self) -> Result<String> {
        let standby = &self.standby.admin;
        let copy = &self.copy.admin;
        let groups = groups::compare(standby, copy, &self.groups, &self.ends).await?;
        let all = plural(groups.len(), "group");
        let detail = match groups.iter().filter(|group| group.skipped > 0).count() {
            _ if groups.is_empty() => {
                "No group offsets were compared. The drill's user sees no group with offsets in \
                 these topics."
                    .into()
            }
            0 => format!("{all} would resume as on the standby."),
            skipping => format!(
                "{all} would resume. In the drill's copy, {skipping} of them would skip the \
                 records before --since, which the standby has."
            ),
        };
        self.report.groups = groups;
        Ok(detail)
    }

    async fn compare_records(&mut self) -> Result<String> {
        let standby = self.standby.client();
        let rate = self.arguments.rate.unwrap_or(u32::MAX);
        let progress = &mut StepProgress::new("compared", LINE_PERIOD, |line| eprint!("{line}"));
        let equal = equal_offsets(&self.copy, standby, &self.ends, rate, progress).await?;
        for (topic, counts) in by_topic(&equal) {
            let partitions = counts.len();
            let equal_offsets = counts.into_iter().sum();
            self.report.topics.push(TopicResult { topic, partitions, equal_offsets });
        }
        let empty = self.report.topics.iter().filter(|topic| topic.equal_offsets == 0);
        let empty: Vec<_> = empty.map(|topic| topic.topic.as_str()).collect();
        if !empty.is_empty() {
            let names = some_of(&empty);
            let line = format!(
                "Reading the records of {names} was not tested, because the drill copied none of \
                 those records."
            );
            self.report.not_proven.push(line);
        }
        Ok(match self.report.topics.iter().map(|topic| topic.equal_offsets).sum::<i64>() {
            0 => "There were no records to compare.".to_owned(),
            equal => format!(
                "The drill compared the records at {}, and the temporary cluster matches the \
                 standby.",
                plural(equal, "offset")
            ),
        })
    }

    async fn write_and_read(&mut self) -> Result<String> {
        let client = self.copy.client();
        if self.arguments.keep {
            self.probe(&Topic::create(client, new_topic(NAME, 1, 1, &[])).await?).await?;
            topic::delete(client, NAME).await?;
            return Ok(
                "A test record was written to a new topic and read back. The copied topics got \
                 no test record, because --keep leaves them for you to test your applications \
                 on."
                .to_owned(),
            );
        }
        for name in &self.topics.literals {
            self.probe(&Topic::open(client, name).await?).await?;
        }
        Ok("A test record was written to every partition of the temporary cluster and read \
            back."
            .to_owned())
    }

    /// Writes a record to each partition and reads it back. It reads only committed records, so
    /// it fails if the failover has left a transaction open.
    async fn probe(&self, topic: &Topic) -> Result<()> {
        let text = Some(NAME.as_bytes());
        for &index in topic.listed_partitions() {
            let name = format!("{}-{index}", topic.name());
            let batch = BatchBuilder::new().record(now(), text, text).build();
            let written = self.copy.admin.retry(|| topic.write(index, batch.clone())).await;
            let offset = written.with_context(|| format!("Cannot write to {name}"))?;
            let mut reader =
                PartitionReader::new(topic, index, offset..offset + 1, Isolation::Committed);
            let lost = || format!("{name} did not return the record at offset {offset}.");
            let batch = reader.next().await?.with_context(lost)?;
            let record = batch.records()?.next().with_context(lost)??;
            ensure!(record.value.as_deref() == text, lost());
        }
        Ok(())
    }
}

/// Fails with the lines, if there are any.
fn fail_if_any(failures: impl IntoIterator<Item = String>) -> Result<()> {
    let lines: Vec<_> = failures.into_iter().collect();
    ensure!(lines.is_empty(), lines.join("\n"));
    Ok(())
}

fn millis(duration: Duration) -> u64 {
    duration.as_millis().try_into().unwrap_or(u64::MAX)
}
