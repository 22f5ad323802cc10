"""A source lists only the mirrors that a user may describe, so an empty list rules out no loop."""

import harness
import pytest
from harness.security.scram_kafka import at_source
from harness.security.users import PLAIN, User

pytestmark = pytest.mark.mirroring

ALLOW = "acls --add --allow-principal User:mirror"
UNCHECKED = "for a loop of mirrors could not run"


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
