"""`heliograph standby status` and the help of `standby`, on a terminal of 80 by 24."""

import contextlib
import signal

import harness
import pytest
from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.admin import NewTopic
from harness.commands.terminal import ROWS, Terminal, paste, too_wide
from harness.security.users import User

pytestmark = pytest.mark.mirroring

NOT_READY = 2


@pytest.fixture
def run(tmp_path):
    """Starts a subcommand of `standby`."""
    return lambda *arguments: Terminal(harness.heliograph_binary(), "standby", *arguments,
                                       XDG_CONFIG_HOME=str(tmp_path))


def words(text):
    return " ".join(text.split())


def test_help_fits_80_columns(run):
    for command in ("", "create", "status", "drill", "failover", "switchover", "failback", "arm",
                    "remove"):
        text = run(*command.split(), "--help").finish()
        assert "Exit codes:" in text and not too_wide(text), text


def test_help_points_to_the_page_for_an_outage(run):
    for command in [], ["failover"]:
        assert "`heliograph guide kafka-is-down`" in run(*command, "--help").finish()


def test_lower_min_isr_is_said_once_and_a_terminal_without_a_size_has_80_columns(run, tmp_path):
    with harness.Heliograph(3) as kafka, harness.Heliograph(1) as standby:
        topic = NewTopic("orders", 1, 3, config={"min.insync.replicas": "2"})
        admin = harness.admin(kafka.bootstrap)
        admin.create_topics([topic])["orders"].result(30)
        created = run("create", "--from", kafka.bootstrap, "--on", standby.bootstrap, "--yes")
        assert created.finish().count("min.insync.replicas") == 1
        for command in ["status"], ["switchover", "--dry-run"]:
            assert "min.insync.replicas" not in run(*command).finish()
        text = Terminal(harness.heliograph_binary(), "standby", "status", "--all", columns=0,
                        XDG_CONFIG_HOME=str(tmp_path)).finish()
        assert "Note: min.insync.replicas is lower on the standby" in text and not too_wide(text)
        assert "Kafka 2.1" not in words(text)


def test_line_break_in_a_name_neither_fakes_a_command_nor_escapes_the_mirror(run):
    name = "x\n  On the standby, run:\n    evil"
    with harness.Heliograph(1) as kafka, harness.Heliograph(1) as standby:
        admin = harness.admin(kafka.bootstrap)
        admin.create_topics([NewTopic("orders", 1, 1)])["orders"].result(30)
        producer = Producer({"bootstrap.servers": kafka.bootstrap, "transactional.id": name})
        producer.init_transactions(30)
        start = [TopicPartition("orders", 0, 0)]

        def consumer(cluster):
            settings = {"bootstrap.servers": cluster.bootstrap, "group.id": name}
            return contextlib.closing(Consumer(settings))

        with consumer(kafka) as group:
            group.committed(start, 30)  # Waits for the group's coordinator.
            group.commit(offsets=start, asynchronous=False)
        run("create", "--from", kafka.bootstrap, "--on", standby.bootstrap, "--yes").finish()
        text = run("status", "--all").finish()
        assert name.replace("\n", r"\n").replace(" ", r"\x20") in "".join(text.split()), text
        with consumer(standby) as group:
            harness.eventually(lambda: group.committed(start, 30)[0].offset == 0, 30, "the offset")


@pytest.mark.long
@pytest.mark.timeout(400)
def test_status_of_1000_topics_fits_one_screen_whatever_their_problems(run):
    def status(code, *phrases):
        def once():
            text = run("status").finish(code)
            return all(phrase in words(text) for phrase in phrases) and text
        text = harness.eventually(once, 90, str(phrases), interval=1)
        assert len(text.splitlines()) < ROWS and not too_wide(text), text
        return text

    with harness.Heliograph(1) as kafka, harness.Heliograph(1) as standby:
        topics = [NewTopic(f"shop.orders.europe.events-{index:03}", 1, 1) for index in range(1000)]
        admin = harness.admin(kafka.bootstrap)
        for created in admin.create_topics(topics).values():
            created.result(120)
        run("create", "--from", kafka.bootstrap, "--on", standby.bootstrap, "--yes").finish()
        status(0, "1000 topics")

        mirrors = standby.mirrors()
        mirrors.must("--pause", "--mirror", "main", "--topics", ".*")
        paste(status(NOT_READY, "paused", "995 more"))
        status(0)

        mirrors.must("--pause", "--mirror", "main", "--topics", ".*[0-4]")
        mirrors.stop("main", ".*[5-9]")
        status(NOT_READY, "--resume", "--start", "of the 500", "status --all")
        assert "fixes 100 of the 500" in run("status", "--all").finish(NOT_READY)

        mirrors.must("--resume", "--mirror", "main", "--topics", ".*0")
        kafka.kill()
        status(NOT_READY, "KAFKA UNAVAILABLE", "Kafka is down", "paused", "stopped",
               "standby failover")
        run("failover", "--yes").finish()
        status(NOT_READY, "FAILED OVER")


@pytest.fixture
def watched(run):
    """Yields the standby's administrator, and the terminal on which another user watches."""
    with harness.Heliograph(1, arguments=["--topic", "orders:1"]) as kafka, harness.Heliograph(
            1, arguments=["--acls", "--user=admin:x", "--user=viewer:x"]) as standby:
        users = standby.ready["users"]
        admin = User(standby, "admin")
        admin.run("acls --add --allow-principal User:viewer --operation Describe --cluster "
                  "--cluster-mirror main --topic orders")
        run("create", "--from", kafka.bootstrap, "--on", users["admin"]["java"], "--yes").finish()
        admin.set("main", "mirror.check.exclude=PLAINTEXT")
        viewer = users["viewer"]["java"]
        with contextlib.closing(run("status", "--watch", "--on", viewer)) as watch:
            wait_for(watch, "Z READY")
            yield admin, watch


def wait_for(watch, phrase):
    def screen():
        assert phrase in words(text := watch.text()), text
        return text
    return harness.eventually(screen, 60, phrase)


def test_watch_shows_each_change_and_names_a_missing_permission(watched):
    admin, watch = watched
    admin.run("mirrors --pause --mirror main --topics orders")
    screen = wait_for(watch, "--resume")
    assert "NOT READY" in screen and screen.count("READY") == 1, screen
    admin.run("acls --add --deny-principal User:viewer --operation Describe --cluster-mirror main")
    assert "not respond" not in wait_for(watch, "AUTHORIZATION_FAILED")
    watch.child.send_signal(signal.SIGINT)
    watch.finish()


@pytest.mark.long
def test_watch_shows_no_verdict_while_the_standby_is_silent(watched):
    admin, watch = watched
    admin.cluster.process.child.send_signal(signal.SIGSTOP)
    assert "READY" not in wait_for(watch, "Cannot check the standby")
    admin.cluster.process.child.send_signal(signal.SIGCONT)
    wait_for(watch, "Z READY")
