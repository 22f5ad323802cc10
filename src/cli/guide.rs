//! `heliograph guide`: prints the guides of `src/guides/`, which are built into the binary, and
//! the references of metrics and settings.

use std::process::ExitCode;

const EXAMPLES: &str = "\
Examples:
  heliograph guide cluster | less

Exit codes:
  0  the guide was printed; also --help
  1  invalid usage";

/// Print a guide.
#[derive(clap::Args, Debug)]
#[command(after_help = EXAMPLES, arg_required_else_help = true)]
pub struct Arguments {
    /// The guide to print
    name: Guide,
}

#[derive(clap::ValueEnum, Clone, Copy, Debug)]
enum Guide {
    /// Build and install the archive, or the packages for Python and JavaScript tests.
    Install,
    /// Run a cluster for development and tests.
    Dev,
    /// Test Java applications, also in place of Spring's embedded Kafka.
    Java,
    /// Run a cluster over several processes and machines.
    Cluster,
    /// Replace a disk or a machine, or free a full disk.
    Replace,
    /// Recover a cluster from one surviving node, or from a backup.
    Recover,
    /// Upgrade a cluster while it serves, and roll an upgrade back.
    Upgrade,
    /// Run the container image in place of apache/kafka.
    Container,
    /// Secure a cluster with TLS, logins, ACLs and quotas.
    Security,
    /// Mirror topics from Kafka.
    Mirror,
    /// Log in to a source: secrets that rotate, Amazon MSK, and which sources have been tried.
    Sources,
    /// Know that a standby is ready: its state, and what applications would miss.
    Check,
    /// Use a topic as a queue, with share groups.
    Queues,
    /// Run Kafka Streams with group.protocol=streams.
    Streams,
    /// Migrate from Kafka, without losing or repeating a record.
    Migrate,
    /// Migrate from Kafka without a pause, one producer at a time.
    Rolling,
    /// Lose nothing in a disaster, by writing through the standby.
    Forward,
    /// Keep a standby for Apache Kafka: check, drill, fail over, and push back.
    Standby,
    /// Fail over to a standby cluster, and back.
    Failover,
    /// Rehearse a failover without touching the standby.
    Drill,
    /// Configure producers and consumers to follow a failover without a restart.
    Clients,
    /// Mirror from another region: socket buffers, fetch sizes and connections.
    Distance,
    /// Push topics and groups back to Apache Kafka after a failover.
    PushBack,
    /// Move applications with state, such as Flink, Debezium and Kafka Streams.
    Applications,
    /// Break a cluster on purpose, by hand or from a test.
    Chaos,
    /// Reset a test cluster, skip its timers, move leaders, and act as an older Kafka.
    Controls,
    /// Watch and operate a cluster in a browser.
    Console,
    /// Run within a memory limit, and choose one.
    Memory,
    /// Monitor a cluster with metrics and health checks.
    Metrics,
    /// Look up any broker, topic, group or mirror setting.
    Settings,
    /// The settings that the mirror of a real standby should have, as a file.
    #[value(name = "standby.properties")]
    StandbyProperties,
    /// The settings with which Java 4.x follows a failover.
    #[value(name = "java.properties")]
    Java4,
    /// The settings with which Java 3.9 follows a failover.
    #[value(name = "java-3.9.properties")]
    Java39,
    /// The settings with which librdkafka follows a failover.
    #[value(name = "librdkafka.properties")]
    Librdkafka,
    /// The settings with which franz-go follows a failover.
    #[value(name = "franz-go.go")]
    FranzGo,
}

/// Prints the guide as Markdown, or the sample file.
pub fn run(arguments: &Arguments) -> ExitCode {
    let reference;
    tools::say(match arguments.name {
        Guide::Install => include_str!("../guides/install.md"),
        Guide::Dev => include_str!("../guides/dev.md"),
        Guide::Java => include_str!("../guides/java.md"),
        Guide::Cluster => include_str!("../guides/cluster.md"),
        Guide::Replace => include_str!("../guides/replace.md"),
        Guide::Recover => include_str!("../guides/recover.md"),
        Guide::Upgrade => include_str!("../guides/upgrade.md"),
        Guide::Container => include_str!("../guides/container.md"),
        Guide::Security => include_str!("../guides/security.md"),
        Guide::Sources => include_str!("../guides/sources.md"),
        Guide::Mirror => include_str!("../guides/mirror.md"),
        Guide::Check => include_str!("../guides/check.md"),
        Guide::Queues => include_str!("../guides/queues.md"),
        Guide::Streams => include_str!("../guides/streams.md"),
        Guide::Migrate => include_str!("../guides/migrate.md"),
        Guide::Rolling => include_str!("../guides/rolling.md"),
        Guide::Forward => include_str!("../guides/forward.md"),
        Guide::Standby => include_str!("../guides/standby.md"),
        Guide::Failover => include_str!("../guides/failover.md"),
        Guide::Drill => include_str!("../guides/drill.md"),
        Guide::Clients => include_str!("../guides/clients.md"),
        Guide::Distance => include_str!("../guides/distance.md"),
        Guide::PushBack => include_str!("../guides/push-back.md"),
        Guide::Applications => include_str!("../guides/applications.md"),
        Guide::Chaos => include_str!("../guides/chaos.md"),
        Guide::Controls => include_str!("../guides/controls.md"),
        Guide::Console => include_str!("../guides/console.md"),
        Guide::Memory => include_str!("../guides/memory.md"),
        Guide::Metrics => include_str!("../guides/metrics.md"),
        Guide::StandbyProperties => include_str!("../../config/samples/standby.properties"),
        Guide::Java4 => include_str!("../../config/samples/clients/java.properties"),
        Guide::Java39 => include_str!("../../config/samples/clients/java-3.9.properties"),
        Guide::Librdkafka => include_str!("../../config/samples/clients/librdkafka.properties"),
        Guide::FranzGo => include_str!("../../config/samples/clients/franz-go.go"),
        Guide::Settings => {
            reference = config::settings_reference();
            &reference
        }
    });
    ExitCode::SUCCESS
}
