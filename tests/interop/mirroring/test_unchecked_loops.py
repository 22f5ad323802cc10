"""A source lists only the mirrors that a user may describe, so an empty list rules out no loop."""

import harness
import pytest
from harness.security.scram_kafka import at_source
from harness.security.users import PLAIN, User

pytestmark = pytest.mark.mirroring

ALLOW = "acls --add --allow-principal User:mirror"
UNCHECKED = "for a loop of mirrors could not run"
OPEN_UNLESS_DENIED = {
    "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "allow.everyone.if.no.acl.found": "true"}


@pytest.mark.parametrize("remedy", ["permission", "waiver"])
def test_start_is_refused_if_acls_could_hide_a_loop(destination, unique, remedy):
    topic, cli = unique("orders"), destination.mirrors()
    selection = "--mirror", topic, "--topics", topic
    arguments = ["--acls", "--user=admin:x", "--user=mirror:x"]
    with harness.Heliograph(1, arguments=arguments) as source:
        admin = User(source, "admin")
        admin.run(f"topics --create --topic {topic}")
        admin.run(f"{ALLOW} --operation Read --operation DescribeConfigs --topic {topic}")
        admin.run(f"{ALLOW} --operation Describe --group *")
        cli.create(topic, source.bootstrap, **{
            "security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "PLAIN",
            "sasl.jaas.config": f'{PLAIN} username="mirror" password="x";'})

        def start_and_stop():
            cli.must("--start", *selection, "--wait")
            cli.must("--stop", *selection, "--wait")
        # No other cluster can copy a topic that does not exist yet.
        start_and_stop()

        refused = cli.run("--start", *selection, "--wait")
        assert refused.returncode == 1
        assert UNCHECKED in " ".join((refused.stdout + refused.stderr).split())

        if remedy == "permission":
            admin.run(f"{ALLOW} --operation Describe --cluster-mirror *")
        else:
            at_source(destination, f"configs --entity-type mirrors --entity-name {topic} --alter "
                                   f"--add-config mirror.check.exclude={topic}")
        start_and_stop()


def test_start_only_warns_if_a_cluster_behind_the_source_hides_its_mirrors(destination, unique):
    topic, cli = unique("orders"), destination.mirrors()
    selection = "--mirror", topic, "--topics", topic
    with harness.Heliograph(1, OPEN_UNLESS_DENIED) as first, harness.Heliograph(1) as second:
        harness.create_topic(first, topic, 1)
        at_source(first, "acls --add --deny-principal User:ANONYMOUS --operation Describe "
                         "--cluster-mirror *")
        for mirrors, source in (second.mirrors(), first), (cli, second):
            mirrors.create(topic, source.bootstrap)
            mirrors.must("--start", *selection, "--wait")
        cli.must("--stop", *selection, "--wait")

        started = cli.run("--start", *selection, "--wait")
        text = " ".join((started.stdout + started.stderr).split())
        assert started.returncode == 0, text
        assert UNCHECKED in text and "hides its mirrors" in text
        cli.must("--stop", *selection, "--wait")
