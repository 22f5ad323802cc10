"""Sources with TLS, SASL and an authorizer, as nearly every Kafka in production has them.

One Kafka has a listener for each kind of security, and a plain one for the tests themselves.
"""

import contextlib
import itertools
import shutil
import struct
import time
from pathlib import Path

import harness
import pytest
from confluent_kafka import Consumer, KafkaException, TopicPartition
from confluent_kafka.admin import (
    AclOperation,
    AclPermissionType,
    NewTopic,
    ResourceType,
)
from harness.clients.confluent import commit
from harness.clusters.metrics import Scrape
from harness.clusters.topics import create_topic, produce
from harness.commands.configs_tool import must
from harness.mirroring.mirrors import wait_equal
from harness.protocol import wire
from harness.security.certificates import STORE_PASSWORD, Issuer
from harness.security.secured_kafka import (
    MODULES,
    NOWHERE,
    PERMISSIONS,
    SECRET,
    SESSION_SECONDS,
    SecuredKafka,
    login,
    user_without,
)
from harness.security.token_endpoint import TokenEndpoint

pytestmark = [pytest.mark.mirroring, pytest.mark.timeout(300)]


@pytest.fixture(scope="module")
def issuer(tmp_path_factory):
    return Issuer(tmp_path_factory.mktemp("certificates"))


@pytest.fixture(scope="module")
def source(issuer):
    with SecuredKafka(issuer) as kafka:
        kafka.set_password("alice", SECRET)
        kafka.set_permissions("alice", PERMISSIONS)
        yield kafka


@pytest.fixture(scope="module")
def endpoint(issuer):
    identity = issuer.identity("tokens", "subjectAltName=DNS:localhost")
    with TokenEndpoint(identity, "alice", "app", SECRET) as endpoint:
        yield endpoint


@pytest.fixture(autouse=True)
def no_secret_is_logged(destination):
    yield
    log = destination.process.log.read_text(errors="replace")
    assert SECRET not in log and STORE_PASSWORD not in log


def token_login(issuer, endpoint):
    return {
        "security.protocol": "SASL_SSL",
        "sasl.mechanism": "OAUTHBEARER",
        "sasl.oauthbearer.token.endpoint.url": endpoint.url,
        "sasl.oauthbearer.client.credentials.client.id": "app",
        "sasl.oauthbearer.client.credentials.client.secret": SECRET,
        "sasl.oauthbearer.scope": "kafka",
        "ssl.truststore.location": issuer.file,
    }


def assert_mirrors(source, destination, unique, servers, settings):
    """Copies a topic through these settings. Returns the mirror and the topic."""
    topic, mirror = create_topic(source, unique("secured")), unique("mirror")
    produce(source, topic, 50)
    cli = destination.mirrors()
    cli.create(mirror, servers, **settings)
    cli.start(mirror, topic)
    cli.wait_state(mirror, topic, "MIRRORING", partitions=2, lag=0)
    wait_equal(source, destination, topic, 2)
    return mirror, topic


def refusal(destination, mirror, topic):
    """What a start prints that the source refuses."""
    done = destination.mirrors().run("--start", "--mirror", mirror, "--topics", topic)
    assert done.returncode == 1, done.stdout
    assert SECRET not in done.stdout + done.stderr
    return done.stdout + done.stderr


def alter(destination, mirror, **settings):
    """Changes settings of a mirror, as IncrementalAlterConfigs does."""
    changes = [wire.compact_string(name) + b"\0" + wire.compact_string(str(value)) + wire.TAGS
               for name, value in settings.items()]
    resource = b"\x40" + wire.compact_string(mirror) + wire.compact_array(changes) + wire.TAGS
    body = wire.compact_array([resource]) + b"\0" + wire.TAGS
    with wire.Connection(destination.bootstrap.split(",")[0]) as connection:
        reader, _ = connection.call(44, 1, body)
        reader.int32()
        results = reader.compact_array(lambda: (reader.int16(), reader.compact_string(),
                                                reader.int8(), reader.compact_string(),
                                                reader.tags())[:2])
    assert results == [(0, None)], results


@pytest.mark.parametrize("mechanism", ["PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512"])
def test_password_works_with_every_truststore(source, destination, issuer, unique, mechanism):
    settings = login(issuer, mechanism)
    if mechanism == "PLAIN":
        settings["ssl.truststore.location"] = issuer.truststore("PKCS12")
        settings["ssl.truststore.password"] = STORE_PASSWORD
    elif mechanism == "SCRAM-SHA-512":
        del settings["ssl.truststore.location"]
        # A settings file joins continued lines.
        settings["ssl.truststore.certificates"] = issuer.file.read_text().replace("\n", " \\\n  ")
    assert_mirrors(source, destination, unique, source.listener("SASL"), settings)


def test_mirror_authenticates_with_an_oauth_token(source, destination, issuer, unique, endpoint):
    settings = token_login(issuer, endpoint) | {
        "sasl.jaas.config": f"{MODULES}oauthbearer.OAuthBearerLoginModule required "
                            f'clientId="app" clientSecret="{SECRET}" scope="kafka";',
        "sasl.login.callback.handler.class":
            f"{MODULES}oauthbearer.OAuthBearerLoginCallbackHandler",
    }
    for name in ("client.credentials.client.id", "client.credentials.client.secret", "scope"):
        del settings[f"sasl.oauthbearer.{name}"]
    assert_mirrors(source, destination, unique, source.listener("SASL"), settings)


@pytest.mark.parametrize("form", ["PKCS12", "PEM with an encrypted key"])
def test_mirror_authenticates_with_a_client_certificate(source, destination, issuer, unique, form):
    settings = {"security.protocol": "SSL", "ssl.truststore.location": issuer.file}
    if form == "PKCS12":
        settings |= {"ssl.keystore.location": issuer.keystore("alice"),
                     "ssl.keystore.password": STORE_PASSWORD}
    else:
        settings |= {"ssl.keystore.location": issuer.identity("alice", key_password=SECRET),
                     "ssl.key.password": SECRET}
    assert_mirrors(source, destination, unique, source.listener("MUTUAL"), settings)


def test_missing_client_certificate_is_reported(source, destination, issuer, unique):
    mirror = unique("mirror")
    settings = {"security.protocol": "SSL", "ssl.truststore.location": issuer.file}
    destination.mirrors().create(mirror, source.listener("MUTUAL"), **settings)
    text = refusal(destination, mirror, "any")
    assert "does not accept our certificate" in text, text


def test_wrong_password_fails_partitions_until_corrected(source, destination, issuer, unique):
    """A wrong password fails the partitions with a reason; the right one resumes them at once."""
    servers = source.listener("SASL")
    mirror, topic = assert_mirrors(source, destination, unique, servers, login(issuer))
    alter(destination, mirror, **{"sasl.jaas.config":
                                  login(issuer, password="wrong")["sasl.jaas.config"]})
    cli = destination.mirrors()
    rows = cli.wait_state(mirror, topic, "FAILED", partitions=2)
    for row in rows:
        assert "SCRAM-SHA-256 as user alice: it refused the user" in row["reason"]["text"], row
        assert "wrong" not in str(row["reason"]), row
    assert "SCRAM-SHA-256 as user alice" in refusal(destination, mirror, unique("other"))
    log = destination.process.log.read_text(errors="replace").splitlines()
    refusals = [line for line in log if "the source refuse" in line and mirror in line]
    assert 0 < len(refusals) <= destination.nodes, "a line per node, not per partition or attempt"
    produce(source, topic, 50, first=50)
    alter(destination, mirror, **{"sasl.jaas.config": login(issuer)["sasl.jaas.config"]})
    cli.wait_state(mirror, topic, "MIRRORING", partitions=2, lag=0, timeout=20)
    wait_equal(source, destination, topic, 2)


def test_missing_security_protocol_gets_a_hint(source, destination, unique):
    mirror = unique("mirror")
    destination.mirrors().create(mirror, source.listener("SASL"))
    text = refusal(destination, mirror, "any")
    assert "check the port and security.protocol" in text, text


def test_source_credentials_survive_a_restart(source, destination, issuer, unique):
    servers = source.listener("SASL")
    mirror, topic = assert_mirrors(source, destination, unique, servers, login(issuer))
    destination.kill()
    produce(source, topic, 50, first=50)
    destination.restart()
    destination.mirrors().wait_state(mirror, topic, "MIRRORING", partitions=2, lag=0)
    wait_equal(source, destination, topic, 2)


def test_host_name_mismatch_is_refused_unless_unchecked(source, destination, issuer, unique):
    mirror, servers = unique("mirror"), source.listener("SASL", host="127.0.0.1")
    destination.mirrors().create(mirror, servers, **login(issuer))
    text = refusal(destination, mirror, "any")
    assert "certificate" in text and "127.0.0.1" in text, text
    settings = login(issuer) | {"ssl.endpoint.identification.algorithm": ""}
    assert_mirrors(source, destination, unique, servers, settings)


def test_a_renewed_truststore_needs_no_restart(source, destination, issuer, unique, tmp_path):
    trusted = tmp_path / "trusted.pem"
    shutil.copy(Issuer(tmp_path, "expired").file, trusted)
    topic, mirror = create_topic(source, unique("renewed")), unique("mirror")
    cli = destination.mirrors()
    settings = login(issuer) | {"ssl.truststore.location": trusted}
    cli.create(mirror, source.listener("SASL"), **settings)
    assert "add the issuer's certificate" in refusal(destination, mirror, topic)
    shutil.copy(issuer.file, trusted)
    harness.eventually(lambda: cli.start(mirror, topic), 20, "a start with the new truststore")
    cli.wait_state(mirror, topic, "MIRRORING", partitions=2, lag=0)


def test_jks_stores_are_read(source, destination, issuer, unique):
    settings = {"security.protocol": "SSL", "ssl.truststore.location": issuer.truststore("JKS"),
                "ssl.keystore.location": issuer.jks_keystore("alice", SECRET),
                "ssl.keystore.password": STORE_PASSWORD, "ssl.key.password": SECRET}
    assert_mirrors(source, destination, unique, source.listener("MUTUAL"), settings)


def connected_ports(port):
    """The local ports of established connections to a port of this machine."""
    found = set()
    for table in ("/proc/net/tcp", "/proc/net/tcp6"):
        for line in Path(table).read_text().splitlines()[1:]:
            local, remote, state = line.split()[1:4]
            if state == "01" and int(remote.rsplit(":", 1)[1], 16) == port:
                found.add(local)
    return found


@pytest.mark.parametrize("mechanism", ["SCRAM-SHA-256", "OAUTHBEARER"])
def test_mirror_renews_its_sasl_session(source, destination, issuer, unique, endpoint, mechanism):
    """The source ends a connection whose session is over, unless the user has logged in again.
    The first tokens expire meanwhile."""
    servers, port = source.listener("BRIEF"), source.secured["BRIEF"]
    has_token = mechanism == "OAUTHBEARER"
    settings = token_login(issuer, endpoint) if has_token else login(issuer)
    mirror, topic = assert_mirrors(source, destination, unique, servers, settings)
    firsts = itertools.count(50, 10)

    def connections_outlast_their_sessions():
        before = connected_ports(port)
        ends = time.monotonic() + 3 * SESSION_SECONDS
        while time.monotonic() < ends:
            produce(source, topic, 10, first=next(firsts))
            time.sleep(0.2)
        return before and before <= connected_ports(port)

    # A busy machine can miss one renewal. Without renewals, every attempt fails.
    harness.eventually(connections_outlast_their_sessions, 90)
    destination.mirrors().wait_state(mirror, topic, "MIRRORING", partitions=2, lag=0)
    wait_equal(source, destination, topic, 2)


def test_secrets_are_not_described(source, destination, issuer, unique):
    mirror = unique("mirror")
    destination.mirrors().create(mirror, source.listener("SASL"), **login(issuer))
    # A secret is listed only if it is requested by name, and then without its value.
    for keys in (b"\0", wire.compact_array([wire.compact_string("sasl.jaas.config")])):
        resource = b"\x40" + wire.compact_string(mirror) + keys + wire.TAGS
        body = wire.compact_array([resource]) + b"\1\1" + wire.TAGS
        with wire.Connection(destination.bootstrap.split(",")[0]) as connection:
            reader, _ = connection.call(wire.DESCRIBE_CONFIGS, 4, body)
        assert struct.pack(">h", 0) == reader.data[reader.at + 5:reader.at + 7]
        assert (b"sasl.jaas.config" in reader.data) == (keys != b"\0")
        assert b"alice" not in reader.data and SECRET.encode() not in reader.data
    assert SECRET not in destination.process.log.read_text(errors="replace")


@pytest.mark.long
@pytest.mark.parametrize("permission",
                         [it for it in PERMISSIONS if it[1] == ResourceType.TOPIC],
                         ids=user_without)
def test_missing_permission_at_the_source_is_reported(source, destination, issuer, unique,
                                                      permission):
    user, (operation, _) = user_without(permission), permission
    source.set_permissions(user, PERMISSIONS)
    source.set_permissions(user, [permission], AclPermissionType.DENY)
    topic, mirror = create_topic(source, unique("forbidden")), unique("mirror")
    cli = destination.mirrors()
    cli.create(mirror, source.listener("SASL"), **login(issuer, "PLAIN", user))
    done = cli.run("--start", "--mirror", mirror, "--topics", topic)
    if done.returncode == 0:
        rows = cli.wait_state(mirror, topic, "FAILED", partitions=2)
        text = rows[0]["reason"]["text"]
    else:
        text = done.stdout + done.stderr
    assert f"lacks {operation.name} on topic {topic}" in text, text


@pytest.mark.long
def test_missing_permission_on_groups_is_reported_by_the_group_sync(source, issuer, unique):
    """Kafka hides the groups instead of refusing. Topics are copied all the same."""
    permission = next(permission for permission in PERMISSIONS
                      if permission[1] == ResourceType.GROUP)
    user = user_without(permission)
    source.set_permissions(user, PERMISSIONS)
    source.set_permissions(user, [permission], AclPermissionType.DENY)
    refresh = {"mirror.metadata.refresh.interval.ms": 1000}
    with harness.Heliograph(nodes=1, overrides=refresh) as destination:
        mirror, _ = assert_mirrors(source, destination, unique, source.listener("SASL"),
                                   login(issuer, "PLAIN", user))

        def described():
            text = destination.mirrors().notes("--describe", "--mirror", mirror)
            return " ".join(text.split())
        harness.eventually(lambda: "sync of group offsets: the mirror's user sees no group "
                           "at the source: it needs DESCRIBE on groups" in described(), 20,
                           "the missing permission")
        # A source may have no groups yet, which is no problem.
        source.lift_denial(user, permission)
        harness.eventually(lambda: "group offsets fails" not in described(), 20,
                           "a sync with the permission")


def test_unreachable_advertised_address_is_reported(source, destination, unique):
    """As with a Kafka in a container whose bootstrap address works, but not the one it names."""
    cli, near, far = destination.mirrors(), unique("near"), unique("far")
    known, new = (create_topic(source, unique(name), 2) for name in ("known", "new"))
    for topic in (known, new):
        produce(source, topic, 10)
    cli.create(near, source.bootstrap)
    cli.start(near, known)
    cli.wait_state(near, known, "MIRRORING", partitions=2, lag=0)
    cli.stop(near, known)
    cli.wait_state(near, known, "STOPPED", partitions=2)
    cli.create(far, source.listener("FAR"))
    cli.start(far, new)
    problem = f"{new} 0-1: MIRRORING: {NOWHERE} cannot be reached: "
    harness.eventually(lambda: problem in cli.notes("--describe", "--mirror", far), 10,
                       "the address in describe")
    unreachable = Scrape(destination).values("mirror_unreachable_partitions", mirror=far)
    assert sum(unreachable) == 2, unreachable
    log = destination.process.log.read_text(errors="replace")
    lines = [line for line in log.splitlines()
             if "of the source does not answer" in line and far in line]
    assert 0 < len(lines) <= 2 * destination.nodes, lines

    # The copy here can only be compared with what the leaders have.
    must(destination, "--entity-type", "mirrors", "--entity-name", near, "--alter",
         "--add-config", f"bootstrap.servers={source.listener('FAR')}")
    refused = cli.run("--start", "--mirror", near, "--topics", known)
    assert refused.returncode == 1 and f"{NOWHERE} cannot be reached: " in refused.stderr, (
        refused.stderr)


def test_missing_permission_to_forward_is_reported_before_any_write(source, synced, issuer,
                                                                    unique):
    settings = {**login(issuer), "mirror.writes": "forward"}
    mirror, topic = assert_mirrors(source, synced, unique, source.listener("SASL"), settings)

    def is_reported(action):
        cli = synced.mirrors()
        done = cli.status(mirror) if action == "status" else cli.run(action, "--mirror", mirror)
        return "needs WRITE" in (done.stdout if action == "status" else done.stderr)
    assert is_reported("status")
    harness.eventually(lambda: is_reported("--describe"), interval=0.2)
    source.set_permissions("alice", [(AclOperation.WRITE, ResourceType.TOPIC)], name=topic)
    harness.eventually(lambda: not any(map(is_reported, ["status", "--describe"])), interval=0.2)
    produce(synced, topic, 10)
    wait_equal(source, synced, topic, 2)


def test_copied_offsets_expire_after_a_deletion_but_not_after_a_lost_permission(source, issuer,
                                                                                unique):
    topic, hidden_topic = (create_topic(source, unique(it), 1) for it in ("shown", "hidden"))
    idle, hidden, of_hidden_topic, *deleted = (unique(f"group-{index}") for index in range(5))
    kept = {idle, hidden, of_hidden_topic}
    for group in [*kept, *deleted]:
        commit(source, group, hidden_topic if group == of_hidden_topic else topic, [0])
    overrides = {"offsets.retention.minutes": 1, "offsets.retention.check.interval.ms": 500,
                 "mirror.metadata.refresh.interval.ms": 1000}
    with harness.Heliograph(nodes=1, overrides=overrides) as standby:
        def groups_after_expiry():
            """The control expires every copy for which any time has been counted."""
            with contextlib.suppress(harness.ChaosError):
                standby.chaos("expire-offsets")
            return {it.labels["group"] for it in Scrape(standby).of("consumer_committed_offset")}

        standby.mirrors().create("dr", source.listener("SASL"), **login(issuer))
        standby.mirrors().start("dr", topic, hidden_topic)
        harness.eventually(lambda: groups_after_expiry() == {*kept, *deleted}, what="the copies")
        for kind, name in (ResourceType.GROUP, hidden), (ResourceType.TOPIC, hidden_topic):
            source.set_permissions("alice", [(AclOperation.ALL, kind)], AclPermissionType.DENY,
                                   name)
        admin = harness.admin(source.bootstrap)
        # The second group is deleted at least one whole check after the permissions were lost.
        while deleted:
            group = deleted.pop()
            admin.delete_consumer_groups([group])[group].result(20)
            harness.eventually(lambda: groups_after_expiry() == {*kept, *deleted},
                               what=f"the expiry of only {group}", interval=0.2)


@pytest.mark.long
def test_check_names_each_permission_that_forwarding_lacks(source, destination, issuer, unique):
    name = harness.create_topic(source, unique("forwarding"), 1)
    source.set_password(name, SECRET)
    source.set_permissions(name, [*PERMISSIONS, (AclOperation.WRITE, ResourceType.TOPIC)])
    cli, admin = destination.mirrors(), harness.admin(destination.bootstrap)
    cli.create(name, source.listener("SASL"), **login(issuer, user=name),
               **{"mirror.writes": "forward", "mirror.transactional.ids": ".*"})
    cli.must("--start", "--mirror", name, "--topics", f"{name}.*", "--wait")

    def check():
        return cli.status(name, "--json").stdout

    def create():
        admin.create_topics([NewTopic(f"{name}-new", 1)])[f"{name}-new"].result(30)

    source.set_permissions(name, [(AclOperation.CREATE, ResourceType.TOPIC)], name=name)
    with pytest.raises(KafkaException, match="needs CREATE on this topic at the source"):
        create()
    source.set_permissions(name, [(AclOperation.READ, ResourceType.GROUP)])
    for operation, resource in [("CREATE", "TOPIC"), ("ALTER", "TOPIC"), ("DELETE", "TOPIC"),
                                ("WRITE", "TRANSACTIONAL_ID")]:
        finding = f"needs {operation} "
        assert finding in check()
        source.set_permissions(name, [(AclOperation[operation], ResourceType[resource])])
        harness.eventually(lambda finding=finding: finding not in check())
    assert "Flink's prepared transactions are not protected" in check()
    create()
    source.set_permissions(name, [(AclOperation.READ, ResourceType.GROUP)], AclPermissionType.DENY)
    harness.eventually(lambda: "READ on groups" in check())
    cli.must("--stop", "--mirror", name, "--topics", ".*", "--wait")
    cli.must("--delete", "--mirror", name)


@pytest.mark.long
def test_commits_and_deletions_need_the_mirrors_permissions_on_groups(source, destination, issuer,
                                                                      unique):
    name = harness.create_topic(source, unique("commits"), 1)
    source.set_password(name, SECRET)
    source.set_permissions(name, [*PERMISSIONS, (AclOperation.WRITE, ResourceType.TOPIC)])
    commit(source, name, name, [0])
    cli, admin = destination.mirrors(), harness.admin(destination.bootstrap)
    cli.create(name, source.listener("SASL"), **login(issuer, user=name),
               **{"mirror.writes": "forward"})
    cli.must("--start", "--mirror", name, "--topics", name, "--wait")

    def is_denied():
        return "commits-denied" in cli.status(name, "--json").stdout

    def delete():
        return admin.delete_consumer_groups([name])[name].result(20) is None

    assert is_denied(), "the check foresees it"
    source.set_permissions(name, [(AclOperation.READ, ResourceType.GROUP)], name=name)
    harness.eventually(lambda: not is_denied())
    commit(destination, name, name, [0])

    # Kafka has no such group yet, so only its commit reveals the missing permission.
    consumer = Consumer({"bootstrap.servers": destination.bootstrap, "group.id": unique("new")})
    with contextlib.closing(consumer), pytest.raises(KafkaException, match="LOAD_IN_PROGRESS"):
        consumer.commit(offsets=[TopicPartition(name, 0, 0)], asynchronous=False)
    harness.eventually(is_denied)

    with pytest.raises(KafkaException, match="GROUP_AUTHORIZATION_FAILED"):
        delete()
    source.set_permissions(name, [(AclOperation.DELETE, ResourceType.GROUP)], name=name)
    harness.eventually(delete)
    cli.must("--stop", "--mirror", name, "--topics", ".*", "--wait")
    cli.must("--delete", "--mirror", name)
