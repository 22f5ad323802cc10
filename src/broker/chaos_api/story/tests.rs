//! Stories from journals that are written by hand. Times are whole seconds.

use super::*;

fn request(second: u8, api: &'static str, offset: i64, count: Option<i64>) -> RequestEntry {
    let topic = "orders".to_owned();
    let partition = Some(0);
    let offset = Some(offset);
    let client_id = if api == "Produce" { "shop" } else { "app" }.to_owned();
    RequestEntry {
        group: api.ends_with("Commit").then(|| "billing".to_owned()),
        transactional_id: api.starts_with("Txn").then(|| "pay".to_owned()),
        partitions: vec![PartitionEntry {
            topic,
            partition,
            offset,
            count,
            stored: true,
            error: None,
        }],
        responded: true,
        ..RequestEntry::new(f64::from(second) * 1000.0, 1, client_id, api, 0)
    }
}

fn event(second: u8, kind: EventKind, text: &str) -> Event {
    Event::new(f64::from(second) * 1000.0, kind, text.to_owned())
}

fn story(requests: Vec<RequestEntry>, events: Vec<Event>) -> Result<Story, Error> {
    let requests = Page { entries: requests, dropped: false, next: 0, warnings: Vec::new() };
    let events = Page { entries: events, dropped: false, next: 0, warnings: Vec::new() };
    "orders-0@42".parse::<RecordRef>().unwrap().story(&requests, &events)
}

#[test]
fn story_has_the_writer_each_delivery_the_commit_and_only_the_faults_between_them() {
    let mut refused = request(4, "OffsetCommit", 43, None);
    refused.partitions[0].error = Some("UNKNOWN_MEMBER_ID".to_owned());
    refused.partitions[0].stored = false;
    let requests = vec![
        request(1, "Produce", 40, Some(2)),
        request(2, "Produce", 42, Some(1)),
        request(3, "Fetch", 40, Some(3)),
        request(3, "OffsetCommit", 42, None),
        refused,
        request(6, "Fetch", 42, Some(1)),
        request(7, "OffsetCommit", 43, None),
        request(8, "OffsetCommit", 50, None),
    ];
    let faults = [1, 5, 9].map(|second| event(second, EventKind::Fault, "crashed node/1"));
    assert_eq!(
        story(requests, faults.into()).unwrap().lines,
        [
            "orders-0@42 was delivered 2 times, and the group billing has committed past it.",
            "00:00:02.000 written by shop",
            "00:00:03.000 delivered to app",
            "00:00:04.000 group billing sent the commit 43, but got UNKNOWN_MEMBER_ID",
            "00:00:05.000 fault: crashed node/1",
            "00:00:06.000 delivered to app",
            "00:00:07.000 group billing committed past it, at 43",
        ]
    );
}

#[test]
fn transactional_commit_counts_only_if_its_transaction_is_committed() {
    let outcome = |kind| Event { transactional_id: Some("pay".to_owned()), ..event(2, kind, "") };
    for (events, groups) in
        [(vec![], 0), (vec![outcome(EventKind::Abort)], 0), (vec![outcome(EventKind::Commit)], 1)]
    {
        let story = story(vec![request(1, "TxnOffsetCommit", 43, None)], events).unwrap();
        assert_eq!(story.committed_by.len(), groups, "{story:?}");
    }
}

#[test]
fn commit_whose_response_was_lost_counts() {
    let commit = RequestEntry { responded: false, ..request(1, "OffsetCommit", 43, None) };
    let story = story(vec![commit], Vec::new()).unwrap();
    assert_eq!(story.committed_by, ["billing"]);
    assert!(story.lines[1].ends_with("at 43, but got no response"), "{story:?}");
}

#[test]
fn requests_for_an_earlier_topic_with_the_same_name_are_left_out() {
    let topic = Some("orders".to_owned());
    let created = Event { topic, ..event(2, EventKind::TopicCreated, "") };
    let error = story(vec![request(1, "Produce", 42, Some(1))], vec![created]).unwrap_err();
    assert_eq!(error.kind, ErrorKind::NoMatch);
}

#[test]
fn long_story_keeps_its_beginning_and_its_end() {
    let fetches = (0..40).map(|second| request(second * 2, "Fetch", 42, Some(1)));
    let faults = (0..40).map(|second| event(second * 2 + 1, EventKind::Fault, "cut 1 -> 2"));
    let story = story(fetches.collect(), faults.collect()).unwrap();
    assert_eq!((story.delivered_to.len(), story.lines.len()), (40, 1 + LINES_MAX));
    assert_eq!(story.lines[LINES_MAX], "00:01:19.000 fault: cut 1 -> 2");
}
