"""Runs commands on a terminal, and pastes the commands that `heliograph standby` prints."""

import contextlib
import fcntl
import os
import re
import shlex
import struct
import subprocess
import termios
import threading

import harness

ROWS, COLUMNS = 24, 80


class Terminal:
    """A running command with a terminal of its own."""

    def __init__(self, *command, columns=COLUMNS, **environment):
        ours, theirs = os.openpty()
        fcntl.ioctl(theirs, termios.TIOCSWINSZ, struct.pack("HHHH", ROWS, columns, 0, 0))
        environment = {**os.environ, "TERM": "xterm", **environment}
        environment.pop("COLUMNS", None)
        self.child = subprocess.Popen(command, stdin=theirs, stdout=theirs, stderr=theirs,
                                      env=environment, start_new_session=True)
        os.close(theirs)
        self.written = b""
        self.reader = threading.Thread(target=self.read, args=[ours])
        self.reader.start()

    def read(self, descriptor):
        with contextlib.suppress(OSError):  # the terminal is gone with its last user
            while part := os.read(descriptor, 65536):
                self.written += part
        os.close(descriptor)

    def text(self):
        """What was written since the screen was last cleared, without spinners and colours."""
        text = self.written.decode(errors="replace").split("\x1b[2J")[-1]
        text = re.sub(r"\x1b\[[0-9;?]*[A-Za-z]", "", text)
        return "\n".join(line.split("\r")[-1] for line in text.split("\r\n"))

    def finish(self, code=0, timeout=120):
        """Waits until the command has ended with `code`, and returns its text."""
        try:
            self.child.wait(timeout)
        finally:
            self.close()
            print(self.text())
        assert self.child.returncode == code, self.text()
        return self.text()

    def close(self):
        self.child.kill()
        self.child.wait()
        self.reader.join()


def too_wide(text):
    return [line for line in text.splitlines() if len(line) > COLUMNS]


def printed_commands(text):
    """The commands that are offered for the problems in a status, with their line breaks."""
    return re.findall(r"^    heliograph (?:.*\\\n)*.*", text, re.MULTILINE)


def paste(text, directory=None):
    """Runs those commands in a shell, exactly as they are printed."""
    commands = printed_commands(text)
    assert commands, text
    binary = shlex.quote(str(harness.heliograph_binary()))
    script = "\n".join([f'heliograph() {{ {binary} "$@"; }}', *commands])
    subprocess.run(["sh", "-ec", script], cwd=directory, check=True, timeout=120)
