//! Recognizes, by the names of their topics, the applications that a disaster can damage without
//! any error.

use std::collections::{BTreeMap, BTreeSet};

/// The topic in which Confluent's Schema Registry and Karapace keep their schemas.
pub const SCHEMAS_TOPIC: &str = "_schemas";

/// An application that keeps its state in topics.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Application {
    /// Kafka Connect, which also runs Debezium.
    Connect,
    SchemaRegistry,
    Streams,
}

impl Application {
    /// The application that keeps its state in a topic of this name, if any.
    pub fn of_topic(name: &str) -> Option<Application> {
        if name.contains("connect") && name.ends_with("offsets") {
            Some(Application::Connect)
        } else if name == SCHEMAS_TOPIC {
            Some(Application::SchemaRegistry)
        } else if name.ends_with("-changelog") || name.ends_with("-repartition") {
            Some(Application::Streams)
        } else {
            None
        }
    }
}

/// The applications that these topics reveal, each with its topics.
pub fn among<'a>(
    topics: impl IntoIterator<Item = &'a str>,
) -> BTreeMap<Application, BTreeSet<&'a str>> {
    let mut found: BTreeMap<_, BTreeSet<_>> = BTreeMap::new();
    for topic in topics {
        if let Some(application) = Application::of_topic(topic) {
            found.entry(application).or_default().insert(topic);
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn applications_are_recognized_by_the_usual_names_of_their_topics() {
        for (topic, application) in [
            ("connect-offsets", Some(Application::Connect)),
            ("my_connect_offsets", Some(Application::Connect)),
            ("_schemas", Some(Application::SchemaRegistry)),
            ("counts-store-changelog", Some(Application::Streams)),
            ("__consumer_offsets", None),
            ("orders", None),
        ] {
            assert_eq!(Application::of_topic(topic), application, "{topic}");
        }
    }
}
