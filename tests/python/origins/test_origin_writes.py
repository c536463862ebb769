"""Tests that writes reach their origins or the list of refused writes, and that the cache then agrees with the origin."""

import contextlib
import signal
import time

import pytest
import redis

from support.cluster import until
from support.nodes import connect
from support.origins import (
    ClusterWithOrigins,
    HttpOrigin,
    as_dict,
    attempt,
    cache,
    fails,
    undelivered,
    write_settings,
)
from support.server import Server

# The writes of a key get a call each for a quarter of the timeout, which cannot be set above 30 seconds.
TURNS_SECONDS = 30 / 4
# In the layout single, a node waits this long for the last replies of a former primary, and then closes the connection.
RETIRING_SECONDS = 0.5


class PickyOrigin(HttpOrigin):
    """Refuses the values that begin with `bad`, until `is_picky` is cleared."""

    is_picky = True

    def apply(self, call):
        return (422, b"") if self.is_picky and call.body.startswith(b"bad") else super().apply(call)


@pytest.fixture
def origin():
    with PickyOrigin() as origin:
        yield origin


@pytest.fixture
def start(origin, tmp_path):
    with contextlib.ExitStack() as stack:
        yield lambda write: stack.enter_context(cache(tmp_path, {"api": {"url": origin.url}}, write=write))


def refused(client, *options):
    entries = map(as_dict, client.execute_command("CLASS", "REFUSED", *options))
    return [{name.decode(): value for name, value in entry.items()} for entry in entries]


def refused_values(client):
    return {entry["key"]: entry["value"] for entry in refused(client)}


def test_refused_writes_are_listed_retried_and_discarded(origin, start):
    _, client = start("behind")
    origin.values, origin.overrides = {"retried": b"old"}, {"deleted": 422}
    long = b"bad" * 1000
    client.mset({"api:retried": long, "api:discarded": "bad", "api:rewritten": "bad", "api:rest": "bad"})
    client.delete("api:deleted")
    until(lambda: len(refused(client)) == 5)
    entries = refused(client)
    assert entries == sorted(entries, key=lambda it: it["refused_at"])
    assert refused(client, "COUNT", 2) == entries[:2]
    [entry] = [it for it in entries if it["key"] == b"api:retried"]
    assert (entry["origin"], entry["value"], entry["value_bytes"]) == (b"api", long[:1024], 3000)
    assert b"422" in entry["reason"] and abs(entry["refused_at"] / 1000 - time.time()) < 600
    assert refused_values(client)[b"api:deleted"] is None
    assert client.get("api:retried") == b"old"

    origin.is_picky, origin.overrides = False, {}
    client.set("api:rewritten", "newer")
    assert client.execute_command("CLASS DISCARD KEYS api:discarded api:discarded other") == 1
    with origin.paused():
        assert client.execute_command("CLASS RETRY KEYS api:retried api:rewritten api:discarded") == 1
        assert client.get("api:retried") == long
    assert client.execute_command("CLASS RETRY ALL") == 2
    until(lambda: origin.values == {"retried": long, "rewritten": b"newer", "rest": b"bad"})
    assert origin.versions["retried"] == int(entry["version"])
    assert refused(client) == []

    for line in ["REFUSED COUNT 0", "REFUSED COUNT 1001", "REFUSED x", "RETRY KEYS", "DISCARD api:1"]:
        with pytest.raises(redis.ResponseError, match=r"COUNT|syntax"):
            client.execute_command("CLASS", *line.split())
    with pytest.raises(redis.ResponseError, match="too many keys"):
        client.execute_command("CLASS", "RETRY", "KEYS", *range(1025))
    assert client.execute_command("CLASS", "RETRY", "KEYS", *range(1024)) == 0
    for rules, allowed in [
        ("~* +@all -@admin", []),
        ("~api:* +@all", []),
        ("%R~* +@all", ["REFUSED"]),
        ("~* +@admin", ["REFUSED", "RETRY ALL", "DISCARD ALL"]),
    ]:
        client.execute_command("ACL", "SETUSER", "user", "reset", *rules.split())
        for line in ["REFUSED", "RETRY ALL", "DISCARD ALL"]:
            verdict = client.execute_command("ACL", "DRYRUN", "user", "CLASS", *line.split())
            assert (verdict == b"OK") == (line in allowed), (rules, line)


def test_a_full_list_drops_its_oldest_entries(start):
    server, client = start("behind")
    client.config_set("outbox-max", 40_000 * len(server.lane_ports))
    for batch in ["old", "new"]:
        client.mset({f"api:{{a}}{batch}{number}": b"bad" * 1000 for number in range(6)})
        until(lambda batch=batch: sum(batch.encode() in key for key in refused_values(client)) == 6)
    until(lambda: all(b"new" in key for key in refused_values(client)))
    assert client.execute_command("CLASS DISCARD ALL") == 6


def write_in_turns(client, values):
    """Pipelines writes of one key. It repeats them if the machine has stalled for so long that they may share a call."""
    for _ in range(5):
        began, pipeline = time.monotonic(), client.pipeline(transaction=False)
        for value in values:
            pipeline.set("api:1", value)
        replies = pipeline.execute(raise_on_error=False)
        if time.monotonic() - began < TURNS_SECONDS:
            break
        until(lambda: undelivered(client) == 0)
        client.execute_command("CLASS DISCARD ALL")
    return replies


def test_each_pipelined_write_through_gets_its_own_answer(origin, start):
    _, client = start("through")
    for values in [["1", "bad"], ["bad", "2"], ["3", "bad", "4", "bad", "bad"]]:
        replies = write_in_turns(client, values)
        assert [it is True or str(it)[:6] for it in replies] == [it != "bad" or "ORIGIN" for it in values]
        last = [it for it in values if it != "bad"][-1].encode()
        assert origin.values["1"] == client.get("api:1") == last
    assert refused(client) == []
    # No client hears of the refusal of a write in a transaction.
    client.pipeline().set("api:1", "bad").execute()
    until(lambda: refused_values(client) == {b"api:1": b"bad"})
    with fails("422"):
        client.set("api:1", "bad too")
    until(lambda: refused_values(client) == {b"api:1": b"bad"})


def test_a_good_write_is_delivered_when_refused_ones_have_replaced_it(origin, start):
    _, client = start("behind")
    for value in ["older", "good", "bad1", "bad2"]:
        client.set("api:1", value)
    until(lambda: origin.values == {"1": b"good"} and undelivered(client) == 0)
    assert (client.get("api:1"), refused_values(client)) == (b"good", {b"api:1": b"bad2"})


def dropped(client):
    return client.info("everything")["origin_dropped_writes"]


def test_a_long_refused_write_outlasts_a_refused_write_through(start):
    server, client = start("through")
    client.config_set("outbox-max", 40_000 * len(server.lane_ports))
    client.pipeline().set("api:1", "bad" * 5000).execute()
    until(lambda: refused(client))
    with fails("422"):
        client.set("api:1", "bad too")
    until(lambda: undelivered(client) == 0)
    assert ([it["value_bytes"] for it in refused(client)], dropped(client)) == ([15_000], 0)


def test_a_refused_write_is_kept_while_the_one_before_it_is_sent(origin, start):
    _, client = start("through")

    def answer(handler):
        handler.answer(503 if origin.calls[-1].body == b"good" else 422)

    origin.overrides["1"] = answer
    client.pipeline().set("api:1", "good").set("api:1", "bad").execute()
    until(lambda: refused(client))
    with fails("422"):
        client.set("api:1", "bad too")
    origin.overrides = {}
    until(lambda: undelivered(client) == 0)
    assert (origin.values, refused_values(client)) == ({"1": b"good"}, {b"api:1": b"bad"})


@pytest.mark.parametrize(
    ("values", "delivered", "count"),
    [
        (["long" * 30_000, "bad"], None, 1),
        (["older", "long" * 15_000, "bad" * 20_000], b"older", 1),
        (["long" * 30_000, "newer", "bad"], b"newer", 0),
        (["good", *["bad"] * 65], None, 1),
    ],
)
def test_a_write_that_was_not_kept_counts_as_dropped_when_it_is_needed(
    origin, start, values, delivered, count
):
    server, client = start("behind")
    client.config_set("outbox-max", 400_000 * len(server.lane_ports))
    # No write is sent in the middle of a transaction.
    transaction = client.pipeline()
    for value in values:
        transaction.set("api:1", value)
    transaction.execute()
    until(lambda: refused(client) and undelivered(client) == 0)
    assert (origin.values.get("1"), dropped(client)) == (delivered, count)


def test_outboxes_are_hidden_and_stay_in_database_0(origin, start):
    _, client = start("behind")
    client.set("api:refused", "bad")
    until(lambda: refused(client))
    assert (client.dbsize(), client.randomkey()) == (0, None)
    with origin.paused():
        client.mset({"api:1": "v", "api:2": "bad"})
        assert sorted(client.keys()) == sorted(client.scan_iter()) == [b"api:1", b"api:2"]
        assert client.dbsize() == 2
        assert {client.randomkey() for _ in range(20)} <= {b"api:1", b"api:2"}
        client.execute_command("CLASS", "DEL", "api")
        client.swapdb(0, 1)
        assert client.dbsize() == 0
    until(lambda: origin.values == {"1": b"v"} and undelivered(client) == 0)
    assert refused_values(client) == {b"api:refused": b"bad", b"api:2": b"bad"}
    client.select(1)
    assert sorted(client.keys()) == [b"api:1", b"api:2"]
    client.flushall()
    assert (refused(client), client.dbsize()) == ([], 0)


def test_the_journal_has_refused_and_delivered_writes(origin, tmp_path):
    file = write_settings(tmp_path, {"api": {"url": origin.url}}, write="through")
    settings = {"dir": tmp_path, "appendonly": "yes", "appendfsync": "always"}
    with Server(file, **settings) as server, connect(server.port, None) as client:
        client.pipeline().set("api:refused", "bad").execute()
        until(lambda: refused(client))
        with fails("422"):
            client.set("api:1", "bad")
        client.set("api:1", "old")
        server.expected_code = -signal.SIGKILL
        origin.overrides["1"] = lambda _: server.process.kill()
        assert not attempt(client.set, "api:1", "new")
    origin.overrides.clear()
    with Server(file, **settings) as server, connect(server.port, None) as client:
        until(lambda: attempt(client.get, "api:1"))
        assert (client.get("api:1"), refused_values(client)) == (b"new", {b"api:refused": b"bad"})


@pytest.mark.parametrize("layout", ["spread", pytest.param("single", marks=pytest.mark.long)])
def test_a_failover_keeps_the_refused_writes_and_brings_back_no_older_value(origin, tmp_path, layout):
    file = write_settings(tmp_path, {"api": {"url": origin.url}}, write="through")
    with ClusterWithOrigins(tmp_path, file, layout=layout) as cluster:
        cluster.start_all()
        listed = {b"api:%d" % number: b"bad" * 300 for number in range(60)}
        with connect(cluster.ports[0]) as client:
            until(lambda: attempt(client.execute_command, "CLASS", "LIST"))
            for key, value in listed.items():
                client.pipeline().set(key, value).execute()
            until(lambda: refused_values(client) == listed and undelivered(client) == 0)
            assert client.set("api:{7}", "old")
            node = as_dict(client.execute_command("META", "api:{7}"))[b"node"]
        primary = int(node.rsplit(b":", 1)[1])
        others = [port for port in cluster.ports if port != primary]
        with connect(primary) as client, connect(primary) as writer:
            for port in others:
                cluster.servers[port].process.send_signal(signal.SIGSTOP)
            try:
                # These fill the sockets to the replicas, which therefore lack the write behind them.
                for number in range(12):
                    attempt(client.set, f"burst:{{7}}:{number}", bytes(500_000))
                writer.connection.send_command("SET", "api:{7}", "new")
                writer.connection.can_read(timeout=0.3)
                cluster.kill(primary)
            finally:
                for port in others:
                    cluster.servers[port].process.send_signal(signal.SIGCONT)
        with connect(others[0]) as client:
            until(lambda: attempt(client.get, "api:{7}") == origin.values["{7}"])
            until(lambda: attempt(refused_values, client) == listed)
            origin.is_picky = False
            until(lambda: attempt(client.execute_command, "CLASS RETRY ALL") == 0)
            until(lambda: all(origin.values.get(key[4:].decode()) == it for key, it in listed.items()))
            # A write-through needs no third node.
            assert client.set("api:{7}", "newest") and origin.values["{7}"] == b"newest"


def stop_primary_during_write_throughs(origin, directory, layout):
    """Returns False if the machine was too slow for the attempt to show anything."""
    file = write_settings(directory, {"api": {"url": origin.url}}, write="through", consistency="quorum")
    with ClusterWithOrigins(directory, file, layout=layout) as cluster:
        cluster.start_all()
        with connect(cluster.ports[0]) as client:
            until(lambda: attempt(client.execute_command, "CLASS", "LIST"))
            assert client.set("api:1", "old")
            node = as_dict(client.execute_command("META", "api:1"))[b"node"]
        primary = int(node.rsplit(b":", 1)[1])
        with connect(next(port for port in cluster.ports if port != primary)) as client:
            link = client.connection
            with origin.paused():
                link.send_packed_command(link.pack_commands([("SET", "api:1", it) for it in "ab"]))
                until(lambda: len(origin.calls) == 2)
                began = time.monotonic()
                cluster.servers[primary].process.terminate()
                # The next primary sends the latest write too.
                until(lambda: len(origin.calls) == 3)
            was_released_late = time.monotonic() - began >= RETIRING_SECONDS
            try:
                assert [link.read_response() for _ in "ab"] == [b"OK"] * 2
            except redis.ConnectionError:
                assert layout == "single" and was_released_late
                return False
        assert origin.values == {"1": b"b"}
    return True


@pytest.mark.long
@pytest.mark.parametrize("layout", ["spread", "single"])
def test_write_throughs_are_answered_while_their_primary_stops(tmp_path_factory, layout):
    def is_answered():
        with PickyOrigin() as origin:
            return stop_primary_during_write_throughs(origin, tmp_path_factory.mktemp("nodes"), layout)

    assert any(is_answered() for _ in range(5)), "all attempts took too long"
