"""Runs the three procedures in docs/migration.md as written, one after the other, with all hosts on loopback."""

import contextlib
import os
import re
import signal
import subprocess

import pytest

from support.cluster import free_port, until
from support.nodes import PASSWORD, connect
from support.peers import DEBIAN_CONFIGURATION, DEBIAN_REDIS, peer_parameter, running_peer
from support.samples import content, fill
from support.server import BINARY, PATIENCE_SECONDS, ROOT

SOURCES = [
    peer_parameter("valkey", "valkey-server", None),
    peer_parameter("debian", DEBIAN_REDIS, DEBIAN_CONFIGURATION),
]


def steps_of(title):
    sections = (ROOT / "docs/migration.md").read_text().split("\n## ")
    [section] = [it for it in sections if it.startswith(title)]
    return re.findall(r"```sh\n +(.*)\n", section)


class Hosts(contextlib.ExitStack):
    """Each host is a directory and a port. Leaving the `with` kills the commands that still run."""

    def __init__(self, directory, old_port):
        super().__init__()
        self.directory, self.old_port = directory, old_port
        self.ports = {f"cache{number}": free_port() for number in (1, 2, 3)}
        (directory / "ringlane").symlink_to(BINARY)

    def start(self, host, line, awaited=""):
        """Returns the process once it has printed this text."""
        port, home = self.ports[host], self.directory / host
        home.mkdir(exist_ok=True)
        addresses = {name: f"127.0.0.1:{it}" for name, it in self.ports.items()} | {
            "old-host:6379": f"127.0.0.1:{self.old_port}",
            "127.0.0.1:6379": f"127.0.0.1:{port}",
            "redis-cli": f"redis-cli -p {port}",
            "cluster status": f"cluster status -p {port}",
        }
        line = re.sub("|".join(addresses), lambda found: addresses[found[0]], line)
        settings = {"PORT": port, "BIND": "127.0.0.1", "HTTP_PORT": 0, "LANES": 2, "MAXMEMORY": "256mb"}
        environment = {"PATH": f"{self.directory}:{os.environ['PATH']}", "PASSWORD": PASSWORD}
        environment |= {f"RINGLANE_{name}": str(value) for name, value in settings.items()}
        log = home / f"{os.urandom(4).hex()}.log"
        with log.open("w") as output:
            process = subprocess.Popen(
                ["bash", "-c", f"exec {line}"], cwd=home, env=environment, stdout=output, stderr=output
            )
        process.printed = log.read_text
        self.callback(lambda: print(line, process.printed(), sep="\n"))
        self.callback(process.wait)
        self.callback(process.kill)
        until(lambda: awaited in process.printed() or process.poll() is not None)
        assert awaited in process.printed()
        return process


def finish(process):
    process.send_signal(signal.SIGINT)
    assert process.wait(PATIENCE_SECONDS) == 0
    assert "safe to switch" in process.printed()


@pytest.mark.parametrize(("program", "configuration"), SOURCES)
def test_the_keys_move_in_and_back_and_then_to_three_nodes(tmp_path, program, configuration):
    with (
        running_peer(program, tmp_path, configuration=configuration) as old_port,
        connect(old_port, None) as old,
        Hosts(tmp_path, old_port) as hosts,
    ):
        fill(old)
        serve, follow = steps_of("In from")
        standalone = hosts.start("cache1", serve, "ready port")
        following = hosts.start("cache1", follow, "in step with the source")
        old.rpush("list:3", "during the move in")
        finish(following)
        with connect(hosts.ports["cache1"]) as new:
            assert content(new) == content(old)

            new.delete("text")
            [follow] = steps_of("Back to")
            following = hosts.start("cache1", follow, "in step with the source")
            new.rpush("list:3", "during the move back")
            finish(following)
            assert content(old) == content(new)

        join, stop, adopt, wait = steps_of("From one node")
        for host in ("cache2", "cache3"):
            hosts.start(host, join)
        hosts.start("cache1", stop)
        assert standalone.wait(PATIENCE_SECONDS) == 0
        hosts.start("cache1", adopt, "ready port")
        assert hosts.start("cache1", wait).wait(PATIENCE_SECONDS) == 0
        with connect(hosts.ports["cache3"]) as node:
            assert content(node) == content(old)
        until(lambda: list((tmp_path / "cache1").glob("dump.rdb.adopted-*")))
