"""The manifests that Helm renders from scripts/chart/, for what a Kubernetes of one machine cannot
show. test_kubernetes.py runs them. These tests are long only because the gate has no Helm."""

import subprocess

import harness
import pytest
import yaml
from harness import box
from harness.clusters import servers
from harness.commands import guides
from harness.security.certificates import Issuer

pytestmark = [pytest.mark.long, pytest.mark.mirroring]

CHART = harness.ROOT / "scripts" / "chart"
PRODUCTION, OUTSIDE = map(yaml.safe_load, guides.blocks("yaml", (CHART / "README.md").read_text()))


def template(values):
    command = [box.TOOLS / "bin" / "helm", "template", "standby", CHART, "-n", "dr", "-f", "-"]
    return subprocess.run(command, input=yaml.safe_dump(PRODUCTION | values), text=True,
                          capture_output=True, timeout=60)


def render(**values):
    """The objects by kind and name, for the README's values with these on top."""
    done = template(values)
    assert done.returncode == 0, done.stderr
    return {f"{one['kind']}/{one['metadata']['name']}": one
            for one in yaml.safe_load_all(done.stdout)}


def pod(objects, owner="StatefulSet/standby"):
    return objects[owner]["spec"]["template"]


def file(objects, name):
    return objects["ConfigMap/standby"]["data"][f"{name}.properties"]


def test_nodes_but_not_the_job_are_spread_budgeted_served_and_scraped():
    objects = render(podMonitor={"enabled": True}, networkPolicy={"enabled": True})
    spec, budget = pod(objects)["spec"], objects["PodDisruptionBudget/standby"]["spec"]
    [zones] = spec["topologySpreadConstraints"]
    assert (zones["topologyKey"], zones["maxSkew"], zones["whenUnsatisfiable"]) == (
        "topology.kubernetes.io/zone", 1, "DoNotSchedule")
    assert zones["minDomains"] == 3
    apart = spec["affinity"]["podAntiAffinity"]
    [machines] = apart["requiredDuringSchedulingIgnoredDuringExecution"]
    assert machines["topologyKey"] == "kubernetes.io/hostname"
    assert budget["maxUnavailable"] == 1
    for selector in [zones["labelSelector"], machines["labelSelector"], budget["selector"],
                     objects["PodMonitor/standby"]["spec"]["selector"],
                     objects["NetworkPolicy/standby"]["spec"]["podSelector"],
                     {"matchLabels": objects["Service/standby"]["spec"]["selector"]}]:
        wanted = selector["matchLabels"].items()
        assert wanted <= pod(objects)["metadata"]["labels"].items()
        assert not wanted <= pod(objects, "Job/standby-apply")["metadata"]["labels"].items()


def test_each_pod_advertises_the_outside_address_of_its_own_service():
    objects = render(**OUTSIDE)
    ports = {port["name"]: port["containerPort"]
             for port in pod(objects)["spec"]["containers"][0]["ports"]}
    for node in range(3):
        name, host = f"standby-{node}", f"dr-{node}.example.com"
        service = objects[f"Service/{name}-external"]
        assert host in service["metadata"]["annotations"].values()
        spec = service["spec"]
        assert spec["type"] == "LoadBalancer" and spec["publishNotReadyAddresses"]
        assert spec["selector"] == {"statefulset.kubernetes.io/pod-name": name}
        [port] = spec["ports"]
        assert f"EXTERNAL://{host}:{port['port']}\n" in file(objects, name)
        assert f"EXTERNAL://:{ports[port['targetPort']]}\n" in file(objects, name)
        assert "EXTERNAL:SASL_SSL" in file(objects, name)
    objects = render(external={"type": "NodePort", "addresses": ["a:30000", "a:30001", "a:30002"]})
    assert objects["Service/standby-2-external"]["spec"]["ports"][0]["nodePort"] == 30002


@pytest.mark.parametrize("values", [
    {}, {"logins": {}}, {"logins": {}, "tls": {}}, {"logins": {"secret": "users", "acls": False}},
    {"external": {"type": "ClusterIP", "addresses": ["a:1", "b:1", "c:1", "d:1"]}},
    {"settings": {"log.retention.bytes": 10_000_000_000, "auto.create.topics.enable": False,
                  "log.cleanup.policy": ["compact", "delete"], "super.users": "User:oncall"}},
], ids=["secured", "tls", "open", "no-acls", "outside", "settings"])
def test_binary_accepts_the_settings_of_controllers_and_brokers(values, tmp_path):
    Issuer(tmp_path, "ca").identity("node")
    for made, name in ("ca.pem", "ca.crt"), ("ca-node.key", "tls.key"), ("ca-node.crt", "tls.crt"):
        (tmp_path / made).rename(tmp_path / name)
    objects, path = render(replicas=4, standby={}, **values), tmp_path / "server.properties"
    for name, roles in ("standby-2", "broker,controller"), ("standby-3", "broker"):
        assert f"process.roles={roles}\n" in file(objects, name)
        path.write_text(file(objects, name).replace("/etc/heliograph/tls", str(tmp_path)))
        done = servers.run("server", path, "--check", "--strict",
                           "--override", f"log.dirs={tmp_path}/logs")
        assert done.returncode == 0, done.stderr


def test_pods_restart_only_for_what_they_read_at_their_start():
    before = pod(render())
    standby = PRODUCTION["standby"] | {"from": "other:9092", "topics": ["orders"]}
    assert pod(render(replicas=4, standby=standby, rebuild={"pod": "standby-1"})) == before
    assert pod(render(settings={"num.partitions": 3})) != before
    moved = [*OUTSIDE["external"]["addresses"][:2], "other:9094"]
    external = OUTSIDE["external"] | {"addresses": moved}
    assert pod(render(external=external)) != pod(render(**OUTSIDE))


def test_backslashes_in_patterns_survive():
    standby = {"from": "a:1", "topics": [r"eu\..*"], "settings": {"mirror.groups.include": r"\d"}}
    objects = render(standby=standby)
    assert r"mirror.groups.include=\\d" in file(objects, "kafka")
    assert r"--topics=eu\..*" in objects["ConfigMap/standby"]["data"]["standby.options"]


def test_forwarding_is_changed_only_if_the_values_say_so():
    for value, expected in [(None, []), (True, ["--forward=true"]), (False, ["--forward=false"])]:
        data = render(standby={"from": "a:1", "forward": value})["ConfigMap/standby"]["data"]
        assert [line for line in data["standby.options"].split() if "forward" in line] == expected


def test_automatic_failover_is_changed_only_if_the_values_say_so():
    for value in "", "30s", "off":
        objects = render(standby={"from": "a:1", "failoverAfter": value})
        options = objects["ConfigMap/standby"]["data"]["standby.options"].split()
        assert options[3:] == ([f"--failover-after={value}"] if value else [])


def test_network_policy_opens_only_the_ports_for_clients_to_everybody():
    rules = render(networkPolicy={"enabled": True})["NetworkPolicy/standby"]["spec"]["ingress"]
    assert [rule["ports"] for rule in rules if "from" not in rule] == [
        [{"port": 9092}, {"port": 9094}]]


def test_secrets_in_settings_must_be_placeholders():
    for secret, code in ("${dir:/etc/heliograph/kafka:secret}", 0), ("hunter2", 1):
        for settings in {"ssl.key.password": secret}, {"sasl.jaas.config": f'password="{secret}"'}:
            done = template({"standby": {"from": "a:1", "settings": settings}})
            assert done.returncode == code and "hunter2" not in done.stdout + done.stderr


def test_default_image_tag_is_the_version_of_the_binary():
    version = servers.run("--version").stdout.split()[1]
    node = pod(render(image={"repository": "ours"}))["spec"]["containers"][0]
    assert node["image"] == f"ours:{version}"


@pytest.mark.parametrize("values, message", [
    ({"image": {}}, "Set image.repository"),
    ({"replicas": 2}, "replicas"),
    ({"logins": {"secretName": "users"}}, "secretName"),
    ({"tls": {}}, "needs tls.secret"),
    ({"logins": {}, **OUTSIDE}, "could read and delete"),
    ({"replicas": 4, **OUTSIDE}, "each of the 4 pods"),
    ({"standby": {"from": "a:1", "mechanism": "PLAIN"}}, "standby.secrets"),
    ({"standby": PRODUCTION["standby"] | {"tls": ""}}, "Set standby.tls"),
    ({"logins": {}}, "its copy would not"),
    ({"external": {"addresses": ["a:1", "b:1", "c:1"]}}, "open to the internet"),
    ({"external": {"addresses": ["a:1", "b:1", "c:1"], "type": "NodePort"}}, "port of its own"),
    ({"storage": {"size": "100GB"}}, "size"),
    ({"resources": {"limit": {"memory": "2Gi"}}}, "limit"),
    ({"podLabels": {"app.kubernetes.io/name": "other"}}, "from podLabels"),
    ({"settings": {"log.dirs": "/tmp"}}, "Remove log.dirs"),
    ({"settings": {"num": {"partitions": 3}}}, "is a map"),
    ({"rebuild": {"pod": "standby-3"}}, "must be a controller"),
])
def test_mistaken_values_are_refused_with_a_reason(values, message):
    done = template(values)
    assert done.returncode != 0 and message in done.stderr, done.stderr
