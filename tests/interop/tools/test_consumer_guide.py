"""Each test of "Test a consumer" fails for a consumer with the bug that the guide names.

The guide's code is that of tests/interop/examples/. With the correct consumer, the tests in Java
pass here, and those in Python in tests/interop/packages/test_examples.py.
"""

import contextlib
import re
import runpy
import subprocess
import sys
import textwrap
from dataclasses import dataclass
from xml.etree import ElementTree

import harness
import pytest
from harness.commands.guides import Shell, blocks, page
from harness.packages import java_packages, package_sources

pytestmark = [pytest.mark.mirroring, pytest.mark.timeout(300)]

GUIDE = page("test-a-consumer")
PYTHON = [package_sources.EXAMPLES / "python" / name for name in ["billing.py", "test_billing.py"]]
JAVA = [java_packages.EXAMPLE / "src/main/java/example/Billing.java",
        java_packages.EXAMPLE / "src/test/java/example/BillingTest.java"]
TIMED_OUT = r"ChaosE\w+: .*billing"


@dataclass
class Bug:
    """Replaces code of the consumer. The test's failure and its output must match the patterns."""

    correct: str
    wrong: str
    failure: str
    output: str = ""


PYTHON_BUGS = {
    "test_rebalance_in_the_middle_of_a_batch": Bug(
        '"enable.auto.commit": False', '"auto.commit.interval.ms": 100',
        r"assert \[\] == \[1, 2, 3\]"),
    "test_redelivery": Bug(
        "order not in self.invoices", "True", r"assert \[1, 2, 3, 1, 2, 3\] == "),
    "test_record_that_cannot_be_parsed": Bug(
        "self.rejected.add(value)", "raise", TIMED_OUT, "ValueError: .*oops"),
    "test_crashed_coordinator": Bug(
        "Consumer(self.config)", "Consumer(self.config, error_cb=lambda error: 1 / 0)",
        TIMED_OUT, "ZeroDivisionError"),
    "test_output_is_stored_but_the_commit_is_not": Bug(
        "suppress(KafkaException)", "suppress()", TIMED_OUT, "KafkaException: .*UNKNOWN_MEMBER"),
}
JAVA_BUGS = {
    "rebalanceInTheMiddleOfABatch": Bug(
        '"enable.auto.commit", false', '"auto.commit.interval.ms", 100',
        r"expected: <\[1, 2, 3\]> but was: <\[\]>"),
    "redelivery": Bug("!invoices.contains(order)", "true", r"but was: <\[1, 2, 3, 1, 2, 3\]>"),
    "recordThatCannotBeParsed": Bug(
        "rejected.add(value)", "throw error", TIMED_OUT, "NumberFormatException: .*oops"),
    "crashedCoordinator": Bug("commitSync()", "commitAsync()", TIMED_OUT),
}


def with_bug(consumer, bug):
    assert consumer.count(bug.correct) == 1
    return consumer.replace(bug.correct, bug.wrong)


@pytest.fixture(params=[3000, pytest.param(30_000, marks=pytest.mark.long)])
def timeout_ms(request):
    """For the waits that must time out. The long tests show that a longer wait does not help."""
    return request.param


def failures(directory):
    """The failure of each test in the JUnit reports, by class and name; empty if it passed."""
    return {(case.get("classname"), case.get("name").removesuffix("()")):
            "".join(child.text for child in case if child.tag in ("failure", "error"))
            for file in directory.glob("TEST-*.xml")
            for case in ElementTree.parse(file).iter("testcase")}


def test_guide_shows_the_code_of_the_examples():
    consumer, *tests = blocks("python", GUIDE)
    without_headers = [file.read_text().split('"""\n\n', 1)[1] for file in PYTHON]
    assert [consumer, "\n\n".join(tests)] == without_headers
    assert re.findall(r"def (test_\w+)", GUIDE) == list(PYTHON_BUGS)
    (java,) = blocks("java", GUIDE)
    assert textwrap.indent(java, "    ") in JAVA[1].read_text()


def test_each_python_test_fails_for_its_bug(tmp_path, timeout_ms):
    consumer, tests = (file.read_text() for file in PYTHON)
    # Only the last wait of a test is shortened, so that the consumer gets as far as its bug.
    last_wait = r"(await_idle\(.*)\)(?=\n +assert)"
    impatient = re.sub(last_wait, rf"\1, timeout_ms={timeout_ms})", tests)
    for name, bug in PYTHON_BUGS.items():
        (tmp_path / f"billing_{name}.py").write_text(with_bug(consumer, bug))
        code = impatient if bug.failure == TIMED_OUT else tests
        (tmp_path / f"{name}.py").write_text(code.replace("from billing", f"from billing_{name}"))
    done = subprocess.run(
        [sys.executable, "-m", "pytest", "-p", "heliograph.pytest_plugin", "--tb=short",
         "--junitxml=TEST-python.xml", *(f"{name}.py::{name}" for name in PYTHON_BUGS)],
        cwd=tmp_path, env={**package_sources.environment(), "TMPDIR": str(tmp_path)},
        capture_output=True, text=True, timeout=280)
    print(done.stdout, done.stderr)
    results = failures(tmp_path)
    for name, bug in PYTHON_BUGS.items():
        assert re.search(bug.failure, results[name, name]), name
        assert re.search(bug.output, done.stdout), name


def test_each_java_test_passes_and_fails_for_its_bug(tmp_path, timeout_ms):
    """One JVM runs all cases. Each faulty consumer has a package with the name of its test."""
    consumer, tests = (file.read_text() for file in JAVA)
    impatient = tests.replace('awaitIdle("billing")', 'awaitIdle(List.of("billing"), '
                              f"java.time.Duration.ofMillis({timeout_ms}))")
    for name, bug in JAVA_BUGS.items():
        (tmp_path / name).mkdir()
        codes = with_bug(consumer, bug), impatient if bug.failure == TIMED_OUT else tests
        for file, code in zip(JAVA, codes):
            (tmp_path / name / file.name).write_text(code.replace("example;", f"{name};", 1))
    jars = (harness.ROOT / ".kafka" / "tests").read_text().strip().split(":")
    needed = r"/org/(junit|opentest4j|apiguardian)/|/(kafka-clients|slf4j-api)-[\d.]+\.jar"
    classpath = ":".join([str(tmp_path), *(jar for jar in jars if re.search(needed, jar))])
    subprocess.run(["javac", *(f"-J{flag}" for flag in java_packages.SHORT_RUN), "-cp", classpath,
                    "-d", tmp_path, *java_packages.SOURCES.rglob("*.java"), *JAVA,
                    *tmp_path.glob("*/*.java")], check=True)
    done = subprocess.run(
        ["java", *java_packages.SHORT_RUN, "-cp", classpath, f"-Djava.io.tmpdir={tmp_path}",
         "org.junit.platform.console.ConsoleLauncher", "execute", "--reports-dir", tmp_path,
         "-c", "example.BillingTest", *(f"-m={name}.BillingTest#{name}" for name in JAVA_BUGS)],
        env=package_sources.environment(), capture_output=True, text=True, timeout=280)
    print(done.stdout, done.stderr)
    results = failures(tmp_path)
    assert len(results) == 2 * len(JAVA_BUGS)
    for name, bug in JAVA_BUGS.items():
        assert results["example.BillingTest", name] == ""
        assert re.search(bug.failure, results[f"{name}.BillingTest", name]), name
        assert re.search(bug.output, done.stderr), name


def test_commands_print_the_story_that_the_guide_shows(tmp_path):
    (dev,) = re.findall(r"`(heliograph dev .*?)`", GUIDE)
    (commands,), (story,) = blocks("sh", GUIDE), blocks("text", GUIDE)
    with contextlib.closing(Shell(tmp_path)) as shell:
        billing = runpy.run_path(PYTHON[0])["Billing"]({"bootstrap.servers": shell.start_dev(dev)})
        billing.start()
        try:
            output = shell.run(f"trap 'echo command failed' ERR\n{commands}")
        finally:
            billing.stopping.set()
            billing.join()
    print(output)
    assert "command failed" not in output
    assert re.search(r"(?m)^\S+ rebalance-end ", output)
    # A client can discard a response, and fetch the record once more.
    varying = r"(?m)^[\d:.]{12} | \(?\d+ times\)?"
    printed = iter(re.sub(varying, "", output).splitlines())
    for line in re.sub(varying, "", story).splitlines():
        assert line in printed, "each line of the guide is printed, in the same order"
