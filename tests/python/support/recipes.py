"""Starts the recipes of docs/production.md from their files. Arguments replace the addresses and the directory."""

import re
import tomllib

from support.doctor import verdicts
from support.nodes import PASSWORD, Cluster
from support.server import BINARY, ROOT, Server

PAGE = (ROOT / "docs/production.md").read_text()
PLAIN, QUEUES, SHARDED = re.findall(r"^```toml\n(.*?)^```", PAGE, re.M | re.S)


class Recipe(Cluster):
    """The servers of a recipe, with the passwords that the page tells its reader to add."""

    def __init__(self, directory, recipe, count, *arguments):
        super().__init__(directory, count)
        self.file = directory / "ringlane.toml"
        is_cluster = "join" in tomllib.loads(recipe)
        names = ["requirepass", "cluster-password"][: 1 + is_cluster]
        self.file.write_text(recipe + "".join(f'{name} = "{PASSWORD}"\n' for name in names))
        self.arguments = ["--bind", "127.0.0.1", *arguments]
        if is_cluster:
            self.arguments += ["--join", self.settings["join"], "--dir", str(directory)]

    def start(self, port, binary=BINARY):
        server = Server()
        server.command = [binary, self.file, "--port", str(port), *self.arguments]
        self.servers[port] = server.__enter__()

    def verdicts(self):
        """The free space of this machine says nothing about a recipe."""
        return [it for it in verdicts(self.file, "--port", self.ports[0]) if it != "disk warning"]
