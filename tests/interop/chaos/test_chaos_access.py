"""Who may use the HTTP API, and its OpenAPI document."""

import http.client
import json
import re

import harness
import pytest
from confluent_kafka import KafkaException
from confluent_kafka.admin import AlterConfigOpType, ConfigEntry, ConfigResource
from harness.clients import confluent
from harness.clusters import servers

CRASH = json.dumps({"command": "crash", "node": 1})
LIST_MIRRORS = json.dumps({"command": "list-mirrors"})
JSON = {"Content-Type": "application/json"}
READS = ["/api/chaos", "/api/chaos/tree", "/api/chaos/resolve?node=1", "/api/events",
         "/api/requests", "/api/why?record=orders-0@0", "/api/openapi.json"]
PAGES = ["/metrics", "/healthz", "/readyz"]
TOKEN = "only-for-this-test"


@pytest.fixture(scope="module")
def unguarded():
    with harness.Heliograph(nodes=1, arguments=["--topic", "orders"]) as cluster:
        confluent.produce(cluster, "orders", 1)
        yield cluster


@pytest.fixture(scope="module")
def guarded():
    with harness.Heliograph(nodes=1, overrides={"chaos.token": TOKEN},
                            arguments=["--listen", "127.0.0.2", "--topic", "orders"]) as cluster:
        confluent.produce(cluster, "orders", 1)
        yield cluster


def request(cluster, path, body=None, **headers):
    connection = http.client.HTTPConnection(cluster.http.removeprefix("http://"), timeout=30)
    try:
        connection.request("POST" if body else "GET", path, body, headers)
        response = connection.getresponse()
        return response.status, response.read().decode()
    finally:
        connection.close()


@pytest.mark.parametrize("headers, status", [
    ({}, 400),
    ({"Content-Type": "text/plain"}, 400),
    ({"Content-Type": "application/x-www-form-urlencoded"}, 400),
    ({**JSON, "Origin": "http://attacker.example"}, 403),
    ({**JSON, "Origin": "http://127.0.0.1:1"}, 403),
    ({**JSON, "Origin": "null"}, 403),
    ({**JSON, "Host": "attacker.example", "Origin": "http://attacker.example"}, 403),
    ({**JSON, "Host": "localhost.attacker.example"}, 403),
])
def test_a_web_page_cannot_crash_a_node(unguarded, headers, status):
    assert request(unguarded, "/api/chaos", CRASH, **headers)[0] == status
    assert request(unguarded, "/api/admin", LIST_MIRRORS, **headers)[0] == status
    assert request(unguarded, "/healthz", **headers)[0] == 200


def test_without_a_token_only_loopback_names_may_read(unguarded):
    for path in READS:
        assert request(unguarded, path, Host="attacker.example")[0] == 403
        for host in ("localhost:1", "[::1]:1", "127.0.0.1"):
            assert request(unguarded, path, Host=host, Origin=f"http://{host}")[0] == 200


def test_with_a_token_every_api_route_needs_it(guarded):
    assert guarded.http.startswith("http://127.0.0.2:"), "with a token, --listen applies"
    for wrong in ("", "Bearer", f"Bearer {TOKEN[:-1]}", f"Basic {TOKEN}", TOKEN):
        assert request(guarded, "/api/chaos", CRASH, Authorization=wrong, **JSON)[0] == 401
        assert request(guarded, "/api/admin", LIST_MIRRORS, Authorization=wrong, **JSON)[0] == 401
    right = {"Authorization": f"Bearer {TOKEN}", "Host": "laptop"}
    for path in READS:
        assert request(guarded, path)[0] == 401
        assert request(guarded, path, **right)[0] == 200
        assert request(guarded, path, Origin="http://attacker.example", **right)[0] == 403
    harness.eventually(lambda: all(request(guarded, path)[0] == 200 for path in PAGES))


def test_kafka_apis_neither_show_nor_change_chaos_settings(guarded):
    client = harness.admin(guarded.bootstrap)
    (described,) = client.describe_configs([ConfigResource("broker", "1")]).values()
    assert "node.id" in described.result(20)
    for name in ("chaos.enable", "chaos.token", "console.token"):
        assert name not in described.result()
        entry = ConfigEntry(name, "true", incremental_operation=AlterConfigOpType.SET)
        change = ConfigResource("broker", "1", incremental_configs=[entry])
        with pytest.raises(KafkaException, match=name):
            client.incremental_alter_configs([change])[change].result(20)
    assert TOKEN not in guarded.process.log.read_text() + json.dumps(guarded.ready)


def test_a_server_refuses_chaos_by_default():
    with servers.Cluster([servers.COMBINED]) as cluster:
        status, text = request(cluster, "/api/chaos", CRASH, **JSON)
        assert status == 403 and "chaos.enable" in text
        assert [request(cluster, path)[0] for path in READS] == [403] * len(READS)
        assert request(cluster, "/healthz")[0] == 200


def test_a_server_with_chaos_has_no_admin_operations():
    with servers.Cluster([servers.COMBINED], servers.CHAOS) as cluster:
        token = f"Bearer {servers.CHAOS['chaos.token']}"
        assert request(cluster, "/api/admin", LIST_MIRRORS, Authorization=token, **JSON)[0] == 404


def test_the_openapi_document_has_every_route_and_type(unguarded):
    text = request(unguarded, "/api/openapi.json")[1]
    document = json.loads(text)
    of_console = "cluster actors topics topic records groups group mirrors mirror".split()
    of_console += ["mirror/check", "mirror/failover", "standby"]
    of_console += ["search", "schemas", "schema", "edit", "admin"]
    assert set(document["paths"]) == ({path.split("?")[0] for path in READS[:-1]}
                                      | {f"/api/{route}" for route in of_console})
    used = set(re.findall(r"#/components/schemas/(\w+)", text))
    assert {"Command", "Status", "NodeRef"} <= used <= set(document["components"]["schemas"])


def test_a_misspelt_field_is_refused(unguarded):
    with pytest.raises(harness.ChaosError, match="invalid: .*unknown field `timeout`"):
        unguarded.chaos("undo-all", timeout=1)
