//! Single rules for offsets that wait for their records.

use std::sync::Arc;
use std::time::Duration;

use mirror::problem::{List, Problem};
use mirror::watermarks::has_cause;
use protocol::api::{ApiKey, Request, Response};
use protocol::batch::BatchBuilder;
use protocol::ids::TopicPartition;
use protocol::messages::check_mirror_source_request::SourceCheck;
use protocol::messages::{CheckMirrorRequest, CopyMirrorOffsetsRequest};
use tokio::time::sleep;

use super::application::{POSITIONS, visible_values};
use super::{INVOICES, Offsets, Processing};
use crate::harness::faults::proxy::{Proxy, RequestFaults, Rewriter};
use crate::harness::mirroring::operator::MIRROR;
use crate::harness::mirroring::pair;
use crate::harness::mirroring::site::{TOPIC, retry};

/// Enough for several copies of offsets.
const A_WHILE: Duration = Duration::from_secs(3);

fn run(offsets: Offsets, case: impl AsyncFnOnce(&mut Processing<'_>)) {
    pair::run_unstarted(1, async |pair| {
        let mut processing = Box::pin(Processing::begin(pair, offsets, true)).await;
        Box::pin(case(&mut processing)).await;
    });
}

impl Processing<'_> {
    async fn wait_for_offset(&self, offset: i64) {
        retry("the copy of the offset", async || {
            let found = self.pair.standby.committed(0).await;
            (found == Some(offset)).then_some(()).ok_or(format!("{found:?}"))
        })
        .await;
    }

    /// Checks that the mirror reports offsets that wait for this cause.
    async fn expect_wait(&self, cause: &Problem) {
        let response = self.describe().await.unwrap();
        let syncs = response.mirrors[0].syncs.iter();
        let results: Vec<_> =
            syncs.filter_map(|sync| sync.last_error.as_ref()).map(Problem::decode).collect();
        assert!(results.iter().any(|result| has_cause(result, cause)), "{results:?}");
    }

    /// Requests the last copy of a drain of these topics, and returns what it still waits for.
    async fn copy_offsets_for_drain(&self, topics: &[&str]) -> Vec<Problem> {
        let source_check = SourceCheck {
            timeout_ms: 10_000,
            topics: topics.iter().map(|topic| (*topic).to_owned()).collect(),
            ..Default::default()
        };
        let mirror_name = MIRROR.to_owned();
        let request = CopyMirrorOffsetsRequest {
            mirror_name,
            is_relayed: false,
            is_drain: true,
            source_check,
        };
        let response = self.pair.standby.call_any(request).await.unwrap();
        assert_eq!(response.error_message, None);
        response.source.errors.iter().map(Problem::decode).collect()
    }
}

/// Whether the problem says that offsets wait for partition 1 of the invoices.
fn names_the_delayed_partition(problem: &Problem) -> bool {
    match problem {
        Problem::Remarks { problems } => problems.items.iter().any(names_the_delayed_partition),
        Problem::OffsetsWait { topic, partition: 1, .. } => topic == INVOICES,
        _ => false,
    }
}

/// Without the wait the input is skipped, which shows that the check can find that.
#[test]
fn delayed_output_is_skipped_only_if_offsets_do_not_wait() {
    for (offsets, skipped) in [(Offsets::AtOnce, &[0][..]), (Offsets::AfterRecords, &[])] {
        run(offsets, async |processing| {
            processing.commit_with_delayed_output().await;
            sleep(A_WHILE).await;
            assert_eq!(processing.fail_over().await, skipped);
        });
    }
}

#[test]
#[ignore = "slow: seconds of processor time"]
fn output_with_a_delayed_marker_is_skipped_only_if_offsets_do_not_wait() {
    for (offsets, skipped) in [(Offsets::AtOnce, &[0][..]), (Offsets::AfterRecords, &[])] {
        run(offsets, async |processing| {
            processing.commit_with_delayed_marker().await;
            sleep(A_WHILE).await;
            assert_eq!(processing.fail_over().await, skipped);
        });
    }
}

#[test]
fn describe_and_check_name_the_partition_that_holds_the_offsets_back() {
    run(Offsets::AfterRecords, async |processing| {
        processing.commit_with_delayed_marker().await;
        sleep(3 * A_WHILE).await;
        let response = processing.describe().await.unwrap();
        let described = &response.mirrors[0];
        let errors = described.syncs.iter().filter_map(|sync| sync.last_error.as_ref());
        let errors: Vec<_> = errors.map(Problem::decode).collect();
        assert!(errors.iter().any(names_the_delayed_partition), "{errors:?}");
        let request = CheckMirrorRequest { mirror_name: MIRROR.to_owned(), timeout_ms: 0 };
        let checked = processing.pair.standby.call_any(request).await.unwrap();
        let is_reported = checked.findings.iter().any(|finding| {
            let Problem::OffsetsOld { cause, .. } = Problem::decode(finding) else { return false };
            names_the_delayed_partition(&cause)
        });
        assert!(is_reported, "{checked:?}");
    });
}

#[test]
fn reset_at_the_source_lowers_the_stored_offset_and_the_waiting_one() {
    run(Offsets::AfterRecords, async |processing| {
        for _ in 0..2 {
            processing.process(&TopicPartition::new(INVOICES, 0)).await;
        }
        processing.commit().await;
        processing.wait_for_offset(2).await;
        processing.delay_partition_1().await;
        processing.process(&TopicPartition::new(INVOICES, 1)).await;
        processing.commit().await;
        sleep(A_WHILE).await;
        processing.pair.source.commit(0, 1).await;
        processing.wait_for_offset(1).await;
        processing.end_delay().await;
        for _ in 0..60 {
            sleep(Duration::from_millis(50)).await;
            assert_eq!(processing.pair.standby.committed(0).await, Some(1));
        }
    });
}

#[test]
fn new_group_gets_the_log_start_while_its_offset_waits_and_the_stop_names_it() {
    run(Offsets::AfterRecords, async |processing| {
        processing.set("mirror.groups.include", "new").await;
        // The change replaces the fetchers, and only one that runs can be delayed.
        sleep(A_WHILE).await;
        processing.pair.source.delete_records(0, 3).await;
        processing.commit_with_delayed_output().await;
        processing.pair.source.commit_for("new", 0, 20).await;
        sleep(A_WHILE).await;
        processing.fail_over().await;
        assert_eq!(processing.pair.standby.committed_by("new", 0).await, Some(3));
        let expected = Problem::GroupsAtLogStart { groups: List::complete(["new".to_owned()]) };
        processing.pair.standby.has_topic_problem(|found| *found == expected).await.unwrap();
    });
}

#[test]
fn open_transaction_is_excused_only_if_the_source_shows_it_as_running() {
    for is_running in [true, false] {
        run(Offsets::AfterRecords, async |processing| {
            processing.process(&TopicPartition::new(INVOICES, 1)).await;
            processing.pair.source.commit(0, 1).await;
            sleep(Duration::from_secs(1)).await;
            if !is_running {
                processing.delay_partition_1().await;
                processing.commit().await;
            }
            sleep(2 * A_WHILE).await;

            let expected = if is_running {
                Problem::AwaitedInRunningTransaction
            } else {
                Problem::AwaitedInTransaction
            };
            processing.expect_wait(&expected).await;
        });
    }
}

/// Apache Kafka before 3.0 cannot list its transactions.
struct OldKafka;

impl Rewriter for OldKafka {
    fn on_response(&self, _: &Request, response: &mut Response) -> Duration {
        if let Response::ApiVersions(body) = response {
            body.api_keys.retain(|api| api.api_key != ApiKey::ListTransactions as i16);
        }
        Duration::ZERO
    }
}

#[test]
fn transaction_on_an_old_kafka_is_excused_for_the_longest_timeout() {
    run(Offsets::AfterRecords, async |processing| {
        let standby = &processing.pair.standby.cluster;
        let faults = RequestFaults::new(processing.pair.random.clone(), &standby.trace);
        let faults = Some(Arc::new(faults.with_rewriter(Arc::new(OldKafka))));
        standby.to_source.pass_through(Proxy { poses_as_kafka: true, faults });
        standby.to_source.close_connections();

        processing.process(&TopicPartition::new(INVOICES, 1)).await;
        processing.pair.source.commit(0, 1).await;
        sleep(3 * A_WHILE).await;
        for expected in [Problem::AwaitedInRunningTransaction, Problem::AwaitedInTransaction] {
            processing.pair.standby.move_clock(10 * 60_000);
            sleep(A_WHILE).await;
            processing.expect_wait(&expected).await;
        }
    });
}

#[test]
fn drain_waits_only_for_the_records_of_its_own_topics() {
    run(Offsets::AfterRecords, async |processing| {
        processing.commit_with_delayed_output().await;
        let errors = processing.copy_offsets_for_drain(&[TOPIC, POSITIONS, INVOICES]).await;
        assert!(errors.iter().any(names_the_delayed_partition), "{errors:?}");
        assert_eq!(processing.positions().await, [Some(0); 2]);
        assert_eq!(processing.copy_offsets_for_drain(&[TOPIC]).await, []);
        assert_eq!(processing.positions().await, [Some(1), Some(0)]);
        assert_eq!(processing.copy_offsets_for_drain(&[POSITIONS]).await, []);
        assert_eq!(processing.positions().await, [Some(1); 2]);
    });
}

#[test]
fn forwarded_write_to_an_offset_topic_is_acknowledged_while_offsets_wait() {
    run(Offsets::AfterRecords, async |processing| {
        processing.set("mirror.writes", "forward").await;
        processing.commit_with_delayed_output().await;
        let standby = &processing.pair.standby;
        let positions = TopicPartition::new(POSITIONS, 0);
        standby.write(&positions, BatchBuilder::new(), &[77]).await.unwrap();
        assert!(visible_values(standby, &positions).contains(&77));
    });
}
