"""Linked regions of real servers on loopback.

with Regions(tmp_path, us="standalone", eu="spread") as regions:
    us, eu = regions
    regions.link()
    us("SET copy:a 1")
    until(lambda: eu("GET copy:a") == "1")
"""

import contextlib
import itertools
import json
import subprocess

from support.cluster import until
from support.deployment import Caller
from support.nodes import PASSWORD, Cluster
from support.proxy import Proxy
from support.server import BINARY

# Each region has a class of each of these names, with that policy and the prefix `NAME:`.
POLICIES = ["invalidate", "copy", "sum"]


class Region:
    """A server with a fixed port and directory, or three nodes in the layout `kind`. A call runs a command."""

    def __init__(self, directory, name, kind="standalone", **settings):
        self.name, self.kind = name, kind
        directory.mkdir(exist_ok=True)
        settings = {"region": name, "region_password": PASSWORD} | settings
        if kind == "standalone":
            self.nodes = Cluster(directory, 1, **settings)
            del self.nodes.settings["join"]
        else:
            self.nodes = Cluster(directory, layout=kind, **settings)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.nodes.__exit__()

    def __call__(self, *words):
        with self.connect() as call:
            return call(*words)

    def start(self, **settings):
        """Starts the servers that are not running, and sets the classes."""
        for port in self.nodes.ports:
            if port not in self.nodes.servers:
                self.nodes.start(port, **settings)
        if self.kind != "standalone":
            for port in self.nodes.ports:
                self.nodes.wait_until_replicated(port)
        for policy in POLICIES:
            self(f"CLASS SET {policy} {policy}: regions {policy}")

    @property
    def port(self):
        """The main port of a running server."""
        return next(iter(self.nodes.servers))

    def connect(self):
        return Caller(self.port)

    def command_line(self, *words):
        command = [BINARY, "region", *words, "-p", str(self.port), "-a", PASSWORD]
        return subprocess.run(command, capture_output=True, text=True)

    def status(self):
        return json.loads(self.command_line("status", "--json").stdout)


class Regions:
    """Regions by name and kind, all with the same `settings`. Each link passes through a proxy of its own."""

    def __init__(self, directory, settings=None, delay_seconds=0, binary=BINARY, **kinds):
        self.all = [Region(directory / name, name, kind, **settings or {}) for name, kind in kinds.items()]
        self.delay_seconds, self.binary = delay_seconds, binary
        # By receiver and sender.
        self.proxies = {}
        self.markers = itertools.count()

    def __enter__(self):
        with contextlib.ExitStack() as stack:
            for region in self.all:
                stack.enter_context(region).start(binary=self.binary)
            for receiver, sender in itertools.permutations(self.all, 2):
                proxy = Proxy([("127.0.0.1", port) for port in sender.nodes.ports], self.delay_seconds)
                self.proxies[receiver, sender] = stack.enter_context(proxy)
            self.stack = stack.pop_all()
        return self

    def __exit__(self, *_):
        self.stack.close()

    def __iter__(self):
        return iter(self.all)

    def link(self):
        """Adds every region to every other, and waits until a write of each has arrived."""
        for (receiver, sender), proxy in self.proxies.items():
            receiver(f"REGION ADD {sender.name} redis://127.0.0.1:{proxy.port}")
        self.pass_markers("link")

    def pass_markers(self, hash_tag):
        """Waits until all regions have a new write of each in this slot, and then the deletion of it."""
        keys = {region: f"copy:{{{hash_tag}}}marker:{next(self.markers)}" for region in self}
        for line, count in [("SET {} 1", len(keys)), ("DEL {}", 0)]:
            for region, key in keys.items():
                region(line.replace("{}", key))
            until(lambda count=count: all(region("EXISTS", *keys.values()) == count for region in self))

    @contextlib.contextmanager
    def partition(self, one, other):
        """Breaks the links between two regions, in both directions."""
        with self.proxies[one, other].broken(), self.proxies[other, one].broken():
            yield
