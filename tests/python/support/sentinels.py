"""Helpers for tests of Sentinel clients: a raw connection, and Ringlane and Valkey behind one interface."""

import contextlib
import socket
import subprocess

from support.cluster import PATIENCE_SECONDS, free_port, until
from support.nodes import PASSWORD, Cluster, is_listening

NAME = "mymaster"
HOST = "127.0.0.1"
# The distances from a node's main port.
ROLE, SENTINEL = 8, 9
# The first of these matches no event.
NODE_REDIS_PATTERNS = ["switch-master", "[-+]sdown", "+slave", "+sentinel", "[-+]odown", "+slave-reconf-done"]


class Error(str):
    pass


class Status(str):
    pass


class Push(list):
    pass


class Wire:
    """A connection that sends only what it is told to. Calling it sends a command that must succeed."""

    def __init__(self, port):
        self.port, self.last_command = port, None
        self.socket = socket.create_connection((HOST, port), PATIENCE_SECONDS)
        self.input = self.socket.makefile("rb")

    def __call__(self, *words):
        reply = self.reply_to(*words)
        assert not isinstance(reply, Error), (words, reply)
        return reply

    def reply_to(self, *words):
        self.send(*words)
        return self.read()

    def send(self, *words):
        self.last_command = words[:2]
        words = [str(word).encode() for word in words]
        self.socket.sendall(b"*%d\r\n" % len(words) + b"".join(b"$%d\r\n%s\r\n" % (len(w), w) for w in words))

    def read(self):
        line = self.input.readline().decode()
        if not line:
            raise ConnectionError(f"port {self.port} closed the connection after {self.last_command}")
        kind, rest = line[0], line[1:-2]
        if kind == "_" or (kind in "$*" and rest == "-1"):
            return None
        if kind in "$=":
            return self.input.read(int(rest) + 2)[4 if kind == "=" else 0 : -2].decode()
        if kind == "%":
            return {self.read(): self.read() for _ in range(int(rest))}
        if kind in "*~>":
            return (Push if kind == ">" else list)(self.read() for _ in range(int(rest)))
        return {"+": Status, "-": Error, ":": int}[kind](rest)

    def listen(self, command, *topics):
        self.send(command, *topics)
        assert [self.read()[:2] for _ in topics] == [[command.lower(), topic] for topic in topics]
        return self

    def event(self):
        """The channel and the text of the next event."""
        return tuple(self.read()[-2:])

    def events_until(self, channel, beginning=""):
        events = [self.event()]
        while not (events[-1][0] == channel and events[-1][1].startswith(beginning)):
            events.append(self.event())
        return events

    def wait_until_closed(self):
        with contextlib.suppress(ConnectionError):
            while True:
                self.read()

    def primary(self):
        address = self("SENTINEL", "GET-MASTER-ADDR-BY-NAME", NAME)
        return address and int(address[1])

    def listed(self, subcommand):
        """The replicas or the other Sentinels by their ports."""
        return {int(it["port"]): it for it in map(fields, self("SENTINEL", subcommand, NAME))}

    def up(self, subcommand):
        return {port for port, it in self.listed(subcommand).items() if "," not in it["flags"]}

    def info(self, section):
        return dict(line.split(":", 1) for line in self("INFO", section).splitlines() if ":" in line)


def fields(reply):
    return reply if isinstance(reply, dict) else dict(zip(reply[::2], reply[1::2], strict=True))


def logged_in(port):
    wire = Wire(port)
    wire("AUTH", PASSWORD)
    return wire


def start_with_ports(cluster, *ports):
    """Starts nodes with role ports and Sentinel ports, and waits until the cluster is stable."""
    for port in ports:
        cluster.start(port, role_port=port + ROLE, sentinel_port=port + SENTINEL)
    cluster.wait_until_replicated(ports[0])


class Deployment:
    """Three hosts, each with a server and a Sentinel. `kill` ends both on the host of the primary.

    `old` is the port of that primary, and `replicas` are those of the others. `sentinels` begins with the port that
    is going to die. `witness` is one that survives.
    """

    def __init__(self, primary, others, kill):
        self.old, self.replicas = primary + ROLE, {port + ROLE for port in others}
        self.sentinels = [port + SENTINEL for port in (primary, *others)]
        self.witness, self.kill = self.sentinels[1], kill
        for port in self.sentinels:
            wire = Wire(port)
            until(lambda wire=wire: self.is_known_by(wire))

    def is_known_by(self, wire):
        links = [it["master-link-status"] for it in wire.listed("REPLICAS").values()]
        return links == ["ok", "ok"] and len(wire.up("SENTINELS")) == 2


@contextlib.contextmanager
def ringlane_deployment(directory):
    with Cluster(directory, layout="single") as cluster:
        start_with_ports(cluster, *cluster.ports)
        primary = Wire(cluster.ports[0] + SENTINEL).primary() - ROLE
        others = [port for port in cluster.ports if port != primary]
        yield Deployment(primary, others, lambda: cluster.kill(primary))


@contextlib.contextmanager
def valkey_deployment(directory):
    primary, *others = hosts = [free_port() for _ in range(3)]
    processes = {}

    def start(port, lines, *arguments):
        path = directory / f"{port}.conf"
        path.write_text("\n".join([f"bind {HOST}", f"port {port}", f"logfile {port}.log", *lines, ""]))
        processes[port] = subprocess.Popen(["valkey-server", path, *arguments], cwd=directory)
        until(lambda: is_listening(port))

    def kill(*ports):
        for port in ports:
            processes[port].kill()
            processes[port].wait()

    try:
        for host in hosts:
            lines = [f"requirepass {PASSWORD}", f"masterauth {PASSWORD}", f"dbfilename {host}.rdb"]
            follows = [f"replicaof {HOST} {primary + ROLE}"] if host != primary else []
            start(host + ROLE, [*lines, "repl-diskless-sync-delay 0", *follows])
        for wire in [logged_in(host + ROLE) for host in others]:
            until(lambda wire=wire: wire.info("replication")["master_link_status"] == "up")
        # Only the witness can reach its quorum, so it leads the failover and publishes all events.
        for host, quorum in zip(hosts, (2, 2, 3), strict=True):
            lines = [f"monitor {NAME} {HOST} {primary + ROLE} {quorum}", f"auth-pass {NAME} {PASSWORD}"]
            lines.append(f"down-after-milliseconds {NAME} 2500")
            start(host + SENTINEL, [f"sentinel {line}" for line in lines], "--sentinel")
        yield Deployment(primary, others, lambda: kill(primary + ROLE, primary + SENTINEL))
    finally:
        kill(*processes)
