"""`heliograph kafka-configs`: prints what Kafka's own tool prints, and changes running mirrors."""


import harness
import pytest
from harness.clusters.topics import create_topic, produce
from harness.commands.configs_tool import kafkas, must, refused
from harness.protocol import wire

pytestmark = pytest.mark.mirroring


@pytest.mark.long
def test_topics_and_brokers_are_printed_as_by_kafkas_tool(destination, unique):
    topic = create_topic(destination, unique("printed"), 1, **{"segment.ms": "1234567"})
    of_topic = ["--entity-type", "topics", "--entity-name", topic]
    changed = must(destination, *of_topic, "--alter", "--add-config",
                   "cleanup.policy=[compact,delete],retention.ms=99", "--delete-config",
                   "segment.ms")
    assert changed == f"Completed updating config for topic {topic}.\n"
    default = ["--entity-type", "brokers", "--entity-default"]
    changed = must(destination, *default, "--alter", "--add-config", "log.retention.ms=98765")
    assert changed == "Completed updating default config for brokers in the cluster.\n"
    for arguments in [
        [*of_topic, "--describe", "--all"],
        ["--entity-type", "brokers", "--describe"],
    ]:
        assert must(destination, *arguments) == kafkas(destination, *arguments), arguments
    ours = must(destination, *of_topic, "--describe")
    assert "cleanup.policy=compact,delete sensitive=false" in ours and "segment.ms" not in ours
    must(destination, *default, "--alter", "--delete-config", "log.retention.ms")
    assert "log.retention.ms" not in must(destination, *default, "--describe")
    for name in ("--topic", "no-such"), ("--broker", "77"):
        assert "doesn't exist" in must(destination, *name, "--describe")


def test_harmless_settings_are_stored_and_logged_once():
    with harness.Heliograph(nodes=1, environment={"RUST_LOG": "info"}) as cluster:
        for entity, setting in [
            *((f"--topic {create_topic(cluster, name, 1)}", "preallocate=true") for name in "ab"),
            ("--broker 1", "num.network.threads=9"),
            ("--entity-type client-metrics --entity-name all", "interval.ms=5000"),
        ]:
            must(cluster, *entity.split(), "--alter", "--add-config", setting)
            assert setting in must(cluster, *entity.split(), "--describe")
        harness.eventually(lambda: 'setting="interval.ms"' in cluster.process.tail(1000))
        assert cluster.process.tail(1000).count('setting="preallocate"') == 1


def test_max_connections_changes_while_the_broker_runs():
    with harness.Heliograph(nodes=1) as cluster, wire.Connection(cluster.bootstrap) as first:
        def limit(count):
            text = wire.compact_string
            setting = text("max.connections") + b"\0" + text(str(count)) + wire.TAGS
            brokers = b"\4" + text("") + wire.compact_array([setting]) + wire.TAGS
            response, _ = first.call(44, 1, wire.compact_array([brokers]) + b"\0" + wire.TAGS)
            assert (response.int32(), response.varint(), response.int16()) == (0, 2, 0)

        limit(1)
        with wire.Connection(cluster.bootstrap, timeout=0.5) as second:
            with pytest.raises(TimeoutError):
                wire.api_versions(second)
            limit(100)
            second.socket.settimeout(20)
            assert second.receive(4)


def test_settings_of_groups_are_shown_changed_and_bounded(destination):
    change = ["--group", "billing", "--alter", "--add-config"]
    changed = must(destination, *change, "consumer.session.timeout.ms=50000")
    assert changed == "Completed updating config for group billing.\n"
    for setting, expected in [("consumer.session.timeout.ms=1000", "range 45000 to 60000"),
                              ("consumer.session.timeout.ms=soon", "a whole number"),
                              ("streams.num.standby.replicas=3", "or equal to 2"),
                              ("errors.deadletterqueue.topic.name=dead", "not built")]:
        error = refused(destination, *change, setting)
        assert "INVALID_CONFIG (40): " in error and expected in error
    everything = ["--entity-type", "groups", "--describe"]
    shown = "  consumer.session.timeout.ms=50000 sensitive=false synonyms={DYNAMIC_GROUP_CONFIG:"
    harness.eventually(lambda: shown in must(destination, *everything))
    assert must(destination, *everything) == kafkas(destination, *everything)
    must(destination, "--group", "billing", "--alter", "--delete-config",
         "consumer.session.timeout.ms")
    harness.eventually(
        lambda: "doesn't exist" in must(destination, "--group", "billing", "--describe"))


def test_settings_of_mirrors_are_shown_and_changed(destination, source):
    mirrors = destination.mirrors()
    for name in ("first", "second"):
        mirrors.create(name, source.bootstrap)
    of_first = ["--entity-type", "mirrors", "--entity-name", "first"]
    changed = must(destination, *of_first, "--alter", "--add-config",
                   "mirror.topics.exclude=[__.*,tmp-[0-9]+]")
    assert changed == "Completed updating config for mirror first.\n"
    text = must(destination, *of_first, "--describe")
    assert text.startswith("Dynamic configs for mirror first are:\n  bootstrap.servers=127.0.0.1:")
    assert "  mirror.topics.exclude=__.*,tmp-[0-9]+ sensitive=false" in text
    everything = must(destination, "--entity-type", "mirrors", "--describe")
    assert everything.startswith(text)
    assert "Dynamic configs for mirror second are:" in everything
    assert "  security.protocol=PLAINTEXT" in must(destination, *of_first, "--describe", "--all")
    must(destination, *of_first, "--alter", "--delete-config", "mirror.topics.exclude")
    assert "mirror.topics.exclude" not in must(destination, *of_first, "--describe")


def test_changes_that_would_break_a_mirror_are_refused(destination, source):
    destination.mirrors().create("kept", source.bootstrap)
    of_mirror = ["--entity-type", "mirrors", "--entity-name"]
    before = must(destination, *of_mirror, "kept", "--describe")
    for arguments, expected in [
        (["--delete-config", "bootstrap.servers"], "'bootstrap.servers' is required"),
        (["--add-config", "bootstrap.servers=somewhere"], "INVALID_CONFIG (40): "),
        (["--add-config", "mirror.topics.exclude=x,no.such.key=1"],
         "Unknown setting 'no.such.key'"),
        (["--add-config", "mirror.topics.exclude=(["], "closing"),
        (["--add-config", "sasl.jaas.config=x password=open,sesame;"], "Setting 2 of --add"),
    ]:
        assert expected in refused(destination, *of_mirror, "kept", "--alter", *arguments)
    assert must(destination, *of_mirror, "kept", "--describe") == before
    for arguments in (["--alter", "--add-config", "bootstrap.servers=a:1"], ["--describe"]):
        assert "Mirror 'no-such' does not exist" in refused(destination, *of_mirror, "no-such",
                                                            *arguments)
    assert "no-such" not in destination.mirrors().must("--list")


def test_a_wrong_address_is_corrected_while_the_mirror_runs(unique):
    """A new address works for a mirror that never reached its source, and for one that copies."""
    with harness.Heliograph(nodes=1) as source, harness.Heliograph(nodes=1) as destination:
        mirrors, nobody = destination.mirrors(), f"127.0.0.1:{harness.free_ports(1)[0]}"
        of_mirror = ["--entity-type", "mirrors", "--entity-name", "far", "--alter", "--add-config"]
        topic = create_topic(source, unique("moved"), 2)
        produce(source, topic, 10)
        mirrors.create("far", nobody)
        assert mirrors.run("--start", "--mirror", "far", "--topics", topic).returncode == 1
        must(destination, *of_mirror, f"bootstrap.servers={source.bootstrap}")
        mirrors.start("far", topic)
        mirrors.wait_state("far", topic, "MIRRORING", partitions=2, lag=0)

        must(destination, *of_mirror, f"bootstrap.servers={nobody}")
        mirrors.wait_state("far", topic, "MIRRORING", partitions=2, lag=-1)
        produce(source, topic, 10)
        must(destination, *of_mirror, f"bootstrap.servers=[{nobody},{source.bootstrap}]")
        harness.eventually(
            lambda: sum(row["destinationOffset"] for row in mirrors.rows("far", topic)) == 20,
            what="the records written while the address was wrong")
        assert nobody in mirrors.must("--list")
