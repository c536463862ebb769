"""scripts/cluster, in a network namespace because its ports are fixed."""

import contextlib
import os
import re
import subprocess

import redis

from support.cluster import until
from support.namespace import Namespace
from support.server import BINARY, ROOT


def test_a_cluster_and_two_linked_regions_run_side_by_side(tmp_path):
    def run(*words):
        environment = os.environ | {"RINGLANE_BINARY": BINARY, "CARGO_TARGET_DIR": str(tmp_path)}
        return subprocess.check_output([ROOT / "scripts/cluster", *words], env=environment, text=True)

    with contextlib.closing(Namespace()) as namespace, namespace.entered():
        try:
            assert "redis-cli -p 7000" in run("up", "1")
            us, eu = (redis.Redis(port=port) for port in re.findall(r"redis-cli -p (\d+)", run("regions")))
            for client in (us, eu):
                client.execute_command("CLASS SET profiles profile: regions copy")
            us.set("profile:1", "a")
            until(lambda: eu.get("profile:1") == b"a")
            assert re.findall(r"The region (\w+) ", run("status")) == ["us", "eu"]
        finally:
            run("down")
