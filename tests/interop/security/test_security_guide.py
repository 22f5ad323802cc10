"""The commands of the chapter "Secure the cluster" work as printed, and so do the permissions
that the reference gives to an operator."""

import shutil
import ssl

import harness
import pytest
from harness.hosts.machines import Machines, block

pytestmark = [pytest.mark.long, pytest.mark.mirroring, pytest.mark.timeout(300)]

# Stands in for a secured Kafka.
START_SOURCE = """
heliograph dev --nodes 1 --port {port} --dir main --ready-file main.ready --topic orders \
  --tls --acls --user admin:one --user billing:two --user mirror:three & main=$!
until [ -e main.ready ]; do sleep 1; done
on_main() {{
  heliograph "$@" --bootstrap-server 127.0.0.1:{port} \
    --command-config main/security/admin.properties
}}
allow() {{ on_main kafka-acls --add --allow-principal "$@"; }}
allow User:billing --consumer --topic orders --group billing
allow User:mirror --operation Read --operation DescribeConfigs --topic '*'
allow User:mirror --operation Describe --group '*' --transactional-id '*'
allow User:mirror --operation Describe --operation DescribeConfigs --cluster
seq 1000 | on_main kafka-console-producer --topic orders
"""


def issue_certificates(machines):
    machines.run(block("security", "for host"))
    for node in 1, 2, 3:
        directory = machines.path(node, "/etc/heliograph")
        shutil.copy(machines.path(1, "ca.pem"), directory)
        machines.path(1, f"node-{node}.pem").rename(directory / "node.pem")


def tool(user, command):
    return (f"heliograph {command} --bootstrap-server node-1:9092 "
            f"--command-config {user}.properties")


@pytest.fixture
def machines(tmp_path):
    with Machines(tmp_path) as machines:
        machines.run(block("security", "keyCertSign"))
        issue_certificates(machines)
        machines.create_cluster("security")
        login = block("security", "username=", "properties")
        for user in "admin", "billing", "oncall":
            machines.write(1, f"{user}.properties", login.replace("admin", user))
        yield machines


def test_operator_with_two_permissions_fails_over_and_the_copied_acls_stay(machines):
    for user in "billing", "oncall":
        machines.run(block("security", "--user billing").replace("billing", user))
    machines.run(START_SOURCE.format(port=harness.free_ports(10)[0]))
    selection = block("authentication", "mirror.acl.include", "properties")
    machines.run(f"echo '{selection}' >> main/security/mirror.properties")
    machines.run("heliograph standby create --from main/security/mirror.properties "
                 "--on admin.properties --yes")
    harness.eventually(lambda: "User:billing" in machines.run(tool("admin", "kafka-acls --list")))

    stop = tool("oncall", "kafka-mirrors --stop --mirror main --topics orders --wait")
    assert "AUTHORIZATION_FAILED" in machines.run(f"! {stop}")
    machines.run(block("authentication", "User:oncall"))
    machines.run("kill -9 $main; wait $main || true")
    failover = "heliograph standby failover --on oncall.properties --yes"
    assert "FAILED OVER" in machines.run(failover)
    read = tool("billing", "kafka-console-consumer --topic orders --group billing "
                           "--from-beginning --max-messages 1000")
    assert "1000" in machines.run(read).splitlines()


def test_renewed_certificate_is_served_without_a_restart(machines):
    def served():
        return ssl.get_server_certificate(tuple(machines.address(1).split(":")))

    old = served()
    issue_certificates(machines)
    harness.eventually(lambda: served() != old, what="the new certificate")
    machines.run(tool("admin", "kafka-topics --list"))
