"""Starts the servers, alone or in threes, on loopback."""

import contextlib
import random
import socket
import subprocess
import tempfile
import time
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import redis

from loads import valkey_program

PATIENCE_SECONDS = 60
# "Sessions and job queues" in docs/production.md.
RECIPE = "--layout single --appendonly yes --maxmemory 1gb --maxmemory-policy noeviction --cluster-close-when-down yes"


@dataclass
class Servers:
    """A primary with its replicas, if it has any."""

    port: int
    processes: list[subprocess.Popen[bytes]]

    def cpu_seconds(self) -> float:
        # Linux derives the number of a process's CPU clock from its id.
        return sum(time.clock_gettime(~process.pid << 3 | 2) for process in self.processes)


def is_free(port: int) -> bool:
    with contextlib.suppress(OSError), socket.create_server(("127.0.0.1", port)):
        return True
    return False


def free_ports(count: int) -> list[int]:
    """Ringlane takes its lane ports from 1,000 above each of them, and its node port 10,000 above."""
    while True:
        ports = random.sample(range(3000, 4000, 10), count)
        ports = [port + 2000 * node for node, port in enumerate(ports)]
        if all(is_free(port + offset) for port in ports for offset in (0, 10_000, *range(1000, 1064))):
            return ports


def ringlane(binary: Path, lanes: str, nodes: int) -> dict[int, list[str]]:
    ports = free_ports(nodes)
    options = f"--http-port 0 --lanes {lanes.removesuffix('e')}" + " --io epoll" * lanes.endswith("e")
    if nodes > 1:
        options += f" {RECIPE} --join " + ",".join(f"127.0.0.1:{port}" for port in ports)
    return {port: [str(binary.resolve()), *options.split()] for port in ports}


def valkey(nodes: int) -> dict[int, list[str]]:
    primary, *replicas = free_ports(nodes)
    command = [str(valkey_program("valkey-server")), "--save", "", "--repl-diskless-sync-delay", "0"]
    command += ["--appendonly", "yes", "--maxmemory", "1gb"] if replicas else []
    return {primary: command} | {
        port: [*command, "--replicaof", "127.0.0.1", str(primary)] for port in replicas
    }


def is_primary_of(port: int, replicas: int) -> bool:
    with contextlib.suppress(redis.RedisError), redis.Redis(port=port, retry=None) as client:
        # A Ringlane replica passes the write on, so it does not count that of an earlier call.
        has_written = "cmdstat_set" in client.info("commandstats")
        client.set("probe", 1)
        return has_written and bool(client.wait(replicas, 100) == replicas)
    return False


@contextlib.contextmanager
def running(commands: dict[int, list[str]]) -> Iterator[Servers]:
    """Takes the command for each port."""
    with contextlib.ExitStack() as stack:
        log, processes = stack.enter_context(tempfile.TemporaryFile("w+")), []
        for port, command in commands.items():
            directory = stack.enter_context(tempfile.TemporaryDirectory())
            words = [*command, "--bind", "127.0.0.1", "--port", str(port), "--dir", directory]
            processes.append(stack.enter_context(subprocess.Popen(words, stdout=log, stderr=log)))
            stack.callback(processes[-1].kill)
        deadline = time.monotonic() + PATIENCE_SECONDS
        while not (ready := [port for port in commands if is_primary_of(port, len(commands) - 1)]):
            if time.monotonic() > deadline or any(it.poll() is not None for it in processes):
                log.seek(0)
                raise SystemExit(f"{log.read()}\nThe servers have not started.")
            time.sleep(0.1)
        yield Servers(ready[0], processes)
