"""Reads the metrics of a cluster's nodes, with Prometheus's own parser."""

import http.client
import json
import shutil
import subprocess

from prometheus_client.parser import text_string_to_metric_families

from harness import ROOT
from harness.clusters import servers

PREFIX = "heliograph_"
RULES = ROOT / "config" / "samples" / "alerts.yml"


def prometheus_program(name):
    """Only for long tests, whose setup installs Prometheus."""
    return shutil.which(name) or ROOT / "target" / "tools" / "bin" / name


def promtool(*arguments, text=None):
    program = prometheus_program("promtool")
    done = subprocess.run([program, *arguments], input=text, cwd=RULES.parent, text=True,
                          capture_output=True, timeout=60)
    assert done.returncode == 0, done.stdout + done.stderr


def request(url, path, method="GET", timeout=15, **headers):
    """The status, the headers and the text of a response."""
    connection = http.client.HTTPConnection(url.removeprefix("http://"), timeout=timeout)
    try:
        connection.request(method, path, headers=headers)
        response = connection.getresponse()
        return response.status, response.headers, response.read().decode()
    finally:
        connection.close()


def http_urls(cluster):
    if isinstance(cluster, servers.Cluster):
        return {node.id: node.http for node in cluster.nodes.values()}
    return {node["id"]: node["http"] for node in cluster.ready["nodes"]}


class Scrape:
    """The metrics of all nodes at one time. `by=None` leaves the detail to the nodes."""

    def __init__(self, cluster, by="partition"):
        self.samples, self.types = [], {}
        for node, url in http_urls(cluster).items():
            status, headers, text = request(url, f"/metrics?by={by}" if by else "/metrics")
            assert status == 200 and headers["Content-Type"].startswith("text/plain")
            for family in text_string_to_metric_families(text):
                assert family.documentation and family.type != "unknown" and family.samples, family
                name = family.name + ("_total" if family.type == "counter" else "")
                self.types[name.removeprefix(PREFIX)] = family.type
                self.samples += [sample._replace(labels={**sample.labels, "instance": node})
                                 for sample in family.samples]

    def names(self):
        return set(self.types)

    def of(self, name, **labels):
        """The samples with these labels."""
        return [sample for sample in self.samples if sample.name == PREFIX + name
                and labels.items() <= sample.labels.items()]

    def values(self, name, **labels):
        return [sample.value for sample in self.of(name, **labels)]

    def lags(self, group, topic):
        """(partition, lag), once for each node that reports it."""
        found = self.of("consumer_lag_records", group=group, topic=topic)
        return sorted((int(sample.labels["partition"]), sample.value) for sample in found)

    def states(self, topic):
        """The state of each partition, which only its leader reports."""
        found = self.of("mirror_partition_state", topic=topic)
        assert all(sample.value == 1 for sample in found)
        return sorted((sample.labels["partition"], sample.labels["state"]) for sample in found)


def assert_alerts(cluster, *names, before=None, among=".*"):
    """Checks which alerts fire if the metrics stay as they are for half an hour. Counters grow
    each minute by as much as since `before`, a scrape by topic. `among` is a pattern of
    alerts."""
    def by_series(scrape):
        return {it.name + "{" + ",".join(f'{key}="{value}"' for key, value in it.labels.items())
                + ',job="dr"}': it.value for it in scrape.samples if "_mirror_" in it.name}
    now, earlier = by_series(Scrape(cluster, by=None)), by_series(before) if before else {}
    series = []
    for name, value in now.items():
        step = value - earlier.get(name, value) if "_total{" in name else 0
        series.append({"series": name, "values": f"{value:f}+{step:f}x30"})
    alerts = f'ALERTS{{alertstate="firing", alertname=~"{among}"}}'
    firing = {"expr": f"group by (alertname) ({alerts})", "eval_time": "30m",
              "exp_samples": [{"labels": f'{{alertname="{it}"}}', "value": 1} for it in names]}
    file = cluster.directory / "alerts_test.json"
    file.write_text(json.dumps({"rule_files": [str(RULES)], "tests": [
        {"interval": "1m", "input_series": series, "promql_expr_test": [firing]}]}))
    promtool("test", "rules", file)
