//! Single forwarded transactions, each held at the step where one rule of the protocol matters.

use std::time::Duration;

use operations::request::TopicRequest;
use operations::stop;
use operations::wait::WaitOptions;
use protocol::control::TransactionEnd::{self, Abort, Commit};
use protocol::error_code::ErrorCode;
use protocol::ids::TopicPartition;
use tokio::join;
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

use super::clusters::{
    self, COPIES, Clusters, all_topics, partitions, reader, reload_coordinators, stop_mirror,
};
use super::instance::is_fencing;
use super::window::Window;
use crate::harness::clients::transactional_producer::{Member, Output};
use crate::harness::faults::holds::Hold;
use crate::harness::mirroring::clients::GROUP;
use crate::harness::mirroring::connection::{
    Producer, TRANSACTION_TIMEOUT, transaction_coordinator,
};
use crate::harness::mirroring::operator::{MIRROR, MIRROR_RESOURCE};
use crate::harness::mirroring::pair::restart;
use crate::harness::mirroring::site::{Site, TOPIC};
use crate::harness::simulation::{Crash, WAIT_TIMEOUT};

const ID: &str = "a";

/// Enough virtual time for everything that is not held.
const SETTLING: Duration = Duration::from_millis(300);

type Ending = JoinHandle<Result<Producer, ErrorCode>>;

fn run(story: impl AsyncFnOnce(&mut Clusters, Producer)) {
    clusters::run(1, async |clusters| {
        let producer = clusters.producer(ID).await;
        Box::pin(story(clusters, producer)).await;
    });
}

fn input() -> TopicPartition {
    TopicPartition::new(TOPIC, 0)
}

/// Writes a number to two partitions, and as the group's offset.
async fn write(producer: &mut Producer, number: u64) -> Result<(), ErrorCode> {
    producer.send(&[0, 1].map(|index| Output::new(COPIES, index, number))).await?;
    producer.send_offsets(None, &[(input(), number.cast_signed())]).await
}

async fn commit(producer: &mut Producer, number: u64) {
    write(producer, number).await.unwrap();
    producer.end(Commit).await.unwrap();
}

fn begin_end(mut producer: Producer, end: TransactionEnd) -> Ending {
    tokio::spawn(async move { producer.end(end).await.map(|()| producer) })
}

/// Writes a number, and lets its commit run into a hold, behind which it must not be answered.
async fn commit_until(hold: &Hold, mut producer: Producer, number: u64) -> Ending {
    write(&mut producer, number).await.unwrap();
    let ending = begin_end(producer, Commit);
    hold.reached().await;
    sleep(SETTLING).await;
    assert!(!ending.is_finished(), "the commit was answered before its outcome was known");
    ending
}

async fn is_blocked(action: impl Future) -> bool {
    timeout(SETTLING, Box::pin(action)).await.is_err()
}

/// Checks that exactly these transactions have their records, and the last one its offset.
async fn expect(site: &Site, numbers: &[u64]) {
    let offset = reader(site).stable_offset(GROUP, &input()).await;
    assert_eq!(offset.unsigned_abs(), numbers.last().copied().unwrap_or(0), "the group's offset");
    expect_stored(site, numbers).await;
}

/// The same for the site's own copy of the offset. A consumer would get the source's.
async fn expect_stored(site: &Site, numbers: &[u64]) {
    let reader = reader(site);
    for target in partitions(&[COPIES]) {
        let values: Vec<_> = reader.read_all(&target).await.into_values().collect();
        assert_eq!(values, numbers, "the records of {target}");
    }
    let offset = site.committed(0).await.map(i64::unsigned_abs);
    assert_eq!(offset, numbers.last().copied(), "the stored offset");
}

#[test]
fn offsets_are_checked_locally_and_acknowledged_once_the_source_has_them() {
    run(async |clusters, mut producer| {
        let unknown = Member { id: "unknown".to_owned(), epoch: 7 };
        producer.send_offsets(Some(&unknown), &[(input(), 9)]).await.unwrap_err();
        assert!(!is_blocked(expect(&clusters.pair.source, &[])).await, "the offset is pending");
        producer.end(Abort).await.unwrap();

        let hold = clusters.hold(Window::OffsetsRequest);
        let mut writing = Box::pin(write(&mut producer, 1));
        assert!(timeout(SETTLING * 3, &mut writing).await.is_err(), "the source lacks the offset");
        hold.reached().await;
        hold.lose();
        writing.await.unwrap();
        producer.end(Commit).await.unwrap();
        expect(&clusters.pair.source, &[1]).await;
    });
}

#[test]
fn commit_fails_if_one_partition_already_has_the_abort_of_the_source() {
    run(async |clusters, mut producer| {
        write(&mut producer, 1).await.unwrap();
        let _holds =
            [Window::BetweenMarkers, Window::CommitRequest].map(|window| clusters.hold(window));
        clusters.fence_at_source(ID).await;
        sleep(SETTLING).await;
        let ending = begin_end(producer, Commit);
        sleep(SETTLING).await;
        clusters.fail_over().await;
        expect(&clusters.pair.standby, &[]).await;
        assert!(ending.await.unwrap().is_err_and(is_fencing));
    });
}

#[test]
fn requested_commit_outlasts_a_timeout_a_new_coordinator_and_a_new_producer() {
    run(async |clusters, producer| {
        let holds =
            [Window::EndResponse, Window::BeforeMarkers].map(|window| clusters.hold(window));
        commit_until(&holds[0], producer, 1).await.abort();
        // The source's offset would otherwise make up for a wrong abort.
        clusters.pair.standby.set(MIRROR_RESOURCE, MIRROR, "mirror.groups.exclude", GROUP).await;
        sleep(TRANSACTION_TIMEOUT).await;
        reload_coordinators(&clusters.pair.standby).await;
        let mut starting = Box::pin(clusters.producer(ID));
        assert!(timeout(TRANSACTION_TIMEOUT, &mut starting).await.is_err());
        drop(holds);
        starting.await;
        expect(&clusters.pair.standby, &[1]).await;
    });
}

#[test]
fn commit_succeeds_if_the_source_refuses_its_retry_but_has_committed() {
    run(async |clusters, producer| {
        let hold = clusters.hold(Window::EndResponse);
        let ending = commit_until(&hold, producer, 1).await;
        clusters.fence_at_source(ID).await;
        hold.lose();
        let mut producer = ending.await.unwrap().unwrap();
        expect(&clusters.pair.standby, &[1]).await;
        assert!(write(&mut producer, 2).await.is_err_and(is_fencing));
        commit(&mut clusters.producer(ID).await, 3).await;
        expect(&clusters.pair.source, &[1, 3]).await;
    });
}

#[test]
fn stop_between_two_commit_markers_commits_the_other_partition() {
    run(async |clusters, producer| {
        let hold = clusters.hold(Window::BetweenMarkers);
        let ending = commit_until(&hold, producer, 1).await;
        clusters.fail_over().await;
        commit(&mut ending.await.unwrap().unwrap(), 2).await;
        expect(&clusters.pair.standby, &[1, 2]).await;
    });
}

#[test]
fn stop_completes_a_commit_although_forwarding_was_turned_off_meanwhile() {
    run(async |clusters, producer| {
        let hold = clusters.hold(Window::BetweenMarkers);
        let ending = commit_until(&hold, producer, 1).await;
        for (key, value) in [("mirror.transactional.ids", ""), ("mirror.writes", "refuse")] {
            clusters.pair.standby.set(MIRROR_RESOURCE, MIRROR, key, value).await;
        }
        clusters.fail_over().await;
        ending.await.unwrap().unwrap();
        expect(&clusters.pair.standby, &[1]).await;
    });
}

#[test]
fn offsets_of_a_group_that_the_mirror_excludes_are_refused() {
    run(async |clusters, producer| {
        clusters.pair.standby.set(MIRROR_RESOURCE, MIRROR, "mirror.groups.exclude", GROUP).await;
        sleep(SETTLING).await;
        let sent = producer.send_offsets(None, &[(input(), 9)]).await;
        assert_eq!(sent, Err(ErrorCode::PolicyViolation));
    });
}

#[test]
fn stop_between_two_abort_markers_aborts_a_requested_commit() {
    run(async |clusters, producer| {
        let holds =
            [Window::CommitRequest, Window::BetweenMarkers].map(|window| clusters.hold(window));
        let ending = commit_until(&holds[0], producer, 1).await;
        holds[1].reached().await;
        sleep(SETTLING).await;
        clusters.fail_over().await;
        expect(&clusters.pair.standby, &[]).await;
        assert!(ending.await.unwrap().is_err_and(is_fencing));
    });
}

#[test]
fn transaction_without_records_follows_the_source_and_commits_at_a_stop() {
    run(async |clusters, mut producer| {
        let standby = reader(&clusters.pair.standby);
        producer.send_offsets(None, &[(input(), 1)]).await.unwrap();
        clusters.fence_at_source(ID).await;
        assert!(producer.end(Commit).await.is_err_and(is_fencing));
        assert_eq!(standby.stable_offset(GROUP, &input()).await, 0);

        let producer = clusters.producer(ID).await;
        producer.send_offsets(None, &[(input(), 2)]).await.unwrap();
        let hold = clusters.hold(Window::CommitRequest);
        let ending = begin_end(producer, Commit);
        hold.reached().await;
        clusters.fail_over().await;
        ending.await.unwrap().unwrap();
        assert_eq!(standby.stable_offset(GROUP, &input()).await, 2);
    });
}

#[test]
fn abort_keeps_its_offsets_pending_until_the_source_has_answered() {
    run(async |clusters, mut producer| {
        write(&mut producer, 1).await.unwrap();
        let hold = clusters.hold(Window::AbortRequest);
        let ending = begin_end(producer, Abort);
        hold.reached().await;
        assert!(is_blocked(reader(&clusters.pair.standby).stable_offset(GROUP, &input())).await);
        hold.lose();
        commit(&mut ending.await.unwrap().unwrap(), 2).await;
        expect(&clusters.pair.standby, &[2]).await;
        // The standby has written no marker of its own.
        clusters.wait_for_copy().await;
    });
}

#[test]
fn stop_waits_for_the_coordinator_of_a_requested_commit() {
    run(async |clusters, producer| {
        let hold = clusters.hold(Window::CommitRequest);
        let ending = commit_until(&hold, producer, 1).await;
        let chaos = clusters.pair.standby.cluster.chaos();
        let actors = "node/*/transaction-coordinator/*".to_owned();
        chaos.execute(chaos_api::Command::Pause { actors: actors.clone() }).await.unwrap();
        let resume = async {
            sleep(SETTLING * 3).await;
            clusters.wait_for_state("STOPPING").await;
            chaos.execute(chaos_api::Command::Resume { actors }).await.unwrap();
        };
        join!(Box::pin(stop_mirror(clusters.admin())), Box::pin(resume));
        ending.await.unwrap().unwrap();
        expect(&clusters.pair.standby, &[1]).await;
    });
}

#[test]
fn stop_invalidates_only_the_producer_whose_transaction_it_aborts() {
    run(async |clusters, mut producer| {
        let mut idle = clusters.producer("b").await;
        commit(&mut idle, 1).await;
        write(&mut producer, 2).await.unwrap();
        clusters.fail_over().await;
        assert_eq!(producer.end(Commit).await, Err(ErrorCode::InvalidProducerIdMapping));
        reload_coordinators(&clusters.pair.standby).await;
        assert_eq!(producer.end(Commit).await, Err(ErrorCode::InvalidProducerIdMapping));
        expect(&clusters.pair.standby, &[1]).await;
        commit(&mut idle, 3).await;
        commit(&mut clusters.producer(ID).await, 4).await;
        expect(&clusters.pair.standby, &[1, 3, 4]).await;
    });
}

#[test]
fn markers_of_the_standby_are_not_fenced_by_the_coordinator_epoch_of_the_source() {
    run(async |clusters, mut producer| {
        restart(&mut clusters.pair.source, Crash::Kill).await;
        sleep(SETTLING * 10).await;
        commit(&mut producer, 1).await;
        let coordinator = transaction_coordinator(ID);
        let epoch = async |site| reader(site).log(&coordinator).await.serving().leader_epoch;
        assert!(epoch(&clusters.pair.source).await > epoch(&clusters.pair.standby).await);
        let hold = clusters.hold(Window::CommitRequest);
        let ending = commit_until(&hold, producer, 2).await;
        clusters.fail_over().await;
        commit(&mut ending.await.unwrap().unwrap(), 3).await;
        expect(&clusters.pair.standby, &[1, 2, 3]).await;
    });
}

#[test]
fn drain_aborts_no_transaction_of_a_busy_producer() {
    run(async |clusters, mut producer| {
        let admin = clusters.admin();
        let topics = all_topics();
        let request = TopicRequest::new(MIRROR, &topics);
        let draining = WaitOptions::silent(WAIT_TIMEOUT);
        let stopping = WaitOptions::silent(WAIT_TIMEOUT);
        let stopped = std::cell::OnceCell::new();
        let drain = async {
            let result =
                stop::after_drain(&admin, &request, Some(SETTLING), draining, stopping).await;
            stopped.get_or_init(|| result.unwrap().outcome);
        };
        let mut numbers = Vec::new();
        let work = async {
            for number in (1..).take_while(|_| stopped.get().is_none()) {
                write(&mut producer, number).await.unwrap();
                sleep(SETTLING * 4).await;
                producer.end(Commit).await.unwrap();
                numbers.push(number);
            }
        };
        join!(Box::pin(drain), Box::pin(work));
        assert!(stopped.get().unwrap().failures.is_empty(), "{stopped:?}");
        expect(&clusters.pair.standby, &numbers).await;
    });
}

/// Commits an offset at the source, and holds the sync once it has read that.
async fn hold_copy_of(clusters: &Clusters, offset: i64) -> Hold {
    clusters.pair.source.commit(0, offset).await;
    let hold = clusters.hold(Window::SyncResponse);
    hold.reached().await;
    hold
}

/// Delivers a held copy of offsets, and holds the next one, which could repair the damage.
async fn deliver_copy(clusters: &Clusters, hold: Hold) -> Hold {
    drop(hold);
    sleep(Duration::from_millis(1)).await;
    let next = clusters.hold(Window::SyncResponse);
    sleep(SETTLING).await;
    next
}

#[test]
fn copied_offset_does_not_supersede_a_pending_one() {
    run(async |clusters, mut producer| {
        commit(&mut producer, 1).await;
        let hold = hold_copy_of(clusters, 3).await;
        write(&mut producer, 5).await.unwrap();
        let _next = deliver_copy(clusters, hold).await;
        producer.end(Commit).await.unwrap();
        sleep(SETTLING).await;
        expect_stored(&clusters.pair.standby, &[1, 5]).await;
    });
}

#[test]
fn copied_offset_does_not_rewind_what_a_transaction_has_committed() {
    run(async |clusters, mut producer| {
        commit(&mut producer, 1).await;
        let hold = hold_copy_of(clusters, 3).await;
        commit(&mut producer, 5).await;
        let next = deliver_copy(clusters, hold).await;
        expect_stored(&clusters.pair.standby, &[1, 5]).await;
        drop(next);

        reload_coordinators(&clusters.pair.standby).await;
        clusters.pair.source.commit(0, 2).await;
        sleep(SETTLING * 10).await;
        expect(&clusters.pair.standby, &[1, 5]).await;
    });
}
