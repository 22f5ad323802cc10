"""All permissions on a mirror give no access to other topics, files, stored passwords or ACLs."""


import harness
import pytest
from confluent_kafka import Producer
from harness.clients import load
from harness.clusters.topics import create_topic
from harness.security.users import User, login

pytestmark = pytest.mark.mirroring

CLUSTER, TOPIC = "CLUSTER_AUTHORIZATION_FAILED", "TOPIC_AUTHORIZATION_FAILED"
ALLOW = "acls --add --allow-principal User:op --operation"
DENY = ALLOW.replace("allow", "deny")


@pytest.fixture
def users():
    """A super user, and an operator with all permissions on mirrors and on the topics `own-…`."""
    secured = ["--user", "admin:x", "--user", "op:x", "--acls"]
    with harness.Heliograph(nodes=1, arguments=secured) as cluster:
        admin = User(cluster, "admin")
        for resource in ("--cluster-mirror *", "--topic own- --resource-pattern-type prefixed"):
            admin.run(f"acls --add --allow-principal User:op {resource}")
        yield admin, User(cluster, "op")


def test_files_endpoints_and_patterns_need_alter_on_the_cluster(users):
    admin, operator = users
    nowhere = "bootstrap.servers=127.0.0.1:1"
    operator.create("m", [nowhere, "security.protocol=SSL"])
    for setting in ("ssl.truststore.location=/none", "ssl.keystore.location=/none",
                    "sasl.oauthbearer.token.endpoint.url=http://127.0.0.1:1/",
                    "mirror.topics.include=own-.*", "topics.include=own-.*", "acls.include=*"):
        operator.create("other", [nowhere, "security.protocol=SSL", setting], CLUSTER)
        operator.set("m", setting, CLUSTER)
    operator.set("m", "mirror.groups.include=g", CLUSTER)
    admin.run("acls --add --allow-principal User:op --cluster --operation Alter")
    operator.set("m", "mirror.topics.include=own-.*,mirror.groups.include=g")
    operator.set("m", "ssl.truststore.location=/none", "INVALID_CONFIG")


def test_secret_files_and_the_aws_identity_need_alter_on_the_cluster(users):
    admin, operator = users
    admin.run(f"{ALLOW} Read --group *")
    source = ["bootstrap.servers=127.0.0.1:1", "security.protocol=SASL_SSL"]
    refusal = CLUSTER, "AWS identity"
    operator.create("m", [*source, login("a")])
    for setting in (login("${dir:/a:b}"), "ssl.key.password=${file:/a:b}",
                    "sasl.mechanism=AWS_MSK_IAM",
                    "sasl.login.callback.handler.class="
                    "software.amazon.msk.auth.iam.IAMOAuthBearerLoginCallbackHandler"):
        operator.create("other", [*source, setting], *refusal)
        operator.set("m", setting, *refusal)
    operator.create("escaped", [*source, login(r"\\044{dir:/a:b}")], *refusal)
    admin.create("msk", [*source, "sasl.mechanism=AWS_MSK_IAM"])
    operator.set("msk", "bootstrap.servers=127.0.0.1:2", *refusal)
    operator.set("msk", "mirror.groups.sync.interval.ms=1000")


def test_a_stored_password_is_not_sent_elsewhere(users):
    admin, operator = users
    admin.run(f"{ALLOW} Read --group *")
    admin.create("m", ["bootstrap.servers=127.0.0.1:1", "security.protocol=SASL_SSL", login("a")])
    for change in ("bootstrap.servers=127.0.0.1:2", "security.protocol=SASL_PLAINTEXT",
                   "ssl.endpoint.identification.algorithm="):
        operator.set("m", change, CLUSTER, "sasl.jaas.config")
    operator.set("m", f"bootstrap.servers=127.0.0.1:2,{login('a')}")
    operator.set("m", "mirror.groups.sync.interval.ms=1000")


def test_only_an_admin_can_change_the_source_of_acls(users):
    admin, operator = users
    operator.create("m", ["bootstrap.servers=127.0.0.1:1"])
    operator.set("m", "bootstrap.servers=127.0.0.1:2")
    operator.set("m", "mirror.acl.include=*", CLUSTER)
    admin.set("m", "mirror.acl.include=*")
    operator.set("m", "bootstrap.servers=127.0.0.1:1", CLUSTER, "mirror.acl.include")
    operator.set("m", "mirror.acl.include", CLUSTER, option="--delete-config")


def test_only_an_admin_decides_where_a_bootstrap_port_relays_to(users):
    admin, operator = users
    nowhere, port = "bootstrap.servers=127.0.0.1:1", "mirror.bootstrap.port"
    operator.create("m", [nowhere, f"{port}=0"], CLUSTER)
    operator.create("m", [nowhere])
    operator.set("m", f"{port}=0", CLUSTER)
    admin.set("m", f"{port}=0")
    operator.set("m", "bootstrap.servers=127.0.0.1:2", CLUSTER, port)
    operator.set("m", port, CLUSTER, option="--delete-config")
    operator.run("mirrors --delete --mirror m", "INVALID_REQUEST", port)
    operator.set("m", "mirror.groups.sync.interval.ms=1000")


def test_only_an_admin_decides_where_writes_are_forwarded_to(users):
    admin, operator = users
    nowhere, forward = "bootstrap.servers=127.0.0.1:1", "mirror.writes=forward"
    operator.create("m", [nowhere, forward], CLUSTER)
    operator.create("m", [nowhere])
    operator.set("m", forward, CLUSTER)
    admin.set("m", forward)
    operator.set("m", "bootstrap.servers=127.0.0.1:2", CLUSTER, "mirror.writes")
    operator.set("m", "mirror.writes", CLUSTER, option="--delete-config")
    operator.set("m", "mirror.failover.after.ms=30000", CLUSTER)
    admin.set("m", "mirror.failover.after.ms=30000,mirror.failover.disarmed=true")
    operator.set("m", "mirror.failover.disarmed", CLUSTER, option="--delete-config")


def test_only_an_admin_adds_topics_to_a_mirror_that_forwards(users, single, unique):
    admin, operator = users
    topic = create_topic(single, unique("own-a"), 1)
    admin.run(f"{ALLOW} All --topic *")
    admin.create("m", [f"bootstrap.servers={single.bootstrap}", "mirror.writes=forward"])
    for topics in (topic, "own-.*"):
        operator.run(f"mirrors --start --mirror m --topics {topics}", CLUSTER, "mirror.writes")
    operator.set("m", "mirror.topics.include=own-.*", CLUSTER, "mirror.writes")


def test_only_an_admin_chooses_the_ids_and_groups_of_forwarded_transactions(users, single):
    admin, operator = users
    ids = "mirror.transactional.ids"
    admin.create("m", [f"bootstrap.servers={single.bootstrap}", "mirror.writes=forward",
                       f"{ids}=app-.*", "mirror.groups.include=app"])
    operator.set("m", f"{ids}=.*", CLUSTER, ids)
    operator.set("m", "mirror.groups.include=.*", CLUSTER, "mirror.writes")


def test_forwarded_write_needs_write_locally_and_counts_against_quotas_locally(users, single,
                                                                               unique):
    admin, _ = users
    own, foreign = (create_topic(single, unique(name), 1) for name in ("own-a", "other"))
    admin.create("m", [f"bootstrap.servers={single.bootstrap}", "mirror.writes=forward"])
    admin.run(f"mirrors --start --mirror m --topics {own},{foreign} --wait")
    admin.run(f"{ALLOW} Read --topic {foreign}")
    admin.run("configs --entity-type users --entity-name op --alter "
              "--add-config producer_byte_rate=1000")
    errors, throttles = [], []
    producer = Producer({
        "bootstrap.servers": admin.cluster.bootstrap, "security.protocol": "SASL_PLAINTEXT",
        "sasl.mechanism": "PLAIN", "sasl.username": "op", "sasl.password": "x",
        "throttle_cb": throttles.append})
    for topic, size in [(foreign, 1), (own, 100_000)]:
        producer.produce(topic, bytes(size), on_delivery=lambda error, _: errors.append(error))
        assert producer.flush(30) == 0
    assert [error and error.name() for error in errors] == [TOPIC, None] and throttles
    assert [len(load.read_all(single.bootstrap, topic, 1)) for topic in (foreign, own)] == [0, 1]


def test_patterns_start_and_stop_only_authorized_topics(users, single, unique):
    admin, operator = users
    own, foreign = (create_topic(single, unique(name), 1) for name in ("own-a", "foreign"))
    operator.create("m", [f"bootstrap.servers={single.bootstrap}"])
    start, stop = (f"mirrors --{action} --mirror m --topics" for action in ("start", "stop"))
    operator.run(f"{start} {own}")
    operator.run(f"{start} own-.*", CLUSTER, "all topics")
    admin.run(f"{start} foreign.*")
    for line in (f"{start} foreign.*", f"{stop} .*", f"{start} {own} --exclude f.*"):
        operator.run(line, TOPIC, foreign)
    operator.set("m", "mirror.topics.exclude=[__.*,f.*]", TOPIC, foreign)
    operator.set("m", "mirror.topics.exclude=", CLUSTER)
    for command in (start, stop, stop.replace("--stop", "--stop --drain")):
        operator.run(f"{command} {own} --redirect-clients", CLUSTER, "redirect")
    operator.run(f"{stop} own-.*")

    admin.run("acls --add --allow-principal User:op --topic * --operation AlterConfigs")
    operator.set("m", "mirror.topics.include=new-.*", CLUSTER, "WRITE")
    admin.run(f"{ALLOW} Write --topic *")
    operator.set("m", "mirror.topics.include=new-.*")
    admin.run("acls --add --deny-principal User:op --topic x --resource-pattern-type prefixed")
    operator.set("m", "mirror.topics.include=newer-.*", CLUSTER)


def test_changing_the_source_requires_permissions_on_all_topics_of_the_mirror(users, single,
                                                                              unique):
    admin, operator = users
    own, foreign = (create_topic(single, unique(name), 1) for name in ("own-a", "foreign"))
    elsewhere = "bootstrap.servers=127.0.0.1:1"
    admin.create("m", [f"bootstrap.servers={single.bootstrap}", "mirror.groups.include="])
    admin.run(f"mirrors --start --mirror m --topics {own},{foreign}")
    admin.run(f"mirrors --stop --mirror m --topics {foreign}")
    for change in (elsewhere, "mirror.topic.properties.exclude=x", "mirror.local.retention=true",
                   "mirror.follow.truncation=true"):
        operator.set("m", change, CLUSTER, "the mirror's topics")
    admin.run(f"acls --add --allow-principal User:op --topic {foreign} --operation AlterConfigs")
    operator.set("m", elsewhere, CLUSTER, "WRITE")
    admin.run(f"{ALLOW} Write --topic {foreign}")
    operator.set("m", elsewhere)
    admin.set("m", "mirror.topics.include=new-.*")
    operator.set("m", "bootstrap.servers=127.0.0.1:2", CLUSTER, "all topics")


def test_starting_a_topic_needs_write_on_it(users, single, unique):
    admin, operator = users
    topic = create_topic(single, unique("own-a"), 1)
    admin.run(f"{DENY} Write --topic {topic}")
    operator.create("m", [f"bootstrap.servers={single.bootstrap}"])
    operator.run(f"mirrors --start --mirror m --topics {topic}", TOPIC, "WRITE", topic)
    admin.run(f"{ALLOW} Alter --cluster")
    operator.run(f"mirrors --start --mirror m --topics {topic}")


def test_copying_offsets_needs_read_on_every_group_that_may_match(users):
    admin, operator = users
    nowhere, include = "bootstrap.servers=127.0.0.1:1", "mirror.groups.include"
    admin.run(f"{ALLOW} Read --group own- --group eu. --resource-pattern-type prefixed")
    admin.run(f"{ALLOW} Read --group one")
    admin.run(f"{DENY} Read --group own-secret")
    for mirror, given, stored in [("a", [], ""), ("b", [f"{include}=other"], ""),
                                  ("c", [f"{include}=one"], "one")]:
        assert (include in operator.create(mirror, [nowhere, *given])) == (not stored)
        shown = admin.run(f"configs --entity-type mirrors --entity-name {mirror} --describe")
        assert f" {include}={stored} " in shown
    for pattern in ("one", "own-a.*", r"eu\..*"):
        operator.set("a", f"{include}={pattern}")
    for pattern in ("one.*", "own-.*", "one|x", "own-a|.*", r"eu\.*", "[one,x]", "*"):
        operator.set("a", f"{include}={pattern}", CLUSTER, "READ")
    operator.set("a", include, CLUSTER, option="--delete-config")

    admin.create("m", [nowhere])
    operator.set("m", "bootstrap.servers=127.0.0.1:2", CLUSTER, include)
    operator.set("m", f"bootstrap.servers=127.0.0.1:2,{include}=")


def test_stop_by_a_user_who_cannot_read_patterns_says_that_they_are_removed(users):
    admin, operator = users
    admin.create("m", ["bootstrap.servers=127.0.0.1:1", "mirror.topics.include=a.*,b.*"])
    admin.run(f"{DENY} DescribeConfigs --cluster-mirror m")
    stop = "mirrors --stop --mirror m --topics"
    some = operator.run(f"{stop} a.*", "No topic", "these patterns, they are removed from it: a.*")
    everything = operator.run(f"{stop} .*")
    assert "All patterns are removed" in everything, everything
    assert "go on discovering" not in some + everything
