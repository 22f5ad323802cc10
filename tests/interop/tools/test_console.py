"""The console's page in headless Chromium. Every test also fails on a script error, a violation of
the content security policy, a request to another origin, or an unexpected error response."""

import http.client
import io
import json
import re
import time
import urllib.parse
from contextlib import closing
from types import SimpleNamespace

import fastavro
import harness
import pytest
from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic
from confluent_kafka.schema_registry import Schema, SchemaReference, SchemaRegistryClient
from harness.clients import confluent, load, transactions
from harness.clusters import servers
from harness.commands import browser
from harness.protocol.share_offsets import ShareGroup
from harness.standby.backfill import read
from playwright.sync_api import expect

pytestmark = pytest.mark.mirroring

TOKEN = "only/for+this-test"
HTML = '<img src="http://attacker.invalid/x" onerror="alert(1)"><script>alert(2)</script>'
WAIT_MS = 30_000
READY = re.compile("(?<!NOT )READY")
# JavaScript's numbers would round it.
LONG = 2**63 - 1
ORDER = {"type": "record", "name": "Order",
         "fields": [{"name": "id", "type": "long"}, {"name": "note", "type": "string"}]}

REPORT_VIOLATIONS = """addEventListener("securitypolicyviolation",
    (event) => console.error(`${event.violatedDirective} blocked ${event.blockedURI}`))"""

expect.set_options(timeout=WAIT_MS)


@pytest.fixture(scope="module")
def chromium():
    with browser.chromium() as running:
        yield running


@pytest.fixture(scope="module")
def cluster():
    timing = {"broker.session.timeout.ms": 2000, "broker.heartbeat.interval.ms": 200}
    with harness.Heliograph(nodes=3, overrides=timing) as running:
        yield running


@pytest.fixture(scope="module")
def dev():
    with harness.Heliograph(nodes=1, arguments=["--schema-registry-port=0"]) as running:
        yield running


@pytest.fixture
def page(chromium):
    """A new tab. A test adds the errors that it provokes to `page.expected_errors`, and closes
    the tab before it ends a cluster of its own."""
    context = chromium.new_context(viewport={"width": 1280, "height": 800})
    context.set_default_timeout(WAIT_MS)
    tab = context.new_page()
    tab.expected_errors = []
    errors, origins = [], set()
    tab.add_init_script(REPORT_VIOLATIONS)
    tab.on("console", lambda message: message.type == "error" and errors.append(message.text))
    tab.on("pageerror", lambda error: errors.append(error.stack))
    tab.on("dialog", lambda dialog: (errors.append(f"alert({dialog.message})"), dialog.dismiss()))
    tab.on("request", lambda request: origins.add(request.url.split("/")[2]))
    yield tab
    context.close()
    assert [text for text in errors if not any(part in text for part in tab.expected_errors)] == []
    assert len(origins) <= 1, origins


def button(scope, name):
    return scope.get_by_role("button", name=name, exact=True)


def link(scope, name):
    return scope.get_by_role("link", name=name, exact=True)


def card(page, title):
    return page.get_by_role("region", name=title, exact=True)


def row(scope, text):
    return scope.get_by_role("row").filter(has_text=text)


def figure(page, label):
    return page.locator(".figure", has=page.get_by_text(label, exact=True)).locator(".value")


def events(page, title="Timeline"):
    return card(page, title).get_by_role("listitem")


def first_statement(dialog):
    return dialog.locator(".body > :first-child strong")


def expect_verdict_on_every_view(page, verdict):
    """Ends on the page of the only mirror."""
    for view in ("Actors", "Topics", "Groups", "Mirrors", "Cluster"):
        link(page.get_by_label("Views"), view).click()
        expect(page.locator("#worst-state")).to_have_text(verdict)
        if view in ("Mirrors", "Cluster"):
            expect(page.locator(".banner strong")).to_have_text(verdict)
    card(page, "State of the mirrors").get_by_role("link").click()
    expect(card(page, "Overview").locator(".banner strong")).to_have_text(verdict)


def assert_fits(page):
    """Nothing makes the page wider than a phone or a laptop."""
    for width in (400, 1280):
        page.set_viewport_size({"width": width, "height": 800})
        assert page.evaluate("document.documentElement.scrollWidth") <= width


def produce(cluster, topic, *records, **settings):
    """Writes records, each a dictionary of the producer's arguments, and returns the errors."""
    errors = []
    producer = Producer({"bootstrap.servers": cluster.bootstrap, "log_level": 0, **settings})
    for record in records:
        producer.produce(topic, **record, on_delivery=lambda error, _: errors.append(error))
    assert producer.flush(30) == 0
    return [error for error in errors if error]


def test_leader_killed_by_keyboard_returns_on_the_timeline(cluster, page):
    harness.create_topic(cluster, "killed", 1, [[2, 1, 3]])
    with load.Load(cluster.bootstrap, "killed", rate=100):
        page.goto(f"{cluster.http}/#/actors")
        node = card(page, "Node 2")
        leader = node.get_by_role("treeitem").filter(has_text="partition/killed-0")
        expect(leader).to_contain_text("leader")
        node.get_by_role("treeitem").first.focus()
        for _ in range(node.get_by_role("treeitem").count()):
            if leader.evaluate("item => item === document.activeElement"):
                break
            page.keyboard.press("ArrowDown")
        page.keyboard.press("Enter")
        page.keyboard.press("Tab")
        expect(button(page.get_by_role("dialog"), "Kill")).to_be_focused()
        page.keyboard.press("Enter")

        expect(events(page).filter(has_text="partition/killed-0")).to_have_text(
            [re.compile("^Restart"), re.compile("^Fault.*killed node/2")])
        expect(leader.get_by_title("1 restart")).to_be_visible()
        expect(leader).to_contain_text("leader")
        expect(leader).to_be_focused()
        throughput = card(page, "Records per second")
        expect(throughput.locator(".mark", has_text="killed-0")).to_have_count(2)
        expect(throughput.locator(".legend b")).to_have_text(re.compile("^[1-9]"))
    assert_fits(page)


def test_timeline_keeps_a_fault_from_the_command_line_until_a_reset(page):
    def chaos(*arguments):
        done = servers.run("chaos", "--http", own.http, *arguments)
        assert done.returncode == 0, done

    with harness.Heliograph(nodes=1) as own, closing(page):
        harness.create_topic(own, "paid", 1)
        page.goto(f"{own.http}/#/actors")
        expect(events(page)).to_have_text([re.compile("^Topic created.*paid")])
        with page.expect_request(re.compile(r"/api/events\?.*after=")):
            chaos("inject", "Fetch", "--close", "--client-id", HTML)
        fault = events(page).filter(has_text=HTML)
        expect(fault).to_have_text(re.compile("^Fault.*Fetch, close"))
        expect(page.locator("main img, main script")).to_have_count(0)

        # These are more events than the page keeps.
        producer = transactions.producer(own, "payer")
        for _ in range(110):
            producer.begin_transaction()
            producer.produce("paid", "v")
            producer.commit_transaction(30)
        page.reload()
        expect(card(page, "Timeline")).to_contain_text("Only the newest events are shown.")
        expect(events(page).first).to_have_text(re.compile(r"^Commit.*payer committed"))
        expect(events(page).locator(".badge").first).to_have_text(re.compile(r"^\+\d+$"))
        expect(fault).to_have_count(1)
        assert_fits(page)

        chaos("reset", "--delete-data")
        expect(fault).to_have_count(0)
        expect(events(page).filter(has_text="cleared")).to_have_count(1)

        # The process may have been started again with another chaos.token.
        page.expected_errors += ["401"]
        denied = []
        page.route("**/api/events*", lambda route: (
            denied.append(route.request.url),
            route.fulfill(status=401, json={"kind": "unauthorized", "message": "wrong token"})))
        expect(card(page, "Timeline")).to_contain_text("No restarts")
        for _ in range(3):
            page.wait_for_event("request", lambda request: request.url.endswith("/api/cluster"))
        kinds = [re.search("kind=([^&]*)", url)[1] for url in denied]
        assert len(kinds) == len(set(kinds))


@pytest.mark.long
def test_crash_and_cut_are_listed_as_faults_and_undone(cluster, page):
    harness.create_topic(cluster, "crashed", 1, [[3, 1, 2]])
    page.goto(f"{cluster.http}/#/actors")
    faults = card(page, "Active faults")
    button(page, "Crash: Node 3").click()
    expect(card(page, "Node 3")).to_contain_text("This node is down")

    link(page, "Cluster").click()
    expect(row(card(page, "Nodes"), "Node 3")).to_contain_text("Down")
    expect(row(page, "crashed")).to_contain_text("Under-replicated")
    assert_fits(page)

    link(page, "Actors").click()
    button(faults, "Undo node 3 is down").click()
    expect(card(page, "Timeline")).to_contain_text(re.compile(r"Fault ended[\d:]+started node/3"))
    button(page, "Cut: Node 3").click()
    expect(faults.get_by_role("listitem")).to_have_count(4)
    button(faults, "Undo cut 3 -> 1").click()
    expect(faults.get_by_role("listitem")).to_have_count(3)
    button(faults, "Undo all").click()
    expect(faults).to_contain_text("None")
    link(page, "Cluster").click()
    expect(page.get_by_text("Healthy")).to_be_visible()


def test_mirror_that_forwards_shows_its_recovery_point_and_direct_writers(cluster, page):
    harness.create_topic(cluster, "forwarded", 1)
    with harness.Heliograph(nodes=1) as standby:
        standby.mirrors().create("through", cluster.bootstrap, **{"mirror.writes": "forward"})
        standby.mirrors().start("through", "forwarded")
        page.goto(f"{standby.http}/#/mirrors/through")
        expect(card(page, "Overview")).to_contain_text("The recovery point is zero")
        expect(card(page, "Overview")).to_contain_text("Forwards writes")
        assert produce(cluster, "forwarded", {"value": ""}, **{"enable.idempotence": True}) == []
        expect(card(page, "Overview")).to_contain_text("The recovery point is not zero")
        expect(card(page, "Overview")).to_contain_text(re.compile(r"id \d+ \(1 record"))
        assert_fits(page)
        page.close()


def test_mirror_is_paused_resumed_and_failed_over_after_its_dry_run(cluster, page):
    with harness.Heliograph(nodes=1) as source:
        harness.create_topic(source, "copied", 1)
        harness.create_topic(source, "forgotten", 1)
        assert produce(source, "copied", *[{"value": "before"}] * 10) == []
        cluster.mirrors().create("standby", source.bootstrap, **{"mirror.bootstrap.port": 0})
        cluster.mirrors().start("standby", "copied")
        page.goto(f"{cluster.http}/#/mirrors")
        expect(card(page, "Mirror standby")).to_contain_text(source.bootstrap)
        link(page, "standby").click()
        expect(row(page, "copied")).to_contain_text("Mirroring")
        expect(link(page.get_by_label("Views"), "Mirrors")).to_contain_text(READY)
        expect(card(page, "Could we fail over now?")).to_contain_text("mirror.deletion.delay.ms")
        expect(card(page, "Could we fail over now?")).to_contain_text("Compared with the source")

        button(page, "Pause").click()
        expect(row(page, "copied")).to_contain_text("Paused")
        expect(card(page, "Overview")).to_contain_text("NOT READY since")
        expect(card(page, "Overview")).not_to_contain_text("kafka-is-down")
        assert produce(source, "copied", *[{"value": "during"}] * 7) == []
        expect(page.get_by_role("img", name="Lag in records 7")).to_be_visible()
        button(page, "Resume").click()
        expect(page.get_by_role("img", name="Lag in records 0")).to_be_visible()
        link(page, "Cluster").click()
        expect(page.get_by_text("Healthy")).to_be_visible()

    expect(card(page, "State of the mirrors")).to_contain_text("The source is down")
    expect(link(page, "Mirrors")).to_contain_text("SOURCE UNAVAILABLE")
    expect(page.get_by_text("Healthy")).to_have_count(0)
    card(page, "State of the mirrors").get_by_role("link").click()
    expect(page.get_by_role("group", name="Source")).to_contain_text("Unavailable")
    expect(card(page, "Overview")).to_contain_text("heliograph guide kafka-is-down")
    button(page, "Switch over…").click()
    dialog = page.get_by_role("dialog")
    expect(first_statement(dialog)).to_contain_text("a switchover cannot finish")
    button(dialog, "Fail over instead…").click()
    expect(first_statement(dialog)).to_have_text("The destination cannot read from the source.")
    expect(dialog).to_contain_text("The destination lacks any later records")
    expect(card(dialog, "Will applications work on the destination?")).to_contain_text("forgotten")
    assert_fits(page)
    # The dry run changed nothing, and does not count for long.
    assert produce(cluster, "copied", {"value": "too early"}, retries=0) != []
    expect(button(dialog, "Fail over")).to_be_enabled()
    page.evaluate("() => { const later = Date.now() + 60_000; Date.now = () => later; }")
    button(dialog, "Fail over").click()
    expect(dialog).to_contain_text("The dry run was out of date.")
    button(dialog, "Fail over").click()
    expect(dialog).to_contain_text(
        "Clients that connect to the destination's bootstrap port are now sent to the "
        "destination, not to the source.")
    button(dialog, "Continue").click()
    expect(row(page, "copied")).to_contain_text("Stopped")
    assert produce(cluster, "copied", {"value": "after"}) == []
    page.reload()
    expect(card(page, "Overview").locator(".banner.info")).to_contain_text("FAILED OVER")
    expect(figure(page, "Records left behind")).to_have_text("None known")
    port = cluster.mirrors().describe("standby")[0]["bootstrap"]
    assert port["leadsTo"] == "destination"
    expect(card(page, "Address for clients").locator("pre")).to_have_text(port["servers"])
    expect(card(page, "Next step").locator("pre")).to_contain_text("heliograph standby failback")
    expect(page.locator(".notice")).to_have_count(0)
    assert_fits(page)


@pytest.mark.long
def test_auditor_sees_a_failover_by_the_tool_after_a_restart_but_has_no_controls(cluster, page):
    tokens = {"chaos.token": TOKEN, "console.readonly.token": "the-token-of-the-auditor"}
    harness.create_topic(cluster, "audited", 1)
    # The stop aborts this transaction, so its records count as left behind.
    producer = Producer({"bootstrap.servers": cluster.bootstrap, "transactional.id": "open",
                         "transaction.timeout.ms": 600_000, "log_level": 0})
    producer.init_transactions(60)
    producer.begin_transaction()
    for _ in range(4):
        producer.produce("audited", "secret")
    assert producer.flush(30) == 0
    with harness.Heliograph(nodes=1, overrides=tokens,
                            arguments=["--http-port", *harness.free_ports(1)]) as standby, \
            closing(page):
        mirrors = standby.mirrors()
        mirrors.create("main", cluster.bootstrap, **{"mirror.bootstrap.port": 0})
        mirrors.must("--start", "--mirror=main", "--topics=audited", "--wait")
        page.goto(f"{standby.http}/#token=the-token-of-the-auditor")
        link(page, "Topics").click()
        link(page, "audited").click()
        expect(page.get_by_label("Sections").get_by_role("link")).to_have_text(
            ["Partitions", "Consumers", "Settings"])
        link(page, "Actors").click()
        expect(card(page, "Node 1")).to_contain_text("log-manager")
        expect(page.get_by_role("main").get_by_role("button")).to_have_count(0)
        page.goto(f"{standby.http}/#/mirrors/main")
        expect(page.get_by_role("group", name="Link")).to_have_text("0 records/s0 records behind")
        expect(page.get_by_role("main").get_by_role("button")).to_have_count(0)

        mirrors.stop("main", "audited")
        expect(figure(page, "Records left behind")).to_have_text("At least 4")
        page.goto("about:blank")
        standby.kill()
        standby.restart()
        page.goto(f"{standby.http}/#/mirrors/main")
        expect(figure(page, "Records left behind")).to_have_text("At least 4")
        clients = card(page, "Address for clients")
        expect(clients.locator("pre")).to_have_text(standby.bootstrap)
        expect(button(page, "Redirect clients…")).to_have_count(0)

        # An administrator can still turn the port.
        page.goto(f"{standby.http}/#token={urllib.parse.quote(TOKEN, safe='')}")
        card(page, "State of the mirrors").get_by_role("link").click()
        button(page, "Redirect clients…").click()
        button(page, "Redirect").click()
        expect(clients).to_contain_text("now sent to the destination")


def test_working_kafka_leads_to_a_switchover_that_waits_and_survives_a_reload(cluster, page):
    harness.create_topic(cluster, "moved", 1)
    # An open transaction holds up the switchover for as long as the test needs.
    producer = Producer({"bootstrap.servers": cluster.bootstrap, "transactional.id": "moving",
                         "transaction.timeout.ms": 600_000, "log_level": 0})
    producer.init_transactions(60)
    producer.begin_transaction()
    producer.produce("moved", "last")
    assert producer.flush(30) == 0
    with harness.Heliograph(nodes=1) as standby, closing(page):
        standby.mirrors().create("main", cluster.bootstrap)
        standby.mirrors().start("main", "moved")
        page.goto(f"{standby.http}/#/mirrors/main")
        expect(card(page, "Overview")).to_contain_text(READY)
        button(page, "Fail over…").click()
        dialog = page.get_by_role("dialog")
        expect(first_statement(dialog)).to_contain_text("The source still works")
        expect(button(dialog, "Fail over")).to_be_disabled()
        button(dialog, "Switch over instead…").click()
        button(dialog, "Switch over").click()
        expect(first_statement(dialog)).to_have_text(
            "Stop the applications that use the source now.")

        page.reload()
        button(page, "Show progress").click()
        expect(dialog).to_contain_text("open transactions: moved 0")
        assert_fits(page)
        producer.commit_transaction(60)
        # The quiet period follows the gaps between writes, and can be as long as a minute.
        expect(first_statement(dialog)).to_have_text("FAILED OVER", timeout=3 * WAIT_MS)
        expect(dialog).to_contain_text(f"with the address {standby.bootstrap}")
        assert [record.value for record in read(standby, "moved", 1)] == [b"last"]


@pytest.mark.long
def test_interrupted_restore_is_finished_by_the_command_that_the_page_shows(page, tmp_path,
                                                                            monkeypatch):
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path))
    with harness.Heliograph(1) as kafka, harness.Heliograph(1) as standby, closing(page):
        assert produce(kafka, harness.create_topic(kafka, "orders", 1), {"value": "kept"}) == []
        servers.run("standby", "create", "--from", kafka.bootstrap, "--on", standby.bootstrap,
                    "--yes")
        servers.run("kafka-topics", "--bootstrap-server", kafka.bootstrap, "--delete", "--topic",
                    "orders")
        done = servers.run("standby", "restore", "--yes", "--quiet-period=1h", "--timeout=1s")
        assert done.returncode == 1, done
        page.goto(standby.http)
        card(page, "State of the mirrors").get_by_role("link").click()
        restore = card(page, "Restore")
        expect(restore).to_contain_text("1 of 1 offset copied")
        assert_fits(page)
        servers.run(*restore.locator("pre").text_content().split()[1:], "--yes")
        expect(restore).to_have_count(0)
        assert len(read(kafka, "orders", 1)) == 1


@pytest.mark.long
@pytest.mark.timeout(300)
def test_forced_failover_is_undone_by_the_failback_that_the_page_shows(source, unique, page,
                                                                       tmp_path, monkeypatch):
    def run(*arguments):
        done = servers.run(*arguments)
        assert done.returncode == 0, done

    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path))
    monkeypatch.chdir(tmp_path)
    login = tmp_path / "kafka.properties"
    login.write_text(f"bootstrap.servers={source.bootstrap}\n")
    topic = harness.create_topic(source, unique("home"), 1)
    assert produce(source, topic, {"value": "there"}) == []
    settings = {"mirror.metadata.refresh.interval.ms": 500}
    with harness.Heliograph(nodes=1, overrides=settings) as standby, closing(page):
        mirrors = standby.mirrors()
        run("standby", "create", "--from", source.bootstrap, "--on", standby.bootstrap,
            "--topics", f"{topic}.*", "--bootstrap-port", "0", "--yes")
        page.goto(standby.http)
        expect_verdict_on_every_view(page, "READY")
        button(page, "Fail over…").click()
        page.get_by_label("Fail over even though the source still works").check()
        button(page, "Fail over").click()
        button(page, "Continue").click()
        expect_verdict_on_every_view(page, "FAILED OVER")
        assert mirrors.describe("main")[0]["bootstrap"]["leadsTo"] == "destination"

        # This leaves the state of a failback that was interrupted in its second step.
        assert produce(standby, topic, *[{"value": "copied"}] * 3) == []
        mirrors.fail_back("main", login, "--until", "copied")
        assert produce(standby, topic, *[{"value": "left"}] * 2) == []
        expect_verdict_on_every_view(page, "FAILING BACK")
        failback = card(page, "Failback")
        expect(failback.locator("[aria-current=step]")).to_contain_text("Copy the new records")
        expect(page.get_by_role("group", name="Link")).to_contain_text("2 offsets left to copy")
        assert_fits(page)

        run(*failback.locator("pre").text_content().split()[1:], "--yes")
        expect_verdict_on_every_view(page, "READY")
        assert len(read(source, topic, 1)) == 6
        assert mirrors.describe("main")[0]["bootstrap"]["leadsTo"] == "source"
        later = harness.create_topic(source, f"{topic}-later", 1)
        expect(row(page, later)).to_contain_text("Mirroring")
        button(page, "Pause").click()
        expect_verdict_on_every_view(page, "NOT READY")


def test_records_are_paged_from_an_offset_and_from_a_local_time(cluster, page):
    harness.create_topic(cluster, "paged", 1)
    start = int(time.time()) // 60 * 60 - 120
    records = [{"value": "v", "timestamp": (start + second) * 1000} for second in range(60)]
    assert produce(cluster, "paged", *records) == []
    page.goto(f"{cluster.http}/#/topics/paged/records")
    first = page.locator("td[data-label=Offset]").first
    expect(first).to_have_text("59")
    page.get_by_label("Start").select_option("From an offset")
    page.get_by_label("Offset").fill("12")
    expect(first).to_have_text("12")
    button(page, "Next").click()
    expect(first).to_have_text("37")
    expect(button(page, "Next")).to_be_disabled()
    page.get_by_label("Start").select_option("From a time")
    page.get_by_label("Local time").fill(time.strftime("%FT%T", time.localtime(start + 41)))
    expect(first).to_have_text("41")
    assert_fits(page)
    button(page, "Previous").click()
    expect(first).to_have_text("16")


def test_html_binary_and_huge_records_are_shown_as_text(cluster, page):
    harness.create_topic(cluster, "hostile", 1, **{"retention.ms": "123456789"})
    assert produce(cluster, "hostile",
                   {"key": HTML, "value": HTML, "headers": [(HTML, HTML)]},
                   {"key": "invoice\u202efdp.exe", "value": b"\xff\x00\xfe"},
                   {"value": "W" * 500_000 + "end"},
                   {"value": '{"id":12345678901234567890,"note":"a, b"}'}) == []
    page.goto(f"{cluster.http}/#/topics")
    link(page, "hostile").click()
    expect(page.locator("td[data-label='End offset']")).to_have_text("4")
    link(page, "Settings").click()
    expect(row(page, "123456789")).to_contain_text("retention.ms")
    link(page, "Records").click()
    expect(page.get_by_text(HTML, exact=True)).to_have_count(2)
    expect(row(page, "ff00fe")).to_contain_text(r"invoice\u202efdp.exe")

    dialog = page.get_by_role("dialog")
    for offset, text in [(0, f"Header {HTML}"), (1, "ff 00 fe"), (2, "WWWend"),
                         (3, '"id": 12345678901234567890, "note": "a, b"')]:
        button(page, f"Record {offset} of partition 0").click()
        expect(dialog).to_contain_text(text)
        expect(page.locator("main img, main script, dialog img, dialog script")).to_have_count(0)
        page.keyboard.press("Escape")
        expect(button(page, f"Record {offset} of partition 0")).to_be_focused()
    expect(page.get_by_label("Follow")).not_to_be_checked()
    assert_fits(page)


def test_group_with_html_in_its_names_shows_members_lag_and_rebalances(cluster, page):
    group = f"{HTML}/#?%&" + "W" * 300
    harness.create_topic(cluster, "consumed", 1)
    assert produce(cluster, "consumed", *[{"value": "v"}] * 9) == []
    consumer = Consumer({"bootstrap.servers": cluster.bootstrap, "group.id": group,
                         "client.id": HTML, "group.protocol": "consumer",
                         "enable.auto.commit": False, "log_level": 0})
    try:
        consumer.subscribe(["consumed"])
        harness.eventually(lambda: consumer.poll(0.05) or consumer.assignment())
        consumer.commit(offsets=[TopicPartition("consumed", 0, 2)], asynchronous=False)
        page.goto(f"{cluster.http}/#/groups")
        expect(link(page, group)).to_be_visible()
        assert_fits(page)
        link(page, group).click()
        expect(page.get_by_role("heading", level=1)).to_have_text(group)
        expect(figure(page, "Lag")).to_have_text("7")
        expect(card(page, "Members").locator("td[data-label=Client]")).to_have_text(HTML)
        rebalances = events(page, "Rebalances")
        client = re.escape(HTML)
        expect(rebalances.last).to_have_text(re.compile(f"^Rebalance began.*: {client} joined"))
        expect(rebalances.first).to_have_text(
            re.compile(f"^Rebalance ended.*: {client} has consumed-0$"))
        cluster.chaos("expire-members", group=group)
        expect(rebalances.filter(has_text=re.compile("^Fault.*expired"))).to_have_count(1)
        expect(page.locator("main img, main script")).to_have_count(0)
        assert_fits(page)
    finally:
        consumer.close()


@pytest.mark.long
def test_group_that_keeps_rejoining_shows_its_reason_and_the_waiting_records(dev, page, tmp_path):
    assert produce(dev, harness.create_topic(dev, "slow", 2), *[{"value": "v"}] * 9) == []
    program = harness.ROOT / "tests" / "interop" / "tools" / "SlowConsumer.java"
    command = harness.java_command(program, dev.bootstrap, "looping", "slow")
    consumer = harness.Process(command, tmp_path / "consumer.log")
    try:
        page.goto(f"{dev.http}/#/topics/slow/consumers")
        expect(cells(page, "Lag")).to_have_text("Nothing committed 9", timeout=4 * WAIT_MS)
        expect(cells(page, "State")).to_have_text("Keeps rebalancing", timeout=4 * WAIT_MS)
        link(page, "looping").click()
        expect(page.locator(".notice")).to_contain_text("slow left (consumer poll timeout has")
        expect(figure(page, "Records waiting, at most")).to_have_text("9")
        assert_fits(page)
    finally:
        consumer.kill()


def test_refresh_keeps_input_focus_and_selection_and_stops_in_a_hidden_tab(cluster, page):
    harness.create_topic(cluster, "kept-2", 1)
    page.clock.install()
    page.goto(f"{cluster.http}/#/topics")
    search = page.get_by_label("Filter topics")
    search.press_sequentially("kept")
    expect(page.locator("tbody a")).to_have_text(["kept-2"])
    harness.create_topic(cluster, "kept-3", 1)
    expect(page.locator("tbody a")).to_have_text(["kept-2", "kept-3"])
    expect(search).to_have_value("kept")
    expect(search).to_be_focused()

    link(page, "kept-2").focus()
    link(page, "kept-2").select_text()
    harness.create_topic(cluster, "kept-1", 1)
    expect(page.locator("tbody a")).to_have_text(["kept-1", "kept-2", "kept-3"])
    expect(link(page, "kept-2")).to_be_focused()
    assert page.evaluate("getSelection().toString().trim()") == "kept-2"

    # A headless tab is never really hidden.
    set_hidden = """hidden => {
        Object.defineProperty(document, "hidden", {value: hidden, configurable: true});
        const original = window.fetch;
        window.requests = 0;
        window.fetch = (...request) => (window.requests++, original(...request));
        document.dispatchEvent(new Event("visibilitychange"));
    }"""
    page.evaluate(set_hidden, True)
    page.clock.run_for(5000)
    assert page.evaluate("window.requests") == 0
    with page.expect_request("**/api/topics*"):
        page.evaluate(set_hidden, False)


def test_wrong_token_is_refused_and_a_valid_one_is_removed_from_the_url(page):
    page.expected_errors += ["401"]
    settings = {"console.token": TOKEN, "chaos.token": "the-token-of-the-tester"}
    with harness.Heliograph(nodes=1, overrides=settings) as guarded, closing(page):
        page.goto(guarded.http)
        expect(page.get_by_label("Token")).to_be_focused()
        expect(page.get_by_role("alert")).to_have_count(0)
        page.get_by_label("Token").fill("wrong")
        page.keyboard.press("Enter")
        expect(page.get_by_role("alert")).to_contain_text("Wrong token")
        assert guarded.cluster_id not in page.content()
        assert_fits(page)

        page.get_by_label("Token").fill(TOKEN)
        page.keyboard.press("Enter")
        expect(page.get_by_text(guarded.cluster_id)).to_be_visible()
        button(page, "Sign out").click()
        expect(page.get_by_label("Token")).to_be_visible()

        page.goto(f"{guarded.http}/#token={urllib.parse.quote(TOKEN, safe='')}")
        expect(page.get_by_text(guarded.cluster_id)).to_be_visible()
        assert "token" not in page.url
        page.reload()
        expect(page.get_by_text(guarded.cluster_id)).to_be_visible()

        # This token may not read the journal, so the timeline shows only restarts.
        requested = []
        page.on("request", lambda request: requested.append(request.url))
        link(page, "Actors").click()
        harness.create_topic(guarded, "guarded", 1)
        guarded.chaos("kill", actors="node/1/partition/guarded-0")
        expect(events(page)).to_have_text([re.compile("^Restart.*partition/guarded-0")])
        assert [url for url in requested if "/api/events" in url] == []


@pytest.mark.long
def test_empty_cluster_without_chaos_and_lost_connection_are_explained(page):
    page.expected_errors += ["net::ERR_"]
    with harness.Heliograph(nodes=1, overrides={"chaos.enable": "false"},
                            arguments=["--http-port", *harness.free_ports(1)]) as plain:
        page.goto(plain.http)
        for view, text in [("Topics", "No topics yet"), ("Groups", "No consumer groups"),
                           ("Mirrors", "No mirrors"), ("Actors", "Chaos is off")]:
            link(page, view).click()
            expect(page.get_by_text(text)).to_be_visible()
        expect(card(page, "Node 1")).to_contain_text("log-manager")
        expect(button(page, "Crash: Node 1")).to_have_count(0)

        plain.kill()
        expect(page.get_by_role("alert")).to_contain_text("Disconnected")
        plain.restart()
        expect(page.get_by_text("Live", exact=True)).to_be_visible()
        expect(page.get_by_role("alert")).to_have_count(0)


@pytest.mark.long
@pytest.mark.timeout(600)
def test_pages_and_responses_stay_small_with_ten_thousand_partitions(page):
    def assert_small():
        assert page.locator("*").count() < 3000

    with harness.Heliograph(nodes=3) as large, closing(page):
        # The harness's client gives up too soon for this many logs.
        admin = AdminClient({"bootstrap.servers": large.bootstrap, "socket.timeout.ms": 120_000})
        for index in range(10):
            topic = NewTopic(f"wide-{index}", 1000, replica_assignment=[[1 + index % 3]] * 1000)
            admin.create_topics([topic], operation_timeout=100)[topic.topic].result()
        page.goto(large.http)
        expect(figure(page, "Partitions")).to_have_text("10,000")
        link(page, "Topics").click()
        link(page, "wide-9").click()
        button(page, "Last").click()
        expect(page.locator("tbody tr:last-child td:first-child")).to_have_text("999")
        assert_small()
        link(page, "Records").click()
        expect(page.get_by_text("From 32 of 1,000 partitions")).to_be_visible()

        link(page, "Actors").click()
        more = card(page, "Node 1").get_by_text(re.compile(r"3,9\d\d more"))
        expect(more).to_be_visible()
        assert_small()
        more.click()
        expect(page.get_by_text(re.compile(r"1–50 of 4,0\d\d"))).to_be_visible()
        button(page, "Back to the trees").click()
        page.get_by_label("Filter actors").fill("wide-9-999")
        button(page, "node/1/partition/wide-9-999").click()
        button(page, "Kill").click()
        expect(card(page, "Timeline")).to_contain_text("Restart")

        sizes = page.evaluate("""performance.getEntriesByType("resource")
            .map((entry) => entry.decodedBodySize)""")
        assert max(sizes) < 100_000


def test_share_group_shows_its_start_offsets(cluster, page):
    group = ShareGroup(cluster, "workers", harness.create_topic(cluster, "jobs", 1))
    assert produce(cluster, "jobs", *[{"value": "v"}] * 9) == []
    assert group.alter(2) == 0
    with group.member():
        page.goto(f"{cluster.http}/#/groups")
        link(page, "workers").click()
        for label, value in ("Protocol", "Share"), ("Members", "1"), ("Lag", "7"):
            expect(figure(page, label)).to_have_text(value)
        expect(card(page, "Offsets").locator("td[data-label='Start offset']")).to_have_text("2")


def test_name_at_the_beginning_of_a_message_is_not_capitalised(cluster, page):
    named = ["orders: it is late.", "orders, payments: late.", "orders-0 has no leader.",
             "orders 0-2: late.", "orders (2 of 3)."]
    page.goto(cluster.http)
    script = """async (texts) => {
      const base = document.querySelector("script[type=module]").src;
      return texts.map((await import(new URL("format.js", base))).sentence);
    }"""
    assert page.evaluate(script, [*named, "the copy is late"]) == [*named, "The copy is late."]


def register(cluster, subject, text, kind="AVRO", references=()):
    """Returns the bytes with which records of this schema begin."""
    with SchemaRegistryClient({"url": cluster.ready["schema_registry"]}) as registry:
        schema_id = registry.register_schema(subject, Schema(text, kind, list(references)))
    return schema_id.to_bytes(5, "big")


def avro_order(number, note):
    encoded = io.BytesIO()
    fastavro.schemaless_writer(encoded, ORDER, {"id": number, "note": note})
    return encoded.getvalue()


def cells(page, column):
    return page.locator(f"td[data-label='{column}']")


def submit(page, verb, **fields):
    dialog = page.get_by_role("dialog")
    for label, text in fields.items():
        dialog.get_by_label(label, exact=True).fill(text)
    button(dialog, verb).click()


def search(page, text, where="Anywhere"):
    page.get_by_role("searchbox").clear()
    page.get_by_label("Where").select_option(where)
    page.get_by_role("searchbox").fill(text)
    page.keyboard.press("Enter")
    return page.locator(".toolbar").get_by_role("status")


def test_topic_is_created_written_by_its_schemas_and_emptied(dev, page):
    page.expected_errors += ["400", "409"]
    key_prefix = register(dev, "written-key", '"string"')
    prefix = register(dev, "written-value", json.dumps(ORDER))
    page.goto(f"{dev.http}/#/topics")
    button(page, "Create topic…").click()
    submit(page, "Create", Name="written", Partitions="2", Settings="cleanup.policy=never")
    expect(page.get_by_role("alert")).to_contain_text("cleanup.policy")
    assert_fits(page)
    submit(page, "Create", Settings="cleanup.policy=compact")
    link(page, "written").click()

    button(page, "Write a record…").click()
    expect(page.get_by_text("Schema written-value, version 1")).to_be_visible()
    submit(page, "Write", Key='"k"', Value='{"id": 1}', Headers="trace=a=b", Partition="1")
    expect(page.get_by_role("alert")).to_contain_text("note")
    assert_fits(page)
    submit(page, "Write", Value=json.dumps({"id": LONG, "note": "confidential"}))
    expect(cells(page, "Value")).to_have_text(f'{{"id":{LONG},"note":"confidential"}}')
    expect(cells(page, "Key")).to_have_text('"k"')
    expect(page.get_by_text("At most 1 record")).to_be_visible()
    with closing(Consumer({"bootstrap.servers": dev.bootstrap, "group.id": "stuck",
                           "group.protocol": "consumer", "auto.offset.reset": "earliest",
                           "enable.auto.commit": False})) as consumer:
        consumer.subscribe(["written"])
        record = consumer.poll(30)
        assert (record.partition(), record.headers()) == (1, [("trace", b"a=b")])
        assert record.key() == key_prefix + b"\x02k"
        assert record.value() == prefix + avro_order(LONG, "confidential")

        # A consumer that never commits does not hold up the deletion.
        button(page, "Empty…").click()
        assert_fits(page)
        submit(page, "Delete all records")
        expect(page.get_by_text("No records", exact=True)).to_be_visible()
        assert consumer.get_watermark_offsets(TopicPartition("written", 1)) == (1, 1)
    assert "confidential" not in dev.process.log.read_text()


def test_record_is_written_with_a_subject_that_is_named_after_its_type(dev, page):
    page.expected_errors += ["400"]
    topic = harness.create_topic(dev, "events", 1)
    text = 'syntax = "proto3"; package shop; message Made {} message Paid { int32 cents = 1; }'
    register(dev, "events-shop.Made", text, "PROTOBUF")
    prefix = register(dev, "events-shop.Paid", text, "PROTOBUF")
    page.goto(f"{dev.http}/#/topics/events")
    button(page, "Write a record…").click()
    submit(page, "Write", Key="k", Value='{"cents": 5}')
    expect(page.get_by_role("alert")).to_contain_text("Choose the value's subject")
    page.get_by_label("Subject of the value").select_option("events-shop.Paid")
    expect(page.get_by_text("Schema events-shop.Paid, version 1")).to_be_visible()
    assert_fits(page)
    submit(page, "Write")
    expect(cells(page, "Value")).to_have_text('{"cents":5}')
    with closing(Consumer({"bootstrap.servers": dev.bootstrap, "group.id": "events"})) as consumer:
        consumer.assign([TopicPartition(topic, 0, 0)])
        record = consumer.poll(30)
        assert (record.key(), record.value()) == (b"k", prefix + bytes([2, 2, 8, 5]))


def test_opened_record_is_whole_and_has_the_order_of_its_schema(dev, page):
    event = {"before": "\1" * 1000, "after": "a" * 1500, "op": "u"}
    schema = {"type": "record", "name": "Change",
              "fields": [{"name": name, "type": "string"} for name in event]}
    encoded = io.BytesIO()
    fastavro.schemaless_writer(encoded, schema, event)
    value = register(dev, "changes-value", json.dumps(schema)) + encoded.getvalue()
    headers = [(f"h{number}", "x" * 300 + str(number)) for number in range(21)]
    topic = harness.create_topic(dev, "changes", 1)
    assert produce(dev, topic, {"value": value, "headers": headers}) == []
    page.goto(f"{dev.http}/#/topics/changes/records")
    button(page, "Record 0 of partition 0").click()
    expect(page.locator("dialog pre")).to_have_text(
        [json.dumps(event, indent=2), *(text for _, text in headers)])


def test_search_finds_keys_headers_and_decoded_text_and_can_be_stopped(dev, page):
    harness.create_topic(dev, "searched", 2)
    prefix = register(dev, "searched-value", json.dumps(ORDER))
    records = [{"partition": number // 60, "key": f"key-{number}", "headers": {"n": str(number)},
                "value": prefix + avro_order(LONG - number, f"Ärger key-100 {HTML}")}
               for number in range(120)]
    broken = [{"partition": 1, "value": value} for value in (prefix + b"\xff", b"\0\0\1\0\0")]
    assert produce(dev, "searched", *records, *broken, **{"compression.type": "zstd"}) == []
    page.goto(f"{dev.http}/#/topics/searched/records")
    expect(page.get_by_text("Not decoded")).to_have_count(2)
    button(page, "Record 61 of partition 1").click()
    expect(page.get_by_role("dialog")).to_contain_text(re.compile("schema id 65536.*not found"))
    assert_fits(page)
    page.keyboard.press("Escape")

    for text, where, key in [("KEY-100", "In the key", 100), ("n=77", "In a header", 77),
                             (f'"id": {LONG - 3}', "In the value", 3)]:
        expect(search(page, text, where)).to_have_text("Finished. 1 found in 122 records.")
        expect(cells(page, "Key")).to_have_text(f"key-{key}")
    expect(page.get_by_text("Decoding failed for 2 of")).to_be_visible()
    button(page, "Record 3 of partition 0").click()
    expect(page.get_by_role("dialog")).to_contain_text(re.compile(f"Avro.*{LONG - 3}", re.DOTALL))
    expect(page.locator("dialog img, dialog script")).to_have_count(0)
    page.keyboard.press("Escape")
    state = search(page, "ärger")
    expect(state).to_have_text("Limit reached. 50 found in 50 records.")

    held = []
    page.route("**/api/search?*partition=1&*", lambda route: held.append(route))
    button(page, "Find more").click()
    expect(state).to_have_text("Searching… 60 found in 60 records.")
    expect(page.get_by_role("progressbar")).to_have_js_property("value", 60 / 122)
    assert_fits(page)
    with page.expect_event("requestfailed", lambda request: "api/search" in request.url):
        button(page, "Stop").click()
    expect(state).to_have_text("Stopped. 60 found in 60 records.")
    page.unroute_all()
    button(page, "Continue").click()
    expect(cells(page, "Key")).to_have_text([f"key-{number}" for number in range(100)])
    expect(page.locator("main img, main script")).to_have_count(0)


def test_search_begins_again_in_a_topic_that_was_replaced(dev, page):
    harness.create_topic(dev, "replaced", 1)
    assert produce(dev, "replaced", {"value": '{"state":"old","n":1}'}) == []
    page.goto(f"{dev.http}/#/topics/replaced/records")
    state = search(page, '"old", "n": 1')
    expect(state).to_have_text("Finished. 1 found in 1 record.")

    admin = AdminClient({"bootstrap.servers": dev.bootstrap})
    admin.delete_topics(["replaced"])["replaced"].result(30)
    harness.create_topic(dev, "replaced", 1)
    page.expected_errors += ["404"]
    expect(state).to_have_text("Finished. 0 found in 0 records.")


def test_written_record_is_shown_despite_a_filter_and_keeps_its_order_of_fields(dev, page):
    harness.create_topic(dev, "filtered", 2)
    register(dev, "filtered-value", '{"type": "object"}', "JSON")
    page.goto(f"{dev.http}/#/topics/filtered/records")
    card(page, "Records").get_by_label("Partition").fill("0")
    button(page, "Write a record…").click()
    submit(page, "Write", Value='{"z": 1, "a": {"y": 2, "b": 3}}', Partition="1")
    expect(cells(page, "Value")).to_have_text('{"z":1,"a":{"y":2,"b":3}}')
    expect(card(page, "Records").get_by_label("Partition", exact=True)).to_have_value("1")


def test_script_that_fails_to_load_is_explained(dev, page):
    page.expected_errors += ["ERR_FAILED"]
    page.route("**/assets/table.js", lambda route: route.abort())
    page.goto(dev.http)
    expect(page.get_by_text("reload this page")).to_be_visible()
    page.unroute_all()
    page.reload()
    expect(link(page, "Topics")).to_be_visible()
    expect(page.get_by_text("reload this page")).to_have_count(0)


def test_applications_are_offered_the_clients_port_and_operators_the_admin_port(dev, page):
    topic = harness.create_topic(dev, "administered", 1)
    with harness.Heliograph(nodes=1, arguments=["--admin-port=0"]) as standby:
        admin = standby.ready["admin"]
        mirrors = harness.Mirrors(SimpleNamespace(binary=standby.binary, bootstrap=admin,
                                                  tail=standby.tail))
        mirrors.create("copy", dev.bootstrap)
        mirrors.start("copy", topic)
        mirrors.stop("copy", topic)
        page.goto(f"{standby.http}/#/mirrors/copy")
        expect(card(page, "Address for clients").locator("pre")).to_have_text(standby.bootstrap)
        expect(card(page, "Next step").locator("pre")).to_contain_text(f"--on {admin}")
        page.close()


def test_topic_leads_to_its_consumers_whose_offsets_are_reset_once_they_stop(dev, page):
    page.expected_errors += ["409"]
    start = int(time.time()) // 60 * 60 - 120
    records = [{"value": "v", "timestamp": (start + second) * 1000} for second in range(9)]
    for topic in ("billed", "shipped"):
        assert produce(dev, harness.create_topic(dev, topic, 1), *records) == []
    with closing(Consumer({"bootstrap.servers": dev.bootstrap, "group.id": "billing",
                           "group.protocol": "consumer", "enable.auto.commit": False})) as member:
        member.subscribe(["billed"])
        harness.eventually(lambda: member.poll(0.05) or member.assignment())
        member.commit(offsets=[TopicPartition("billed", 0, 2), TopicPartition("shipped", 0, 3)],
                      asynchronous=False)
        page.goto(f"{dev.http}/#/topics")
        expect(cells(row(page, "billed"), "Records, at most")).to_have_text("9")
        assert_fits(page)
        link(row(page, "billed"), "1 group").click()
        expect(cells(page, "Lag")).to_have_text("7")
        link(page, "billing").click()
        button(page, "Reset offsets…").click()
        submit(page, "Reset")
        expect(page.get_by_role("alert")).to_contain_text("stop its consumers first")
    page.get_by_label("Topic", exact=True).select_option("billed")
    page.get_by_label("Move to").select_option("time")
    assert_fits(page)
    submit(page, "Reset", **{"Local time": time.strftime("%FT%T", time.localtime(start + 5))})
    expect(cells(page, "Committed")).to_have_text(["5", "3"])
    for target, offset in ("latest", "9"), ("earliest", "0"):
        button(page, "Reset offsets…").click()
        page.get_by_label("Move to").select_option(target)
        submit(page, "Reset")
        expect(cells(page, "Committed")).to_have_text([offset] * 2)


def test_copied_group_is_reset_only_after_the_move_that_the_refusal_names(dev, page):
    page.expected_errors += ["409"]
    assert produce(dev, harness.create_topic(dev, "owned", 1), *[{"value": "v"}] * 3) == []
    confluent.commit(dev, "owner", "owned", [2])
    with harness.Heliograph(nodes=1) as copy, closing(page):
        copy.mirrors().create("main", dev.bootstrap)
        copy.mirrors().start("main", "owned")
        page.expected_errors += ["404"]
        page.goto(f"{copy.http}/#/groups/owner")
        expect(cells(page, "Committed")).to_have_text("2")
        button(page, "Reset offsets…").click()
        submit(page, "Reset")
        refusal = page.get_by_role("alert")
        expect(refusal).to_contain_text("The mirror 'main' copies this group's offsets")
        command = re.search("`kafka-mirrors (.*)`", refusal.text_content())[1]
        moved = copy.mirrors().run(*command.split())
        assert moved.returncode == 0, moved
        submit(page, "Reset")
        expect(cells(page, "Committed")).to_have_text("0")


def test_group_leads_to_the_actor_of_its_coordinator(cluster, page):
    confluent.commit(cluster, "led", harness.create_topic(cluster, "led", 1), [0])
    page.goto(f"{cluster.http}/#/groups/led")
    page.locator(".figure", has_text="Coordinator").get_by_role("link").click()
    dialog = page.get_by_role("dialog")
    expect(button(dialog, "Kill")).to_be_visible()
    assert_fits(page)
    assert cluster.chaos("kill", actors="coordinator:led") == [
        dialog.get_by_role("heading").text_content()]


def test_switchover_names_a_topic_that_stays_behind_before_it_begins(dev, page):
    for topic in ("taken", "behind"):
        harness.create_topic(dev, topic, 1)
    with harness.Heliograph(nodes=1) as copy, closing(page):
        copy.mirrors().create("main", dev.bootstrap)
        copy.mirrors().start("main", "taken")
        page.goto(f"{copy.http}/#/mirrors/main")
        expect(card(page, "Overview")).to_contain_text(READY)
        button(page, "Switch over…").click()
        dialog = page.get_by_role("dialog")
        expect(dialog.get_by_text("behind", exact=True)).to_be_visible()
        expect(button(dialog, "Switch over")).to_be_enabled()


@pytest.mark.parametrize("removal", ["emptied", "replaced"])
def test_list_that_has_stopped_following_drops_deleted_records(dev, page, removal):
    topic = harness.create_topic(dev, f"held-{removal}", 1)
    assert produce(dev, topic, {"value": "old"}) == []
    page.goto(f"{dev.http}/#/topics/{topic}/records")
    button(page, "Record 0 of partition 0").click()
    page.keyboard.press("Escape")
    expect(page.get_by_label("Follow")).not_to_be_checked()

    # The page learns of it only afterwards, as when `dev` has been restarted.
    page.expected_errors += ["ERR_FAILED"]
    page.route("**/api/topic?*", lambda route: route.abort())
    expect(page.get_by_text("This is out of date.")).to_be_visible()
    admin = AdminClient({"bootstrap.servers": dev.bootstrap})
    if removal == "emptied":
        (deleted,) = admin.delete_records([TopicPartition(topic, 0, 1)]).values()
        deleted.result(30)
    else:
        admin.delete_topics([topic])[topic].result(30)
        harness.create_topic(dev, topic, 1)
    assert produce(dev, topic, {"value": "new"}) == []
    page.unroute_all()
    expect(cells(page, "Value")).to_have_text(["new"])


def test_record_that_is_gone_does_not_open_as_if_it_existed(dev, page):
    assert produce(dev, harness.create_topic(dev, "gone", 1), {"value": "old"}) == []
    page.goto(f"{dev.http}/#/topics/gone/records")
    button(page, "Record 0 of partition 0").focus()
    page.expected_errors += ["ERR_FAILED"]
    page.route("**/api/topic?*", lambda route: route.abort())
    expect(page.get_by_text("This is out of date.")).to_be_visible()
    admin = AdminClient({"bootstrap.servers": dev.bootstrap})
    (deleted,) = admin.delete_records([TopicPartition("gone", 0, 1)]).values()
    deleted.result(30)
    page.keyboard.press("Enter")
    expect(page.get_by_role("dialog")).to_contain_text("This record no longer exists")
    expect(page.get_by_text("old", exact=True)).to_have_count(0)


def test_search_finds_a_value_as_it_is_shown(dev, page):
    values = [b"\xff\x00\xfe", "zero\u200bwidth", "long " * 100, b"\xfd" * 300, "x" + "😀" * 200]
    records = [{"key": f"key-{number}", "value": value} for number, value in enumerate(values)]
    marked = {"key": "key-5", "value": "A", "headers": {"mark": b"\xab\xcd"}}
    assert produce(dev, harness.create_topic(dev, "shown", 1), *records, marked) == []
    page.goto(f"{dev.http}/#/topics/shown/records")
    expect(cells(page, "Value")).to_have_count(6)
    previews = cells(page, "Value").locator(".mono").all_text_contents()[:0:-1]
    for key, text in [*enumerate(previews), (0, "FF 00 FE"), (5, "ab cd"), (5, "mark=abcd")]:
        expect(search(page, text)).to_have_text("Finished. 1 found in 6 records.")
        expect(cells(page, "Key")).to_have_text(f"key-{key}")
    expect(search(page, "41")).to_have_text("Finished. 0 found in 6 records.")


def test_headers_keep_their_order_and_a_missing_partition_is_named(dev, page):
    harness.create_topic(dev, "typed", 2)
    page.goto(f"{dev.http}/#/topics/typed/records")
    button(page, "Write a record…").click()
    submit(page, "Write", Value="v", Headers="zz=a\n10=b\n2=c")
    button(page, "Record 0 of partition 0").click()
    expect(page.locator("dialog pre")).to_have_text(["v", "a", "b", "c"])
    page.keyboard.press("Escape")

    partition = card(page, "Records").get_by_label("Partition", exact=True)
    for missing in ("2", "-1"):
        partition.fill(missing)
        expect(page.get_by_text(f"There is no partition {missing}")).to_be_visible()
        expect(cells(page, "Value")).to_have_count(0)
    partition.fill("0")
    expect(cells(page, "Value")).to_have_text("v")


def test_page_loads_in_a_browser_that_is_slow_to_send_its_request(dev, page):
    def request_late(route):
        address = urllib.parse.urlsplit(route.request.url)
        with closing(http.client.HTTPConnection(address.netloc, timeout=30)) as connection:
            connection.connect()
            time.sleep(2.5)
            try:
                connection.request("GET", address.path)
                route.fulfill(body=connection.getresponse().read(), content_type="text/javascript")
            except OSError:
                route.abort()

    page.route("**/assets/table.js", request_late)
    page.goto(dev.http)
    expect(link(page, "Topics")).to_be_visible()


def test_internal_topic_is_not_shown_to_inherit_unclean_elections(page):
    unclean = "unclean.leader.election.enable"
    with harness.Heliograph(nodes=1, overrides={unclean: "true"}) as own, closing(page):
        for topic, value in ("orders", "true"), ("__consumer_offsets", "false"):
            page.goto(f"{own.http}/#/topics/{harness.create_topic(own, topic, 1)}/settings")
            expect(cells(row(page, unclean), "Value")).to_have_text(value)


def test_schemas_page_shows_versions_and_references(dev, page):
    register(dev, "shop/order", json.dumps({**ORDER, "doc": HTML}))
    register(dev, "shop/order", json.dumps({**ORDER, "doc": "The second version"}))
    register(dev, "baskets-value", '{"type": "array", "items": "Order"}',
             references=[SchemaReference("Order", "shop/order", 1)])
    page.goto(dev.http)
    link(page, "Schemas").click()
    expect(cells(row(page, "shop/order"), "Latest version")).to_have_text("2")
    assert_fits(page)
    link(page, "baskets-value").click()
    link(card(page, "References"), "shop/order").click()
    expect(card(page, "Schema")).to_contain_text(json.dumps(HTML))
    expect(page.locator("main img, main script")).to_have_count(0)
    page.get_by_label("Version").select_option("2")
    expect(card(page, "Schema")).to_contain_text("The second version")
    assert_fits(page)


@pytest.mark.long
def test_protobuf_and_json_are_written_and_a_paused_registry_is_reported(dev, page):
    page.expected_errors += ["504"]
    harness.create_topic(dev, "mixed", 1)
    register(dev, "mixed-key", '{"type": "integer"}', "JSON")
    register(dev, "mixed-value", 'syntax = "proto3"; message A {} message B { int64 n = 1; }',
             "PROTOBUF")
    page.goto(f"{dev.http}/#/topics/mixed")
    button(page, "Write a record…").click()
    submit(page, "Write", Key=str(LONG), Value=f'{{"n": {LONG}}}', **{"Message of the value": "B"})
    expect(cells(page, "Key")).to_have_text(str(LONG))
    expect(cells(page, "Value")).to_contain_text(str(LONG))
    dev.chaos("pause", actors="schema-registry")
    try:
        expect(page.get_by_text("Not decoded")).to_have_count(2)
        expect(card(page, "Records")).to_contain_text("registry does not respond")
        assert_fits(page)
        button(page, "Write a record…").click()
        submit(page, "Write", Key="plain")
        expect(page.get_by_role("alert")).to_contain_text("registry does not respond")
        page.get_by_label("Ignore the schemas").check()
        page.get_by_label("No value").check()
        submit(page, "Write")
        expect(cells(row(page, "plain"), "Value")).to_have_text("null")
        state = search(page, str(LONG), "In the value")
        expect(page.get_by_role("alert")).to_contain_text("registry does not respond")
    finally:
        dev.chaos("undo-all")
    button(page, "Continue").click()
    expect(state).to_have_text("Finished. 1 found in 2 records.")


@pytest.mark.long
def test_server_with_chaos_can_be_searched_but_offers_no_edits(page):
    token = servers.CHAOS["chaos.token"]
    settings = {**servers.CHAOS, "console.token": token}
    with servers.Cluster([servers.COMBINED], settings) as server, closing(page):
        assert produce(server, harness.create_topic(server, "orders", 1), {"value": "v"}) == []
        page.goto(f"{server.http}/#token={token}")
        link(page.get_by_label("Views"), "Topics").click()
        expect(link(page, "orders")).to_be_visible()
        expect(page.locator(".heading button")).to_have_count(0)
        link(page, "orders").click()
        link(page, "Records").click()
        expect(search(page, "v")).to_have_text("Finished. 1 found in 1 record.")
        expect(page.locator(".heading button")).to_have_count(0)
