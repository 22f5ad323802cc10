"""Machines on a network of their own, made of Linux namespaces. Needs root.

Inside `with Network():` the calling thread is on that network too, and so are the threads and
processes it starts. The host's own network is never changed: the namespaces have no names, and
disappear with their last process.
"""

import ctypes
import os
import subprocess
import tempfile

CLONE_NEWNET = 0x40000000
CLIENT_HOST = "10.0.0.254"
NEEDS_ROOT = "network namespaces and mounts need root"
UNUSED_MAC = "02:00:00:00:00:ff"


def available():
    """Root in a container usually lacks the permission, so this tries."""
    probe = "unshare --net --mount true"
    return subprocess.run(probe, shell=True, capture_output=True).returncode == 0


def enter(namespace):
    if ctypes.CDLL(None, use_errno=True).setns(namespace.fileno(), CLONE_NEWNET) != 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))


class Machine:
    """A network namespace with its own /etc/hosts."""

    def __init__(self, host, hosts_file):
        self.host = host
        # Ends when its standard input closes, so also if the test is killed.
        script = 'mount --bind "$0" /etc/hosts && echo ready && exec cat'
        self.holder = subprocess.Popen(
            ["unshare", "--net", "--mount", "sh", "-c", script, hosts_file],
            stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        assert self.holder.stdout.readline() == b"ready\n"
        self.launcher = ["nsenter", "--target", str(self.holder.pid), "--net", "--mount",
                         f"--wd={os.getcwd()}"]

    def ip(self, *commands):
        subprocess.run([*self.launcher, "ip", "-batch", "-"], input="\n".join([*commands, ""]),
                       text=True, check=True)

    def bring_up(self):
        self.ip("link set lo up", f"address add {self.host}/24 dev eth0", "link set eth0 up")


class Network:
    """`machines[n]` has the address 10.0.0.n. The test runs on `clients`, which has the bridge."""

    def __init__(self, machines=3):
        self.hosts_file = tempfile.NamedTemporaryFile("w")
        self.clients = Machine(CLIENT_HOST, self.hosts_file.name)
        self.clients.ip("link add name eth0 type bridge")
        self.clients.bring_up()
        self.machines, self.dropping = {}, []
        for at in range(1, machines + 1):
            machine = self.machines[at] = Machine(f"10.0.0.{at}", self.hosts_file.name)
            self.clients.ip(
                f"link add name port{at} type veth peer name eth0 netns {machine.holder.pid}",
                f"link set port{at} master eth0 up")
            machine.bring_up()

    def set_names(self, names):
        """Sets what names resolve to on the machines, but not in the test: {name: machine}."""
        with open(self.hosts_file.name, "w") as hosts:
            hosts.writelines(f"{machine.host} {name}\n" for name, machine in names.items())

    def cut(self, machine, others):
        """Drops all packets between the machine and the others. They go to a hardware address
        that nobody has, so the sender gets no error, as it would from a link that is down."""
        for other in others:
            for sender, receiver in ((machine, other), (other, machine)):
                sender.ip(f"neighbour replace {receiver.host} dev eth0 lladdr {UNUSED_MAC} "
                          "nud permanent")
                self.dropping.append((sender, receiver))

    def heal(self):
        while self.dropping:
            sender, receiver = self.dropping.pop()
            sender.ip(f"neighbour delete {receiver.host} dev eth0")

    def __enter__(self):
        self.original = open("/proc/thread-self/ns/net")
        with open(f"/proc/{self.clients.holder.pid}/ns/net") as namespace:
            enter(namespace)
        return self

    def __exit__(self, *_):
        with self.original, self.hosts_file:
            enter(self.original)
        for machine in (self.clients, *self.machines.values()):
            machine.holder.communicate()
