"""Users who log in with PLAIN and run our tools."""

import shlex
import subprocess

PLAIN = "org.apache.kafka.common.security.plain.PlainLoginModule required"


def login(user):
    return f'sasl.jaas.config={PLAIN} username="{user}" password="x";'


class User:
    def __init__(self, cluster, name):
        self.cluster, self.file = cluster, cluster.directory / f"{name}.properties"
        self.file.write_text(f"security.protocol=SASL_PLAINTEXT\n{login(name)}\n")

    def run(self, line, *refusal):
        """Expects success, or a failure whose text has all parts of `refusal`."""
        tool, *arguments = shlex.split(line)
        done = subprocess.run(
            [self.cluster.binary, f"kafka-{tool}", "--bootstrap-server", self.cluster.bootstrap,
             "--command-config", self.file, *arguments],
            text=True, capture_output=True, timeout=60)
        text = done.stdout + done.stderr
        assert done.returncode == bool(refusal) and all(part in text for part in refusal), text
        return text

    def create(self, mirror, settings, *refusal):
        file = self.cluster.directory / "mirror.properties"
        file.write_text("\n".join(settings))
        return self.run(f"mirrors --create --mirror {mirror} --mirror-config {file}", *refusal)

    def set(self, mirror, settings, *refusal, option="--add-config"):
        self.run(f"configs --entity-type mirrors --entity-name {mirror} --alter {option} "
                 f"'{settings}'", *refusal)
