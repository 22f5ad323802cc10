"""Members of share groups: java/QueueWorker.java, or a program with the same output."""

import re

from confluent_kafka.admin import AlterConfigOpType, ConfigEntry, ConfigResource

import harness


def configure(cluster, group, **settings):
    """Starts a share group at the earliest offset. `isolation_level` is share.isolation.level."""
    settings = {f"share.{name.replace('_', '.')}": str(value)
                for name, value in {"auto_offset_reset": "earliest", **settings}.items()}
    entries = [ConfigEntry(name, value, incremental_operation=AlterConfigOpType.SET)
               for name, value in settings.items()]
    admin = harness.admin(cluster.bootstrap)
    resource = ConfigResource("group", group, incremental_configs=entries)
    admin.incremental_alter_configs([resource])[resource].result(30)


class Worker:
    def __init__(self, cluster, group, topic, log, *settings, program=None):
        start = [program] if program else harness.java_command("QueueWorker")
        self.command, self.log = [*start, cluster.bootstrap, group, topic, *settings], log

    def __enter__(self):
        self.process = harness.Process(self.command, self.log)
        return self

    def __exit__(self, _kind, error, _trace):
        self.process.kill()
        if error is not None:
            error.add_note(self.process.tail())

    def restart(self):
        self.process.kill()
        self.__enter__()

    def lines(self, word):
        """The numbers in its lines that begin with "got", or with "done"."""
        found = re.findall(rf"^{word} ([\d ]+)\n", self.log.read_text(), re.MULTILINE)
        return [tuple(map(int, line.split())) for line in found]
