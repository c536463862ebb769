"""Three hosts that run Ringlane, Valkey with Sentinel, or Valkey Cluster, so that the same fault can meet each.

A deployment is used in a `with`. `hosts` has the main port of each host, and the first is the one that fails: the
primary, if there is only one. `processes(host)` is everything that runs there.
"""

import contextlib
import subprocess

import redis

from support.cluster import free_port, until
from support.nodes import PASSWORD, Cluster, connect, is_listening
from support.single import roles

# These are distances from a host's main port.
SECOND_SERVER, ROLE, SENTINEL = 5, 8, 9
# This is the default `failure-timeout` of Ringlane.
FAILURE_TIMEOUT_MS = 2500


class Ringlane:
    def __init__(self, directory, layout):
        self.cluster = Cluster(directory, layout=layout)
        self.is_single = layout == "single"

    def __enter__(self):
        with contextlib.ExitStack() as stack:
            stack.callback(self.cluster.kill_all)
            for port in self.cluster.ports:
                self.start(port)
            self.cluster.wait_until_replicated(self.cluster.ports[0])
            self.hosts = list(roles(self.cluster) if self.is_single else self.cluster.ports)
            stack.pop_all()
        return self

    def __exit__(self, failure, *_):
        if failure:
            print(self.cluster.logs())
        self.cluster.kill_all()

    def start(self, host):
        role_port = {"role_port": host + ROLE} if self.is_single else {}
        self.cluster.start(host, sentinel_port=host + SENTINEL, **role_port)
        assert all(map(is_listening, role_port.values()))

    def processes(self, host):
        return [self.cluster.servers[host].process]

    def restart(self, host):
        """Does one step of a rolling restart."""
        self.cluster.stop(host)
        self.start(host)
        self.cluster.wait_until_replicated(host)


class Valkey:
    """What both deployments of Valkey share. A subclass has `deploy`, which starts its processes."""

    def __init__(self, directory):
        self.directory = directory
        self.hosts = [free_port() for _ in range(3)]
        self.running = {host: [] for host in self.hosts}

    def __enter__(self):
        with contextlib.ExitStack() as self.stack:
            self.deploy()
            self.stack = self.stack.pop_all()
        return self

    def __exit__(self, *_):
        self.stack.close()

    def processes(self, host):
        return self.running[host]

    def launch(self, host, port, lines, *arguments):
        directory = self.directory / str(port)
        directory.mkdir()
        (directory / "valkey.conf").write_text(
            "\n".join(["bind 127.0.0.1", f"port {port}", "logfile log", *lines])
        )
        process = subprocess.Popen(["valkey-server", directory / "valkey.conf", *arguments], cwd=directory)
        self.stack.enter_context(process)
        self.stack.callback(process.kill)
        self.running[host].append(process)
        until(lambda: is_listening(port))

    def launch_server(self, host, port, *lines):
        # The delay would only slow down the start.
        common = [f"requirepass {PASSWORD}", f"primaryauth {PASSWORD}", "repl-diskless-sync-delay 0"]
        self.launch(host, port, [*common, *lines])


def ask(port, *words, **options):
    with connect(port, decode_responses=True, **options) as client:
        return client.execute_command(*words)


def wait_until_synced(replica):
    until(lambda: ask(replica, "INFO", "replication").get("master_link_status") == "up")


class ValkeyWithSentinel(Valkey):
    def deploy(self):
        primary, *replicas = self.hosts
        self.launch_server(primary, primary)
        for host in replicas:
            self.launch_server(host, host, f"replicaof 127.0.0.1 {primary}")
        for host in replicas:
            wait_until_synced(host)
        lines = [
            f"sentinel monitor mymaster 127.0.0.1 {primary} 2",
            f"sentinel auth-pass mymaster {PASSWORD}",
            f"sentinel down-after-milliseconds mymaster {FAILURE_TIMEOUT_MS}",
        ]
        for host in self.hosts:
            self.launch(host, host + SENTINEL, lines, "--sentinel")
        until(lambda: all(map(self.knows_all, self.hosts)))

    def knows_all(self, host):
        with redis.Redis(port=host + SENTINEL) as sentinel:
            known = sentinel.sentinel_master("mymaster")
        return known["num-slaves"] == known["num-other-sentinels"] == 2


class ValkeyCluster(Valkey):
    """Each host has a primary, and the replica of the next host's primary."""

    def deploy(self):
        ports = [host + offset for host in self.hosts for offset in (0, SECOND_SERVER)]
        lines = ["cluster-enabled yes", f"cluster-node-timeout {FAILURE_TIMEOUT_MS}"]
        for number, host in enumerate(self.hosts):
            for port in (host, host + SECOND_SERVER):
                self.launch_server(host, port, *lines)
                ask(port, "CLUSTER", "MEET", "127.0.0.1", self.hosts[0])
            ask(host, "CLUSTER", "ADDSLOTSRANGE", number * 16384 // 3, (number + 1) * 16384 // 3 - 1)
        until(lambda: all(self.count_nodes(port, " master ") == 5 for port in ports))
        for host, primary in zip(self.hosts, [*self.hosts[1:], self.hosts[0]], strict=True):
            ask(host + SECOND_SERVER, "CLUSTER", "REPLICATE", ask(primary, "CLUSTER", "MYID"))
        for host in self.hosts:
            wait_until_synced(host + SECOND_SERVER)
        until(lambda: all(self.count_nodes(port, "slave ") == 3 for port in ports))
        until(lambda: all("cluster_state:ok" in ask(port, "CLUSTER", "INFO") for port in ports))

    def count_nodes(self, port, flags):
        return ask(port, "CLUSTER", "NODES").count(flags)
