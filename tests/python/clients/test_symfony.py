"""Symfony's tag-aware cache, which accepts only some eviction policies."""

import json
import pathlib
import shutil
import subprocess

import pytest
import redis

from support.server import PATIENCE_SECONDS, Server

SCRIPT = pathlib.Path(__file__).with_name("symfony_cache.php")
PROBE = "exit((int) !(extension_loaded('redis') && @include 'Symfony/Component/Cache/autoload.php'));"
needs_symfony = pytest.mark.skipif(
    not shutil.which("php") or subprocess.run(["php", "-r", PROBE]).returncode != 0,
    reason="php-cli, php-redis and php-symfony-cache are not installed",
)


def use_cache(server):
    done = subprocess.run(
        ["php", SCRIPT, str(server.port)], capture_output=True, text=True, timeout=PATIENCE_SECONDS
    )
    assert done.returncode == 0, done
    return json.loads(done.stdout)


@needs_symfony
@pytest.mark.parametrize("lanes", [1, 2, 4])
def test_the_log_names_the_policy_under_which_the_cache_works(lanes):
    with Server(lanes=lanes) as server, redis.Redis(port=server.port) as client:
        assert use_cache(server)["saved"] == 0
        (warning,) = (line for line in server.logged().splitlines() if "Symfony" in line)
        assert "set maxmemory-policy to volatile-lru" in warning
        client.config_set("maxmemory-policy", "volatile-lru")
        expected = {"saved": 100, "after invalidation": 75, "after deletion": 74, "after clearing": 0}
        assert use_cache(server) == expected


@pytest.mark.parametrize(
    ("policy", "section", "warnings"),
    [
        ("adaptive", "Memory", 1),
        ("allkeys-lru", "Memory", 1),
        ("adaptive", "memory", 0),
        ("noeviction", "Memory", 0),
        ("volatile-lfu", "Memory", 0),
    ],
)
def test_only_a_policy_that_symfony_refuses_is_logged_and_only_once(policy, section, warnings):
    with Server(maxmemory_policy=policy) as server, redis.Redis(port=server.port) as client:
        for _ in range(3):
            assert client.info(section)["maxmemory_policy"] == policy
        assert server.logged().count("Symfony") == warnings
