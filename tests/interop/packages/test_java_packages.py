"""The JUnit extension from its sources; and in long tests both Maven artifacts as users get them,
with the examples and the guide. The assertions in Java are in java/ and spring/."""

import json
import re
import shutil
import socket
import subprocess
import zipfile
from xml.etree import ElementTree

import harness
import pytest
from harness.commands import guides
from harness.packages import java_packages, package_sources

pytestmark = pytest.mark.mirroring

GUIDE = guides.page("develop")
PARALLEL = [f"-Djunit.jupiter.execution.parallel.{setting}" for setting in [
    "enabled=true", "mode.default=concurrent", "config.strategy=fixed",
    "config.fixed.parallelism=4"]]


@pytest.fixture(scope="module")
def java(tmp_path_factory):
    return java_packages.compile_sources(tmp_path_factory.mktemp("classes"))


@pytest.fixture(scope="module")
def installed(tmp_path_factory):
    return java_packages.install(tmp_path_factory.mktemp("dist"))


def check_reports(directory, printed, passed, failed, refused=0):
    """Only the tests that should fail did, and only their clusters' output was printed."""
    cases = [case for file in directory.glob("TEST-*.xml")
             for case in ElementTree.parse(file).iter("testcase")]
    failures = [child.get("message", child.text) for case in cases for child in case
                if child.tag in ("failure", "error", "skipped")]
    shown = re.findall(r"Output of the Heliograph .*\n(?:.*\n)*?.* cluster {2,}(\S+)", printed)
    started = [it for it in failures if "belongs to another process" not in it]
    assert sorted(started) == sorted(f"on purpose, with {cluster}" for cluster in shown)
    counts = len(cases) - len(failures), len(started), len(failures) - len(started)
    assert counts == (passed, failed, refused), printed[-10_000:]


def test_extension_serves_parallel_tests_and_shows_the_output_after_a_failure(java, tmp_path):
    done = subprocess.run([*java, *PARALLEL, "org.junit.platform.console.ConsoleLauncher",
                           "execute", "-c", "ExtensionTest", "--reports-dir", tmp_path],
                          env=package_sources.environment(), capture_output=True, text=True)
    check_reports(tmp_path, done.stderr, passed=9, failed=1)
    assert " 0 containers failed" in done.stdout


@pytest.mark.long
def test_killed_jvm_leaves_no_process_and_no_file(java, tmp_path):
    def clusters():
        listing = subprocess.check_output(["ps", "-Aww", "-o", "args"], text=True)
        return listing.count(f"--ready-file={tmp_path}")

    with subprocess.Popen([*java, f"-Djava.io.tmpdir={tmp_path}", "io.heliograph.ScenarioRunner"],
                          env={**package_sources.environment(), "TMPDIR": str(tmp_path)},
                          stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as jvm:
        request = {"on": "new", "call": "pair", "args": [], "options": {"topics": {"orders": 1}}}
        print(json.dumps(request), file=jvm.stdin, flush=True)
        assert json.loads(jvm.stdout.readline()) == {"result": None}
        assert clusters() == 2 and list(tmp_path.iterdir())
        jvm.kill()
    harness.eventually(lambda: clusters() == 0, what="the end of both clusters")
    assert list(tmp_path.iterdir()) == []


@pytest.mark.long
@pytest.mark.timeout(900)
def test_artifacts_have_sources_javadoc_licences_and_standalone_poms(installed):
    def names(pattern):
        (jar,) = installed.glob(pattern)
        return zipfile.ZipFile(jar).namelist()

    for artifact in ["heliograph-junit", "heliograph-spring"]:
        assert "META-INF/LICENSE" in names(f"{artifact}/*/*[0-9].jar")
        assert "index.html" in names(f"{artifact}/*/*-javadoc.jar")
        assert any(name.endswith(".java") for name in names(f"{artifact}/*/*-sources.jar"))
        (pom,) = [file.read_text() for file in installed.glob(f"{artifact}/*/*.pom")]
        assert "Apache-2.0" in pom and "<description>" in pom and "<parent>" not in pom
    assert "META-INF/THIRD-PARTY-NOTICES.txt" in names("heliograph-junit/*/*[0-9].jar")
    (pom,) = installed.glob("heliograph-junit/*/*.pom")
    assert re.findall("<artifactId>(.*)<", pom.read_text())[1:] == ["junit-jupiter-api"]
    versions = re.findall(r"heliograph-\w+(?::|</artifactId>\s*<version>)([\d.]+)", GUIDE)
    assert set(versions) == {pom.parent.name}


@pytest.mark.long
@pytest.mark.timeout(900)
@pytest.mark.parametrize("boot", ["3.5.16", "4.2.0"])
def test_spring_example_passes_with_the_binary_of_the_jar(installed, boot, tmp_path):
    project = java_packages.copy_example(tmp_path, boot)
    tests = project / "src/test/java"
    shutil.copytree(java_packages.TESTS / "spring", tests / "example", dirs_exist_ok=True)

    # Both JVMs find the cache of the binary empty.
    with socket.create_server(("127.0.0.1", 0)) as taken:
        printed = java_packages.maven_test(
            project, "-DforkCount=2", f"-DargLine={' '.join(java_packages.SHORT_RUN)}",
            "-Dmaven.test.failure.ignore", f"-Dfixed.port={harness.free_ports(1)[0]}",
            f"-Dtaken.port={taken.getsockname()[1]}")
    check_reports(project / "target/surefire-reports", printed, passed=8, failed=2, refused=1)
    assert [file.name for file in project.glob("cache/heliograph/*/*")] == ["heliograph"]


@pytest.mark.long
@pytest.mark.timeout(900)
def test_maven_project_of_the_guide_passes(installed, tmp_path):
    (tmp_path / "src/test/java").mkdir(parents=True)
    for language, file in [("xml", "pom.xml"), ("java", "src/test/java/OrdersTest.java")]:
        (block,) = guides.blocks(language, GUIDE)
        (tmp_path / file).write_text(block)
    assert "Tests run: 1, Failures: 0, Errors: 0, Skipped: 0" in java_packages.maven_test(tmp_path)


@pytest.mark.long
@pytest.mark.timeout(900)
def test_gradle_example_matches_the_guide_and_passes(installed, tmp_path):
    project = shutil.copytree(package_sources.EXAMPLES / "gradle", tmp_path / "project",
                              ignore=shutil.ignore_patterns("build", ".gradle"))
    for language, file in [("kotlin", "build.gradle.kts"),
                           ("java", "src/test/java/OrdersTest.java")]:
        _comment, code = (project / file).read_text().split("\n\n", 1)
        assert guides.blocks(language, GUIDE) == [code]
    printed = java_packages.gradle_test(project)
    assert "PASSED" in printed
    check_reports(project / "build/test-results/test", printed, passed=1, failed=0)
    assert [file.name for file in project.glob("cache/heliograph/*/*")] == ["heliograph"]
