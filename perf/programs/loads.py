"""The programs. None of them saturates a server."""

import random
import shutil
import socket
import subprocess
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

import kombu
import redis
import rq

KEYS = 20_000
VALUE = "v" * 500

# It takes a port and a number of repetitions, and returns its own run time if its start takes long.
Program = Callable[[int, int], float | None]


@dataclass
class Load:
    run: Program
    count: int
    prepare: Program | None = None


def valkey_program(name: str) -> Path:
    server = shutil.which("valkey-server")
    if server is None:
        raise SystemExit("valkey-server is not on the PATH; scripts/test installs it")
    return Path(server).resolve().with_name(name)


def benchmark(options: str) -> Program:
    def run(port: int, count: int) -> None:
        words = f"-q -p {port} -n {count} -r {KEYS} -d {len(VALUE)} {options}".split()
        subprocess.run([valkey_program("valkey-benchmark"), *words], check=True, capture_output=True)

    return run


def bullmq(queue: str, task: str) -> Program:
    script = Path(__file__).with_name("bullmq.cjs")
    return lambda port, count: float(
        subprocess.check_output(["node", script, str(port), queue, task, str(count)])
    )


def key(number: int) -> str:
    """The name that valkey-benchmark gives to a key."""
    return f"key:{number:012}"


def fill(port: int) -> None:
    with redis.Redis(port=port) as client:
        for first in range(0, KEYS, 200):
            client.mset({key(number): VALUE for number in range(first, first + 200)})


def web(port: int, count: int) -> None:
    """Each page reads a session and 20 fragments, and then writes three times in a transaction."""
    with redis.Redis(port=port) as client:
        for page in range(count):
            session, *fragments = map(key, random.sample(range(KEYS), 21))
            client.get(session)
            client.mget(fragments)
            with client.pipeline() as transaction:
                transaction.set(session, VALUE, ex=3600)
                transaction.incr(f"visits:{page % 50}")
                transaction.expire(f"visits:{page % 50}", 60)
                transaction.execute()


def php(port: int, count: int) -> None:
    """Each page has a connection of its own."""
    for page in range(count):
        with socket.create_connection(("127.0.0.1", port)) as connection:
            for command in "SELECT 1", f"GET cart:{page}", f"SET cart:{page} empty EX 600":
                connection.sendall(f"{command}\r\n".encode())
                reply = connection.recv(1000)
                assert reply.startswith((b"+", b"$")), reply


def rq_jobs(port: int, count: int) -> None:
    with redis.Redis(port=port) as client:
        queue = rq.Queue("roots", connection=client)
        jobs = [queue.enqueue("math.sqrt", number) for number in range(count)]
        rq.SimpleWorker([queue], connection=client).work(burst=True, logging_level="ERROR")
        assert jobs[-1].is_finished


def celery(port: int, count: int) -> None:
    """Uses Celery's transport without its workers, whose own time would hide that of the server."""
    with kombu.Connection("redis://127.0.0.1", port=port) as broker, broker.SimpleQueue("tasks") as queue:
        for number in range(count):
            queue.put({"task": number})
            queue.get(timeout=60).ack()


LOADS = {
    "get-1": Load(benchmark("-c 1 -t get"), 20_000),
    "get-10": Load(benchmark("-c 10 -t get"), 60_000),
    "get-paced": Load(benchmark("-c 50 --rps 10000 -t get"), 15_000),
    "mget-1": Load(benchmark("-c 1 MGET" + " key:__rand_int__" * 20), 6000),
    "web": Load(web, 1500),
    "php": Load(php, 2500),
    "bullmq": Load(bullmq("mail", "work"), 1500),
    "bullmq-tagged": Load(bullmq("{mail}", "work"), 1500),
    "rq": Load(rq_jobs, 200),
    "celery": Load(celery, 500),
    "bullmq-drain": Load(bullmq("backlog", "drain"), 50_000, prepare=bullmq("backlog", "fill")),
    "set-100kB": Load(benchmark("-c 20 -r 300 -d 100000 -t set"), 5000),
    "set-1MB": Load(benchmark("-c 20 -r 300 -d 1000000 -t set"), 600),
}
