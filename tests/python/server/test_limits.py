"""The limits lie above what programs bring, and whatever exceeds one waits or is refused clearly."""

import contextlib
import functools
import socket

import pytest
import redis

from support.cluster import PATIENCE_SECONDS, until
from support.nodes import Cluster, connect
from support.peers import peer_parameter, running_peer
from support.server import Server, peak_bytes

# More arguments than Redis 6 accepts, and than the count of a forwarded request has bits for.
OVER_A_MILLION = 1_100_000
OVER_TWO_MILLION = 2_200_000
TEN_MILLION = 10_000_000


def encode(words):
    return b"".join(b"$%d\r\n%s\r\n" % (len(word), word) for word in words)


@functools.lru_cache(1)
def numbers(count):
    return encode(b"%d" % number for number in range(count))


def call(client, count, *words):
    """Sends the words, followed by this many numbers."""
    head = b"*%d\r\n" % (len(words) + count) + encode(map(str.encode, words))
    client.connection.send_packed_command([head, numbers(count)])
    return client.connection.read_response()


def write_collections(clients, count):
    """Returns the commands that read their lengths, with the replies."""
    kinds = [("HSET", "HLEN", 2), ("SADD", "SCARD", 1), ("ZADD", "ZCARD", 2), ("RPUSH", "LLEN", 1)]
    for client, (write, _, step) in zip(clients * 4, kinds, strict=False):
        assert call(client, count, write, "{a}" + write) == count // step
    return {(read, "{a}" + write): count // step for write, read, step in kinds}


def holds(client, expected):
    return {words: client.execute_command(*words) for words in expected} == expected


def test_a_command_may_have_over_a_million_arguments():
    with Server(maxmemory="2gb") as server, connect(server.port, None) as client:
        assert call(client, OVER_A_MILLION, "HSET", "hash") == OVER_A_MILLION // 2
        returned = call(client, OVER_A_MILLION, "EVAL", "return ARGV", "0")
        assert encode(returned) == numbers(OVER_A_MILLION)
        assert len(client.hrandfield("hash", -OVER_A_MILLION)) == OVER_A_MILLION
        with pytest.raises(redis.ResponseError, match="too many or too large values"):
            client.eval("local t = {} for i = 1, 40 do t = {t, t} end return t", 0)


@pytest.mark.long
@pytest.mark.parametrize("lanes", [1, 3])
def test_ten_million_arguments_survive_a_restart(tmp_path, lanes):
    settings = {"lanes": lanes, "maxmemory": "6gb", "dir": tmp_path, "appendonly": "yes"}
    with Server(**settings) as server, connect(server.port, None) as client:
        expected = write_collections([client], TEN_MILLION)
        assert call(client, TEN_MILLION, "MSET") == b"OK"
    with Server(**settings) as server, connect(server.port, None) as client:
        until(lambda: not client.info("persistence")["loading"])
        assert holds(client, expected)
        assert call(client, TEN_MILLION, "MGET").count(None) == TEN_MILLION // 2
        assert call(client, TEN_MILLION, "DEL") == TEN_MILLION // 2


@pytest.mark.long
@pytest.mark.parametrize("layout", ["spread", "single"])
def test_long_commands_are_forwarded_and_replicated(tmp_path, layout):
    with Cluster(tmp_path, layout=layout, maxmemory="3gb") as cluster, contextlib.ExitStack() as stack:
        cluster.start_all()
        until(lambda: cluster.status()["protocol"] >= 6)
        clients = [stack.enter_context(connect(port)) for port in cluster.ports]
        expected = write_collections(clients, OVER_TWO_MILLION)
        with pytest.raises(redis.ResponseError, match="too many keys: in a cluster, 'sunion' takes 1048576"):
            clients[0].sunion(["key"] * OVER_A_MILLION)
        for port, other in zip(cluster.ports, cluster.ports[1:] + cluster.ports[:1], strict=True):
            cluster.wait_until_replicated(port)
            cluster.stop(port)
            with connect(other) as client:
                assert holds(client, expected)
            cluster.start(port)


@pytest.mark.long
@pytest.mark.parametrize("program", [peer_parameter("valkey", "valkey-server")])
def test_long_commands_arrive_from_a_primary_and_from_its_log(tmp_path, program):
    log = ["--appendonly", "yes", "--auto-aof-rewrite-percentage", "0"]
    with (
        running_peer(program, tmp_path, *log) as port,
        connect(port, None) as source,
        Server(maxmemory="2gb") as server,
        connect(server.port, None) as client,
    ):
        client.replicaof("127.0.0.1", port)
        until(lambda: client.info("replication").get("master_link_status") == "up")
        expected = write_collections([source], OVER_A_MILLION)
        until(lambda: holds(client, expected))
    with (
        Server(maxmemory="2gb", dir=tmp_path, appendonly="yes") as server,
        connect(server.port, None) as client,
    ):
        until(lambda: not client.info("persistence")["loading"])
        assert holds(client, expected)


def test_too_many_arguments_are_refused_before_they_take_memory():
    with Server(maxmemory="128mb") as server, connect(server.port, None) as client:
        client.set("kept", 1)
        with pytest.raises(redis.exceptions.OutOfMemoryError):
            call(client, OVER_TWO_MILLION, "SADD", "set")
        assert client.keys() == [b"kept"] and peak_bytes(server) < 128 << 20
        with socket.create_connection(("127.0.0.1", server.port), PATIENCE_SECONDS) as plain:
            plain.sendall(b"*16777217\r\n" + numbers(OVER_TWO_MILLION))
            assert plain.recv(100) == b"-ERR too many arguments: a command may have 16777216\r\n"


@pytest.mark.parametrize("lanes", [1, 3])
def test_scripts_wait_for_an_interpreter(lanes):
    # These are functions, so that SCRIPT KILL spares them.
    body = "for i = 1, 30000 do end return redis.call('INCR', keys[1])"
    functions = {"declared": body, "undeclared": "redis.call('INCR', 'all') " + body}
    with Server(lanes=lanes, script_time_limit=0) as server, contextlib.ExitStack() as stack:
        client, *others = (stack.enter_context(connect(server.port, None)) for _ in range(241))
        for name, code in functions.items():
            source = f"redis.register_function('{name}', function(keys) {code} end)"
            client.function_load(f"#!lua name={name}\n{source}")
        endless, waiting = others[:120], others[120:]
        for number, it in enumerate(endless):
            it.connection.send_command("EVAL", "while true do end", 1, f"endless:{number}")
        until(lambda: client.info("everything")["scripts_paused"] >= 32)
        for number, it in enumerate(waiting):
            keys = [f"a:{number}", f"b:{number}"][: 1 + number % 2]
            script = ("FCALL", "declared" if number % 3 else "undeclared", len(keys), *keys)
            commands = [("MULTI",), script, ("EXEC",)] if number % 5 == 0 else [script]
            it.connection.send_packed_command(it.connection.pack_commands([*commands, ("GET", keys[0])]))

        def have_ended():
            with contextlib.suppress(redis.ResponseError):
                client.script_kill()
            return all(it.connection.can_read() for it in endless)

        until(have_ended)
        for it in endless:
            with pytest.raises(redis.ResponseError, match="Script killed"):
                it.connection.read_response()
        for number, it in enumerate(waiting):
            expected = [b"OK", b"QUEUED", [1], b"1"] if number % 5 == 0 else [1, b"1"]
            assert [it.connection.read_response() for _ in expected] == expected
        assert client.get("all") == b"40"


def test_server_commands_take_long_lists():
    keys = [f"{{a}}{number}:" for number in range(5000)]
    with Server() as server, connect(server.port, None, protocol=3, decode_responses=True) as client:
        run = client.execute_command
        client.mset(dict.fromkeys(keys, 1))
        assert sorted(run("CLUSTER", "GETKEYSINSLOT", redis.crc.key_slot(b"a"), 6000)) == sorted(keys)
        assert run("ACL", "SETUSER", "app", "+@all", *("~" + key for key in keys)) == "OK"
        assert run("ACL", "DRYRUN", "app", "DEL", *keys[:1100], keys[-1]) == "OK"
        assert run("ACL", "DELUSER", "app", *keys) == 1
        assert len(client.script_exists(*keys)) == len(client.pubsub_numsub(*keys)) == len(keys)
        prefixes = (word for key in keys[:600] for word in ("PREFIX", key))
        assert run("CLIENT", "TRACKING", "ON", "BCAST", *prefixes) == "OK"
