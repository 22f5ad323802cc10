"""Rows of the built-in tools, beside kcat where it can do the same, and otherwise Kafka's tools.

Each tool talks to its own side's broker. The CPU time is the tool's. For Kafka's tools it includes
the start of the JVM and its compiler, because each call pays for them.
"""

import shutil

import harness
from harness.commands.tools import Tools

from features import data
from features.client import expect
from features.rows import Operation, Row, Trial

KAFKAS_TOOL = "Kafka's tool"
KCAT = "kcat" if shutil.which("kcat") else None


def command(trial: Trial, tool: str, options: str) -> list[object]:
    binary = trial.side.binary
    program, *arguments = Tools(trial.side.cluster, java=not binary).command(tool, options)
    return [binary, *arguments] if binary else [program, *harness.QUICK_START, *arguments]


def printing(trial: Trial, tool: str, options: str, word: str, count: int) -> Operation:
    """Runs a tool, whose output must contain the word this often."""
    line = command(trial, tool, options)
    return lambda: expect(trial.meter.run(line).count(word.encode()), count)


def console_command(trial: Trial, tool: str, topic: data.Topic, ours: str,
                    kcats: str) -> list[object]:
    if trial.side.binary:
        return command(trial, tool, f"--topic {topic.name} {ours}")
    return ["kcat", "-b", trial.side.cluster.bootstrap, "-t", topic.name, *kcats.split()]


def lines(count: int) -> bytes:
    return b"".join(value + b"\n" for value in data.values(count))


def console_producer(trial: Trial) -> Operation:
    topic, text, end = data.new_topic(trial), lines(trial.size), 0
    line = console_command(trial, "console-producer", topic, "", "-P")

    def operation() -> None:
        nonlocal end
        trial.meter.run(line, input=text)
        end += trial.size
        with trial.meter.paused():
            data.wait_for_end(trial.client, [topic], end)
    return operation


def console_consumer(trial: Trial) -> Operation:
    """Neither joins a group. With its default limit on queued records, kcat pauses for a second,
    and with its default wait it ends half a second late."""
    line = console_command(
        trial, "console-consumer", trial.shared,
        f"--partition 0 --offset earliest --max-messages {trial.size}",
        f"-C -p 0 -o beginning -c {trial.size} -X queued.min.messages=1000000 "
        "-X fetch.wait.max.ms=10")
    text = lines(trial.size)
    return lambda: expect(trial.meter.run(line), text)


ROWS = [
    Row("tool-producer", "kafka-console-producer, {} lines", 10_000, console_producer, peer=KCAT,
        is_program=True),
    Row("tool-consumer", "kafka-console-consumer, {} lines", 10_000, console_consumer, peer=KCAT,
        is_program=True, fixture=data.long_topic),
    Row("tool-topics", "kafka-topics --describe, {} topics", 100,
        lambda trial: printing(trial, "topics", "--describe --exclude-internal", "Leader: 1",
                               trial.size),
        peer=KAFKAS_TOOL, is_program=True, fixture=data.many_topics),
    Row("tool-offsets", "kafka-get-offsets, {} topics", 100,
        lambda trial: printing(trial, "get-offsets", "--exclude-internal-topics", ":0:0\n",
                               trial.size),
        peer=KAFKAS_TOOL, is_program=True, fixture=data.many_topics),
    Row("tool-groups", "kafka-consumer-groups --describe --all-groups, {}", 200,
        lambda trial: printing(trial, "consumer-groups", "--describe --all-groups", "bench-topic",
                               2 * trial.size),
        peer=KAFKAS_TOOL, is_program=True, fixture=data.many_groups),
]
