"""Runs the recipes of docs/production.md as they are written."""

import contextlib
import re
import tomllib

import redis

from support.cluster import until
from support.doctor import ringlane
from support.nodes import connect
from support.recipes import PAGE, PLAIN, QUEUES, SHARDED, Recipe
from support.server import ROOT, Server

KEYS = {f"key:{number}": b"value" for number in range(200)}


def values(port):
    with contextlib.suppress(redis.RedisError), connect(port) as client:
        return dict(zip(KEYS, client.mget(KEYS), strict=True))


def test_the_page_names_ten_real_settings():
    section = PAGE.split("## Ten settings that matter")[1].split("\n## ")[0]
    names = re.findall(r"^\| `([a-z-]+)` \|", section, re.M)
    with Server() as server:
        assert len(redis.Redis(port=server.port).config_get(*names).keys() & set(names)) == len(names) == 10


def test_a_plain_cache_passes_the_doctor_and_starts_empty(tmp_path):
    with Recipe(tmp_path, PLAIN, 1) as recipe:
        [port] = recipe.ports
        recipe.start(port)
        connect(port).mset(KEYS)
        assert values(port) == KEYS and recipe.verdicts() == []
        recipe.stop(port)
        recipe.start(port)
        assert connect(port).dbsize() == 0


def test_sessions_and_jobs_survive_the_loss_of_all_nodes_and_of_one(tmp_path):
    with Recipe(tmp_path, QUEUES, 3) as recipe:
        recipe.start_all()
        with connect(recipe.ports[1]) as client:
            client.brpop("celery", 0.01)
            client.pipeline().mset(KEYS).lpush("celery", "job").execute()
            assert client.wait(2, 0) == 2
        until(lambda: recipe.verdicts() == [])
        recipe.kill_all()
        status = recipe.start_all()
        primary = max(status["nodes"], key=lambda node: node["leads"])
        recipe.kill(int(primary["address"].split(":")[1]))
        survivor = next(iter(recipe.servers))
        until(lambda: values(survivor) == KEYS)
        assert connect(survivor).rpop("celery") == b"job"


def test_a_sharded_cache_grows_and_survives_the_loss_of_a_node(tmp_path):
    with Recipe(tmp_path, SHARDED, 4) as recipe:
        recipe.start_all()
        until(lambda: all(0 < node["copies"] < 1024 for node in recipe.status()["nodes"]))
        assert recipe.wait_until_replicated(recipe.ports[0])["copies"] == 2
        with connect(recipe.ports[0]) as client:
            client.execute_command("CLIENT CONSISTENCY strong")
            client.mset(KEYS)
        until(lambda: recipe.verdicts() == [])
        recipe.kill(recipe.ports[1])
        until(lambda: values(recipe.ports[0]) == KEYS)


def test_the_program_and_the_server_name_the_same_version_and_commit():
    version = tomllib.loads((ROOT / "Cargo.toml").read_text())["workspace"]["package"]["version"]
    with Server() as server:
        client = redis.Redis(port=server.port)
        client.set_response_callback("INFO", bytes.decode)
        [commit] = re.findall(r"^ringlane_commit:([0-9a-f]{8}|unknown)\r$", client.info(), re.M)
        assert f"ringlane_version:{version}\r\n" in client.info()
    assert ringlane("--version").stdout == f"ringlane {version} ({commit})\n"
    assert version != "0.1.0" and (commit != "unknown" or not (ROOT / ".git").exists())
