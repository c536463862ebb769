"""Resident memory stays within `maxmemory`, whatever the lanes, the features and the sizes of the values.

A seed draws all of these together. RINGLANE_SEED replays one, and RINGLANE_SEEDS sets how many the long run plays. Twelve
seeds in a row cover every number of lanes in every set-up."""

import concurrent.futures
import contextlib
import dataclasses
import os
import random
import re
import signal
import socket
import time

import pytest

from support.cluster import PATIENCE_SECONDS, until
from support.control_group import control_group, join
from support.memory_load import MEGABYTE, SIZES, Load, encode
from support.nodes import PASSWORD, Cluster, connect
from support.server import Server, peak_bytes, resident_bytes, stopped_thread
from support.web import Web, bearer

PEAK_MAX = 1.05
GROUP_LIMIT = 1.25
LANES = (1, 4, 16, 64)
LAYOUTS = (None, "single", "spread")
# What keys, values and replicas need while the server is idle.
NEEDED = ("keys", "tables", "backlogs")
FEW_LANES_MAX = 4
# With more lanes, an idle node of `spread` also keeps up to these parts of the limit: docs/decisions/memory-limit.md.
LINKS_PART, FRAGMENTATION_PART = 1 / 32, 1 / 16
# Each lane of a full node in `spread` keeps the lanes of the other nodes informed of its room.
SPREAD_LANES_PER_CPU_MAX = 8
# A command gets OOM after waiting a second for evictions, which a machine with fewer cores than lanes may need.
REFUSALS = {"OOM", "EXECABORT"}
REFUSED_PART_MAX = 0.01
# Clients of a node that fails get these.
FAILOVER_ERRORS = {"closed", "UNKNOWN", "CLUSTERDOWN", "TRYAGAIN", "LOADING", "EXECABORT"}


@dataclasses.dataclass
class Scenario:
    seed: int
    lanes: int
    layout: str | None
    sizes: str
    policy: str
    clients: int
    has_journal: bool
    compresses: bool
    has_cold_file: bool

    @classmethod
    def draw(cls, seed):
        draw = random.Random(seed)
        return cls(
            seed,
            LANES[seed % len(LANES)],
            LAYOUTS[seed % len(LAYOUTS)],
            sizes=draw.choice(list(SIZES)),
            policy=draw.choice(["adaptive", "adaptive", "allkeys-lru", "noeviction"]),
            clients=draw.choice([16, 64, 200]),
            has_journal=draw.random() < 0.3,
            compresses=draw.random() < 0.3,
            has_cold_file=draw.random() < 0.2,
        )

    @property
    def limit(self):
        return max(256, 8 * self.lanes) * MEGABYTE

    def settings(self):
        settings = {"lanes": self.lanes, "maxmemory": self.limit, "maxmemory_policy": self.policy}
        settings |= {"appendonly": "yes"} if self.has_journal else {}
        return settings | ({"cold_size": self.limit} if self.has_cold_file else {})


def breakdown(port):
    with connect(port) as client:
        info = client.info("memory")
    return {name.removeprefix("resident_"): it for name, it in info.items() if name.startswith("resident_")}


class Trial:
    """The servers of a scenario. Each is in a control group of its own, if the machine allows that."""

    def __init__(self, scenario, directory, stack):
        self.scenario, self.groups = scenario, stack.enter_context(contextlib.ExitStack())
        if scenario.layout:
            cluster = Cluster(directory, layout=scenario.layout, **scenario.settings())
            self.cluster, self.servers = stack.enter_context(cluster), cluster.servers
            for port in cluster.ports:
                cluster.start(port, prepare=self.confinement())
            for port in cluster.ports:
                cluster.wait_until_replicated(port)
        else:
            settings = scenario.settings() | {"dir": directory, "requirepass": PASSWORD}
            server = stack.enter_context(Server(prepare=self.confinement(), **settings))
            self.servers = {server.port: server}
        if scenario.compresses:
            self.ask(self.primary(), "CLASS", "SET", "compressed", "key:", "compression", "yes")

    def confinement(self):
        """Returns a function that moves its process into a new control group."""
        try:
            group = self.groups.enter_context(control_group(int(GROUP_LIMIT * self.scenario.limit)))
        except OSError:
            return None
        return lambda: join(group, os.getpid())

    def ask(self, port, *command):
        with connect(port) as client:
            return client.execute_command(*command)

    def primary(self):
        return self.cluster.primary_of_most_shards() if self.scenario.layout else next(iter(self.servers))

    def check_peaks(self, step):
        for port, server in self.servers.items():
            assert server.process.poll() is None, f"the node at {port} has ended after {step}"
            peak = peak_bytes(server) / self.scenario.limit
            print(f"{time.strftime('%X')} after {step}, the peak at {port} is {peak:.3f} of maxmemory")
            assert peak <= PEAK_MAX, (step, port, peak, breakdown(port))

    def save(self, port, load):
        before = self.ask(port, "INFO", "persistence")["rdb_saves"]
        self.ask(port, "BGSAVE", "SCHEDULE")
        load.write(self.scenario.limit / 8)
        with load.slowed():
            until(lambda: self.ask(port, "INFO", "persistence")["rdb_saves"] > before)

    def replicate(self, port, load):
        load.write(self.scenario.limit / 8)
        with load.slowed():
            self.cluster.wait_until_replicated(port)

    def pause_a_replica(self, load):
        primary = self.primary()
        replica = next(port for port in self.servers if port != primary)
        load.ports = [port for port in self.servers if port != replica]
        self.servers[replica].process.send_signal(signal.SIGSTOP)
        try:
            # That is more than the backlog holds, so a full sync follows.
            load.write(self.scenario.limit / 4)
        finally:
            self.servers[replica].process.send_signal(signal.SIGCONT)
        load.ports = list(self.servers)
        self.replicate(replica, load)

    def replace_the_primary(self, load):
        primary = self.primary()
        load.ports = [port for port in self.servers if port != primary]
        self.cluster.kill(primary)
        load.write(self.scenario.limit / 4)
        self.cluster.start(primary, prepare=self.confinement())
        self.replicate(primary, load)
        load.ports = list(self.servers)

    def check_errors(self, load, expected):
        print(f"{load.commands()} commands got the errors {dict(load.errors)}")
        assert set(+load.errors) <= REFUSALS | expected
        if self.scenario.policy != "noeviction":
            assert load.errors["OOM"] <= REFUSED_PART_MAX * load.commands()

    def check_idle(self):
        target = (40 + 1.5 * self.scenario.lanes) * MEGABYTE
        if self.scenario.layout == "spread" and self.scenario.lanes > FEW_LANES_MAX:
            target += (LINKS_PART + FRAGMENTATION_PART) * self.scenario.limit
        deadline = time.monotonic() + 30
        for port, server in self.servers.items():
            while True:
                parts, resident = breakdown(port), resident_bytes(server)
                spare = resident - sum(parts[name] for name in NEEDED)
                if spare <= target or time.monotonic() > deadline:
                    break
                time.sleep(0.5)
            print(f"{spare >> 20} MB spare at {port}:", {name: it >> 20 for name, it in parts.items()})
            assert sum(parts.values()) == pytest.approx(resident, rel=0.05)
            assert spare <= target


def play(scenario, directory):
    print(scenario)
    with contextlib.ExitStack() as stack:
        trial, limit = Trial(scenario, directory, stack), scenario.limit
        is_spread = scenario.layout == "spread"
        with Load(
            trial.servers, scenario.clients, scenario.seed, scenario.sizes, 8 * limit, is_spread
        ) as load:
            port, deadline = trial.primary(), time.monotonic() + 10 * PATIENCE_SECONDS
            load.only_sets = True
            while not (load.errors["OOM"] or trial.ask(port, "INFO", "stats")["evicted_keys"]):
                assert time.monotonic() < deadline, "the cache does not fill up"
                load.write(limit / 8)
            load.only_sets = False
            load.write(limit / 4)
            trial.check_peaks("filling the cache")
            trial.save(port, load)
            trial.check_peaks("a save")
            trial.check_errors(load, set())
            if scenario.layout:
                trial.pause_a_replica(load)
                trial.check_peaks("a paused replica")
                trial.replace_the_primary(load)
                trial.check_peaks("a failover and a full sync")
                trial.check_errors(load, FAILOVER_ERRORS)
        trial.check_idle()


def seeds():
    if "RINGLANE_SEED" in os.environ:
        return [int(os.environ["RINGLANE_SEED"])]
    return range(int(os.environ.get("RINGLANE_SEEDS", "12")))


@pytest.mark.long
@pytest.mark.parametrize("seed", seeds())
def test_every_scenario_keeps_the_limit(seed, tmp_path):
    scenario = Scenario.draw(seed)
    if scenario.layout == "spread":
        # Three nodes with more lanes would leave no CPU time for a save.
        lanes = min(scenario.lanes, SPREAD_LANES_PER_CPU_MAX * os.cpu_count())
        scenario = dataclasses.replace(scenario, lanes=lanes)
    play(scenario, tmp_path)


@pytest.mark.long
@pytest.mark.parametrize("layout", [None, "single"])
def test_a_cache_that_one_client_has_filled_keeps_the_limit_when_many_follow(layout, tmp_path):
    """Busy lanes need more memory than quiet ones, and under `noeviction` the keys give none back."""
    features = {"has_journal": False, "compresses": False, "has_cold_file": False}
    scenario = Scenario(
        0, lanes=16, layout=layout, sizes="short", policy="noeviction", clients=64, **features
    )
    limit = scenario.limit
    with contextlib.ExitStack() as stack:
        trial = Trial(scenario, tmp_path, stack)
        with Load([trial.primary()], 1, scenario.seed, scenario.sizes, 8 * limit) as load:
            load.only_sets = True
            load.write(limit)
            assert load.errors["OOM"]
        with Load(trial.servers, scenario.clients, scenario.seed, scenario.sizes, 8 * limit) as load:
            load.write(limit)
        trial.check_peaks("a load of many clients")
        trial.check_errors(load, set())


@pytest.mark.long
@pytest.mark.parametrize("thread", ["memory", "disk"])
def test_long_writes_keep_the_limit_after_a_thread_has_stalled(thread, tmp_path):
    """Writes pile up meanwhile. Their copies for the journal, and the spills that they cause, must still fit."""
    features = {"has_journal": True, "compresses": False, "has_cold_file": True}
    scenario = Scenario(9, lanes=4, layout=None, sizes="long", policy="allkeys-lru", clients=64, **features)
    with contextlib.ExitStack() as stack:
        trial, limit = Trial(scenario, tmp_path, stack), scenario.limit
        with Load(trial.servers, scenario.clients, scenario.seed, scenario.sizes, 8 * limit) as load:
            load.only_sets = True
            load.write(1.75 * limit)
            for _ in range(20):
                with stopped_thread(trial.servers[trial.primary()], thread):
                    time.sleep(0.2)
                load.write(limit / 8)
            trial.check_peaks("the stalls")


def fill(port, value_bytes, count):
    """Writes until keys are evicted or refused. The last keys, whose names it returns, are there."""
    with connect(port) as client:
        names = [b"read:%d" % number for number in range(count)]
        for first in range(0, 1 << 30, 1000):
            pipeline = client.pipeline(transaction=False)
            for number in range(first, first + 1000):
                pipeline.set(f"filler:{number}", bytes(value_bytes))
            pipeline.execute()
            if client.info("stats")["evicted_keys"]:
                client.mset(dict.fromkeys(names, bytes(value_bytes)))
                return names


@pytest.mark.parametrize("lanes", [1, pytest.param(16, marks=pytest.mark.long)])
def test_many_clients_that_ask_for_much_and_read_late_stay_within_the_limit(lanes):
    """Together they ask for four times the limit at once, in replies that the server has to copy."""
    limit, clients = 256 * MEGABYTE, 500
    with (
        Server(lanes=lanes, maxmemory=limit, requirepass=PASSWORD) as server,
        contextlib.ExitStack() as stack,
    ):
        names = fill(server.port, 10_000, 50)
        request = encode(b"AUTH", PASSWORD.encode()) + encode(b"MGET", *names) * 4 + encode(b"QUIT")
        address = ("127.0.0.1", server.port)
        sockets = [stack.enter_context(socket.create_connection(address, 60)) for _ in range(clients)]
        for connection in sockets:
            connection.sendall(request)
        for connection in sockets:
            with connection.makefile("rb") as replies:
                assert replies.read().count(b"*50\r\n") == 4
        assert peak_bytes(server) <= PEAK_MAX * limit


@pytest.mark.parametrize("has_read_little", [False, pytest.param(True, marks=pytest.mark.long)])
def test_pipelines_that_read_large_collections_late_stay_within_the_limit(has_read_little):
    """Short replies at first make the server expect more of them, and then only the limit holds the long ones back."""
    limit, clients, depth = 256 * MEGABYTE, 16, 24
    with Server(lanes=4, requirepass=PASSWORD) as server, contextlib.ExitStack() as stack:
        fill(server.port, 10_000, 1)
        client = stack.enter_context(connect(server.port))
        for number in range(8):
            client.hset(f"large:{number}", mapping=dict.fromkeys(range(8000), bytes(100)))
        keys = client.dbsize()
        reads = [encode(b"HGETALL", b"missing:%d" % number) for number in range(90 * has_read_little)]
        reads += [encode(b"HGETALL", b"large:%d" % (number % 8)) for number in range(depth)]
        address = ("127.0.0.1", server.port)
        sockets = [stack.enter_context(socket.create_connection(address, 60)) for _ in range(clients)]
        for connection in sockets:
            connection.sendall(encode(b"AUTH", PASSWORD.encode()) + b"".join(reads) + encode(b"QUIT"))
        until(lambda: client.info("everything")["arriving_held_back"] > 0)

        def read_all(connection):
            with connection.makefile("rb") as replies:
                return replies.read()

        # A connection that stays unread while another waits for memory would be disconnected.
        with concurrent.futures.ThreadPoolExecutor(clients) as readers:
            outputs = list(readers.map(read_all, sockets))
        counts = {output.count(b"\n*0\r") + output.count(b"\n*16000\r") for output in outputs}
        assert counts == {len(reads)}
        assert peak_bytes(server) <= PEAK_MAX * limit
        assert has_read_little or client.dbsize() >= keys / 2


def test_info_memory_stats_and_metrics_show_the_same_consumers():
    with Server(requirepass=PASSWORD) as server, connect(server.port) as client:
        before = breakdown(server.port)
        client.mset({f"key:{number}": bytes(1000) for number in range(20_000)})
        with socket.create_connection(("127.0.0.1", server.port)) as connection:
            connection.sendall(
                encode(b"AUTH", PASSWORD.encode()) + encode(b"SET", b"k", bytes(9 * MEGABYTE))[:-9]
            )
            until(lambda: breakdown(server.port)["clients"] >= 8 * MEGABYTE)
            parts = breakdown(server.port)
            assert sum(parts.values()) == pytest.approx(resident_bytes(server), rel=0.05)
        assert parts["keys"] - before["keys"] == pytest.approx(20_000 * 1088, rel=0.1)
        stats = {name: it for name, it in client.memory_stats().items() if name.startswith("resident.")}
        page = Web(server, bearer(PASSWORD)).ask("GET /metrics", None, None).body.decode()
        metrics = dict(re.findall(r"^ringlane_resident_(\w+)_bytes (\d+)$", page, re.MULTILINE))
        assert list(parts) == [name.removeprefix("resident.") for name in stats] == list(metrics)
        for keys in (stats["resident.keys"], int(metrics["keys"])):
            assert keys == pytest.approx(parts["keys"], rel=0.1)
