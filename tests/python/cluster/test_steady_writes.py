"""Tests pipelined writes in the layout `spread`, which are forwarded in parcels and replicated as delayed appends."""

from support.nodes import Cluster, connect

KEYS = [f"key:{number}" for number in range(1500)]
ROUNDS = 4


def test_pipelined_writes_keep_their_order_and_survive_a_kill_after_wait(tmp_path):
    with Cluster(tmp_path) as cluster:
        first, second, third = cluster.ports
        cluster.start(first, lanes=1)
        cluster.start(second, lanes=2)
        cluster.start(third, lanes=1, io="epoll")
        cluster.wait_until_replicated(first)
        with connect(first) as client:
            pipeline = client.pipeline(transaction=False)
            for digit in range(ROUNDS):
                for key in KEYS:
                    pipeline.append(key, digit)
            pipeline.wait(2, 0)
            assert pipeline.execute() == [digit + 1 for digit in range(ROUNDS) for _ in KEYS] + [2]
        cluster.kill(third)
        cluster.start(third, lanes=1)
        cluster.wait_until_replicated(third)
        with connect(second) as client:
            assert set(client.mget(KEYS)) == {b"0123"}
