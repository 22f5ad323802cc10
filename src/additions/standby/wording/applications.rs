//! What an operator must know about the applications that keep their state in topics.

use mirror::problem::Clusters;
use wording::line::{Line, texts};
use wording::text::some_of;

use crate::applications::{Application, among};

/// The advice for one application, at each step of the round trip.
struct Advice {
    name: &'static str,
    /// How a disaster harms the application, unless it writes through the standby.
    risk: &'static str,
    before_start_on_standby: &'static str,
    after_shift: &'static str,
}

fn advice(application: Application) -> Advice {
    match application {
        Application::Connect => Advice {
            name: "Kafka Connect",
            risk: "A connector such as Debezium can lose rows without any error. The database \
                drops a change from its log once Kafka has acknowledged the change. If Kafka dies \
                before the standby has that change, the connector cannot read the change again.",
            before_start_on_standby: "Connectors will not resend the rows that reached {source} \
                but not {destination}. To recover those rows with Debezium, take a new snapshot. \
                If you kept a spare PostgreSQL replication slot that lags behind Debezium's own, \
                you can instead switch to that slot before you start Connect.",
            after_shift: "The copied records can have other offsets on Kafka than on the standby. \
                If a sink connector stores offsets in its target system, correct them to point to \
                the same records on Kafka.",
        },
        Application::SchemaRegistry => Advice {
            name: "A schema registry",
            risk: "If a recent schema is lost, the registry can give its id to another schema, \
                   and records are then decoded wrongly without any error.",
            before_start_on_standby: "Before you start the registry, find the highest schema id \
                in its topic on {destination}, and add 1,000. Write a placeholder schema with \
                that id to the topic, in the format of the topic's other records. This keeps the \
                registry from reusing the ids of lost schemas.",
            after_shift: "Restart the registry, so that it reads its topic again.",
        },
        Application::Streams => Advice {
            name: "Kafka Streams",
            risk: "The application can repeat output, and count some input twice.",
            before_start_on_standby: "Before you start the application, delete its state \
                directories. The application can repeat output. If you need exact state, reset \
                the application with kafka-streams-application-reset.sh.",
            after_shift: "Before you start the application, delete its state directories.",
        },
    }
}

fn lines<'a>(
    topics: impl IntoIterator<Item = &'a str>,
    text: fn(&Advice) -> &'static str,
    clusters: Clusters,
) -> Vec<Line> {
    let found = among(topics).into_iter().map(|(application, topics)| {
        let advice = advice(application);
        let topics = some_of(&topics.into_iter().collect::<Vec<_>>());
        Line::Item(format!("{} ({topics}): {}", advice.name, clusters.fill(text(&advice))))
    });
    found.collect()
}

/// The warning of `create` for a standby that does not forward writes.
pub fn risks<'a>(topics: impl IntoIterator<Item = &'a str>) -> Vec<String> {
    let mut risks = texts(&lines(topics, |advice| advice.risk, Clusters::STANDBY));
    if !risks.is_empty() {
        risks.insert(
            0,
            "A disaster loses the newest records, which harms these applications:".into(),
        );
        risks.push(
            "To prevent this loss, add --forward and connect the applications to the standby, \
             which then forwards their writes to Kafka. Forwarded transactions need Kafka 4 with \
             transaction.version=2. Clients must use version 2 of the transaction protocol, as \
             Java clients 4.0 and later do."
                .to_owned(),
        );
    }
    risks
}

/// The advice after a failover that may have lost records.
pub fn before_start_on_standby<'a>(
    topics: impl IntoIterator<Item = &'a str>,
    clusters: Clusters,
) -> Vec<Line> {
    lines(topics, |advice| advice.before_start_on_standby, clusters)
}

/// The advice after a failback that has shifted the offsets of these topics.
pub fn after_shift<'a>(topics: impl IntoIterator<Item = &'a str>) -> Vec<String> {
    texts(&lines(topics, |advice| advice.after_shift, Clusters::STANDBY))
}
