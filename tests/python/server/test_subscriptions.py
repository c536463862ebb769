"""A connection may have very many subscriptions, and may change them while messages arrive."""

import contextlib
import random
import socket
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
import redis

from support.cluster import PATIENCE_SECONDS, until
from support.full_cache import MB, PEAK_MAX, sets, write
from support.memory_load import encode
from support.server import Server, peak_bytes


class Subscriber:
    def __init__(self, port):
        self.socket = socket.create_connection(("127.0.0.1", port), PATIENCE_SECONDS)
        self.replies = self.socket.makefile("rb")

    def close(self):
        self.replies.close()
        self.socket.close()

    def send(self, *commands):
        self.socket.sendall(b"".join(encode(*words) for words in commands))

    def read(self):
        line = self.replies.readline()
        assert line, "the server has closed the connection"
        if line.startswith(b"*"):
            return [self.read() for _ in range(int(line[1:]))]
        if line.startswith(b"$"):
            return self.replies.read(int(line[1:]) + 2)[:-2]
        return int(line[1:]) if line.startswith(b":") else line[:-2]


@contextlib.contextmanager
def serving(**settings):
    with (
        Server(**{"maxmemory": "2gb"} | settings) as server,
        redis.Redis(port=server.port) as client,
        contextlib.closing(Subscriber(server.port)) as subscriber,
    ):
        yield server, client, subscriber


def names(count, first=0):
    return [b"user:%d" % number for number in range(first, first + count)]


@pytest.mark.parametrize("count", [100_001, pytest.param(1_000_000, marks=pytest.mark.long)])
def test_one_command_subscribes_to_very_many_channels(count):
    with serving(lanes=2) as (_, client, subscriber):
        subscriber.send([b"SUBSCRIBE", *names(count)])
        for number, name in enumerate(names(count), 1):
            assert subscriber.read() == [b"subscribe", name, number]
        assert client.publish(name, "last") == 1
        assert subscriber.read() == [b"message", name, b"last"]
        assert sorted(client.pubsub_channels("*00")) == sorted(
            it for it in names(count) if it.endswith(b"00")
        )
        assert int(client.client_list("pubsub")[0]["tot-mem"]) > 50 * count
        subscriber.send([b"RESET"])
        assert subscriber.read() == b"+RESET"
        assert client.pubsub_channels() == []


def test_confirmations_wait_for_their_client_instead_of_passing_its_output_limit():
    channels = [name.ljust(20_000) for name in names(2500)]
    with serving(lanes=2) as (_, client, subscriber):
        subscriber.send([b"SUBSCRIBE", *channels], [b"PING"])
        until(lambda: any(int(it["omem"]) >= 2 * MB for it in client.client_list("pubsub")))
        assert all(subscriber.read()[1] == name for name in channels)
        assert subscriber.read() == [b"pong", b""]
        assert sorted(client.pubsub_channels()) == sorted(channels)


@pytest.mark.parametrize("lanes", [1, 3])
@pytest.mark.parametrize("kind", [b"", b"p", b"s"])
def test_exactly_the_counted_messages_arrive_and_only_while_subscribed(lanes, kind):
    channels, rng, is_done = names(6), random.Random(1), threading.Event()

    def publish():
        counted, number = [], 0
        while not is_done.is_set():
            pipeline, numbers = client.pipeline(transaction=False), range(number, number + 30)
            for it in numbers:
                pipeline.execute_command("SPUBLISH" if kind == b"s" else "PUBLISH", channels[it % 6], it)
            counted += [it for it, receivers in zip(numbers, pipeline.execute(), strict=True) if receivers]
            number = numbers.stop
        return counted

    with serving(lanes=lanes) as (_, client, subscriber), ThreadPoolExecutor() as pool:
        publishing, subscribed, received = pool.submit(publish), set(), []
        verbs = [kind + b"subscribe", kind + b"unsubscribe"]
        try:
            while len(received) < 300:
                commands = [
                    [rng.choice(verbs), *rng.choices(channels, k=rng.choice([1, 1, 9]))] for _ in range(200)
                ]
                subscriber.send(*commands, [verbs[1], *channels], [b"PING"])
                while (reply := subscriber.read()) != b"+PONG":
                    if reply[0] in verbs:
                        (subscribed.add if reply[0] == verbs[0] else subscribed.discard)(reply[1])
                        assert reply[2] == len(subscribed)
                    else:
                        assert reply[1] in subscribed
                        received.append(int(reply[-1]))
        finally:
            is_done.set()
        assert (sorted(received) if kind == b"s" else received) == publishing.result()


@pytest.mark.parametrize("policy", ["noeviction", pytest.param("allkeys-lru", marks=pytest.mark.long)])
def test_subscriptions_stay_within_maxmemory(policy):
    limit, count = 256 * MB, 0
    with serving(lanes=2, maxmemory=limit, maxmemory_policy=policy) as (server, client, subscriber):
        write(client, sets(), limit // 2, 4 * MB)
        while True:
            subscriber.send([b"SUBSCRIBE", *(name.ljust(2000) for name in names(500, count))])
            if isinstance(reply := subscriber.read(), bytes):
                break
            count = [subscriber.read() for _ in range(499)][-1][2]
            assert peak_bytes(server) <= PEAK_MAX * limit
        assert reply.startswith(b"-OOM")
        assert count >= 5000
        assert client.info("stats")["pubsub_channels"] == count
        with contextlib.closing(Subscriber(server.port)) as other:
            other.send([b"SUBSCRIBE", b"news"])
            assert other.read() == [b"subscribe", b"news", 1]


def test_long_names_work_up_to_their_limits():
    name = b"x" * MB
    with serving(lanes=2) as (_, client, subscriber):
        subscriber.send([b"SUBSCRIBE", name], [b"PSUBSCRIBE", name + b"*"])
        assert [subscriber.read()[2] for _ in range(2)] == [1, 2]
        assert client.publish(name, "long") == 2
        assert [subscriber.read()[-1] for _ in range(2)] == [b"long", b"long"]
        for command in [b"SUBSCRIBE", name * 16 + b"x"], [b"PSUBSCRIBE", b"*" + name[: 64 * 1024 + 1]]:
            subscriber.send(command)
            assert b"exceeds the maximum allowed size" in subscriber.read()


def test_one_command_tracks_thousands_of_prefixes():
    prefixes = [word for name in names(5000) for word in (b"PREFIX", name + b":")]
    with serving(lanes=2) as (_, client, subscriber):
        subscriber.send([b"CLIENT", b"TRACKING", b"ON", b"BCAST", *prefixes])
        assert subscriber.read() == b"+OK"
        assert client.info("stats")["tracking_total_prefixes"] == 5000
        subscriber.close()
        until(lambda: client.info("stats")["tracking_total_prefixes"] == 0)
