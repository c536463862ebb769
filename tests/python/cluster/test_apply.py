"""Tests `ringlane cluster apply`, the status's warning of unapplied settings, and `ringlane ping --serving`."""

import signal

import pytest
import redis

from support.cluster import until
from support.doctor import ringlane
from support.nodes import PASSWORD, Cluster, connect
from support.server import Server

FIRST = """
copies = 3
[class.page]
prefix = "page:"
ttl = "1h"
[class.old]
prefix = "old:"
[class.moved]
prefix = "here:"
"""
SECOND = """
copies = 2
[class.page]
prefix = "page:"
ttl = "2h"
[class.new]
prefix = "old:"
[class.moved]
prefix = "there:"
"""


def unapplied(cluster):
    return [it for it in cluster.status()["troubles"] if "`ringlane cluster apply`" in it]


def classes(port, **login):
    with connect(port, protocol=2, decode_responses=True, **login) as client:
        return sorted(" ".join(it[1::2]) for it in client.execute_command("CLASS LIST"))


def test_a_changed_file_is_reported_until_it_is_applied(tmp_path):
    file = tmp_path / "ringlane.toml"
    file.write_text(FIRST)
    with Cluster(tmp_path, config=file) as cluster:
        cluster.start_all()
        port = cluster.ports[1]

        def apply(*words):
            return ringlane("cluster", "apply", file, "-p", port, "-a", PASSWORD, *words)

        until(lambda: apply("--dry-run").stdout == "The cluster already has these settings.\n")
        assert "is configured with" not in cluster.logs()
        file.write_text(SECOND)
        nodes = ", ".join(it["address"] for it in cluster.status()["nodes"])
        expected = [
            "classes that differ from the cluster's (moved, new, old, page)",
            "copies 2 instead of the cluster's 3",
        ]
        expected = [f"{nodes} are configured with {it}" for it in expected]
        until(lambda: [it.split(": run ")[0] for it in unapplied(cluster)] == expected)

        changes = [
            "change class moved: here: -> there:",
            "add class new: old:",
            "remove class old: old:",
            "change class page: page: ttl 1h -> page: ttl 2h",
            "change copies: 3 -> 2",
        ]
        assert apply("--dry-run").stdout.splitlines() == [*changes, "Nothing was changed."]
        refused = apply("--layout", "single")
        assert refused.returncode == 1 and "--change-layout" in refused.stderr
        other = tmp_path / "other.toml"
        other.write_text('requirepass = "new"\n[origin.api]\nurl = "http://127.0.0.1:1/{key}"\n')
        other.write_text(other.read_text() + '[class.user]\nprefix = "user:"\norigin = "api"\n')
        refused = ringlane("cluster", "apply", other, "-p", port, "-a", PASSWORD)
        assert refused.returncode == 1 and "lack the origin api: restart them" in refused.stderr
        assert "another requirepass" in refused.stdout
        assert classes(port) == ["moved here:", "old old:", "page page: 1h"]

        assert apply().stdout.splitlines() == [*changes, "The cluster now has these settings."]
        for each in cluster.ports:
            assert classes(each) == ["moved there:", "new old:", "page page: 2h"]
        until(lambda: unapplied(cluster) == [])
        assert cluster.wait_until_replicated(port)["copies"] == 2

        # Three nodes can change to `single` only while they have three copies.
        for layout, copies in [("single", 3), ("spread", 3), ("single", 2)]:
            done = apply("--layout", layout, "--copies", copies, "--change-layout")
            assert done.returncode == 0 and f" -> {layout}" in done.stdout, done.stderr
            assert "layout" not in apply("--layout", layout, "--dry-run").stdout
            status = cluster.wait_until_replicated(port)
            assert (status["layout"], status["copies"]) == (layout, copies)


def test_users_are_replaced_although_that_removes_the_one_who_applies_them(tmp_path):
    file = tmp_path / "users.acl"
    file.write_text("user admin on >first ~* &* +@all\nuser app on >old ~app:* +@read\n")
    with Cluster(tmp_path, layout="single", aclfile=file, cluster_password=PASSWORD) as cluster:
        cluster.start_all()
        port = cluster.ports[2]
        file.write_text(
            "user default off\nuser root on >second ~* &* +@all\nuser app on >new ~app:* +get (~log:* +lpush)\n"
        )
        until(lambda: any("(admin, app, default, root)" in it for it in unapplied(cluster)))

        def apply(user, password):
            variables = {"RINGLANE_PORT": str(port), "RINGLANE_ACLFILE": str(file), "REDISCLI_AUTH": password}
            return ringlane("cluster", "apply", "--user", user, **variables)

        assert "NOPERM" in apply("app", "old").stderr
        done = apply("admin", "first")
        assert done.returncode == 0 and "#" not in done.stdout, done.stderr
        assert apply("root", "second").stdout == "The cluster already has these settings.\n"
        assert connect(cluster.ports[0], "new", username="app").lpush("log:1", "line") == 1
        for login in [(None, PASSWORD), ("admin", "first"), ("app", "old")]:
            with pytest.raises(redis.AuthenticationError):
                connect(cluster.ports[0], login[1], username=login[0]).ping()
        until(lambda: unapplied(cluster) == [])


def test_apply_needs_a_cluster_and_something_to_apply():
    with Server() as server:
        for words, expected in [
            ([], "name the node's settings file"),
            (["--copies", 2], "is a standalone server"),
        ]:
            done = ringlane("cluster", "apply", "-p", server.port, *words)
            assert done.returncode == 1 and expected in done.stderr
        assert ringlane("ping", "--serving", "-p", server.port).stdout.endswith(" is ready\n")


def test_a_node_is_serving_while_only_other_shards_lack_a_primary(tmp_path):
    with Cluster(tmp_path, copies=1) as cluster:
        first, second, third = cluster.ports

        def ping(check, *login):
            # Without a password, the HTTP port is asked.
            return ringlane(
                "ping", check, "--port", first, "--http-port", cluster.servers[first].http_port, *login
            )

        cluster.start(first)
        assert "has found no cluster yet" in ping("--serving").stderr
        cluster.start(second)
        cluster.start(third)
        cluster.wait_until_replicated(first)
        cluster.servers[third].process.send_signal(signal.SIGSTOP)
        for login in [(), ("-a", PASSWORD)]:
            until(lambda login=login: "is serving, although " in ping("--serving", *login).stdout)
            assert ping("--ready", *login).returncode == 1
        cluster.kill(second)
        until(lambda: "cannot reach a majority" in ping("--serving").stderr)
