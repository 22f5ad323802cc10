"""A cluster that is operated with `heliograph standby`."""

import json
import subprocess

import harness
from harness.clusters.metrics import Scrape


class Standby(harness.Heliograph):
    """The commands run in the cluster's directory, and remember both clusters there."""

    # Seconds for each command.
    timeout = 180
    prints_commands = True

    def _command_line(self, action, *options):
        return ["env", "-C", self.directory, f"XDG_CONFIG_HOME={self.directory}",
                self.binary.resolve(), "standby", action, *options]

    def run(self, *arguments, code=0):
        """Runs a command that must exit with this code, or with any code if that is None."""
        done = subprocess.run(self._command_line(*arguments), stdin=subprocess.DEVNULL, text=True,
                              capture_output=True, timeout=self.timeout)
        printed = done.stdout + done.stderr
        if self.prints_commands:
            print(f"{self.bootstrap}$ heliograph standby {' '.join(arguments)}\n{printed}")
        assert code in (None, done.returncode), printed
        return done

    def spawn(self, action, *options):
        log = self.directory / f"{action}.log"
        log.unlink(missing_ok=True)
        return harness.Process(self._command_line(action, *options), log)

    def status_text(self, *options):
        """The command exits with 2 for every verdict but READY, and with 1 if it has none."""
        done = self.run("status", *options, code=None)
        assert done.returncode in (0, 2), done.stdout + done.stderr
        return done.stdout

    def status(self):
        return json.loads(self.status_text("--json"))

    def wait_ready(self):
        """Only the verdict READY has the exit code 0."""
        harness.eventually(lambda: self.run("status"), self.timeout, "the verdict READY", 2)

    def wait_armed(self):
        def is_armed():
            status = self.status()
            assert status["automaticFailover"]["state"] == "armed", status
            return True
        harness.eventually(is_armed, self.timeout, "an armed failover", interval=1)

    def wait_state(self, state, metric="mirror_automatic_failover", timeout=90):
        """Reads the state from a metric, because `status` waits for a Kafka that is silent."""
        def is_reached():
            assert [sample.labels["state"] for sample in Scrape(self).of(metric)] == [state]
            return True
        harness.eventually(is_reached, timeout, f"the state {state}", interval=0.3)
