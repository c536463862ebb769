"""Tests a standalone server and a cluster in front of a real PostgreSQL."""

import contextlib
import functools
import itertools
import re
import subprocess
import threading
import time
import tomllib
from concurrent.futures import ThreadPoolExecutor

import pytest

from support.cluster import until
from support.nodes import connect
from support.origins import (
    ClusterWithOrigins,
    HttpOrigin,
    attempt,
    cache,
    fails,
    health,
    undelivered,
    write_settings,
)
from support.postgres import PASSWORD, PgBouncer, Postgres
from support.server import BINARY, PATIENCE_SECONDS, ROOT

# The table, the trigger and the statements are those of the manual.
MANUAL = (ROOT / "docs/origins.md").read_text()
TABLE, TRIGGER = re.findall(r"```sql\n(.*?)```", MANUAL, re.S)
EXAMPLE = tomllib.loads("".join(re.findall(r"```toml\n(.*?)```", MANUAL, re.S)))["origin"]["db"]
LISTENING = "invalidated the classes of origin db because a new LISTEN has begun"
SESSIONS = "FROM pg_stat_activity WHERE application_name = 'ringlane'"


@pytest.fixture(scope="module")
def postgres():
    with Postgres() as postgres:
        yield postgres


@pytest.fixture
def database(postgres):
    postgres.sql(f"DROP SCHEMA public CASCADE; CREATE SCHEMA public; {TABLE}")
    return postgres


def example(database, **settings):
    return {"db": EXAMPLE | {"url": database.url} | settings}


def test_reads_and_writes_reach_the_table(database, tmp_path):
    with cache(tmp_path, example(database), write="through") as (_, client):
        for key in ["1", "it's; --", "$2 \\ é", ""]:
            assert client.get(f"db:{key}") is None
            client.set(f"db:{key}", key)
            assert database.sql("SELECT id, value FROM items WHERE value IS NOT NULL") == [f"{key}|{key}"]
            client.execute_command("INVALIDATE", "CLASS", "db")
            assert client.get(f"db:{key}") == key.encode()
            client.delete(f"db:{key}")
            assert client.get(f"db:{key}") is None


def test_values_are_converted_to_and_from_the_types_of_columns(database, tmp_path):
    values = {"bytea": bytes(range(256)), "varchar": "é".encode(), "json": b'{"a":1}', "jsonb": b'{"a": 1}'}
    values |= {"smallint": b"-7", "integer": b"70000", "bigint": b"%d" % 2**62, "boolean": b"true"}
    database.sql("".join(f"CREATE TABLE of_{name} (id integer, value {name});" for name in values))
    origins = {
        name: {
            "url": f"postgres:///postgres?host={database.directory}&port={database.port}&user=cache",
            "load": f"SELECT value FROM of_{name} WHERE id = $1",
            "store": f"INSERT INTO of_{name} VALUES ($1, $2)",
        }
        for name in values
    }
    with cache(tmp_path, origins, write="through") as (_, client):
        for name, value in values.items():
            client.set(f"{name}:1", value)
            client.execute_command("INVALIDATE", "CLASS", name)
            assert client.get(f"{name}:1") == value
        with fails("invalid input syntax for type integer"):
            client.get("json:one")
        with fails("no delete statement"):
            client.delete("json:1")


def test_invalid_data_is_refused(database, tmp_path):
    database.sql("ALTER TABLE items ADD CHECK (value <> 'bad'), ADD UNIQUE (value) INITIALLY DEFERRED")
    with cache(tmp_path, example(database), write="through") as (_, client):
        client.mset({"db:1": "old", "db:2": "taken"})
        for value, state in [("bad", 23514), ("taken", 23505), (b"\xff", 22021), (b"a\0b", 22021)]:
            with fails(f"SQLSTATE {state}"):
                client.set("db:1", value)
            assert client.get("db:1") == b"old"
        assert (health(client, "db")["refusals"], health(client, "db")["failures"]) == (4, 0)


def test_a_failed_load_names_its_cause(database, tmp_path):
    cases = [
        ({"load": "SELECT value FROM missing"}, "cannot prepare the load statement.*missing"),
        ({"load": "SELECT 1, 2"}, "one column"),
        ({"load": "SELECT generate_series(1, 2)"}, "number of rows"),
        ({"load": "SELECT now()"}, "::text"),
        ({"load": "SELECT repeat('x', 1025)", "value-max": "1kb"}, "value-max"),
        ({"load": "SELECT repeat('x', 20000000)"}, "value-max"),
        ({"load": "SELECT pg_sleep(1000)::text", "timeout": "300ms"}, "timeout"),
        ({"load": "SELECT 1", "url": database.url.replace(PASSWORD, PASSWORD * 2)}, "authentication failed"),
    ]
    origins = {f"db{number}": {"url": database.url} | settings for number, (settings, _) in enumerate(cases)}
    with cache(tmp_path, origins) as (server, client):
        for number, (_, reason) in enumerate(cases):
            with fails(reason):
                client.get(f"db{number}:1")
        until(lambda: not database.sql(f"SELECT pid {SESSIONS}"))
        assert PASSWORD not in server.logged()


def test_a_server_without_tls_is_refused_if_tls_is_required(database, tmp_path):
    origins = example(database, url=f"{database.url}?sslmode=require")
    with cache(tmp_path, origins) as (_, client), fails("does not support TLS"):
        client.get("db:1")


@pytest.mark.parametrize(("query", "reason"), [("sslmode=always", "sslmode"), ("colour=red", "parameter")])
def test_an_unusable_url_stops_the_start(database, tmp_path, query, reason):
    command = [
        BINARY,
        write_settings(tmp_path, example(database, url=f"{database.url}?{query}")),
        "--port",
        "0",
    ]
    done = subprocess.run(command, capture_output=True, text=True, timeout=PATIENCE_SECONDS)
    assert done.returncode != 0 and re.search(f"origin db: .*{reason}", done.stderr)
    assert PASSWORD not in done.stderr


def test_writes_wait_for_a_database_that_restarts(database, tmp_path):
    with cache(tmp_path, example(database), write="behind") as (_, client):
        assert client.get("db:1") is None
        database.stop()
        try:
            client.set("db:1", "Ada")
            until(lambda: health(client, "db")["failures"])
            with fails("cannot connect"):
                client.get("db:2")
        finally:
            database.start()
        until(lambda: database.sql("SELECT value FROM items") == ["Ada"])


def test_notifications_invalidate_keys_and_tags(database, tmp_path):
    database.sql(f"INSERT INTO items SELECT n, 'old' FROM generate_series(1, 3000) n; {TRIGGER}")
    with cache(tmp_path, example(database, listen="ringlane"), tags=["item:{1}"]) as (server, client):
        until(lambda: LISTENING in server.logged())
        assert client.mget("db:1", "db:2", "db:3") == [b"old"] * 3
        database.sql("NOTIFY ringlane, 'nonsense'; NOTIFY ringlane, 'tag item:2'")
        database.sql("UPDATE items SET value = 'new' WHERE id = '1'")
        until(lambda: client.get("db:1") == b"new" and not client.exists("db:2"))
        until(lambda: "ignored the notification 'nonsense'" in server.logged())

        keys = [f"db:{number}" for number in range(4, 3001)]
        client.mset(dict.fromkeys([*keys, "other"], "old"))
        database.sql("DELETE FROM items WHERE id::integer >= 4")
        until(lambda: not client.exists(*keys))
        assert client.exists("db:3")

        database.sql(f"SELECT pg_terminate_backend(pid) {SESSIONS}")
        until(lambda: server.logged().count(LISTENING) == 2)
        assert not client.exists("db:3") and client.exists("other")
        assert client.get("db:3") == b"old"


def test_a_changed_column_type_costs_no_write_and_no_error(database, tmp_path):
    database.sql("ALTER TABLE items ALTER id TYPE integer USING id::integer, ALTER value TYPE varchar")
    database.sql("CREATE TYPE colour AS ENUM ('red', '\\x41'); CREATE TYPE shade AS ENUM ('red', '\\x41')")
    with cache(tmp_path, example(database, connections=1), write="through") as (_, client):
        key = 1
        for change in ["varchar", "text", "bytea", "colour", "shade", "text"]:
            database.sql(f"TRUNCATE items; ALTER TABLE items ALTER value TYPE {change} USING NULL")
            for value in [b"red", b"\\x41"]:
                client.set(f"db:{key}", value)
                client.execute_command("INVALIDATE", "CLASS", "db")
                assert client.get(f"db:{key}") == value
            database.sql("ALTER TABLE items ALTER id TYPE bigint")
            key = 3_000_000_000
        assert health(client, "db")["last_error"] is None


def test_a_procedure_may_commit(database, tmp_path):
    body = "BEGIN INSERT INTO items VALUES ($1, $2); COMMIT; END"
    database.sql(f"CREATE PROCEDURE put(text, text) LANGUAGE plpgsql AS $${body}$$")
    with cache(tmp_path, example(database, store="CALL put($1, $2)"), write="through") as (_, client):
        client.set("db:1", "Ada")
    assert database.sql("SELECT value FROM items") == ["Ada"]


def test_a_row_that_overtakes_its_parent_is_delivered_later(database, tmp_path):
    database.sql("ALTER TABLE items ADD FOREIGN KEY (value) REFERENCES items")
    with cache(tmp_path, example(database), write="behind") as (_, client):
        client.set("db:child", "parent")
        until(lambda: b"23503" in (health(client, "db")["last_error"] or b""))
        database.sql("INSERT INTO items VALUES ('parent')")
        until(lambda: database.sql("SELECT value FROM items WHERE id = 'child'") == ["parent"])


def test_wrong_credentials_fail_a_write_through_at_once(database, tmp_path):
    with PgBouncer(database) as pooler:
        urls = {"db": database.url, "pooled": pooler.url}
        origins = {name: EXAMPLE | {"url": url.replace(PASSWORD, "wrong")} for name, url in urls.items()}
        with cache(tmp_path, origins, write="through") as (_, client):
            for name in origins:
                for _ in range(3):
                    with fails("authentication failed"):
                        client.set(f"{name}:1", "Ada")
                assert not health(client, name)["healthy"]


def sessions(database):
    return len(database.sql(f"SELECT pid {SESSIONS}"))


def test_connections_open_only_when_calls_wait(database, tmp_path):
    until(lambda: sessions(database) == 0)
    # Each value names its session, which may have closed by the time that the sessions are counted.
    load = "SELECT $1::text || ' ' || pg_backend_pid() FROM pg_sleep(0.02)"
    with cache(tmp_path, example(database, load=load)) as (_, client):
        began = time.monotonic()
        pids = {client.get(f"db:alone{number}").split()[1] for number in range(5)}
        # Only a stall of 10 seconds can close the connection.
        assert sessions(database) == len(pids) == 1 or time.monotonic() - began >= 10
        began = time.monotonic()
        rows = [it.split() for it in client.mget([f"db:{number}" for number in range(40)])]
        elapsed_ms = (time.monotonic() - began) * 1000
        assert [key for key, _ in rows] == [b"%d" % it for it in range(40)]
        opened = max(len({pid for _, pid in rows}), sessions(database))
        # Each further connection takes a wait of 10 ms for each that is open, and of 100 ms at most.
        assert opened > 1 and sum(min(10 * it, 100) for it in range(opened)) <= elapsed_ms


@pytest.mark.long
def test_slow_calls_get_all_connections_and_idle_ones_close(database, tmp_path):
    origins = example(database, load="SELECT $1::text FROM pg_sleep(length($1) - 1)", connections=8)
    with cache(tmp_path, origins) as (_, client):
        client.mget([f"db:{number}" for number in range(100, 116)])
        assert sessions(database) == 8
        # A trickle of calls keeps only one of them.
        until(lambda: client.delete("db:1") + len(client.get("db:1")) and sessions(database) == 1)
        until(lambda: sessions(database) == 0)
        assert client.get("db:2") == b"2"


def test_a_pooler_in_transaction_mode_keeps_nothing_of_a_call(database, tmp_path):
    database.sql("CREATE TYPE colour AS ENUM ('red', 'rosé'); CREATE DOMAIN blob AS bytea")
    database.sql("CREATE TABLE colours (id text, value colour); CREATE TABLE blobs (id text, value blob)")
    values = {"db": [b"plain", "é".encode()], "colours": [b"red", "rosé".encode()], "blobs": [b"a", b"\0\\"]}
    # Each transaction gets another server connection.
    with (
        PgBouncer(database, default_pool_size=3, server_round_robin=1) as pooler,
        ThreadPoolExecutor() as pool,
    ):
        list(pool.map(pooler.sql, ["SELECT pg_sleep(0.2)"] * 3))
        origins = example(pooler)
        for name in ["colours", "blobs"]:
            load, store = f"SELECT value FROM {name} WHERE id = $1", f"INSERT INTO {name} VALUES ($1, $2)"
            origins[name] = {"url": pooler.url, "load": load, "store": store}
        expected = {f"{name}:{at}": pair[at % 2] for name, pair in values.items() for at in range(30)}
        with cache(tmp_path, origins, write="through") as (_, client):
            client.mset(expected)
            client.execute_command("INVALIDATE", "KEYS", *expected)
            assert client.mget(expected) == list(expected.values())
            assert [health(client, name)["last_error"] for name in origins] == [None] * 3
            left = "SELECT current_setting('statement_timeout'), count(*) FROM pg_prepared_statements"
            assert [pooler.sql(left) for _ in range(3)] == [["0|0"]] * 3


@pytest.mark.long
def test_listen_says_what_it_needs_of_a_pooler(database, tmp_path):
    for mode, line in [("session", LISTENING), ("transaction", "listen needs a direct connection")]:
        with (
            PgBouncer(database, pool_mode=mode) as pooler,
            cache(tmp_path, example(pooler, listen="ringlane", timeout="2s")) as (server, _),
        ):
            until(lambda line=line: line in server.logged())


def test_a_write_invalidates_other_caches_but_not_its_own(database, tmp_path):
    database.sql(f"INSERT INTO items VALUES ('1', 'old'), ('last', 'old'); {TRIGGER}")
    origins = example(database, listen="ringlane")
    with (
        cache(tmp_path, origins, write="through") as (server, client),
        cache(tmp_path, origins) as (other_server, other),
    ):
        until(lambda: LISTENING in server.logged() and LISTENING in other_server.logged())
        assert (other.get("db:1"), client.get("db:last")) == (b"old", b"old")
        version = client.execute_command("SET", "db:1", "new", "VERSIONED", get=True)
        until(lambda: other.get("db:1") == b"new")
        # Notifications are applied in order.
        database.sql("UPDATE items SET value = 'new' WHERE id = 'last'")
        until(lambda: not client.exists("db:last"))
        assert client.exists("db:1")
        assert client.execute_command("SET", "db:1", "newer", "IFVERSION", version, get=True)
        database.sql("UPDATE items SET value = 'changed' WHERE id = '1'")
        until(lambda: client.get("db:1") == b"changed")


def write_until(is_over, port, acknowledged):
    """Writes each key twice, and repeats every write until it is acknowledged."""

    def write(key, value):
        with connect(port) as client:
            client.execute_command("CLIENT", "CONSISTENCY", "quorum")
            return client.mset({f"db:{key}": value, f"api:{key}": value})

    for number in itertools.count():
        key, value = f"{{{port}-{number // 2}}}", str(number)
        until(functools.partial(attempt, write, key, value))
        acknowledged[key] = value
        if is_over.wait(0.005):
            return


@pytest.mark.parametrize("layout", ["spread", "single"])
def test_acknowledged_writes_and_listen_survive_the_kill_of_a_node(database, tmp_path, layout):
    with contextlib.ExitStack() as stack:
        service = stack.enter_context(HttpOrigin())
        origins = example(database, listen="ringlane", connections=4) | {"api": {"url": service.url}}
        file = write_settings(tmp_path, origins, write="behind")
        cluster = stack.enter_context(ClusterWithOrigins(tmp_path, file, layout=layout))
        cluster.start_all()
        clients = {port: stack.enter_context(connect(port)) for port in cluster.ports}
        until(lambda: all(attempt(it.execute_command, "CLASS", "LIST") for it in clients.values()))
        service.values["shared"] = b"loaded"
        until(lambda: {client.get("api:shared") for client in clients.values()} == {b"loaded"})
        assert len(service.calls) == 1

        # The node that listens is a primary in both layouts.
        until(lambda: LISTENING in cluster.logs())
        victim = primary_of_first_slot(cluster)
        del clients[victim]
        # The service takes nothing before the kill, so the victim certainly has undelivered writes.
        service.status = 503
        acknowledged, is_over = {}, threading.Event()
        with ThreadPoolExecutor() as pool:
            writers = [pool.submit(write_until, is_over, port, acknowledged) for port in clients]
            try:
                until(lambda: len(acknowledged) >= 50)
                listens = sum(cluster.servers[port].logged().count(LISTENING) for port in clients)
                cluster.kill(victim)
                service.status, before = None, len(acknowledged)
                until(lambda: len(acknowledged) >= before + 50)
            finally:
                is_over.set()
        for writer in writers:
            writer.result()

        expected = {key: value.encode() for key, value in acknowledged.items()} | {"shared": b"loaded"}
        until(lambda: service.values == expected)
        until(
            lambda: (
                dict(row.split("|") for row in database.sql("SELECT id, value FROM items")) == acknowledged
            )
        )
        # Connections that were relayed to the victim have been closed.
        clients = {port: stack.enter_context(connect(port)) for port in clients}
        until(lambda: not any(map(undelivered, clients.values())))

        until(lambda: cluster.logs().count(LISTENING) > listens)
        client, key = next(iter(clients.values())), next(iter(acknowledged))
        until(lambda: attempt(client.get, f"db:{key}") == expected[key])
        database.sql(f"{TRIGGER} UPDATE items SET value = 'changed'")
        until(lambda: attempt(client.get, f"db:{key}") == b"changed")

        # The node that listens recognises the writes of all nodes.
        written = {f"db:own{number}": "own" for number in range(20)}
        until(lambda: attempt(client.mset, written))
        until(lambda: database.sql("SELECT count(*) FROM items WHERE value = 'own'") == ["20"])
        database.sql("UPDATE items SET value = 'last' WHERE value <> 'own'")
        until(lambda: attempt(client.get, f"db:{key}") == b"last")
        assert client.exists(*written) == 20


def primary_of_first_slot(cluster):
    with connect(cluster.servers[cluster.ports[0]].lane_ports[0]) as client:
        [at] = [at[1] for first, _, at, *_ in client.execute_command("CLUSTER", "SLOTS") if first == 0]
    return next(port for port, server in cluster.servers.items() if at in [port, *server.lane_ports])
