"""The Kafka modules of Testcontainers for Java and Python start the image under Docker."""

import subprocess
from pathlib import Path
from types import SimpleNamespace

import harness
import pytest
from harness.clients.confluent import write_read_and_commit
from harness.clusters import servers
from testcontainers.community.kafka import KafkaContainer

pytestmark = [pytest.mark.long, pytest.mark.mirroring, pytest.mark.timeout(600)]


@pytest.fixture(scope="module", autouse=True)
def jars():
    """Runs before the fixture `docker`, whose network has no route to Maven."""
    return harness.download("testcontainers")


def use(address):
    # Without a retry: the module has said that the node is ready.
    assert len(servers.metadata(address).brokers) == 1
    cluster = SimpleNamespace(bootstrap=address, replication=1)
    write_read_and_commit(cluster, harness.create_topic(cluster, "orders", 1))


def test_python_module_starts_the_image(docker):
    docker.output("docker", "tag", "heliograph", "heliograph:7.6.0")
    with KafkaContainer("heliograph:7.6.0").with_kraft() as kafka:
        use(kafka.get_bootstrap_server())


@pytest.mark.parametrize("replaced", ["apache/kafka", "confluentinc/cp-kafka"])
def test_java_module_starts_the_image(docker, jars, replaced):
    program = Path(__file__).with_name("StartContainer.java")
    with subprocess.Popen(harness.java_command(program, replaced, libs=jars), text=True,
                          stdin=subprocess.PIPE, stdout=subprocess.PIPE) as java:
        use(java.stdout.readline().strip())
    assert java.returncode == 0
