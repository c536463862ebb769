"""Runs frameworks with their default settings under the classes that docs/caching.md gives for them.

The leases are made to outlast the tests, so a caller that waits for the end of one fails.
"""

import re
import subprocess
from concurrent.futures import ThreadPoolExecutor

import dogpile.cache
import flask
import flask_caching
import pytest
import redis
from django.core.cache.backends.redis import RedisCache

from support.cluster import until
from support.server import PATIENCE_SECONDS, ROOT, Server

IOREDIS = """
import Redis from "ioredis";

const cache = new Redis(Number(process.argv[1]));
let computed = 0;
async function page(key, compute) {
  let value = await cache.get(key);
  if (value === null) {
    computed += 1;
    await cache.set(key, (value = await compute()), "EX", 600);
  }
  return value;
}
const many = (key, compute) => Promise.all(Array.from({ length: 20 }, () => page(key, compute)));
await cache.set("settings", "dark");
const plain = new Set(await many("page:1", async () => "plain"));
const once = computed;
const nested = new Set(await many("page:2", () => cache.get("settings")));
await cache.call(...process.argv.slice(2));
console.log(...plain, once, ...nested, await cache.get("page:3"), await cache.get("page:3"));
await cache.quit();
"""


@pytest.fixture(scope="module")
def server():
    with Server() as server:
        yield server


def class_command(framework):
    page = (ROOT / "docs/caching.md").read_text()
    [line] = re.findall(rf"^\| {framework}[^|]*\| `(CLASS SET [^`]+)`", page, re.M)
    return re.sub(r"lease \w+", "lease 1h", line)


def use_class(server, framework):
    """Sets the framework's class, and returns a client."""
    client = redis.Redis(port=server.port)
    client.execute_command("CLASS DEL pages")
    client.execute_command(*class_command(framework).split())
    return client


def check(client, prefix, page, is_stale_served=True):
    """`page(name, compute)` returns a cached value."""
    leases = lambda: client.execute_command("CLASS STATS pages")[b"pages"][b"leases"]

    def fail():
        raise KeyError

    def run():
        assert [page("a", lambda: "first"), page("a", fail), leases()] == ["first", "first", 1]
        if is_stale_served:
            [key] = client.keys(f"{prefix}*")
            client.pexpire(key, 1)
            until(lambda: client.pttl(key) < 30_000)
            assert [page("a", lambda: "second"), page("a", fail)] == ["second", "second"]
        # A computation that fails leaves its lease behind.
        with pytest.raises(KeyError):
            page("b", fail)
        assert page("b", lambda: page("c", lambda: "nested")) == "nested"

    # The thread ends with the server if it hangs.
    ThreadPoolExecutor().submit(run).result(PATIENCE_SECONDS)


def test_django(server):
    cache = RedisCache(f"redis://127.0.0.1:{server.port}", {})
    check(use_class(server, "Django"), ":1:", lambda name, compute: cache.get_or_set(f"page:{name}", compute))


def test_flask_caching(server):
    app, computations = flask.Flask(__name__), {}
    app.testing = True
    cache = flask_caching.Cache(app, config={"CACHE_TYPE": "RedisCache", "CACHE_REDIS_PORT": server.port})

    @app.route("/<name>")
    @cache.cached()
    def view(name):
        return computations[name]()

    def page(name, compute):
        computations[name] = compute
        return app.test_client().get(f"/{name}").text

    check(use_class(server, "Flask-Caching"), "flask_cache_", page)


def test_dogpile(server):
    region = dogpile.cache.make_region().configure("dogpile.cache.redis", arguments={"port": server.port})
    page = lambda name, compute: region.get_or_create(f"page:{name}", compute)
    check(use_class(server, "dogpile.cache"), "page:", page, is_stale_served=False)


def test_a_shared_ioredis_connection(server):
    directory = ROOT / "tests/clients/node"
    if not (directory / "node_modules").exists():
        pytest.skip("the packages of node are not installed; scripts/test node installs them")
    # Concurrent callers may take any time. The program restores the manual's wait for the lone caller.
    line = class_command("ioredis")
    use_class(server, "ioredis").execute_command(re.sub(r"holder-wait [1-9]\w+", "holder-wait 1h", line))
    command = ["node", "--input-type=module", "--eval", IOREDIS, str(server.port), *line.split()]
    done = subprocess.run(command, cwd=directory, capture_output=True, text=True, timeout=PATIENCE_SECONDS)
    assert done.stdout == "plain 1 dark null null\n", done.stderr
