"""The Java packages for tests and benchmarks: compiled with javac, or installed for Maven."""

import os
import re
import shutil
import subprocess

import harness

SOURCES = harness.ROOT / "src/testing/packages/java/junit/src/main/java"
TESTS = harness.ROOT / "tests/interop/packages"
EXAMPLE = harness.ROOT / "tests/interop/examples/java"
# Keeps downloads between runs, and keeps our test builds out of the user's own repository.
REPOSITORY = harness.ROOT / "target" / "maven"
GRADLE_HOME = harness.ROOT / "target" / "gradle-home"
GRADLE = harness.ROOT / "target/gradle/bin/gradle"
SHORT_RUN = ["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC"]


def compile_sources(directory):
    """Compiles the JUnit artifact and its tests, and returns a `java` command that has them."""
    # Kafka's own tests have brought JUnit.
    jars = (harness.ROOT / ".kafka" / "tests").read_text().strip().split(":")
    junit = ":".join(jar for jar in jars if re.search("/org/(junit|opentest4j|apiguardian)/", jar))
    subprocess.run(["javac", *(f"-J{flag}" for flag in SHORT_RUN), "-cp", junit, "-d", directory,
                    *SOURCES.rglob("*.java"), *TESTS.glob("java/*.java")], check=True)
    return ["java", *SHORT_RUN, "-cp", f"{directory}:{junit}"]


def scenario_runner(directory):
    return [*compile_sources(directory), "io.heliograph.ScenarioRunner"]


def install(directory):
    """Builds the artifacts, and unpacks them into REPOSITORY as the guide says."""
    subprocess.run([harness.ROOT / "scripts" / "release.sh", "--output", directory, "maven"],
                   env={**os.environ, "HELIOGRAPH_BIN": str(harness.heliograph_binary())},
                   stdout=subprocess.DEVNULL, check=True)
    (archive,) = directory.glob("heliograph-*.maven.tgz")
    installed = REPOSITORY / "io" / "heliograph"
    shutil.rmtree(installed, ignore_errors=True)
    REPOSITORY.mkdir(parents=True, exist_ok=True)
    subprocess.run(["tar", "-xzf", archive, "-C", REPOSITORY], check=True)
    return installed


def copy_example(parent, boot):
    """Copies the example, for this version of Spring Boot."""
    project = shutil.copytree(EXAMPLE, parent / "project", ignore=shutil.ignore_patterns("target"))
    pom = re.sub("<version>[^<]*", f"<version>{boot}", (project / "pom.xml").read_text(), count=1)
    if boot.startswith("3."):
        pom = re.sub(r"boot(</groupId>\s*<artifactId>spring)-boot-starter-kafka", r"kafka\1-kafka",
                     pom)
    (project / "pom.xml").write_text(pom)
    return project


def maven_test(project, *options):
    """Runs `mvn test`, and returns its output."""
    return run_build(project, shutil.which("mvn"), "-B", "-ntp", "-Dsurefire.timeout=300",
                     *options)


def gradle_test(project):
    """Runs `gradle test`, and returns its output."""
    assert GRADLE.exists(), "run scripts/setup.sh long"
    return run_build(project, GRADLE, "--no-daemon", f"--gradle-user-home={GRADLE_HOME}",
                     "--warning-mode=fail", f"-Dorg.gradle.jvmargs={' '.join(SHORT_RUN)}")


def run_build(project, *command):
    """Runs the tests of a project with neither cargo nor heliograph at hand."""
    path = [directory for directory in os.get_exec_path()
            if not any(shutil.which(name, path=directory) for name in ["cargo", "heliograph"])
            or shutil.which("sh", path=directory)]
    environment = {**os.environ, "HELIOGRAPH_BIN": "", "PATH": ":".join(path),
                   "XDG_CACHE_HOME": str(project / "cache"), "MAVEN_OPTS": " ".join(SHORT_RUN)}
    done = subprocess.run([*command, f"-Dmaven.repo.local={REPOSITORY}", "test"], cwd=project,
                          text=True, env=environment, stdout=subprocess.PIPE,
                          stderr=subprocess.STDOUT)
    (project / "build.log").write_text(done.stdout)
    assert done.returncode == 0, done.stdout[-10_000:]
    return done.stdout
