"""An Apache Kafka with ACLs, at which a mirror logs in with SCRAM and the test is a super user."""

import contextlib
import subprocess

import harness

SCRAM = "org.apache.kafka.common.security.scram.ScramLoginModule required"


@contextlib.contextmanager
def secured_kafka():
    """Yields Kafka, whose plain listener is for the test, and the address of its SCRAM one."""
    kafka = harness.Kafka()
    kafka.ports[0], kafka.controllers[0], port = harness.free_ports(3)
    listeners = f"PLAINTEXT://{kafka.address(1)},SASL_PLAINTEXT://127.0.0.1:{port}"
    kafka.overrides = {
        "listeners": f"{listeners},CONTROLLER://127.0.0.1:{kafka.controllers[0]}",
        "advertised.listeners": listeners,
        "listener.security.protocol.map":
            "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,SASL_PLAINTEXT:SASL_PLAINTEXT",
        "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "super.users": "User:ANONYMOUS;User:kafka-admin",
        "sasl.enabled.mechanisms": "SCRAM-SHA-256",
        "listener.name.sasl_plaintext.scram-sha-256.sasl.jaas.config": f"{SCRAM};",
    }
    with kafka:
        yield kafka, f"127.0.0.1:{port}"


def at_source(kafka, line):
    tool, *arguments = line.split()
    subprocess.run([harness.heliograph_binary(), f"kafka-{tool}", "--bootstrap-server",
                    kafka.bootstrap, *arguments], check=True, timeout=60, capture_output=True)
