"""Tests rate limits through real ports: on one server, over HTTP, and through a failover in both layouts."""

import json
import urllib.error
import urllib.request
from concurrent.futures import ThreadPoolExecutor

import pytest

from support.nodes import Cluster, connect
from support.server import PATIENCE_SECONDS, Server

# No token is added while a test runs.
DAY = 86_400


def post(server, path):
    request = urllib.request.Request(f"{server.url}/api/v1/throttle/{path}", method="POST")
    try:
        response = urllib.request.urlopen(request, timeout=PATIENCE_SECONDS)
    except urllib.error.HTTPError as error:
        response = error
    with response:
        return response.status, response.headers["Retry-After"], json.load(response)


def test_concurrent_clients_share_one_bucket():
    def take(manner):
        with connect(server.port) as client:
            pipeline = client.pipeline(transaction=manner == "transaction")
            for _ in range(100):
                if manner == "script":
                    pipeline.eval(f"return redis.call('cl.throttle', KEYS[1], 249, 1, {DAY})", 1, "k")
                else:
                    pipeline.execute_command("CL.THROTTLE", "k", 249, 1, DAY)
            return pipeline.execute()

    with Server() as server, ThreadPoolExecutor(6) as pool:
        replies = [it for some in pool.map(take, ["plain", "transaction", "script"] * 2) for it in some]
    assert sorted(remaining for limited, _, remaining, *_ in replies if not limited) == list(range(250))


def test_http_answers_429_with_retry_after():
    with Server() as server, connect(server.port) as client:
        rate = f"burst=0&count=1&seconds={DAY}"
        passed = {"limited": False, "limit": 1, "remaining": 0, "retry_after": None, "reset_after": DAY}
        assert post(server, f"a/%FF?{rate}") == (200, None, passed)
        assert client.exists(b"a/\xff")
        status, retry_after, body = post(server, f"a/%FF?{rate}")
        assert (status, body["limited"], body["retry_after"]) == (429, True, int(retry_after))
        assert post(server, f"b?{rate}&quantity=2")[:2] == (429, None)
        client.rpush("list", "x")
        for path, expected, named in [
            ("c?count=1&seconds=1", 400, "burst"),
            ("c?burst=1&count=0&seconds=1", 400, "count"),
            (f"c?{rate}&quantity=1000000001", 400, "quantity"),
            (f"c?{rate}&weight=1", 400, "weight"),
            (f"?{rate}", 400, "no key"),
            (f"list?{rate}", 409, "WRONGTYPE"),
        ]:
            status, _, body = post(server, path)
            assert (status, named in body["detail"]) == (expected, True), body


@pytest.mark.parametrize("layout", ["spread", "single"])
def test_a_bucket_survives_the_loss_of_each_node(tmp_path, layout):
    with Cluster(tmp_path) as cluster:
        for port in cluster.ports:
            cluster.start(port, layout=layout)
        for remaining, port in zip([9, 8, 7, 6], [None, *cluster.ports], strict=True):
            if port:
                cluster.kill(port)
                cluster.start(port, layout=layout)
            cluster.wait_until_replicated(port or cluster.ports[0])
            with connect(port or cluster.ports[0]) as client:
                reply = client.execute_command("WITH", "quorum", "CL.THROTTLE", "k", 9, 1, DAY)
                assert reply[:3] == [0, 10, remaining]
