"""Measures `standby failover`, `drill` and `failback` in the standard case.

Round trips are those of the command itself. A mirror fetches all the time, so the length of its
chain of requests would only measure the time.
"""

import contextlib
import time

import standard_case
from harness.clients import load
from harness.hosts.link import AdvertisedLink
from standard_case import TIMEOUT

REFUSED = 3


def measure_failover(report):
    case = standard_case.shared()
    with case.standby() as standby:
        standby.run("failover", "--yes", code=REFUSED)
        case.link.cut()
        began = time.monotonic()
        standby.run("failover", "--yes")
        report.line("failover, the whole command", time.monotonic() - began, "s", target=2,
                    at_most=True)


def measure_drill(report):
    """A drill talks only to the standby, so here the standby is the distant cluster."""
    case = standard_case.shared()
    with (standard_case.MeasuredStandby(1, arguments=AdvertisedLink.ARGUMENTS) as standby,
          AdvertisedLink(standby, standard_case.ROUND_TRIP, case.link.window) as link):
        standby.run("create", "--from", case.kafka.bootstrap, "--yes")
        standby.wait_ready()
        began = time.monotonic()
        with link.recording() as traffic:
            standby.run("drill")
        seconds = time.monotonic() - began
    report.line("drill: round trips in a row", traffic.of_tools().round_trips, "", target=200,
                at_most=True)
    report.line("the same: the whole command", seconds, "s")


def measure_failback(report):
    """Every partition has a new record, and every group has moved. In a tenth of the topics, Kafka
    has records of its own. A producer runs until the command asks to stop it."""
    case = standard_case.shared()
    with case.standby() as standby, contextlib.ExitStack() as cleanup:
        case.link.cut()
        case.write(case.kafka, case.topics[::10])
        standby.run("failover", "--yes")
        case.write(standby, case.topics)
        case.commit(standby)
        case.link.heal()
        with case.link.recording() as traffic:
            with load.Load(standby.bootstrap, case.topics[1], rate=100) as application:
                began = time.monotonic()
                run = standby.spawn("failback", "--yes")
                cleanup.callback(run.kill)
                run.wait_output("Stop your applications", TIMEOUT)
                application.stop()
            stopped = time.monotonic()
            run.wait_output("Start your applications", TIMEOUT, may_end=True)
            pause = time.monotonic() - stopped
            assert run.child.wait(TIMEOUT) == 0, run.tail()
            seconds = time.monotonic() - began
        assert case.ends(standby) == case.ends(case.kafka)
    report.line("failback: round trips in a row", traffic.of_tools().round_trips, "", target=300,
                at_most=True)
    report.line("the same: requests of command and standby", len(traffic), "")
    report.line("the same: pause of the applications", pause, "s", target=20, at_most=True)
    report.line("the same: the whole command", seconds, "s")
