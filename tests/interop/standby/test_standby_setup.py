"""A newcomer sets up a standby for a real, secured Kafka and removes it again, with only the
commands that `heliograph standby` prints."""

import json
import os
import socket
import subprocess
from concurrent.futures import ThreadPoolExecutor

import harness
import pytest
from harness.clients.confluent import produce
from harness.commands.terminal import paste
from harness.security.certificates import Issuer
from harness.security.secured_kafka import SECRET, SecuredKafka, login
from harness.standby.backfill import read, write_properties

pytestmark = [pytest.mark.mirroring, pytest.mark.timeout(300)]

REFUSED = 3


@pytest.fixture
def run(tmp_path):
    """Runs a subcommand of `standby`, and returns all that it has printed."""
    def standby(*arguments, code=0):
        done = subprocess.run([harness.heliograph_binary(), "standby", *map(str, arguments)],
                              stdin=subprocess.DEVNULL, stdout=subprocess.PIPE,
                              stderr=subprocess.STDOUT, text=True, timeout=120,
                              env={**os.environ, "XDG_CONFIG_HOME": str(tmp_path)})
        print(done.stdout)
        assert done.returncode == code, done.stdout
        return done.stdout
    return standby


def test_remembered_address_that_fails_names_the_option_that_replaces_it(run):
    with harness.Heliograph(1, arguments=["--topic", "orders:1"]) as kafka:
        with harness.Heliograph(1) as old:
            run("create", "--from", kafka.bootstrap, "--on", old.bootstrap, "--yes")
        text = run("create", "--from", kafka.bootstrap, "--yes", code=1)
        assert old.bootstrap in text and "add --on" in text
        with harness.Heliograph(1) as new:
            run("create", "--from", kafka.bootstrap, "--on", new.bootstrap, "--yes")
            kafka.kill()
            text = run("create", "--forward", "--yes", code=1)
            assert kafka.bootstrap in text and "add --from" in text


def test_port_that_closes_the_connection_may_need_tls_or_a_login(run):
    with harness.Heliograph(1) as standby, harness.Heliograph(
            1, arguments=["--user", "admin:x"]) as secured:
        text = run("create", "--from", secured.bootstrap, "--on", standby.bootstrap, code=1)
        assert "may need TLS or a login" in text and "give --from" in text
        assert "give --on" in run("status", "--on", secured.bootstrap, code=1)
        with socket.create_server(("127.0.0.1", 0)) as port, ThreadPoolExecutor() as pool:
            def close_after_first_request():
                with port.accept()[0] as connection:
                    connection.recv(1)
            port.settimeout(60)
            pool.submit(close_after_first_request)
            address = f"127.0.0.1:{port.getsockname()[1]}"
            text = run("create", "--from", address, "--on", standby.bootstrap, code=1)
            assert "may need TLS or a login" in text


@pytest.mark.long
def test_one_round_of_grants_sets_up_a_standby_and_its_removal_leaves_kafka_alone(run, tmp_path):
    issuer = Issuer(tmp_path)
    with SecuredKafka(issuer) as kafka, harness.Heliograph(1) as standby:
        produce(kafka, harness.create_topic(kafka, "shop.orders", 1), 10)
        address = kafka.listener("SASL")
        assert "TLS" in run("create", "--from", address, "--on", standby.bootstrap, code=1)
        file = tmp_path / "kafka.properties"
        create = "create", "--from", file, "--on", standby.bootstrap, "--force", "--yes"
        write_properties(file, {"bootstrap.servers": address, "security.protocol": "SSL",
                                "ssl.truststore.location": issuer.file})
        assert "may need a login" in run(*create, code=1)

        administrator = tmp_path / "administrator.properties"
        administrator.touch()
        for user, options in ("reader", ["--topics", r"shop\..*"]), ("writer", ["--forward"]):
            kafka.set_password(user, SECRET)
            write_properties(file, {"bootstrap.servers": address, **login(issuer, user=user),
                                    "mirror.check.exclude": "SASL_SSL,reader"})

            def missing(code, options=options):
                result = run(*create, *options, "--dry-run", "--json", code=code)
                return json.loads(result.splitlines()[-1]).get("missingPermissions")
            # Kafka's brokers learn of a new password or ACL a moment after its controller.
            harness.eventually(lambda: missing(code=1))
            grants = run(*create, *options, code=1).replace(address, kafka.bootstrap)
            paste(grants.replace("KAFKA-ADMIN.properties", str(administrator)))
            harness.eventually(lambda: not missing(code=0))
            run(*create, *options)
            assert "kafka-acls" not in harness.eventually(lambda: run("status", "--all"))

            if user == "writer":
                produce(standby, "shop.orders", 1)
                assert "shop.orders" in run("create", "--forward=false", "--yes", code=REFUSED)
                assert "still write" in run("remove", "--yes", code=REFUSED)
            removed = run("remove", "--yes", "--force")
            assert read(standby, "shop.orders", 1) == read(kafka, "shop.orders", 1)
            paste(removed)
            admin = harness.admin(standby.bootstrap)
            assert "shop.orders" not in admin.list_topics(timeout=20).topics
        assert len(read(kafka, "shop.orders", 1)) == 11
