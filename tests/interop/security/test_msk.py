"""Logins to Amazon MSK with IAM, at the stand-ins of harness/security/aws.py."""

import contextlib
import json
import os
import subprocess
from pathlib import Path

import harness
import pytest
from harness.clients.confluent import produce
from harness.clusters import servers
from harness.mirroring.mirrors import recover_until_copied, wait_copied
from harness.security import aws
from harness.security.certificates import Issuer

pytestmark = pytest.mark.mirroring

PACKAGE = "software.amazon.msk.auth.iam"
IAM = {"sasl.mechanism": "AWS_MSK_IAM",
       "sasl.jaas.config": f"{PACKAGE}.IAMLoginModule required;",
       "sasl.client.callback.handler.class": f"{PACKAGE}.IAMClientCallbackHandler"}
OAUTH = {"sasl.mechanism": "OAUTHBEARER",
         "sasl.jaas.config":
             "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required;",
         "sasl.login.callback.handler.class": f"{PACKAGE}.IAMOAuthBearerLoginCallbackHandler",
         "sasl.client.callback.handler.class": f"{PACKAGE}.IAMOAuthBearerLoginCallbackHandler"}
both_mechanisms = pytest.mark.parametrize("login", [IAM, OAUTH], ids=["iam", "oauthbearer"])


def with_options(options):
    return {**IAM, "sasl.jaas.config": f"{PACKAGE}.IAMLoginModule required {options};"}


def key_variables(key):
    secrets = aws.credentials(key)
    variables = {"AWS_ACCESS_KEY_ID": key, "AWS_SECRET_ACCESS_KEY": secrets.secret_key}
    return variables | ({"AWS_SESSION_TOKEN": secrets.token} if secrets.token else {})


class Account:
    """An MSK cluster, and a machine at AWS from which tools and standbys log in to it."""

    def __init__(self, source, msk, services, authority, home):
        self.source, self.msk, self.services = source, msk, services
        self.authority, self.home = authority, home

    def client_file(self, login):
        settings = {"bootstrap.servers": self.msk.bootstrap, "security.protocol": "SASL_SSL",
                    "ssl.truststore.location": self.authority, **login}
        return self.write("client", "".join(f"{key}={value}\n" for key, value in settings.items()))

    def write(self, name, text):
        path, staged = self.home / name, self.home / "staged"
        path.parent.mkdir(exist_ok=True)
        staged.write_text(text)
        staged.replace(path)
        return str(path)

    def write_profiles(self, **keys):
        self.write(".aws/credentials", "".join(
            f"[{name}]\naws_access_key_id = {key}\n"
            f"aws_secret_access_key = {aws.credentials(key).secret_key}\n"
            for name, key in keys.items()))

    def web_identity(self, token, role=aws.ROLE):
        return {"AWS_ROLE_ARN": role, "AWS_WEB_IDENTITY_TOKEN_FILE": self.write("token", token)}

    def run_tool(self, login=IAM, **variables):
        return servers.run("kafka-topics", "--list", "--bootstrap-server", self.msk.bootstrap,
                           "--command-config", self.client_file(login), environment=variables)

    def identity(self, login):
        """The permanent key of a login, or what its temporary key was issued for."""
        return self.services.issued.get(login.key, login.key)

    def log_in(self, login=IAM, **variables):
        done = self.run_tool(login, **variables)
        assert done.returncode == 0, done
        return self.identity(self.msk.logins[-1])

    @contextlib.contextmanager
    def mirroring(self, topic, login=IAM, **variables):
        """A standby that logs in again every second, and still copies at the end."""
        self.msk.session_ms = 1000
        produce(self.source, harness.create_topic(self.source, topic, 1), 10)
        settings = {"mirror.aws.allowed.hosts": "localhost", "mirror.fetch.wait.max.ms": 100,
                    "mirror.metadata.refresh.interval.ms": 500, "mirror.topic.num.partitions": 1}
        with harness.Heliograph(1, settings, environment=variables) as standby:
            mirrors = standby.mirrors()
            mirrors.must("--create", "--mirror", "m", "--mirror-config", self.client_file(login))
            mirrors.start("m", topic)
            wait_copied(mirrors, "m", topic, 10)
            yield standby
            produce(self.source, topic, 10)
            recover_until_copied(mirrors, "m", topic, 20)
            log = standby.process.log.read_text()
            assert "secret/of" not in log and "token+of" not in log

    def wait_for_repeated_login(self, identity):
        self.msk.logins.clear()
        harness.eventually(lambda: any(login.is_repeated and self.identity(login) == identity
                                       for login in self.msk.logins), 90, f"{identity} again")


@pytest.fixture(scope="module")
def backend(tmp_path_factory):
    """The cluster behind the stand-in, its authority, and the arguments of `aws.Msk`."""
    issuer = Issuer(tmp_path_factory.mktemp("msk"))
    identity = issuer.identity("msk", "subjectAltName=DNS:localhost")
    port, broker_port = harness.free_ports(2)
    cluster = servers.Cluster([servers.COMBINED])
    settings = cluster.nodes[1].settings
    settings["listeners"] += f",IAM://127.0.0.1:{broker_port}"
    settings["advertised.listeners"] = f"PLAINTEXT://{cluster.bootstrap},IAM://localhost:{port}"
    settings["listener.security.protocol.map"] = (
        "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,IAM:PLAINTEXT")
    with cluster:
        yield cluster, issuer.file, (port, broker_port, identity)


@pytest.fixture
def account(backend, tmp_path, monkeypatch):
    source, authority, arguments = backend
    with aws.Msk(*arguments) as msk, aws.CredentialServices() as services:
        for name in [name for name in os.environ if name.startswith(("AWS_", "XDG_"))]:
            monkeypatch.delenv(name)
        monkeypatch.setenv("HOME", str(tmp_path))
        monkeypatch.setenv("AWS_REGION", aws.REGION)
        monkeypatch.setenv("AWS_ENDPOINT_URL_STS", services.url)
        monkeypatch.setenv("AWS_EC2_METADATA_SERVICE_ENDPOINT", services.url)
        yield Account(source, msk, services, authority, tmp_path)


@both_mechanisms
def test_signatures_equal_those_of_the_python_signer(account, login):
    for key in ("AKIAUSER", "ASIASESSION"):
        assert account.log_in(login, **key_variables(key)) == key
    wrong = key_variables("AKIAUSER") | {"AWS_SECRET_ACCESS_KEY": "wrong"}
    assert "Access denied" in account.run_tool(login, **wrong).stderr


@pytest.fixture(scope="module")
def java_signer():
    return harness.download("msk")


@pytest.mark.long
@pytest.mark.parametrize("key", ["AKIAUSER", "ASIASESSION"])
def test_signatures_equal_those_of_the_java_signer(java_signer, account, key):
    account.log_in(IAM, **key_variables(key))
    payload = json.loads(account.msk.logins[-1].message)
    account.log_in(OAUTH, **key_variables(key))
    url, query = aws.decode_token(aws.bearer_token(account.msk.logins[-1].message))
    command = harness.java_command(Path(__file__).with_name("MskSigner.java"), "localhost",
                                   payload["x-amz-date"], query["X-Amz-Date"], libs=java_signer)
    printed = subprocess.check_output(command, text=True, env=os.environ | key_variables(key))
    their_payload, their_token = printed.splitlines()
    assert json.loads(their_payload) | {"user-agent": payload["user-agent"]} == payload
    their_url, their_query = aws.decode_token(their_token)
    assert (their_url.rstrip("/"), their_query) == (url.rstrip("/"), query)


def test_each_source_of_credentials_takes_precedence_over_the_one_before(account):
    assert account.log_in() == "instance"
    variables = {"AWS_CONTAINER_CREDENTIALS_FULL_URI": f"{account.services.url}/container",
                 "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE": account.write("pod", "proof")}
    assert account.log_in(**variables) == "pod proof"
    account.write_profiles(default="AKIADEFAULT", other="AKIAOTHER")
    assert account.log_in(**variables) == "AKIADEFAULT"
    assert account.log_in(**variables, AWS_PROFILE="other") == "AKIAOTHER"
    variables |= account.web_identity("jwt")
    assert account.log_in(**variables) == "jwt heliograph"
    variables |= key_variables("AKIAUSER")
    assert account.log_in(**variables) == "AKIAUSER"
    assert account.log_in(with_options('awsProfileName="other"'), **variables) == "AKIAOTHER"


def test_role_is_assumed_with_the_key_of_the_machine_or_of_the_settings(account):
    role = f'awsRoleArn="{aws.ROLE}" awsStsRegion="{aws.REGION}" awsDebugCreds=true'
    assert account.log_in(with_options(role), **key_variables("ASIAME")) == "ASIAME heliograph"
    account.write("secret", aws.credentials("AKIAOWN").secret_key)
    role += (' awsRoleSessionName="standby" awsRoleExternalId="shop" awsRoleAccessKeyId="AKIAOWN"'
             f' awsRoleSecretAccessKey="${{dir:{account.home}:secret}}"')
    assert account.log_in(with_options(role)) == "AKIAOWN standby shop"


def test_failed_source_of_credentials_is_reported_and_no_other_is_used(account, monkeypatch):
    denied = account.web_identity("jwt", aws.ROLE + "-other")
    assert "No such role" in account.run_tool(**denied).stderr
    assert "profile 'none'" in account.run_tool(with_options("awsProfileName=none")).stderr
    account.services.is_down = True
    assert "found no AWS credentials" in account.run_tool().stderr
    monkeypatch.delenv("AWS_REGION")
    assert "AWS_REGION" in account.run_tool().stderr
    assert not account.msk.logins


@both_mechanisms
def test_mirror_logs_in_again_with_renewed_credentials(account, unique, login):
    account.services.seconds = 3
    with account.mirroring(unique("orders"), login, **account.web_identity("first")):
        account.web_identity("second")
        account.wait_for_repeated_login("second heliograph")


def test_mirror_reads_a_changed_profile(account, unique):
    account.write_profiles(default="AKIAOLD")
    with account.mirroring(unique("orders")):
        account.write_profiles(default="AKIANEW")
        account.wait_for_repeated_login("AKIANEW")


def test_mirror_keeps_its_credentials_until_they_are_refused(account, unique):
    with account.mirroring(unique("orders"), **account.web_identity("first")):
        account.web_identity("second")
        account.wait_for_repeated_login("first heliograph")
        account.wait_for_repeated_login("first heliograph")
        account.msk.revoked.update(account.services.issued)
        account.wait_for_repeated_login("second heliograph")


@pytest.mark.long
def test_mirror_uses_valid_credentials_while_their_renewal_fails(account, unique):
    account.services.seconds = 60
    with account.mirroring(unique("orders")) as standby:
        account.services.is_down = True
        harness.eventually(lambda: "previous AWS credentials" in standby.tail(), 60)
        account.wait_for_repeated_login("instance")
        account.services.is_down = False


@both_mechanisms
def test_broker_signs_nothing_for_a_host_that_is_not_allowed(account, login):
    with harness.Heliograph(1) as standby:
        done = standby.mirrors().run("--create", "--mirror", "m", "--mirror-config",
                                     account.client_file(login))
        assert done.returncode == 0, done
        harness.eventually(lambda: "mirror.aws.allowed.hosts" in standby.mirrors().run(
            "--start", "--mirror", "m", "--topics", "orders").stderr)
    assert not account.msk.logins and not account.services.issued


def test_standby_of_msk_says_that_applications_need_another_login(account, unique):
    topic = harness.create_topic(account.source, unique("orders"), 1)
    with harness.Heliograph(1, {"mirror.aws.allowed.hosts": "localhost"}) as standby:
        def create(settings):
            done = servers.run("standby", "create", "--from", account.client_file(settings),
                               "--on", standby.bootstrap, "--topics", topic, "--force", "--yes")
            assert done.returncode == 0, done
            return servers.run("standby", "status").stdout
        assert "IAM" in create(IAM)
        assert "IAM" not in create({**IAM, "mirror.check.exclude": "SASL_SSL"})
