"""The routes that the console's page uses, and who may use them."""

import http.client
import json
import os
import re
import signal
import time
import urllib.parse

import harness
import pytest
from confluent_kafka import Consumer, Producer, TopicPartition
from harness import eventually
from harness.clients import transactions
from harness.clusters import servers

pytestmark = pytest.mark.mirroring

TOKEN = "the-token-of-the-console"
READONLY_TOKEN = "the-token-of-the-auditor"
JSON = {"Content-Type": "application/json"}
SEARCH = "search?topic=orders&partition=0&from_offset=0&to_offset=1&text="
READS = ["cluster", "actors", "topics", "topic?name=orders", "records?topic=orders", "groups",
         "group?name=nobody", "mirrors", "mirror?name=none", "mirror/check?name=none",
         "mirror/failover?name=none", f"{SEARCH}x", "schemas", "schema?subject=none"]
FAILOVER = {"name": "none", "action": "failover"}
EDITS = [{"action": "create-topic", "topic": "edited"},
         {"action": "write", "topic": "edited", "records": [{"value": "v"}]},
         {"action": "empty-topic", "topic": "edited"},
         {"action": "reset-offsets", "group": "nobody", "to": "earliest"}]


class Console:
    """The HTTP port of one process."""

    def __init__(self, url, token=None):
        self.address = urllib.parse.urlsplit(url).netloc
        self.login = {"Authorization": f"Bearer {token}"} if token else {}

    def request(self, path, body=None, headers=JSON):
        connection = http.client.HTTPConnection(self.address, timeout=60)
        try:
            connection.request("POST" if body else "GET", path, body and json.dumps(body),
                               {**self.login, **headers})
            response = connection.getresponse()
            return response.status, response.read().decode(), response.headers
        finally:
            connection.close()

    def status(self, route, body=None, **headers):
        return self.request(f"/api/{route}", body, {**JSON, **headers})[0]

    def get(self, route, body=None, **query):
        status, text, _ = self.request(f"/api/{route}?{urllib.parse.urlencode(query)}", body)
        assert status == 200, text
        return json.loads(text)

    def until(self, route, condition, **query):
        def reached():
            response = self.get(route, **query)
            assert condition(response), response
            return response
        return eventually(reached, 60, f"a state of {route}", interval=0.1)


@pytest.fixture(scope="module")
def cluster():
    overrides = {"group.initial.rebalance.delay.ms": 0, "offsets.topic.num.partitions": 3}
    with harness.Heliograph(3, overrides, arguments=["--topic", "orders:3"]) as started:
        yield started


@pytest.fixture(scope="module")
def console(cluster):
    return Console(cluster.ready["console"])


@pytest.fixture(scope="module")
def secured():
    arguments = ["--tls", "--acls", "--user", "admin:secret", "--topic", "orders:1"]
    with harness.Heliograph(1, arguments=arguments) as started:
        yield started


@pytest.fixture(scope="module")
def processes():
    tokens = {"console.token": TOKEN, "console.readonly.token": READONLY_TOKEN}
    with servers.Cluster([servers.COMBINED, servers.BROKER], tokens) as started:
        harness.create_topic(started, "orders", 2, replicas=[[1], [2]])
        yield started


def write(cluster, topic, values, partition=0, settings=None, **record):
    producer = Producer({"bootstrap.servers": cluster.bootstrap, **(settings or {})})
    failures = []
    for value in values:
        producer.produce(topic, value, partition=partition, **record,
                         on_delivery=lambda error, _: error and failures.append(error))
    assert producer.flush(30) == 0 and not failures


def test_dev_prints_the_console_url_and_the_page_cannot_be_framed(cluster, console):
    assert cluster.ready["console"] == f"{cluster.http}/"
    eventually(lambda: f"Console: {cluster.http}/\n" in cluster.process.log.read_text())
    page = console.request("/")[1]
    files = re.findall(r'"(assets/[\w.-]+)"', page)
    assert files, page
    for path in ["", *files, "api/cluster", "api/topic"]:
        status, _, headers = console.request(f"/{path}")
        assert status == (400 if path == "api/topic" else 200), path
        assert headers["X-Frame-Options"] == "DENY" and headers["Cache-Control"] == "no-store"
        assert headers["X-Content-Type-Options"] == "nosniff"
        for rule in ("default-src 'none'", "frame-ancestors 'none'"):
            assert rule in headers["Content-Security-Policy"]
    assert console.request("/assets/..%2F..%2Fconsole.rs")[0] == 404


def test_another_web_page_can_neither_read_nor_fail_over(console):
    for route in READS:
        assert console.status(route, Origin="http://attacker.example") == 403
        assert console.status(route, Host="attacker.example") == 403
    assert console.status("edit", EDITS[0], Host="attacker.example") == 403
    assert console.status("standby", FAILOVER, Origin="null") == 403
    assert console.status("standby", FAILOVER, **{"Content-Type": "text/plain"}) == 400


@pytest.mark.parametrize("route, status", [
    ("topic?name=none", 404), ("records?topic=orders&partition=3", 404), ("group?name=..", 404),
    ("mirror?name=none", 404), ("nothing", 404), ("topics?limit=1001", 400),
    ("mirror/check?name=none", 404), ("mirror/failover?name=none", 404),
    ("records?topic=orders&from_offset=0", 400), ("records?topic=orders&from_ms=-1", 400),
    ("records?topic=orders&partition=0&from_offset=0&from_ms=0", 400),
    (SEARCH, 400), (f"{SEARCH}x&limit=0", 400), (f"{SEARCH}x&part=no", 400), ("schemas", 404),
    ("records?topic=orders&limit=101", 400), ("actors?offset=-1", 400), ("records", 400)])
def test_bad_requests_get_an_error_message(console, route, status):
    found, text, _ = console.request(f"/api/{route}")
    assert found == status and json.loads(text)["message"]


def test_topics_are_filtered_and_paged_and_have_sizes_and_settings(cluster, console):
    for name in ("paged-a", "paged-b"):
        harness.create_topic(cluster, name, 3, **{"retention.ms": "123456789"})
    write(cluster, "paged-b", [b"x"] * 5, partition=2)
    listed = console.get("topics", filter="PAGED", offset=1, limit=1)
    (topic,) = listed["topics"]
    assert (listed["total"], topic["name"], topic["replication_factor"]) == (2, "paged-b", 3)
    described = console.get("topic", name="paged-b", offset=2)
    (last,) = described["partitions"]
    assert (described["total"], last["start_offset"], last["end_offset"]) == (3, 0, 5)
    assert last["size_bytes"] == topic["size_bytes"] > 0 and last["leader"] in last["isr"]
    own = {it["name"]: it["value"] for it in described["settings"] if not it["is_default"]}
    assert own == {"retention.ms": "123456789"} and described["problems"] == []


def test_the_latest_records_are_bounded_in_count_and_bytes(cluster, console):
    harness.create_topic(cluster, "latest", 2)
    write(cluster, "latest", [b"%d" % n for n in range(50)], settings={"compression.type": "zstd"})
    write(cluster, "latest", [b"<b>\xc3\xa4"], 1, key=b"\xff\0", headers=[("h", None)])
    newest, *older = console.get("records", topic="latest", limit=3)["records"]
    assert [record["value"]["text"] for record in older] == ["49", "48"]
    assert (newest["value"]["text"], newest["key"]["text"]) == ("<b>ä", "ff00")
    assert newest["headers"] == [{"name": "h", "value": None}]
    write(cluster, "latest", [b"x" + "ä".encode() * 300_000] * 12, 1)
    large = console.get("records", topic="latest", partition=1)["records"]
    assert 0 < len(large) < 12 and large[0]["offset"] == 12
    assert large[0]["value"] == {"text": "x" + "ä" * 2047, "encoding": "utf-8", "bytes": 600_001,
                                 "truncated": True}
    # A batch that is too large to open hides no newer records.
    write(cluster, "latest", [bytes(17 << 20)],
          settings={"compression.type": "zstd", "message.max.bytes": 20 << 20})
    write(cluster, "latest", [b"newer"])
    found = console.get("records", topic="latest", partition=0)
    assert [record["value"]["text"] for record in found["records"]] == ["newer"]
    assert "offset 50" in found["problems"][0]
    step = console.get("search", topic="latest", partition=0, from_offset=50, to_offset=52,
                       text="newer")
    assert step["next_offset"] == 51 and "50 to 50" in step["problems"][0]


def test_records_are_read_forward_from_an_offset_or_a_time(cluster, console):
    def read(**query):
        found = console.get("records", topic="forward", **{"limit": 3, **query})
        assert found["problems"] == []
        return [(it["partition"], it["offset"]) for it in found["records"]], found["next_offset"]

    harness.create_topic(cluster, "forward", 2)
    start = int(time.time() * 1000)
    write(cluster, "forward", [b"x"] * 10, settings={"compression.type": "zstd"}, timestamp=start)
    write(cluster, "forward", [b"x"], timestamp=start + 2)
    write(cluster, "forward", [b"x"], 1, timestamp=start + 1)
    assert read(partition=0, from_offset=4) == ([(0, 4), (0, 5), (0, 6)], 7)
    assert read(partition=0, from_offset=9) == ([(0, 9), (0, 10)], None)
    assert read(from_ms=start + 1) == ([(1, 0), (0, 10)], None)
    assert read(from_ms=start + 3) == read(partition=0, from_offset=99) == ([], None)
    # Large records shorten a page, but none is skipped.
    write(cluster, "forward", [bytes(600_000)] * 8, 1)
    page, following = read(partition=1, from_offset=1, limit=8)
    assert page == [(1, offset) for offset in range(1, following)] and 1 < following < 9


@pytest.mark.parametrize("protocol", ["classic", "consumer"])
def test_groups_show_members_and_lag(cluster, console, protocol):
    topic, group = harness.create_topic(cluster, f"lag-{protocol}", 2), f"../<{protocol}>"
    write(cluster, topic, [b"x"] * 10)
    consumer = Consumer({"bootstrap.servers": cluster.bootstrap, "group.id": group,
                         "group.protocol": protocol, "client.id": "reader",
                         "enable.auto.commit": False})
    try:
        consumer.subscribe([topic])
        eventually(lambda: (consumer.poll(0.05), consumer.assignment())[1])
        assert console.get("group", name=group)["waiting"] == 10
        consumer.commit(offsets=[TopicPartition(topic, 0, 3)], asynchronous=False)
        (listed,) = console.get("groups", filter=protocol)["groups"]
        described = console.get("group", name=group)
    finally:
        consumer.close()
    assert [listed[key] for key in ("name", "type", "members", "lag")] == [group, protocol, 1, 7]
    assert listed["waiting"] is None
    (member,) = described["members"]
    assert (described["type"], member["client_id"]) == (protocol, "reader")
    assert [(it["committed"], it["end_offset"], it["lag"], it["member"])
            for it in described["partitions"]] == [(3, 10, 7, member["id"]),
                                                   (None, 0, None, member["id"])]


def test_a_topic_is_emptied_after_its_transaction_and_a_search_skips_the_gap(cluster, console):
    topic = harness.create_topic(cluster, "emptied", 1)
    edit = {"action": "empty-topic", "topic": topic}
    terms = {"topic": topic, "partition": 0, "from_offset": 0, "to_offset": 2, "text": "x"}
    producer = transactions.producer(cluster, "emptier")
    producer.begin_transaction()
    producer.produce(topic, b"x")
    assert producer.flush(30) == 0
    assert "open transaction" in console.request("/api/edit", edit)[1]
    producer.commit_transaction(30)
    console.until("topic", lambda it: it["records_at_most"] == 2, name=topic)
    console.until("search", lambda it: (it["searched"], it["next_offset"]) == (1, 2), **terms)
    console.get("edit", edit)
    assert console.get("topic", name=topic)["records_at_most"] == 0
    step = console.get("search", **terms)
    assert (step["searched"], step["next_offset"]) == (0, 2)


def test_throughput_counts_each_record_once(cluster, console):
    harness.create_topic(cluster, "counted", 1)
    before = console.get("cluster")["throughput"]
    write(cluster, "counted", [b"x" * 100] * 10)
    after = console.get("cluster")["throughput"]
    assert after["records"] - before["records"] == 10
    assert after["bytes_in"] - before["bytes_in"] > 1000


def test_the_outline_is_limited_and_shows_restarts(cluster, console):
    harness.create_topic(cluster, "wide", 4)
    path = "node/2/partition/wide-3"
    console.until("actors", lambda found: found["total"] == 12, filter="partition/wide-")
    cluster.chaos("kill", actors=path)
    outline = console.until("actors", lambda found: path in str(found["restarts"]), limit=1)
    (actor,) = [it for it in outline["actors"] if it["path"].startswith("node/2/partition/")]
    assert (actor["path"], actor["restarts"]) == (path, 1)
    (parent,) = [it for it in outline["actors"] if it["path"] == actor["parent"]]
    children = console.get("actors", parent=parent["path"], limit=2)
    assert children["total"] == parent["children"] > len(children["actors"]) == 2


def test_a_mirror_is_paused_resumed_and_failed_over(cluster, console, processes):
    harness.create_topic(processes, "copied", 2)
    write(processes, "copied", [b"x"] * 5)
    cluster.mirrors().create("standby", processes.bootstrap)
    console.until("mirrors", lambda it: "no-topics" in str(it))
    cluster.mirrors().start("standby", "copied")

    def reach(state):
        listed = console.until("mirrors", lambda it: it["mirrors"][0]["states"] == {state: 2})
        return listed["mirrors"][0]

    def change(action, topics=".*"):
        return console.get("mirror", {"name": "standby", "action": action, "topics": topics})

    def move(action, **options):
        return console.get("standby", {"name": "standby", "action": action, **options})

    assert reach("MIRRORING")["source"] == processes.bootstrap
    console.until("mirror", lambda it: it["partitions"][0]["destination_offset"] == 5,
                  name="standby")
    console.until("mirrors", lambda it: it["mirrors"][0]["protection"]["state"] == "ready")
    assert reach("MIRRORING")["offset_sum"] == 5 and change("check", "")["check"]["checked_ms"]
    paused = change("pause")
    assert paused["output"] == "Paused mirroring for 1 topic(s) in mirror standby: [copied]\n"
    assert reach("PAUSED")["protection"]["cause"] == "paused"
    assert not console.get("mirror/check", name="standby")["ready"]
    write(processes, "copied", [b"x"] * 3)
    console.until("mirrors", lambda it: it["mirrors"][0]["lag"] == 3)
    preview = move("failover-dry-run")
    assert preview["report"]["missing"] == {"at_least": 3, "is_exact": False}
    refusal = move("switchover")
    assert refusal["needs_force"] and refusal["switchover_began_ms"] is None
    assert not move("redirect-clients")["ok"]
    # A script that names some topics must not fail over all of them.
    assert console.status("standby", {**FAILOVER, "name": "standby", "topics": "other"}) == 400
    assert move("switchover", force=True)["ok"]
    console.until("mirrors", lambda it: "PAUSED" in str(it["mirrors"][0]["switchover"]["lines"]))
    move("cancel-switchover")
    console.until("mirrors", lambda it: "The source is still in charge" in str(it))
    assert change("resume")["ok"] and not change("resume", "other.*")["ok"]
    reach("MIRRORING")
    console.until("mirrors", lambda it: it["mirrors"][0]["protection"]["state"] == "ready")
    refusal = move("failover")
    of_tool = servers.run("standby", "failover", "--yes", "--on", cluster.bootstrap)
    assert refusal["needs_force"] and refusal["headline"].startswith("The source still works")
    assert refusal["headline"].replace("The source", "Kafka") in of_tool.stdout + of_tool.stderr
    assert move("failover", force=True)["report"]["total"] == 1
    stopped = reach("STOPPED")
    assert (stopped["lag"], stopped["problems"], stopped["switchover"]) == (None, [], None)
    write(cluster, "copied", [b"written here"])
    assert "2 of 2 partitions" not in cluster.process.log.read_text()


def test_every_fault_comes_with_its_undo_and_none_hits_the_console(cluster, console):
    cluster.chaos("cut", from_="all", to="clients")
    cluster.chaos("inject", api="ListOffsets", effect={"error": "NOT_LEADER_OR_FOLLOWER"})
    assert console.get("topic", name="orders")["problems"] == []
    cluster.chaos("disk", node=1, fault="slow", delay_ms=1)
    cluster.chaos("pause", actors="node/1/partition/orders-0")
    faults = console.get("actors")["undo"]
    assert len(faults) == 9
    for fault in faults:
        assert console.get("chaos", fault["command"])["hit"]
    assert console.get("actors")["undo"] == []


def test_without_a_controller_responses_are_partial_and_say_why(cluster, console):
    harness.create_topic(cluster, "spread", 3, replicas=[[1], [2], [3]])
    cluster.chaos("freeze", node=2)
    cluster.chaos("crash", node=1)
    try:
        overview = console.get("cluster")
        assert [node["state"] for node in overview["nodes"]] == ["down", "frozen", "running"]
        assert overview["controller"] is None and "No controller" in overview["problems"][0]
        topic = console.get("topic", name="spread")
        assert [it["end_offset"] for it in topic["partitions"]] == [None, None, 0]
        assert topic["problems"] and console.get("records", topic="spread")["problems"]
        cluster.chaos("crash", node="all")
        assert console.get("cluster")["problems"] and console.status("topics") == 409
    finally:
        cluster.chaos("undo-all")
    console.until("cluster", lambda it: it["controller"] and it["unhealthy"] == [])


def test_a_secured_dev_has_a_token_with_every_permission(secured):
    url, token = secured.ready["console"].split("#token=")
    for route in READS:
        assert Console(url).status(route) == Console(url, token[:-1]).status(route) == 401
    assert Console(url).status("standby", FAILOVER) == 401 and Console(url).request("/")[0] == 200
    console = Console(url, token)
    assert console.get("cluster")["chaos"] == "allowed"
    assert console.get("records", topic="orders")["partitions_read"] == 1
    assert console.get("topic", name="orders")["problems"] == []


def test_the_token_of_a_server_opens_the_console_but_not_chaos(processes):
    url = processes.processes[1].wait_ready()["console"]
    console = Console(url, TOKEN)
    assert [Console(url).status(route) for route in READS] == [401] * len(READS)
    assert console.get("cluster")["chaos"] == "off" and console.get("actors")["actors"]
    assert console.status("chaos", {"command": "crash", "node": 1}) == 403
    assert not console.get("cluster")["read_only"]
    assert "/api/records" in console.get("openapi.json")["paths"]
    assert TOKEN not in url + processes.processes[1].logged()


def test_the_readonly_token_opens_only_the_listed_routes():
    overrides = {**servers.CHAOS, "console.readonly.token": READONLY_TOKEN}
    with servers.Cluster([servers.COMBINED], overrides) as server:
        auditor = Console(server.http, READONLY_TOKEN)
        routes = [(method, path.removeprefix("/api/"))
                  for path, methods in auditor.get("openapi.json")["paths"].items()
                  for method in methods]

        def statuses(console, **headers):
            return {(method, route): console.status(route, FAILOVER if method == "post" else None,
                                                    **headers) for method, route in routes}

        admitted = {route for route, status in statuses(auditor).items() if status != 403}
        assert admitted == {("get", route) for route in (
            "cluster", "actors", "topics", "topic", "groups", "group", "mirrors", "mirror",
            "mirror/check", "mirror/failover", "schemas", "schema")}
        assert {("get", "records"), ("post", "mirror"), ("post", "standby"),
                ("post", "chaos")} < set(routes)
        assert auditor.get("cluster")["read_only"]
        assert set(statuses(auditor, Origin="http://attacker.example").values()) == {403}
        # Leaving the token out gains nothing, although there is no console.token.
        assert set(statuses(Console(server.http)).values()) == {401}


def test_a_server_refuses_edits_even_with_chaos():
    overrides = {**servers.CHAOS, "chaos.token": TOKEN, "console.token": TOKEN}
    with servers.Cluster([servers.COMBINED], overrides) as server:
        console = Console(server.http, TOKEN)
        assert console.get("cluster")["chaos"] == "allowed"
        assert [console.status("edit", edit) for edit in EDITS] == [403] * len(EDITS)
        assert console.get("topics")["total"] == 0


def test_dev_refuses_edits_from_other_pages_from_observers_and_of_its_schemas():
    tokens = {"chaos.token": TOKEN, "console.readonly.token": READONLY_TOKEN}
    with harness.Heliograph(1, tokens, arguments=["--schema-registry-port=0"]) as dev:
        console = Console(dev.http, TOKEN)
        for edit in EDITS:
            assert Console(dev.http).status("edit", edit) == 401
            assert Console(dev.http, READONLY_TOKEN).status("edit", edit) == 403
            assert console.status("edit", edit, Origin="http://attacker.example") == 403
            assert console.status("edit", edit, **{"Content-Type": "text/plain"}) == 400
        assert [console.status("edit", edit) for edit in EDITS] == [200, 200, 200, 404]
        for edit in EDITS[1:3]:
            assert console.status("edit", {**edit, "topic": "_schemas"}) == 400


def test_dev_refuses_a_readonly_token_while_chaos_needs_none():
    done = servers.run("dev", "--port=0", "--override", f"console.readonly.token={READONLY_TOKEN}")
    assert done.returncode != 0 and "chaos.token" in done.stderr, done


def test_a_server_has_no_console_without_its_token():
    with servers.Cluster([servers.COMBINED], servers.CHAOS) as server:
        console = Console(server.http, servers.CHAOS["chaos.token"])
        status, text, _ = console.request("/")
        assert status == 404 and "console.token" in text
        assert [console.status(route) for route in READS] == [403] * len(READS)
        assert server.processes[1].wait_ready()["console"] is None


@pytest.mark.long
def test_missing_broker_permissions_in_other_processes_are_reported():
    authorizer = "org.apache.kafka.metadata.authorizer.StandardAuthorizer"
    overrides = {"console.token": TOKEN, "allow.everyone.if.no.acl.found": "true",
                 "authorizer.class.name": authorizer}
    with servers.Cluster([servers.COMBINED, servers.BROKER], overrides) as server:
        harness.create_topic(server, "orders", 1)
        consumer = Consumer({"bootstrap.servers": server.bootstrap, "group.id": "g"})
        consumer.commit(offsets=[TopicPartition("orders", 0, 0)], asynchronous=False)
        consumer.close()
        done = servers.run("kafka-acls", "--bootstrap-server", server.bootstrap, "--add",
                           "--allow-principal", "User:ANONYMOUS", "--operation", "ClusterAction",
                           "--cluster")
        assert done.returncode == 0, done
        console = Console(f"http://{server.nodes[1].http}", TOKEN)
        (problem,) = console.until("groups", lambda it: "AUTHORIZATION" in str(it))["problems"]
        assert "node 2" in problem


def test_other_processes_are_queried_and_may_be_unresponsive(processes):
    console = Console(f"http://{processes.nodes[1].http}", TOKEN)
    write(processes, "orders", [b"elsewhere"], partition=1)
    assert [node["local"] for node in console.get("cluster")["nodes"]] == [True, False]
    assert console.get("records", topic="orders")["records"][0]["value"]["text"] == "elsewhere"
    assert console.get("topics", filter="orders")["topics"][0]["size_bytes"] > 0
    processes.signal(signal.SIGSTOP, 2)
    try:
        topic = console.get("topic", name="orders")
    finally:
        processes.signal(signal.SIGCONT, 2)
    assert [it["end_offset"] for it in topic["partitions"]] == [0, None] and topic["problems"]


@pytest.mark.long
def test_responses_stay_small_with_10_000_partitions():
    with harness.Heliograph(1, arguments=["--topic=wide:5000", "--topic=too:5000"]) as large:
        console = Console(large.http)
        console.until("actors", lambda it: it["total"] > 10_000)
        console.until("topics", lambda it: [one["size_bytes"] for one in it["topics"]] == [0, 0])
        assert console.get("cluster")["partitions"] == 10_000
        for route in ("cluster", "actors", "topics", "topic?name=wide", "records?topic=wide"):
            status, text, _ = console.request(f"/api/{route}")
            assert status == 200 and len(text) < 30_000, route


@pytest.mark.long
def test_the_demo_keeps_two_clusters_busy_until_it_is_interrupted(tmp_path):
    data = tmp_path / "data"
    data.mkdir()
    demo = harness.Process([harness.heliograph_binary(), "demo", "--console"], tmp_path / "log",
                           {**os.environ, "TMPDIR": str(data)})
    try:
        eventually(lambda: "Ctrl-C" in demo.tail(), 60, "the addresses")
        urls = dict(re.findall(r"  (\w+) +(http://\S+)", demo.tail()))
        source, destination = Console(urls["source"]), Console(urls["destination"])
        assert destination.get("cluster")["others"] == [{"name": "source", "url": urls["source"]}]
        destination.until("cluster", lambda it: it["throughput"]["records"] > 0)
        source.until("group", lambda it: len(it["members"]) == 2 and it["lag"] is not None,
                     name="billing")
        source.get("chaos", {"command": "freeze", "node": 1})
        assert demo.interrupt() == 0 and os.listdir(data) == []
    finally:
        demo.kill()


@pytest.mark.long
def test_streams_group_shows_the_partitions_of_its_tasks(cluster, console, tmp_path):
    def described():
        (listed,) = [it for it in console.get("groups")["groups"] if it["type"] == "streams"]
        group = console.get("group", name=listed["name"])
        return group["partitions"] and group

    for topic in ("lines", "counts"):
        harness.create_topic(cluster, topic, 1)
    command = harness.java_command("WordCount", cluster.bootstrap, tmp_path,
                                   "group.protocol=streams")
    streams = harness.Process(command, tmp_path / "streams.log")
    try:
        group = eventually(described, 90, interval=0.5)
    finally:
        streams.kill()
    owners = {it["topic"]: it["member"] for it in group["partitions"]}
    assert (group["type"], owners["lines"]) == ("streams", group["members"][0]["id"])
