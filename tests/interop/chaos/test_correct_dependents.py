"""`heliograph chaos test` passes correct services that have dependencies, also on a busy machine.

Each fixture returns the options and the command that test one of them.
"""

import harness
import pytest
from harness.commands import chaos_services, chaos_test
from harness.commands.chaos_services import DATABASE, EXACTLY_ONCE, MAILER, psql, python, rows

pytestmark = [pytest.mark.long, pytest.mark.timeout(1500)]

INPUT = ["--input", "orders"]
OUTPUT = ["--output", "orders"]
STUB = ["--stub", "mailer"]


@pytest.fixture
def database(tmp_path):
    with chaos_services.database(tmp_path) as server:
        yield server


@pytest.fixture
def outbox(database):
    [port] = harness.free_ports(1)
    return (["--post", f"http://127.0.0.1:{port}/orders", *OUTPUT, *rows(database, "orders")],
            python("shop.py", "outbox", port, variables=[DATABASE]))


@pytest.fixture
def debezium(database, tmp_path):
    insert = psql("INSERT INTO orders (id) VALUES ('{id}') ON CONFLICT DO NOTHING")
    return (["--feed", insert, *OUTPUT, "--dependency", f"db=127.0.0.1:{database.port}"],
            [*chaos_services.java("DebeziumOrders", "debezium", tmp_path), "{db}"])


@pytest.fixture
def inbox(database):
    return ([*INPUT, *rows(database, "charges"), *EXACTLY_ONCE, "--ordered"],
            python("dependents.py", "correct_with_an_inbox", variables=[DATABASE]))


@pytest.fixture
def endless_retries():
    return ([*INPUT, *STUB, *EXACTLY_ONCE, "--ordered"],
            python("dependents.py", "correct_with_endless_retries", variables=[MAILER]))


@pytest.fixture
def exits(database):
    return ([*INPUT, *rows(database, "invoices")],
            python("dependents.py", "correct_with_exits", variables=[DATABASE]))


@pytest.fixture
def dead_letters():
    return ([*INPUT, *STUB, "--dead-letters", "rejected"],
            python("dependents.py", "correct_with_dead_letters", variables=[MAILER]))


@pytest.fixture
def pool_over_tls(database, tmp_path):
    url = chaos_services.encrypt(database, tmp_path)
    return ([*INPUT, *rows(database, "invoices")],
            python("dependents.py", "correct_with_a_pool", variables=[url]))


@pytest.mark.parametrize("busy_loops", [0, 0, 2], ids=["first", "second", "busy"])
@pytest.mark.parametrize("service", ["outbox", "debezium", "inbox", "endless_retries", "exits",
                                     "dead_letters", "pool_over_tls"])
def test_correct_service_passes(request, tmp_path, service, busy_loops):
    options, command = request.getfixturevalue(service)
    with chaos_test.busy_loops(busy_loops):
        done = chaos_services.run(tmp_path, *options, command=command)
    assert (done.code, done.verdict["verdict"]) == (0, "passed"), str(done)
    passed = {it["scenario"] for it in done.rounds if it["status"] == "passed"}
    # Debezium reads a stream. It only sends status reports, for which its work does not wait.
    calls = set() if service == "debezium" else {"call-fails"}
    assert {"dependency-down", "lost-response", *calls} <= passed, str(done)
