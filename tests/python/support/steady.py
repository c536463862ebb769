"""Runs the steady program of a client library, and measures for how long a fault interrupts it.

A steady program is started as `COMMAND MODE ADDRESSES PASSWORD`, with addresses such as `127.0.0.1:1,127.0.0.1:2`. It
leaves the library's timeouts and retries at their defaults, and runs until it is killed. Five times a second it does a
round of work, and prints `ok`, or `error` and a reason. Other lines are ignored.

| mode | addresses | a round |
|---|---|---|
| `plain` | one main port | Set `key:0` to `key:9` to `value`, one after the other, and publish on the channel `news`. |
| `sentinel` | the Sentinels of `mymaster` | The same. |
| `cluster` | the nodes of a cluster | The same. |
| `replica` | the Sentinels of `mymaster` | Get `key:0` from a replica, and check its value. |
| `subscriber` | the Sentinels of `mymaster` | Receive a message on `news`. It does not pause. |

A program whose library lacks the mode prints `unsupported` and ends.
"""

import math
import os
import shlex
import subprocess
import sys
import tempfile
import threading
import time

from support.nodes import PASSWORD
from support.server import ROOT, TARGET

# A program counts as interrupted if it has completed no round for this long.
GAP_SECONDS = 1

CLIENTS = {
    "redis-py": [sys.executable, "python/clients/steady_client.py"],
    "ioredis": ["node", "clients/node/steady.js", "ioredis"],
    "ioredis 5": ["node", "clients/node/steady.js", "ioredis-5"],
    "node-redis 5": ["node", "clients/node/steady.js", "node-redis-5"],
    "node-redis 6": ["node", "clients/node/steady.js", "redis"],
    # `scripts/test long clients` builds these two.
    "go-redis": [str(TARGET / "clients" / "go-redis-steady")],
    "redis-rs": [str(TARGET / "clients" / "debug" / "steady")],
}


def chosen_clients():
    """The command of each client. TEST_CLIENTS chooses among them and adds others: `ioredis;jedis=java Steady`."""
    entries = (entry.partition("=") for entry in os.environ.get("TEST_CLIENTS", ";".join(CLIENTS)).split(";"))
    return {name: shlex.split(command) or CLIENTS[name] for name, _, command in entries}


class Program:
    """A running steady program; use it in a `with`."""

    def __init__(self, command, mode, ports):
        addresses = ",".join(f"127.0.0.1:{port}" for port in ports)
        self.command = [*command, mode, addresses, PASSWORD]
        self.is_supported = True
        self.successes = []
        # The time and the reason of each failed round.
        self.errors = []

    def __enter__(self):
        self.log = tempfile.TemporaryFile()
        pipes = {"stdin": subprocess.DEVNULL, "stdout": subprocess.PIPE, "stderr": self.log}
        self.process = subprocess.Popen(
            self.command, cwd=ROOT / "tests", text=True, errors="replace", **pipes
        )
        self.reader = threading.Thread(target=self.read)
        self.reader.start()
        return self

    def __exit__(self, *_):
        self.process.kill()
        self.process.wait()
        self.reader.join()
        self.process.stdout.close()
        self.log.close()

    def read(self):
        for line in self.process.stdout:
            word, _, reason = line.strip().partition(" ")
            if word == "ok":
                self.successes.append(time.monotonic())
            elif word == "error":
                self.errors.append((time.monotonic(), reason))
            elif word == "unsupported":
                self.is_supported = False

    def has_ended(self):
        return not self.reader.is_alive()

    def interruptions(self, since):
        """The start and the end of each interruption since that time. The end is infinite if it still lasts."""
        now = time.monotonic()
        times = [since, *(at for at in self.successes if at > since)]
        failures = [at for at, _ in self.errors]
        return [
            (start, end)
            for start, end in zip(times, [*times[1:], math.inf], strict=True)
            if min(end, now) - start > GAP_SECONDS or any(start < at < end for at in failures)
        ]

    def recovery_seconds(self, fault):
        """How long after the fault the last interruption ended."""
        return max((end - fault for _, end in self.interruptions(fault)), default=0)

    def is_steady(self, seconds):
        """Whether it has worked without an interruption for this long."""
        return not self.interruptions(time.monotonic() - seconds)

    def reasons(self, since):
        return [reason for at, reason in self.errors if at > since]

    def describe(self):
        """Its command, its last errors, and the end of its standard error."""
        size = os.fstat(self.log.fileno()).st_size
        logged = os.pread(self.log.fileno(), 500, max(size - 500, 0)).decode(errors="replace")
        state = "has ended" if self.has_ended() else "runs"
        return f"{shlex.join(self.command)} {state}; its last errors are {self.reasons(0)[-2:]}\n{logged}"
