"""`heliograph kafka-acls`, and our tools with the login of `--command-config`."""

import subprocess

import harness
import pytest

pytestmark = pytest.mark.mirroring


@pytest.fixture(scope="module")
def cluster():
    secured = ["--tls", "--user", "admin:x", "--acls"]
    with harness.Heliograph(nodes=1, arguments=secured) as started:
        yield started


def connection(cluster, login=None):
    login = login or cluster.ready["client_config"]["java"]
    return ["--bootstrap-server", cluster.bootstrap, "--command-config", str(login)]


def ours(cluster, line, login=None, stdin="", code=0):
    """Standard output, or the error if one is expected."""
    tool, *arguments = line.split()
    done = subprocess.run([cluster.binary, tool, *connection(cluster, login), *arguments],
                          input=stdin, text=True, capture_output=True, timeout=60)
    assert done.returncode == code, done.stdout + done.stderr
    return done.stderr if code else done.stdout


def test_acls_of_mirrors_are_added_listed_and_removed(cluster):
    def acls(line, **options):
        return ours(cluster, f"kafka-acls {line}", **options)
    permissions = "--allow-principal User:op --operation Create --operation AlterConfigs"
    assert acls(f"--add {permissions} --cluster-mirror dr --cluster-mirror *").count("Adding") == 2
    assert acls(f"--add {permissions} --cluster-mirror dr").count("already exists") == 2
    assert acls("--list --cluster-mirror dr") == (
        "Current ACLs for resource "
        "`ResourcePattern(resourceType=CLUSTER_MIRROR, name=dr, patternType=LITERAL)`:\n"
        "\t(principal=User:op, host=*, operation=CREATE, permissionType=ALLOW)\n"
        "\t(principal=User:op, host=*, operation=ALTER_CONFIGS, permissionType=ALLOW)\n\n")
    assert "--force" in acls("--remove --cluster-mirror dr", code=1)
    for removal, reply, left in [
            ("--cluster-mirror dr", "n\n", 4),
            ("--cluster-mirror * --allow-principal User:op --operation create", "y\n", 3),
            ("--cluster-mirror dr --resource-pattern-type match --force", "", 0)]:
        acls(f"--remove {removal}", stdin=reply)
        assert acls("--list").count("User:op") == left


def test_a_new_user_logs_in_with_every_tool_until_the_credential_is_deleted(cluster, tmp_path):
    ours(cluster, "kafka-configs --user eve --alter --add-config "
         "SCRAM-SHA-256=[password=one],SCRAM-SHA-512=[iterations=5000,password=two]")
    login = tmp_path / "eve.properties"
    login.write_text(
        "security.protocol=SASL_SSL\nsasl.mechanism=SCRAM-SHA-512\nssl.truststore.type=PEM\n"
        f"ssl.truststore.location={cluster.ready['ca_certificate']}\n"
        "sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required "
        'username="eve" password="two";\n')
    for line in ("kafka-acls --list", "kafka-configs --user eve --describe",
                 "kafka-configs --user eve --alter --add-config producer_byte_rate=1"):
        assert "CLUSTER_AUTHORIZATION_FAILED" in ours(cluster, line, login, code=1)
    ours(cluster, "kafka-acls --add --allow-principal User:eve --cluster")
    assert ours(cluster, "kafka-configs --user eve --describe", login) == (
        "SCRAM credential configs for user-principal 'eve' are "
        "SCRAM-SHA-256=iterations=4096, SCRAM-SHA-512=iterations=5000\n")
    for line in ("kafka-acls --list", "kafka-features describe", "kafka-mirrors --list"):
        ours(cluster, line, login)
    ours(cluster, "kafka-configs --user eve --alter --delete-config SCRAM-SHA-512")
    ours(cluster, "kafka-features describe", login, code=1)


@pytest.mark.long
def test_acls_and_output_equal_those_of_kafkas_tool(cluster):
    def kafkas(line):
        return harness.tool("AclCommand", *connection(cluster), *line.split())

    def lines(text):
        """Kafka prints in the order of its hash tables, with a space before the first entry."""
        return sorted(line.lstrip(" ") for line in text.splitlines())

    for permissions in [
            "--allow-principal User:a --producer --consumer --idempotent --topic t --group g "
            "--transactional-id x --resource-pattern-type prefixed",
            "--allow-principal User:a --deny-principal User:b --deny-host 10.0.0.1 --topic * "
            "--cluster --user-principal User:c --delegation-token d"]:
        added = kafkas(f"--add {permissions}")
        ours(cluster, f"kafka-acls --remove --force {permissions}")
        assert lines(ours(cluster, f"kafka-acls --add {permissions}")) == lines(added)
    for line in [f"--add {permissions}", "--list", "--list --principal User:b",
                 "--list --topic tt --resource-pattern-type match"]:
        assert lines(ours(cluster, f"kafka-acls {line}")) == lines(kafkas(line))
