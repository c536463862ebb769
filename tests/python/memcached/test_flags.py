"""An item's flags go wherever its value goes, and never stay with another value."""

import contextlib
import subprocess
import urllib.request
from functools import partial

import pytest
from pymemcache import Client

from support.cluster import until
from support.cold import COLD, switch
from support.deployment import Caller
from support.importing import Import, url
from support.nodes import PASSWORD, Cluster, connect
from support.persistence import PEERS, Instance, peer, refused, rewrite
from support.regions import Regions
from support.server import BINARY, PATIENCE_SECONDS, Server

SETTINGS = {"memcached_port": 0, "requirepass": PASSWORD, "bind": "127.0.0.1"}
FLAGS = 2**32 - 2
TEXT = b"some text " * 200
LONG = TEXT * 40
SCRIPT = "redis.call('copy',KEYS[1],KEYS[2]);redis.call('rename',KEYS[2],KEYS[1])"

# The value that the key @ gets along with FLAGS, the commands that follow, and its value and flags after them.
# The key # is mostly on another lane.
CHANGES = [
    *((value, [], value, FLAGS) for value in (b"", b"1", TEXT, LONG)),
    *((value, ["APPEND @ x"], value + b"x", FLAGS) for value in (b"1", TEXT, LONG)),
    *((value, ["SET @ 2 KEEPTTL"], b"2", 0) for value in (b"1", TEXT, LONG)),
    (b"1", ["SETRANGE @ 0 x"], b"x", FLAGS),
    (b"1", ["INCR @", "INCRBYFLOAT @ 0.5"], b"2.5", FLAGS),
    (b"1", ["INCREX @ EX 9000"], b"2", FLAGS),
    (TEXT, ["EXPIRE @ 9000", "PERSIST @", "GETEX @ EX 9000", "TAG.ADD @ tag"], TEXT, FLAGS),
    (TEXT, ["RENAME @ @2", "COPY @2 @"], TEXT, FLAGS),
    (b"1", ["MULTI", "INCR @", "RENAME @ @2", "COPY @2 @", "EXEC"], b"2", FLAGS),
    (b"1", ["SET @ 1"], b"1", 0),
    (b"1", ["SET @ 2 KEEPTTL TAGS 1 tag"], b"2", 0),
    (b"1", ["SETEX @ 9000 2"], b"2", 0),
    (b"1", ["GETSET @ 2"], b"2", 0),
    (b"1", ["MSET @ 2 @2 2"], b"2", 0),
    (b"1", ["MSETEX 1 @ 2 KEEPTTL"], b"2", 0),
    (b"1", ["SET @2 2", "RENAME @2 @"], b"2", 0),
    (b"1", ["SET @2 2", "COPY @2 @ REPLACE"], b"2", 0),
    *[
        (TEXT, ["RENAME @ #", "COPY # @"], TEXT, FLAGS),
        (b"1", ["MULTI", "INCR @", "INCR #", "EXEC"], b"2", FLAGS),
        (b"1", ["MULTI", "SET @ 1 KEEPTTL", "INCR #", "EXEC"], b"1", 0),
        (TEXT, [f"EVAL {SCRIPT} 2 @ #"], TEXT, FLAGS),
        (b"1", ["MSETEX 2 @ 2 # 2 KEEPTTL"], b"2", 0),
    ]
    * 4,
]
ROWS = {f"copy:{{{number}}}": row for number, row in enumerate(CHANGES)}
EXPECTED = {key: row[2:] for key, row in ROWS.items()}


@contextlib.contextmanager
def memcached(server):
    """Yields a client whose reads return the value and the flags."""
    options = {"default_noreply": False, "deserializer": lambda _, *item: item, "timeout": PATIENCE_SECONDS}
    with contextlib.closing(Client(("127.0.0.1", server.memcached_port), **options)) as client:
        client.set("login", f"default {PASSWORD}")
        yield client


def write(server, layout=None):
    with memcached(server) as client, Caller(server.port) as call:
        for key, (value, lines, *_) in ROWS.items():
            assert client.set(key, value, flags=FLAGS)
            other = f"{key}other" if layout == "spread" else key.replace("{", "{other")
            call.pipeline(*(line.replace("@", key).replace("#", other) for line in lines))


def read(server):
    with memcached(server) as client:
        return client.get_many(ROWS)


def run(*words):
    subprocess.run([BINARY, *words], check=True, timeout=PATIENCE_SECONDS)


def stored(directory, form):
    settings = SETTINGS | (COLD if "cold" in form else {})
    with (
        Server(dir=directory, environment=switch(form), **settings) as server,
        connect(server.port) as client,
    ):
        write(server)
        if form:
            until(lambda: client.info("everything")[f"{form.split(',')[-1]}_keys"] > 0)
        return read(server)


def restarted(directory, save, **settings):
    with Instance(directory) as instance:
        instance.start(**SETTINGS, **settings)
        write(instance.server)
        save(instance.client)
        instance.restart(lanes=3)
        return read(instance.server)


def imported(directory, way):
    with Server(dir=directory, **SETTINGS) as source, Server(**SETTINGS) as target:
        origin, to = url(source.port, PASSWORD), url(target.port, PASSWORD)
        if way == "follow":
            with Import(origin, to) as process:
                process.wait_for("in step")
                write(source)
                until(lambda: read(target) == EXPECTED)
            return read(target)
        write(source)
        if way == "backup":
            run("backup", "--from", origin, "--to", origin := directory / "backup")
        elif way == "file":
            with connect(source.port) as client:
                client.save()
            origin = directory / "dump.rdb"
        run("import", "--from", origin, "--to", to)
        return read(target)


def replicated(directory, layout, restarts):
    """A node that stops hands its shards to their replicas, and returns empty."""
    with Cluster(directory, layout=layout, **SETTINGS) as cluster:
        cluster.start_all()
        write(cluster.servers[cluster.ports[0]], layout)
        for port in cluster.ports[:restarts]:
            cluster.stop(port)
            cluster.start(port)
            cluster.wait_until_replicated(port)
        cluster.stop(cluster.primary_of_most_shards())
        return read(next(iter(cluster.servers.values())))


def copied(directory, is_linked, kind="standalone"):
    with Regions(directory, SETTINGS, us="standalone", eu=kind) as regions:
        sender, receiver = (it.nodes.servers[it.port] for it in regions)
        if is_linked:
            regions.link()
        write(sender)
        if not is_linked:
            regions.link()
        until(lambda: read(receiver) == EXPECTED)
        return read(sender)


def way(name, carry, *marks, **arguments):
    return pytest.param(partial(carry, **arguments), id=name, marks=marks)


@pytest.mark.parametrize(
    "carry",
    [
        way("memory", stored, form=""),
        *(way(form, stored, form=form) for form in ("compressed", "cold", "compressed,cold")),
        way("journal", restarted, save=lambda _: None, appendonly="yes", appendfsync="always"),
        way("rewritten journal", restarted, save=rewrite, appendonly="yes"),
        way("snapshot", restarted, save=lambda client: client.save()),
        *(way(f"import {it}", imported, way=it) for it in ("server", "file", "backup", "follow")),
        way("replica spread", replicated, layout="spread", restarts=0),
        way("replica single", replicated, pytest.mark.long, layout="single", restarts=0),
        way("full sync spread", replicated, pytest.mark.long, layout="spread", restarts=3),
        way("full sync single", replicated, pytest.mark.long, layout="single", restarts=3),
        way("region", copied, is_linked=True),
        way("region scan", copied, is_linked=False),
        way("region cluster", copied, pytest.mark.long, is_linked=True, kind="spread"),
    ],
)
def test_flags_go_with_their_value(tmp_path, carry):
    assert carry(tmp_path) == EXPECTED


def test_a_write_over_http_clears_flags():
    with Server(**SETTINGS) as server, memcached(server) as client:
        for method, path, flags in [("POST", "/increment?ttl=9000", FLAGS), ("PUT", "", 0)]:
            client.set("key", b"1", flags=FLAGS)
            body, headers = b"2" if method == "PUT" else None, {"Authorization": f"Bearer {PASSWORD}"}
            request = urllib.request.Request(f"{server.url}/cache/key{path}", body, headers, method=method)
            urllib.request.urlopen(request, timeout=PATIENCE_SECONDS).close()
            assert client.get("key") == (b"2", flags)


def test_restore_takes_flags_and_meta_shows_them():
    with Server(**SETTINGS) as server, connect(server.port) as client, Caller(server.port) as call:
        call.pipeline("SET key 1", "RPUSH list 1", "CLASS SET sum sum: regions sum")
        text = client.dump("key")
        call("RESTORE key 0", text, "REPLACE", "FLAGS", FLAGS)
        for key, payload, flags, error in [
            ("key", text, [], "syntax"),
            ("key", text, [-1], "between"),
            ("key", text, [2**32], "between"),
            ("key", client.dump("list"), [1], "only a string"),
            ("sum:key", text, [1], "regions sum"),
        ]:
            with refused(error):
                call("RESTORE", key, 0, payload, "REPLACE", "FLAGS", *flags)
        assert call("META key VALUE").items() >= {"flags": FLAGS, "value": "1"}.items()
        call("RESTORE key 0", text, "REPLACE")
        assert "flags" not in call("META key")


@pytest.mark.parametrize("program", PEERS)
def test_other_servers_load_a_snapshot_with_flags(tmp_path, program):
    with Server(dir=tmp_path, **SETTINGS) as server, connect(server.port) as client:
        write(server)
        client.save()
    with peer(program, tmp_path) as client:
        assert client.mget(ROWS) == [value for value, _ in EXPECTED.values()]
