"""Tests a standalone server in front of an HTTP origin."""

import contextlib
import re
import socket
import subprocess

import pytest
import redis

from support.cluster import until
from support.origins import HttpOrigin, attempt, cache, fails, health, undelivered
from support.server import BINARY

OK = b"HTTP/1.1 200 OK\r\n"


@pytest.fixture
def origin():
    with HttpOrigin() as origin:
        yield origin


@pytest.fixture
def start(origin, tmp_path):
    """Starts a server with these settings of the origin `api` and these options of its class."""
    with contextlib.ExitStack() as stack:
        yield lambda settings=None, **options: stack.enter_context(
            cache(tmp_path, {"api": {"url": origin.url} | (settings or {})}, **options)
        )


def send(server, *words):
    """Sends a command on a new connection, without waiting for its reply."""
    connection = redis.Connection(port=server.port, socket_timeout=60)
    connection.send_command(*words)
    return connection


def raw(data):
    def answer(handler):
        handler.close_connection = True
        handler.wfile.write(data)

    return answer


def stalled(data):
    def answer(handler):
        raw(data)(handler)
        handler.rfile.read()

    return answer


def endless(handler):
    handler.wfile.write(OK + b"Transfer-Encoding: chunked\r\n\r\n")
    while True:
        handler.wfile.write(b"100\r\n" + bytes(256) + b"\r\n")


def test_many_callers_cause_one_load(origin, start):
    server, client = start({"headers": {"Authorization": "Bearer hidden"}}, ttl="1h")
    origin.values["1"] = b"Ada"
    with origin.paused():
        callers = [send(server, "GET", "api:1") for _ in range(100)]
        until(lambda: origin.calls)
        assert client.set("other", "served meanwhile")
    assert {caller.read_response() for caller in callers} == {b"Ada"}
    [call] = origin.calls
    assert (call.method, call.path, call.headers["Authorization"]) == ("GET", "/items/1", "Bearer hidden")
    assert 3000 < client.ttl("api:1") <= 3600
    assert "hidden" not in server.logged() + str(client.config_get("*"))


def test_mget_loads_what_is_missing_and_remembers_what_is_absent(origin, start):
    _, client = start(absent_ttl="1h")
    origin.values = {str(number): b"\xff" * number for number in range(20)}
    client.set("api:cached", "here")
    keys = [*(f"api:{key}" for key in origin.values), "api:absent", "api:cached", "other"]
    for _ in range(2):
        assert client.mget(keys) == [*origin.values.values(), None, b"here", None]
    assert sorted(call.key for call in origin.calls) == sorted([*origin.values, "absent"])
    origin.values["absent"] = b"new"
    client.execute_command("INVALIDATE", "KEYS", "api:absent")
    assert client.get("api:absent") == b"new"


def test_response_headers_set_the_ttl_and_the_tags(origin, start):
    _, client = start(ttl="1d")
    headers = {"Cache-Control": "public, max-age=1000", "Surrogate-Key": "red blue"}
    origin.overrides["1"] = lambda handler: handler.answer(200, b"Ada", headers)
    assert client.get("api:1") == b"Ada"
    assert 500 < client.ttl("api:1") <= 1000
    client.execute_command("INVALIDATE", "TAGS", "blue")
    assert not client.exists("api:1")


def test_a_load_that_an_invalidation_overtakes_is_repeated(origin, start):
    server, client = start()
    with origin.paused():
        caller = send(server, "GET", "api:1")
        until(lambda: origin.calls)
        first = origin.calls[0].headers
        origin.overrides["1"] = lambda it: it.answer(200, b"old" if it.headers is first else b"new")
        client.execute_command("INVALIDATE", "KEYS", "api:1")
    assert caller.read_response() == client.get("api:1") == b"new"


def test_a_stale_value_is_served_while_it_is_loaded_again(origin, start):
    _, client = start(ttl="1ms", stale="1h")
    client.set("api:1", "old")
    origin.values["1"] = b"new"
    with origin.paused():
        until(lambda: client.get("api:1") == b"old" and origin.calls)
        assert client.get("api:1") == b"old"
        assert len(origin.calls) == 1
    until(lambda: client.get("api:1") == b"new")


def test_a_stale_value_is_kept_longer_while_the_origin_fails(origin, start):
    server, client = start(ttl="1ms", stale="1h", stale_on_error="1d")
    client.set("api:1", "old")
    origin.status, origin.values["1"] = 503, b"new"
    until(lambda: client.get("api:1") == b"old" and client.ttl("api:1") > 7200)
    assert not health(client)["healthy"]
    origin.status = None
    until(lambda: client.get("api:1") == b"new")
    assert health(client)["healthy"]
    until(lambda: "origin api has recovered" in server.logged())
    assert server.logged().count("origin api is failing: HTTP status 503") == 1


def test_write_through_answers_after_the_delivery(origin, start):
    _, client = start(write="through")
    for value in [b"Ada", b"", bytes(range(256)) * 1000]:
        assert client.set("api:1", value)
        assert origin.values == {"1": value}
    client.execute_command("INVALIDATE", "KEYS", "api:1")
    assert "1" in origin.values
    # The second deletion gets a 404.
    for _ in range(2):
        assert client.delete("api:1") == 0
        assert origin.values == {}
    assert [call.method for call in origin.calls] == ["PUT"] * 3 + ["DELETE"] * 2
    versions = [int(call.headers["Ringlane-Version"]) for call in origin.calls]
    assert versions == sorted(set(versions))
    with pytest.raises(redis.ResponseError, match="origin"):
        client.incr("api:1")


def test_write_through_goes_on_after_its_timeout(origin, start):
    _, client = start({"timeout": "500ms"}, write="through")
    origin.status = 429
    with pytest.raises(redis.ResponseError, match=r"^UNKNOWN "):
        client.set("api:1", "Ada")
    origin.status = None
    until(lambda: origin.values == {"1": b"Ada"})


def test_write_behind_coalesces_and_reads_see_undelivered_writes(origin, start):
    _, client = start(write="behind")
    origin.values = {"1": b"old", "2": b"old"}
    with origin.paused():
        for number in range(50):
            client.set("api:1", number)
        client.delete("api:2")
        client.execute_command("INVALIDATE", "CLASS", "api")
        assert client.mget("api:1", "api:2") == [b"49", None]
    until(lambda: origin.values == {"1": b"49"} and undelivered(client) == 0)
    assert len(origin.calls) <= 3


def test_a_value_from_the_outbox_does_not_stay_without_its_tags(origin, start):
    _, client = start(write="behind")
    with origin.paused():
        client.execute_command("SET", "api:1", "v", "TAGS", 1, "t")
        client.execute_command("INVALIDATE", "TAGS", "t")
        assert client.get("api:1") == b"v"
        until(lambda: not client.exists("api:1"))


def test_a_load_is_not_overtaken_by_a_later_write_of_its_pipeline(origin, start):
    _, client = start(write="behind")
    origin.values = {str(number): b"old" for number in range(20)}
    pipeline = client.pipeline(transaction=False)
    for number in range(0, 20, 2):
        pipeline.get(f"api:{number}").set(f"api:{number}", "new" * 5000 * number)
        pipeline.mget(f"api:{number + 1}", "other").delete(f"api:{number + 1}")
    assert pipeline.execute() == [b"old", True, [b"old", None], 1] * 10


def test_a_miss_does_not_count_as_absence_at_the_origin(origin, start):
    _, client = start(write="through", **{"absent-ttl": "1h"})
    origin.values = {"1": b"old"}
    for line in [
        "SETNX api:1 v",
        "SET api:1 v IFVERSION 0",
        "LOCK api:1 9",
        "MSET api:1 v ringlane:outbox: v",
    ]:
        with pytest.raises(redis.ResponseError, match="origin"):
            client.execute_command(*line.split())
    assert client.get("api:2") is None
    assert client.setnx("api:2", "new")
    assert origin.values == {"1": b"old", "2": b"new"}


@pytest.mark.parametrize("write", ["through", "behind"])
def test_a_refused_write_leaves_the_cache(origin, start, write):
    _, client = start(write=write)
    origin.status = 422
    with fails("422") if write == "through" else contextlib.nullcontext():
        client.set("api:1", "invalid")
    until(lambda: not client.exists("api:1") and undelivered(client) == 0)
    assert health(client)["refusals"] == len(origin.calls) == 1


def test_a_bad_answer_fails_only_its_own_key(origin, start):
    _, client = start({"value-max": "1kb"})
    cases = [
        (500, "500"),
        (403, "403"),
        (lambda handler: handler.answer(302, b"", {"Location": "/items/elsewhere"}), "redirects"),
        (lambda handler: handler.answer(200, b"x", {"Content-Encoding": "gzip"}), "Content-Encoding"),
        (lambda handler: handler.answer(200, b"x", {"Long": "x" * 300_000}), "invalid answer"),
        (raw(b""), "invalid answer"),
        (raw(b"\x00\xffgarbage\r\n\r\n"), "invalid answer"),
        (raw(OK + b"Content-Length: 10\r\n\r\nshort"), "incomplete answer"),
        (raw(OK + b"\r\n" + bytes(1025)), "value-max"),
        (stalled(OK + b"Content-Length: 1073741824\r\n\r\n"), "value-max"),
        (endless, "value-max"),
    ]
    for number, (answer, reason) in enumerate(cases):
        origin.overrides[f"bad{number}"], origin.values[f"good{number}"] = answer, bytes(1024)
        with fails(reason):
            client.get(f"api:bad{number}")
        assert not client.exists(f"api:bad{number}")
        assert client.get(f"api:good{number}") == bytes(1024)
    assert "elsewhere" not in {call.key for call in origin.calls}


def test_a_request_is_repeated_if_its_connection_closes(origin, start):
    _, client = start()
    answers = iter([raw(b""), raw(OK + b"\r\nAda")])
    origin.overrides["1"] = lambda handler: next(answers)(handler)
    assert client.get("api:1") == b"Ada"


@pytest.mark.parametrize("sent", [b"", OK + b"Content-Length: 10\r\n\r\nshort"], ids=["head", "body"])
def test_a_slow_origin_times_out_and_its_queue_is_dropped(origin, start, sent):
    _, client = start({"timeout": "100ms", "connections": 1})
    origin.status = stalled(sent)
    with fails("timeout"):
        client.get("api:slow")
    with fails(""):
        client.mget([f"api:{{same}}{number}" for number in range(100)])
    until(lambda: health(client)["failures"] >= 101)
    assert len(origin.calls) < 50


def test_a_busy_origin_gets_only_its_connections_and_delays_no_other(origin, tmp_path):
    with HttpOrigin() as other, socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        origins = {
            "api": {"url": origin.url, "connections": 3},
            "other": {"url": other.url},
            "down": {"url": f"http://127.0.0.1:{closed.getsockname()[1]}/{{key}}?token=hidden"},
        }
        other.values["1"] = b"Ada"
        with cache(tmp_path, origins) as (server, client):
            with origin.paused():
                callers = [send(server, "GET", f"api:{number}") for number in range(20)]
                until(lambda: len(origin.calls) >= 3 and health(client)["queued"] >= 16)
                with fails("cannot connect") as error:
                    client.get("down:1")
                assert "hidden" not in str(error.value) + server.logged()
                assert client.get("other:1") == b"Ada"
                assert len(origin.calls) == 3
            assert {caller.read_response() for caller in callers} == {None}


def test_any_key_stays_one_segment_of_the_path(origin, start):
    _, client = start()
    for key in [b"a/b", b"a b?c=d#e", b"%2F", b"{key}", b"a\r\nHeader: b", bytes(range(256))]:
        origin.values[key.decode("latin-1")] = key
        assert client.get(b"api:" + key) == key
        assert re.fullmatch(r"/items/[\w.~%-]+", origin.calls.pop().path)
    for key in ["", ".", "..", "../up", "k" * 8000]:
        with fails("URL"):
            client.get(f"api:{key}")
    assert not origin.calls


def test_a_full_outbox_refuses_writes_until_it_has_drained(origin, start):
    _, client = start(write="behind")
    client.config_set("outbox-max", "256kb")
    accepted = {}
    with origin.paused():
        with pytest.raises(redis.exceptions.OutOfMemoryError, match="outbox"):
            for number in range(10_000):
                client.set(f"api:{number}", bytes(4096))
                accepted[str(number)] = bytes(4096)
        assert accepted and client.set("other", "accepted")
    until(lambda: origin.values == accepted)
    until(lambda: attempt(client.set, f"api:{number}", "accepted"))


def test_sigterm_waits_for_undelivered_writes(origin, tmp_path):
    values = {str(number): b"%d" % number for number in range(20)}
    with cache(tmp_path, {"api": {"url": origin.url}}, write="behind") as (_, client):
        client.mset({f"api:{key}": value for key, value in values.items()})
    assert origin.values == values


def test_warm_loads_the_keys_in_a_file(origin, start, tmp_path):
    server, client = start()
    origin.values, origin.overrides = {str(number): b"value" for number in range(50)}, {"52": 500}
    keys = [f"api:{number}" for number in range(53)]
    (tmp_path / "keys").write_text("\n".join(keys) + "\n")
    command = [BINARY, "warm", tmp_path / "keys", "-p", str(server.port)]
    done = subprocess.run(command, capture_output=True, text=True)
    assert "50 loaded, 2 absent, 1 failed" in done.stdout, done.stderr
    assert client.exists(*keys) == 50
