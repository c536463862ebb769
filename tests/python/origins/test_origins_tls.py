"""Tests TLS to HTTP origins and to a real PostgreSQL."""

import socket
import subprocess

import pytest

from support.certificates import Authority
from support.cluster import until
from support.nodes import connect
from support.origins import HttpOrigin, cache, fails, write_settings
from support.postgres import PASSWORD, Postgres
from support.server import BINARY, PATIENCE_SECONDS, Server

ACCESS = """
local all all trust
hostnossl all plain 127.0.0.1/32 trust
hostssl all secure 127.0.0.1/32 trust
hostssl all certified 127.0.0.1/32 cert
host all cache 127.0.0.1/32 scram-sha-256
"""
IS_ENCRYPTED = "SELECT ssl FROM pg_stat_ssl WHERE pid = pg_backend_pid() AND $1 <> ''"


@pytest.fixture(scope="module")
def by_name(authority):
    """A certificate that is valid for localhost, but not for its address."""
    return authority.issue(hosts=["localhost"])


@pytest.fixture(scope="module")
def database(by_name):
    with Postgres(tls=by_name, access=ACCESS) as database:
        database.sql("CREATE USER plain; CREATE USER secure; CREATE USER certified")
        yield database


def test_an_https_origin_is_verified(by_name, tmp_path):
    origin, other = HttpOrigin(), Authority(tmp_path)
    origin.socket = by_name.server_context().wrap_socket(origin.socket, server_side=True)
    url = origin.url.replace("http://127.0.0.1", "https://localhost")
    origins = {
        "file": {"url": url, "ca_file": by_name.ca},
        "system": {"url": url},
        "foreign": {"url": url, "ca_file": other.cert},
        "misnamed": {"url": url.replace("localhost", "127.0.0.1")},
    }
    settings = write_settings(tmp_path, origins, write="through")
    with origin, Server(settings, environment={"SSL_CERT_FILE": by_name.ca}) as server:
        client = connect(server.port, None)
        client.set("file:1", b"v" * 100_000)
        assert client.get("system:1") == origin.values["1"] == b"v" * 100_000
        for name in ("foreign", "misnamed"):
            with fails("cannot connect: .*certificate"):
                client.get(f"{name}:1")


def test_a_silent_handshake_times_out(authority, tmp_path):
    with socket.create_server(("127.0.0.1", 0)) as silent:
        url = f"https://127.0.0.1:{silent.getsockname()[1]}/{{key}}"
        origins = {"api": {"url": url, "ca_file": authority.cert, "timeout": "100ms"}}
        with cache(tmp_path, origins) as (_, client), fails("timeout"):
            client.get("api:1")


def test_the_ssl_modes_are_those_of_libpq(database, authority, tmp_path):
    ours, foreign = f"sslrootcert={authority.cert}", f"sslrootcert={Authority(tmp_path).cert}"
    client = authority.issue("certified")
    # Bytes say whether the connection is encrypted, and a string is part of the error.
    cases = [
        ("cache", "localhost", "", b"true"),
        ("cache", "localhost", "sslmode=disable", b"false"),
        ("cache", "localhost", "sslmode=allow", b"false"),
        ("secure", "localhost", "sslmode=allow", b"true"),
        ("plain", "localhost", "sslmode=prefer", b"false"),
        ("plain", "localhost", "sslmode=require", "pg_hba.conf"),
        ("cache", "127.0.0.1", "sslmode=require&channel_binding=require", b"true"),
        ("cache", "localhost", f"sslmode=require&{foreign}", "certificate"),
        ("cache", "127.0.0.1", f"sslmode=verify-ca&{ours}", b"true"),
        ("cache", "localhost", f"sslmode=verify-ca&{foreign}", "certificate"),
        ("cache", "localhost", f"sslmode=verify-full&{ours}", b"true"),
        ("cache", "127.0.0.1", f"sslmode=verify-full&{ours}", "certificate"),
        ("cache", "localhost", foreign, "certificate"),
        ("cache", "localhost", "sslrootcert=system", b"true"),
        ("cache", "127.0.0.1", "sslrootcert=system", "certificate"),
        ("certified", "localhost", f"{ours}&sslcert={client.cert}&sslkey={client.key}", b"true"),
        ("certified", "localhost", ours, "certificate"),
        ("cache", database.directory.replace("/", "%2F"), "sslmode=require", b"false"),
    ]
    urls = [
        f"postgres://{user}:{PASSWORD}@{host}:{database.port}/postgres?{it}" for user, host, it, _ in cases
    ]
    origins = {f"db{number}": {"url": url, "load": IS_ENCRYPTED} for number, url in enumerate(urls)}
    with Server(write_settings(tmp_path, origins), environment={"SSL_CERT_FILE": authority.cert}) as server:
        client = connect(server.port, None)
        for name, (*case, expected) in zip(origins, cases, strict=True):
            if isinstance(expected, bytes):
                assert client.get(f"{name}:1") == expected, case
            else:
                with fails(f"cannot connect: .*{expected}"):
                    client.get(f"{name}:1")
        assert PASSWORD not in server.logged()


def test_notifications_and_the_limit_on_rows_work_over_tls(database, authority, tmp_path):
    origin = {
        "url": f"postgres://secure@localhost:{database.port}/postgres",
        "ca_file": authority.cert,
        "load": "SELECT repeat('x', $1)",
        "listen": "changes",
        "value_max": "1mb",
    }
    with cache(tmp_path, {"db": origin}) as (server, client):
        until(lambda: "a new LISTEN has begun" in server.logged())
        assert client.get("db:100000") == b"x" * 100_000 and client.exists("db:100000")
        database.sql("NOTIFY changes, 'key db:100000'")
        until(lambda: not client.exists("db:100000"))
        with fails("larger than value-max"):
            client.get("db:5000000")


@pytest.mark.parametrize(
    ("query", "reason"),
    [
        ("sslmode=verify-ca", "needs ca-file or sslrootcert"),
        ("sslmode=require&sslrootcert=system", "needs sslmode=verify-full"),
        ("sslcert=client.crt", "together"),
        ("sslrootcert=missing.crt", "missing.crt"),
        ("sslnegotiation=direct", "needs sslmode=require"),
    ],
)
def test_unusable_parameters_stop_the_start(database, tmp_path, query, reason):
    settings = write_settings(tmp_path, {"db": {"url": f"{database.url}?{query}", "load": IS_ENCRYPTED}})
    command = [BINARY, settings, "--port", "0"]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, timeout=PATIENCE_SECONDS)
    assert done.returncode != 0 and reason in done.stderr and PASSWORD not in done.stderr
