"""No kind of client can empty or stall a full cache, or take it beyond `maxmemory`.

A cell of the matrix is named PLACE-DEMAND-TRANSPORT, as in `-k spread-get_popular-resp`. With `-s`, it prints its figures."""

import contextlib
import dataclasses
import itertools
import socket
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from support import cold
from support.cluster import free_port, until
from support.demanding import (
    DEMANDS,
    GET_AND_CHANGE,
    HASH,
    HGETALL,
    LARGE,
    NOTE,
    POPULAR,
    POPULAR_TAG,
    PREFIX,
    STRINGS,
    Bystander,
    Resp,
    in_transaction,
    pressing,
    store_values,
    transaction,
    wait_until_still,
    wide_mget,
)
from support.deployment import Caller
from support.full_cache import MB, NOISE, PEAK_MAX, fill, reset_peak, settled_keys, write
from support.memory_load import encode
from support.nodes import PASSWORD, Cluster, connect
from support.server import Server, lanes, peak_bytes
from support.single import roles

LIMIT = 200 * MB
FILLER_BYTES = 4000
KEYS_LEFT_MIN = 0.85
# Stalled clients are disconnected after this time while others wait, and the log then has these words.
STALL_SECONDS, STALL_WORDS = 10, "waited for memory"
# They are disconnected in any case after this time if replies wait at their owners.
UNREAD_SECONDS = 60
ATTEMPTS_MAX = 3
# A cluster node keeps the room that a burst has needed free for this long.
HEADROOM_SECONDS = 8

TOPOLOGIES = {
    "one_lane": {"lanes": 1},
    "many_lanes": {"lanes": 16},
    "single": {"layout": "single"},
    "spread": {"layout": "spread"},
    "cold": cold.COLD | {"maxmemory": LIMIT, "maxmemory_policy": "allkeys-lru"},
    "compressed": {"compresses": True},
    "zstd_nodes": {"layout": "spread", "compresses": True},
}
# The other places are named after their topologies.
AT_REPLICA = "replica"

STRING_READS = "get_popular get_distinct pipelined_large pipelined_4kb mget_burst unread_large unread_mgets"
STRING_DEMANDS = f"{STRING_READS} set_burst half_sets"
HTTP_DEMANDS = "get_popular mget_burst set_burst unread_large unread_mgets half_sets subscribers monitors"
# Each row stands for all combinations of its places, its demands and its transport.
MATRIX = [
    ("one_lane many_lanes single replica spread", " ".join(DEMANDS), "resp"),
    ("many_lanes", "get_popular pipelined_large set_burst unread_large half_sets subscribers", "tls"),
    ("spread", "get_distinct pipelined_scripts whole_transactions unread_4kb trackers monitors", "tls"),
    ("many_lanes spread", STRING_DEMANDS, "memcached"),
    ("many_lanes spread", HTTP_DEMANDS, "http"),
    ("replica", "get_popular half_sets", "memcached"),
    ("replica", "get_popular half_sets", "http"),
    ("cold compressed", f"{STRING_READS} pipelined_scripts", "resp"),
    ("cold compressed", "get_distinct", "memcached"),
    ("cold compressed", "get_distinct", "http"),
    ("compressed", "set_burst", "resp"),
    ("zstd_nodes", "get_popular pipelined_large mget_burst set_burst unread_large", "resp"),
]
IN_CI = {
    "one_lane-pipelined_scripts-resp",
    "one_lane-half_sets-resp",
    "many_lanes-hgetall_burst-resp",
    "many_lanes-pipelined_hot-resp",
    "many_lanes-pipelined_mgets-resp",
    "many_lanes-wide_mgets-resp",
    "many_lanes-unread_large-tls",
    "many_lanes-get_popular-memcached",
    "many_lanes-get_popular-http",
    "spread-get_popular-resp",
    "spread-transaction_hashes-resp",
}


def cells():
    """The cells of a topology follow each other, so that it is started once."""
    by_topology = {name: [] for name in TOPOLOGIES}
    for places, demands, transport in MATRIX:
        for place, demand in itertools.product(places.split(), demands.split()):
            name, topology = f"{place}-{demand}-{transport}", "single" if place == AT_REPLICA else place
            marks = [] if name in IN_CI else [pytest.mark.long]
            cell = pytest.param(topology, place, DEMANDS[demand], transport, id=name, marks=marks)
            by_topology[topology].append(cell)
    found = list(itertools.chain(*by_topology.values()))
    assert IN_CI <= {cell.id for cell in found}
    return found


class Cache:
    """Running servers. The first is a primary, and in the layout `spread` it does not own the popular value."""

    def __init__(self, stack, directory, identity, layout=None, compresses=False, **settings):
        settings = {"maxmemory": LIMIT, "tls": identity, "memcached_port": 0} | settings
        if layout:
            cluster = stack.enter_context(Cluster(directory, layout=layout, tls_cluster="no", **settings))
            cluster.start_all()
            owns_popular = lambda port: POPULAR_TAG in cluster.keys_of(port, 1)
            ports = roles(cluster) if layout == "single" else sorted(cluster.ports, key=owns_popular)
            self.servers = [cluster.servers[port] for port in ports]
        else:
            server = Server(port=free_port(), requirepass=PASSWORD, **settings)
            self.servers = [stack.enter_context(server)]
        self.client = stack.enter_context(connect(self.servers[0].port))
        self.compresses, self.is_cold = compresses, "cold_size" in settings
        self.fillers = (("SET", f"filler:{number}", NOISE[:FILLER_BYTES]) for number in itertools.count())
        # A class that is not evicted is not spilled either.
        if not self.is_cold:
            options = ["evict", "no", "compression", "yes" if compresses else "no"]
            self.client.execute_command("CLASS", "SET", "held", PREFIX, *options)
            store_values(self.client)

    def refill(self):
        """Returns the number of keys."""
        self.client.config_resetstat()
        if self.is_cold:
            return self.refill_with_cold_values()
        if self.compresses:
            until(lambda: self.compressed_keys() >= len(STRINGS))
        return fill(self.client, self.fillers)

    def refill_with_cold_values(self):
        """Reads bring values back into memory, and only the oldest are spilled, so this begins anew."""
        self.client.flushall()
        store_values(self.client)
        for _ in range(5 * LIMIT // 4 // MB):
            write(self.client, self.fillers, MB)
            cold.wait_for_disk(self.client)
        assert self.client.exists(*STRINGS) == len(STRINGS)
        return settled_keys(self.client)

    def compressed_keys(self):
        total = 0
        for server in self.servers:
            with Caller(server.port) as call:
                total += call("CLASS STATS held")["held"]["compressed_keys"]
        return total

    def backlog_bytes(self):
        return self.client.info("memory")["resident_backlogs"]

    def stalls_logged(self):
        return sum(server.logged().count(STALL_WORDS) for server in self.servers)


@pytest.fixture(scope="module")
def cache(request, tmp_path_factory, identity):
    with contextlib.ExitStack() as stack:
        yield Cache(stack, tmp_path_factory.mktemp("nodes"), identity, **TOPOLOGIES[request.param])


def press(cache, server, demand, transport, identity):
    """Returns the part of the keys that is left, and whether the bystander was served before any stalled client had run
    out of time."""
    if demand.prepare:
        demand.prepare(cache.client)
    before, stalls, backlog = cache.refill(), cache.stalls_logged(), cache.backlog_bytes()
    for it in cache.servers:
        reset_peak(it)
    with Bystander(server.port) as bystander, pressing(server, demand, transport, identity):
        bystander.read_every_key()
        # Listeners are disconnected sooner, and clients that read have finished.
        is_conclusive = demand.reads or demand.produce or cache.stalls_logged() == stalls
    after = settled_keys(cache.client)
    # The backlog grows while a replica is late, as one is on a busy machine. The keys that this evicts do not count.
    before -= max(cache.backlog_bytes() - backlog, 0) // FILLER_BYTES
    left = after / before
    # The oldest client may exceed the budget.
    peak, allowed = max(map(peak_bytes, cache.servers)) / LIMIT, PEAK_MAX + demand.megabytes * MB / LIMIT
    print(f"the peak was {peak:.3f} (at most {allowed:.3f}), and {left:.1%} of {before} keys are left")
    assert peak <= allowed
    return left, is_conclusive


def check_cell(cache, server, demand, transport, identity):
    left, is_conclusive = press(cache, server, demand, transport, identity)
    if left < KEYS_LEFT_MIN:
        # The keys that the oldest client displaces do not count, so this measures what one client costs.
        time.sleep(HEADROOM_SECONDS)
        left_by_one, _ = press(cache, server, dataclasses.replace(demand, clients=1), transport, identity)
        assert left + (1 - left_by_one) >= KEYS_LEFT_MIN
    return is_conclusive


@pytest.mark.parametrize(
    ("cache", "place", "demand", "transport"), cells(), indirect=["cache"], scope="module"
)
def test_a_full_cache_withstands(cache, place, demand, transport, identity):
    server = cache.servers[place == AT_REPLICA]
    # A machine that stands still for STALL_SECONDS looks like a server that makes the bystander wait, but not every time.
    attempts = (check_cell(cache, server, demand, transport, identity) for _ in range(ATTEMPTS_MAX))
    assert any(attempts), "the bystander was served only after stalled clients had been disconnected"
    if cache.is_cold:
        assert cold.stats(cache.client)["cold_hits"] > 0


@pytest.mark.parametrize(
    ("lane_count", "value"),
    [
        pytest.param(2, None, id="misses"),
        pytest.param(2, NOTE[:400], id="short_values"),
        pytest.param(16, NOTE[:400], id="many_lanes", marks=pytest.mark.long),
    ],
)
def test_a_wide_mget_passes_a_crowd_of_unread_ones(tmp_path, identity, lane_count, value):
    keys = [b"held:wide:%d" % number for number in range(250)]
    reply = encode(*[value] * len(keys)) if value else b"*250\r\n" + b"$-1\r\n" * 250
    with contextlib.ExitStack() as stack:
        cache = Cache(stack, tmp_path, identity, lanes=lane_count)
        if value:
            cache.client.mset(dict.fromkeys(keys, value))
        cache.refill()
        bystander, *crowd = (stack.enter_context(Resp(cache.servers[0].port)) for _ in range(201))
        for connection in crowd:
            connection.send(wide_mget(Resp, 0))
        until(lambda: cache.client.info("everything")["requests_deferred"])
        # A pipeline of these would itself hold more than a client may without waiting.
        for _ in range(50):
            bystander.ask((encode(b"MGET", *keys), reply))
        assert cache.stalls_logged() == 0


def test_an_mget_of_short_values_passes_the_queue_after_its_connection_has_moved(tmp_path, identity):
    exchange = encode(b"MGET", *(b"held:none:%d" % it for it in range(20))), b"*20\r\n" + b"$-1\r\n" * 20
    with contextlib.ExitStack() as stack:
        cache = Cache(stack, tmp_path, identity, lanes=2, consolidate_lanes="no")
        cache.refill()
        bystanders = [stack.enter_context(Resp(cache.servers[0].port)) for _ in range(8)]
        for bystander in bystanders:
            bystander.ask(exchange)
        cache.client.config_set("consolidate-lanes", "yes")
        until(lambda: len({client["lane"] for client in cache.client.client_list()}) == 1)
        cache.client.config_set("consolidate-lanes", "no")
        early, late = (
            [stack.enter_context(Resp(cache.servers[0].port)) for _ in range(100)] for _ in range(2)
        )
        for connection in early:
            connection.send(wide_mget(Resp, 0))
        until(lambda: cache.client.info("everything")["requests_deferred"])
        for bystander in bystanders:
            bystander.send([exchange])
        for connection in late:
            connection.send(wide_mget(Resp, 0))
        for bystander in bystanders:
            bystander.expect(exchange[1])
        # A stalled queue admits its latest connections first, so in that queue the bystanders would follow all late ones.
        assert cache.client.info("commandstats")["cmdstat_mget"]["calls"] < len(late)


def test_consolidated_transactions_share_the_memory_of_all_lanes():
    with contextlib.ExitStack() as stack:
        server = stack.enter_context(Server(lanes=16, maxmemory="256mb", requirepass=PASSWORD))
        client = stack.enter_context(connect(server.port))
        connections = [stack.enter_context(Resp(server.port)) for _ in range(16)]

        def are_consolidated():
            for connection in connections:
                connection.ask((b"PING\r\n", b"+PONG\r\n"))
            return max(lane["connections"] for lane in lanes(client)) >= len(connections)

        until(are_consolidated)
        # A connection cannot move after MULTI, and all transactions are queued before one runs.
        transactions = [transaction(Resp, number) for number in range(len(connections))]
        for step in (slice(1), slice(1, -1), slice(-1, None)):
            for connection, exchanges in zip(connections, transactions, strict=True):
                connection.ask(*exchanges[step])


@pytest.mark.parametrize("topology", ["many_lanes", pytest.param("spread", marks=pytest.mark.long)])
def test_transactions_that_wait_for_room_run_once(tmp_path, identity, topology):
    counter, count = b"held:{key:0}:counter", 100
    request = b"MULTI\r\n" + HGETALL[0] + encode(b"INCR", counter) + b"PING\r\nEXEC\r\n"
    with contextlib.ExitStack() as stack:
        cache = Cache(stack, tmp_path, identity, **TOPOLOGIES[topology])
        cache.refill()
        connections = [stack.enter_context(Resp(cache.servers[0].port)) for _ in range(count)]
        for connection in connections:
            connection.socket.sendall(request)

        def read_number(connection):
            connection.expect(b"+OK\r\n" + b"+QUEUED\r\n" * 3 + b"*3\r\n")
            connection.expect(HGETALL[1])
            number = int(connection.input.readline()[1:])
            connection.expect(b"+PONG\r\n")
            return number

        with ThreadPoolExecutor(count) as pool:
            assert sorted(pool.map(read_number, connections)) == list(range(1, count + 1))
        infos = [stack.enter_context(connect(it.port)).info("everything") for it in cache.servers]
        assert sum(info["requests_deferred"] for info in infos) > 0
        assert sum(info.get("cmdstat_hgetall", {}).get("calls", 0) for info in infos) == count


@pytest.mark.parametrize("name", [b"held:piped:%d", b"held:{piped}:%d"])
def test_writes_to_hashes_that_long_pipelines_read_displace_few_keys(tmp_path, identity, name):
    """A write forces the reads of its slot, which run on a helper thread. All replies have the same length."""
    keys, rounds = [name % number for number in range(3)], 30
    with contextlib.ExitStack() as stack:
        cache = Cache(stack, tmp_path, identity, lanes=16)
        for key in keys:
            cache.client.hset(key, mapping=dict.fromkeys(range(256), key.ljust(4096)))
        before = cache.refill()
        readers = {head: stack.enter_context(Resp(cache.servers[0].port)) for head in (b"*512", b"%256")}
        readers[b"%256"].socket.sendall(b"HELLO 3\r\nPING\r\n")
        while readers[b"%256"].input.readline() != b"+PONG\r\n":
            pass
        for reader in readers.values():
            reader.socket.sendall(b"".join(encode(b"HGETALL", key) for key in keys) * rounds)
        until(lambda: cache.client.info("everything")["requests_deferred"])
        with ThreadPoolExecutor(len(keys)) as pool:
            assert set(pool.map(lambda key: cache.client.hset(key, 0, key.ljust(4096)), keys)) == {0}
        assert cache.client.info("everything")["commands_run_aside"] >= rounds
        assert settled_keys(cache.client) >= KEYS_LEFT_MIN * before
        for (head, reader), key in itertools.product(readers.items(), keys * rounds):
            reader.expect(head + b"\r\n")
            words = [reader.input.readline() for _ in range(4 * 256)]
            is_right = set(words[3::4]) == {key.ljust(4096) + b"\r\n"}
            assert is_right


@pytest.mark.parametrize(
    ("topology", "element_bytes"),
    [
        ("many_lanes", 400),
        ("many_lanes", 2000),
        pytest.param("single", 400, marks=pytest.mark.long),
    ],
)
def test_a_write_behind_many_different_reads_displaces_few_keys(tmp_path, identity, topology, element_bytes):
    """Only the ranges of short elements are read on a helper thread. The last element shows when a read has run."""
    key, ranges = b"held:{key:3}:list", 200
    elements = [(b"%d" % number).ljust(element_bytes) for number in range(900_000 // element_bytes)]
    with contextlib.ExitStack() as stack:
        cache = Cache(stack, tmp_path, identity, **TOPOLOGIES[topology])
        cache.client.rpush(key, *elements, "old")
        before = cache.refill()
        reader = stack.enter_context(Resp(cache.servers[0].port))
        reader.socket.sendall(b"".join(encode(b"LRANGE", key, b"%d" % it, b"-1") for it in range(ranges)))
        wait_until_still([reader])
        cache.client.lset(key, -1, "new")
        assert settled_keys(cache.client) >= KEYS_LEFT_MIN * before
        last = []
        for first in range(ranges):
            reader.expect(encode(*elements[first:], b"old").removesuffix(b"old\r\n"))
            last.append(reader.input.readline().strip())
        assert last[0] == b"old" and set(last) <= {b"old", b"new"} and last == sorted(last, reverse=True)


@pytest.mark.long
def test_a_stalled_client_whose_forced_replies_exceed_the_limit_is_disconnected(tmp_path, identity):
    """Each read follows a write of its own pipeline, so no old value serves two of them."""
    key = b"held:{key:3}:list"
    with contextlib.ExitStack() as stack:
        cache = Cache(stack, tmp_path, identity, **TOPOLOGIES["many_lanes"])
        for _ in range(10):
            cache.client.rpush(key, *[NOTE] * 1000)
        cache.refill()
        reader = stack.enter_context(Resp(cache.servers[0].port))
        rounds = (
            encode(b"LRANGE", key, b"0", b"-1") + encode(b"LSET", key, b"0", b"%d" % it) for it in range(200)
        )
        reader.socket.sendall(b"".join(rounds))
        wait_until_still([reader])
        assert cache.client.lset(key, -1, "new")
        # A reader on the key's own lane has no reply that a write could force.
        assert peak_bytes(cache.servers[0]) <= PEAK_MAX * LIMIT or cache.stalls_logged()


def test_clients_that_close_their_sending_side_get_all_replies(tmp_path, identity):
    exchanges = in_transaction(*GET_AND_CHANGE) * 10
    with contextlib.ExitStack() as stack:
        cache = Cache(stack, tmp_path, identity, lanes=1)
        cache.refill()
        connections = [stack.enter_context(Resp(cache.servers[0].port)) for _ in range(50)]

        def converse(connection):
            connection.send(exchanges)
            connection.socket.shutdown(socket.SHUT_WR)
            for _, reply in exchanges:
                connection.expect(reply)
            return connection.input.read()

        with ThreadPoolExecutor(len(connections)) as pool:
            assert set(pool.map(converse, connections)) == {b""}


@pytest.mark.long
def test_stalled_clients_are_disconnected_but_not_slow_readers_or_idle_workers(tmp_path, identity):
    with contextlib.ExitStack() as stack:
        cache = Cache(stack, tmp_path, identity)
        (server,) = cache.servers
        cache.refill()
        workers = [stack.enter_context(Resp(server.port)) for _ in range(100)]
        for worker in workers:
            worker.socket.sendall(b"BLPOP held:jobs 0\r\n")
        until(lambda: cache.client.info("clients")["blocked_clients"] == len(workers))

        # The slow reader is older than the stalled clients, and holds more than any of them.
        reader, received = stack.enter_context(Resp(server.port)), bytearray()
        script = b"local value = redis.call('GET', KEYS[1]) return string.rep(value, 8)"
        reader.socket.sendall(encode(b"EVAL", script, b"1", POPULAR))
        assert reader.input.readline() == b"$8000000\r\n"
        expected = LARGE[POPULAR] * 8 + b"\r\n"

        began = time.monotonic()
        with pressing(server, DEMANDS["half_sets"]) as stalled:

            def is_one_disconnected():
                received.extend(reader.input.read(min(8 << 10, len(expected) - len(received))))
                return not all(connection.is_open() for connection in stalled)

            until(is_one_disconnected)
            # The server's clock is coarse.
            assert time.monotonic() - began > STALL_SECONDS - 1
            until(cache.stalls_logged)
            received.extend(reader.input.read(len(expected) - len(received)))
        is_whole = received == expected
        assert is_whole

        cache.client.rpush("held:jobs", *["job"] * len(workers))
        for worker in workers:
            worker.expect(encode(b"held:jobs", b"job"))


@pytest.mark.long
@pytest.mark.parametrize("transport", ["resp", "http"])
def test_long_commands_pass_a_crowd_of_stalled_clients(tmp_path, identity, transport):
    with contextlib.ExitStack() as stack:
        cache = Cache(stack, tmp_path, identity, lanes=4)
        (server,) = cache.servers
        cache.refill()
        with pressing(server, DEMANDS["half_sets"], transport) as stalled:
            time.sleep(2)
            with pressing(server, dataclasses.replace(DEMANDS["set_burst"], clients=4), transport):
                assert sum(connection.is_open() for connection in stalled) > len(stalled) // 2


@pytest.mark.long
def test_writers_of_large_values_that_stall_are_disconnected(tmp_path, identity):
    with contextlib.ExitStack() as stack:
        cache = Cache(stack, tmp_path, identity, lanes=4)
        (server,) = cache.servers
        cache.refill()
        request, _ = exchange = Resp.set(POPULAR)
        writers = [stack.enter_context(Resp(server.port)) for _ in range(16)]
        for writer in writers:
            writer.ask(exchange)
        for writer in writers:
            writer.socket.sendall(request[:700_000])

        def is_one_disconnected():
            with pressing(server, dataclasses.replace(DEMANDS["set_burst"], clients=16)):
                return not all(writer.is_open() for writer in writers)

        until(is_one_disconnected)
        until(cache.stalls_logged)


@pytest.mark.long
def test_one_entry_wakes_many_readers_without_a_copy_for_each(tmp_path, identity):
    with contextlib.ExitStack() as stack:
        cache = Cache(stack, tmp_path, identity, lanes=4)
        before, value = cache.refill(), LARGE[POPULAR]
        readers = [stack.enter_context(Resp(cache.servers[0].port)) for _ in range(100)]
        for reader in readers:
            reader.socket.sendall(b"XREAD BLOCK 0 STREAMS held:log $\r\n")
        until(lambda: cache.client.info("clients")["blocked_clients"] == len(readers))
        cache.client.xadd("held:log", {"field": value}, id="1-1")
        for reader in readers:
            head = b"*1\r\n*2\r\n$8\r\nheld:log\r\n*1\r\n*2\r\n$3\r\n1-1\r\n"
            reader.expect(head + encode(b"field", value))
        assert settled_keys(cache.client) >= KEYS_LEFT_MIN * before


@pytest.mark.long
def test_a_client_that_leaves_its_replies_at_their_owners_is_disconnected():
    with Server(lanes=4, requirepass=PASSWORD) as server, connect(server.port) as client:
        store_values(client)
        keys = [b"held:hash:%d" % number for number in range(8)]
        for key in keys:
            client.copy(HASH, key)
        with Resp(server.port) as deaf:
            deaf.socket.sendall(b"".join(encode(b"HGETALL", key) for key in keys))
            until(lambda: client.info("everything")["requests_deferred"])
            time.sleep(UNREAD_SECONDS)
            until(lambda: "read nothing for a minute" in server.logged())
        assert client.delete(*keys) == len(keys)


def count_until_closed(connection, wanted_bytes):
    """Reads more slowly than the server writes."""
    received = 0
    with contextlib.suppress(ConnectionError):
        while received < wanted_bytes and (piece := connection.input.read1(32 << 10)):
            received += len(piece)
            time.sleep(0.001)
    return received


@pytest.mark.long
@pytest.mark.parametrize("topology", ["one_lane", "many_lanes", "spread"])
def test_a_burst_of_messages_waits_for_subscribers_that_read(tmp_path, identity, topology):
    with contextlib.ExitStack() as stack:
        cache = Cache(stack, tmp_path, identity, **TOPOLOGIES[topology])
        before, burst_bytes = cache.refill(), len(encode(b"message", b"news", NOTE)) * 20_000
        subscribers = [stack.enter_context(Resp(cache.servers[-1].port)) for _ in range(8)]
        for subscriber in subscribers:
            subscriber.ask(Resp.subscribe)
        with ThreadPoolExecutor(len(subscribers)) as pool:
            received = pool.map(count_until_closed, subscribers, itertools.repeat(burst_bytes))
            publisher = stack.enter_context(Resp(cache.servers[0].port))
            for _ in range(200):
                publisher.socket.sendall(encode(b"PUBLISH", b"news", NOTE) * 100)
                assert all(publisher.input.readline().startswith(b":") for _ in range(100))
            assert set(received) == {burst_bytes}
        assert settled_keys(cache.client) >= KEYS_LEFT_MIN * before


@pytest.mark.long
@pytest.mark.parametrize("lane_count", [1, 4])
def test_long_commands_pass_a_subscriber_that_does_not_read(tmp_path, identity, lane_count):
    with contextlib.ExitStack() as stack:
        cache = Cache(stack, tmp_path, identity, lanes=lane_count)
        cache.refill()
        subscriber = stack.enter_context(Resp(cache.servers[0].port))
        subscriber.ask(Resp.subscribe)
        longer_than_budget = bytes(4 * MB)
        for _ in range(6):
            cache.client.publish("news", longer_than_budget)
            time.sleep(0.2)
        assert cache.client.set("bystander", longer_than_budget)
        # Otherwise these commands have waited until the subscriber was disconnected.
        assert not cache.stalls_logged()


@pytest.mark.long
@pytest.mark.parametrize("listen", ["SUBSCRIBE news", "MONITOR", "CLIENT TRACKING on BCAST"])
def test_one_listener_that_does_not_read_displaces_few_keys(tmp_path, identity, listen):
    with contextlib.ExitStack() as stack:
        cache = Cache(stack, tmp_path, identity, lanes=4)
        (server,) = cache.servers
        before = cache.refill()
        listener = stack.enter_context(Resp(server.port))
        listener.socket.sendall(f"HELLO 3\r\n{listen}\r\n".encode())
        long_names = [f"{number:01000}" for number in range(100)]
        # This sends each kind of listener more than 50 MB.
        for _ in range(500):
            cache.client.mset(dict.fromkeys(long_names, 1))
            cache.client.publish("news", "".join(long_names))
            time.sleep(0.01)
        assert "does not keep up with its messages" in server.logged()
        assert settled_keys(cache.client) >= KEYS_LEFT_MIN * before
