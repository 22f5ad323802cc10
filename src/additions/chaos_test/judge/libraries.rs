//! How client libraries spell the settings that cures need.

use chaos_api::RequestEntry;

use crate::history::History;

/// A spelling is empty if it is the default, needs other settings, or is unknown to some versions.
pub struct Library {
    /// How its name begins in `ApiVersions`, or else its default client id.
    names: &'static [&'static str],
    pub all_acks: &'static str,
    pub idempotence: &'static str,
    pub from_start: &'static str,
    pub read_committed: &'static str,
}

const LIBRARIES: [Library; 6] = [
    Library {
        // The wrappers of librdkafka for .NET and JavaScript have other spellings.
        names: &[
            "apache-kafka-java",
            "librdkafka",
            "confluent-kafka-python",
            "confluent-kafka-go",
        ],
        all_acks: "acks=all",
        idempotence: "enable.idempotence=true",
        from_start: "auto.offset.reset=earliest",
        read_committed: "isolation.level=read_committed",
    },
    Library {
        names: &["kafka-python"],
        all_acks: "acks=\"all\"",
        idempotence: "",
        from_start: "auto_offset_reset=\"earliest\"",
        read_committed: "",
    },
    Library {
        names: &["aiokafka"],
        all_acks: "acks=\"all\"",
        idempotence: "enable_idempotence=True",
        from_start: "auto_offset_reset=\"earliest\"",
        read_committed: "isolation_level=\"read_committed\"",
    },
    Library {
        names: &["kafkajs", "nestjs-consumer"],
        all_acks: "acks: -1",
        idempotence: "idempotent: true",
        from_start: "fromBeginning: true",
        read_committed: "readUncommitted: false",
    },
    Library {
        names: &["kgo"],
        all_acks: "kgo.RequiredAcks(kgo.AllISRAcks())",
        idempotence: "",
        from_start: "kgo.ConsumeResetOffset(kgo.NewOffset().AtStart())",
        read_committed: "kgo.FetchIsolationLevel(kgo.ReadCommitted())",
    },
    Library {
        names: &["sarama"],
        all_acks: "Producer.RequiredAcks = sarama.WaitForAll",
        idempotence: "",
        from_start: "Consumer.Offsets.Initial = sarama.OffsetOldest",
        read_committed: "Consumer.IsolationLevel = sarama.ReadCommitted",
    },
];

/// A setting of the library that has sent a request, in parentheses. Empty if unknown.
/// A framework that builds on the library can override the setting, and does not name itself.
pub fn spelling(
    history: &History,
    request: &RequestEntry,
    setting: fn(&Library) -> &'static str,
) -> String {
    let name = history.habits.software.get(&request.client_id).unwrap_or(&request.client_id);
    let sender =
        LIBRARIES.iter().find(|library| library.names.iter().any(|start| name.starts_with(start)));
    match sender.map(setting) {
        None | Some("") => String::new(),
        Some(text) => format!(" ({text}, or your framework's option for it)"),
    }
}
