"""A cluster of real nodes on loopback. Each keeps its port and its directory from one start to the next."""

import contextlib
import json
import signal
import socket
import subprocess

import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

from support.cluster import PATIENCE_SECONDS, free_port, until
from support.server import BINARY, Server

PASSWORD = "secret"


def is_listening(port):
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


def connect(port, password=PASSWORD, **options):
    # No retries: a new connection would not have the consistency level of the old one.
    options |= {"single_connection_client": True, "retry": Retry(NoBackoff(), 0)}
    return redis.Redis(port=port, password=password, socket_timeout=PATIENCE_SECONDS, **options)


def cluster_command(port, *words, password=PASSWORD, binary=BINARY):
    command = [binary, "cluster", *words, "-p", str(port), "-a", password]
    return subprocess.run(command, capture_output=True, text=True)


class Cluster:
    """`--join` names the first three ports. Leaving the `with` kills all nodes.

    With `tls`, an identity from certificates.py, each node also has a TLS port, which is
    `servers[port].tls_port`. With `tls_only` as well, `ports` are the TLS ports.
    A free `memcached_port` or `memcached_tls_port` is kept too.
    """

    def __init__(self, directory, count=3, tls_only=False, **settings):
        self.tls_only = tls_only
        self.ports = [free_port() for _ in range(count)]
        join = ",".join(f"127.0.0.1:{port}" for port in self.ports[:3])
        common = {"bind": "127.0.0.1", "join": join, "dir": directory, "requirepass": PASSWORD}
        self.settings = common | settings
        self.servers = {}

    def __enter__(self):
        return self

    def __exit__(self, *_):
        for port, server in self.servers.items():
            print(f"log of the node at port {port}:\n{server.logged()}")
        self.kill_all()

    def start(self, port, binary=BINARY, **settings):
        settings = self.settings | settings
        ports = {"port": 0, "tls_port": port} if self.tls_only else {"port": port}
        if settings.get("tls"):
            ports.setdefault("tls_port", port + 1)
        for name, offset in (("memcached_port", 2), ("memcached_tls_port", 3)):
            if settings.get(name) in (0, "auto"):
                settings[name] = port + offset
        self.servers[port] = Server(binary=binary, **ports | settings).__enter__()

    def start_all(self, binary=BINARY):
        for port in self.ports:
            self.start(port, binary)
        return [self.wait_until_replicated(port, binary) for port in self.ports][-1]

    def stop(self, port):
        """Sends SIGTERM, and expects exit code 0."""
        self.servers.pop(port).__exit__(None)

    def kill(self, *ports):
        servers = [self.servers[port] for port in ports]
        listening = [*ports, *(port + 10000 for port in ports)]
        listening += [port for it in servers for port in it.lane_ports]
        listening += [port for it in servers for port in (it.memcached_port, it.memcached_tls_port) if port]
        for server in servers:
            server.expected_code = -signal.SIGKILL
            server.process.kill()
        for port in ports:
            self.stop(port)
        # The kernel closes the sockets that an io_uring holds a moment after its process was killed.
        until(lambda: not any(map(is_listening, listening)))

    def kill_all(self):
        self.kill(*self.servers)

    @contextlib.contextmanager
    def frozen(self, *ports):
        processes = [self.servers[port].process for port in ports]
        for process in processes:
            process.send_signal(signal.SIGSTOP)
        try:
            yield
        finally:
            for process in processes:
                process.send_signal(signal.SIGCONT)

    def wait_until_replicated(self, port, binary=BINARY, password=PASSWORD):
        """Returns the status, as this binary's command line prints it."""
        wait = f"--wait={PATIENCE_SECONDS}"
        done = cluster_command(port, "status", wait, "--json", binary=binary, password=password)
        assert done.returncode == 0, done.stdout + done.stderr
        return json.loads(done.stdout)

    def status(self):
        return json.loads(cluster_command(next(iter(self.servers)), "status", "--json").stdout)

    def raft_leader(self):
        """Returns its main port."""
        status = self.status()
        (address,) = (it["address"] for it in status["nodes"] if it["node"] == status["leader"])
        return int(address.rsplit(":", 1)[1])

    def primary_of_most_shards(self):
        """Returns its main port."""

        def shards(port):
            with connect(port) as client:
                return client.info("cluster")["cluster_shards_led"]

        return max(self.servers, key=shards)

    def page(self):
        """The status as people read it."""
        return cluster_command(next(iter(self.servers)), "status").stdout

    def logs(self):
        return "".join(server.logged() for server in self.servers.values())

    def keys_of(self, port, count):
        """Keys whose primary is this node."""
        with connect(port) as client:
            lanes = self.servers[port].lane_ports
            ranges = client.execute_command("CLUSTER", "SLOTS")
        slots = {slot for first, last, at, *_ in ranges if at[1] in lanes for slot in range(first, last + 1)}
        keys = (f"key:{number}".encode() for number in range(1000 * count))
        return [key for key in keys if redis.crc.key_slot(key) in slots][:count]


def change_layout(cluster, layout):
    """A busy machine may abort a change, or may not have reported that a database was emptied."""

    def is_changed():
        done = cluster_command(cluster.ports[1], "layout", layout)
        print(done.stderr, end="")
        assert ("CROSSSLOT" in done.stderr) == (done.returncode == 0 and layout == "spread")
        return done.returncode == 0

    until(is_changed)
    status = cluster.wait_until_replicated(cluster.ports[0])
    assert status["layout"] == layout
    return status
