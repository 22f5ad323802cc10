//! What an operator must know about the applications that keep their state in topics.

use client::standby::applications::{Application, among};

use crate::text::some_of;

/// The advice for one application, at each step of the round trip.
struct Advice {
    name: &'static str,
    /// What a disaster does to it, unless it writes through the standby.
    risk: &'static str,
    before_start_on_standby: &'static str,
    after_shift: &'static str,
}

fn advice(application: Application) -> Advice {
    match application {
        Application::Connect => Advice {
            name: "Kafka Connect",
            risk: "A connector such as Debezium can lose rows without any error. Its database \
                discards each change once Kafka has acknowledged it, so a change that never \
                reached the standby cannot be read again.",
            before_start_on_standby: "Connectors will not resend the rows that reached Kafka but \
                not the standby. For Debezium, restore a spare replication slot first, or take a \
                new snapshot.",
            after_shift: "Check the sink connectors that store Kafka's offsets in their target.",
        },
        Application::SchemaRegistry => Advice {
            name: "A schema registry",
            risk: "The registry can give a lost schema's id to another schema, and records are \
                   then decoded wrongly without any error.",
            before_start_on_standby: "Before you start the registry, write a placeholder schema \
                to its topic, with an id 1,000 above the highest one there. This keeps the \
                registry from reusing the ids of lost schemas.",
            after_shift: "Restart the registry, so that it reads its topic again.",
        },
        Application::Streams => Advice {
            name: "Kafka Streams",
            risk: "The application can repeat output, and count some input twice.",
            before_start_on_standby: "Delete its state directories before you start it. It may \
                repeat output; if its state must be exact, reset the application.",
            after_shift: "Delete its state directories before you start it.",
        },
    }
}

fn lines<'a>(
    topics: impl IntoIterator<Item = &'a str>,
    text: fn(&Advice) -> &'static str,
) -> Vec<String> {
    let found = among(topics).into_iter().map(|(application, topics)| {
        let advice = advice(application);
        format!("- {} ({}): {}", advice.name, some_of(&Vec::from_iter(topics)), text(&advice))
    });
    found.collect()
}

/// The warning of `create` for a standby that does not forward writes.
pub fn risks<'a>(topics: impl IntoIterator<Item = &'a str>) -> Vec<String> {
    let mut risks = lines(topics, |advice| advice.risk);
    if !risks.is_empty() {
        risks.insert(
            0,
            "A disaster loses the newest records, which harms these applications:".into(),
        );
        risks.push(
            "To prevent that, add --forward and let the applications connect to the standby. \
             Forwarded transactions need Kafka 4 and its transaction protocol."
                .to_owned(),
        );
    }
    risks
}

/// What to do after a failover that may have lost records.
pub fn before_start_on_standby<'a>(topics: impl IntoIterator<Item = &'a str>) -> Vec<String> {
    lines(topics, |advice| advice.before_start_on_standby)
}

/// What to do after a failback that has shifted the offsets of these topics.
pub fn after_shift<'a>(topics: impl IntoIterator<Item = &'a str>) -> Vec<String> {
    lines(topics, |advice| advice.after_shift)
}
