"""A source lists only the mirrors that a user may describe, so an empty list rules out no loop."""

import harness
import pytest
from harness.security.users import PLAIN, User

pytestmark = pytest.mark.mirroring

ALLOW = "acls --add --allow-principal User:mirror"
UNCHECKED = "the check for a loop of mirrors could not run"


def test_start_says_that_it_could_not_look_for_a_loop(destination, unique):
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

        def start():
            done = cli.run("--start", *selection, "--wait")
            cli.must("--stop", *selection, "--wait")
            return " ".join((done.stdout + done.stderr).split())
        # No other cluster can copy a topic that does not exist yet.
        assert UNCHECKED not in start()
        assert UNCHECKED in start()

        admin.run(f"{ALLOW} --operation Describe --cluster-mirror *")
        assert UNCHECKED not in start()
