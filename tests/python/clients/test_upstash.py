"""Tests Upstash's unmodified Python client, which sends Redis commands over HTTP."""

import asyncio

import pytest
from upstash_redis import Redis
from upstash_redis.asyncio import Redis as AsyncRedis
from upstash_redis.errors import UpstashError

from support.replica import serve

PASSWORD = "a token"


@pytest.fixture(scope="module")
def server():
    with serve(requirepass=PASSWORD) as server:
        yield server


@pytest.fixture(params=["base64", None])
def client(server, request):
    with Redis(server.url, PASSWORD, rest_encoding=request.param, rest_retries=0) as client:
        client.flushall()
        yield client


def test_commands_answer_as_from_upstash(client):
    assert client.set("text", "Grüße 🎉\n", ex=100) is True
    assert client.get("text") == "Grüße 🎉\n"
    assert client.get("nothing") is None
    assert 0 < client.ttl("text") <= 100
    assert client.set("text", "no", nx=True) is False
    assert client.incrby("number", 7) == 7
    assert client.incrbyfloat("number", 0.5) == 7.5
    assert client.hset("hash", values={"a": 1, "b": {"deep": True}}) == 2
    assert client.hgetall("hash") == {"a": "1", "b": '{"deep": true}'}
    assert client.rpush("list", "x", "y", "OK") == 3
    assert client.lrange("list", 0, -1) == ["x", "y", "OK"]
    assert client.zadd("scores", {"ada": 1.5, "bob": 2}) == 2
    assert client.zrange("scores", 0, -1, withscores=True) == [("ada", 1.5), ("bob", 2.0)]
    assert client.eval("return {KEYS[1], ARGV[1], 7}", keys=["k"], args=["v"]) == ["k", "v", 7]
    cursor, keys = client.scan(0, match="t*", count=100)
    while cursor != 0:
        cursor, more = client.scan(cursor, match="t*", count=100)
        keys += more
    assert keys == ["text"]


def test_pipelines_and_transactions(client):
    pipeline = client.pipeline()
    pipeline.set("a", "1").incr("a").get("a")
    assert pipeline.exec() == [True, 2, "2"]
    steps = client.multi()
    steps.set("b", "1")
    steps.incr("b")
    assert steps.exec() == [True, 2]


def test_errors_are_reported(server, client):
    client.set("text", "x")
    with pytest.raises(UpstashError, match="not an integer"):
        client.incr("text")
    with (
        Redis(server.url, "wrong", rest_retries=0) as stranger,
        pytest.raises(UpstashError, match="WRONGPASS"),
    ):
        stranger.get("text")


def test_many_at_once(server):
    async def count():
        async with AsyncRedis(server.url, PASSWORD) as client:
            await client.delete("count")
            await asyncio.gather(*(client.incr("count") for _ in range(200)))
            return await client.get("count")

    assert asyncio.run(count()) == "200"
