"""Gives real servers each fault that `ringlane doctor` knows, and follows its remedies."""

import json
import os
import queue
import re
import subprocess

import kombu
import pytest
import redis

from support.cluster import free_port, until
from support.doctor import findings, report, ringlane, verdicts
from support.nodes import PASSWORD, Cluster, connect
from support.peers import PEERS, running_peer
from support.server import BINARY, PATIENCE_SECONDS, Server


def at(port):
    return "-p", port, "-a", PASSWORD


@pytest.fixture
def server():
    with Server(requirepass=PASSWORD) as server, connect(server.port) as server.client:
        yield server


def test_the_text_gives_each_finding_with_its_remedy_and_the_serious_ones_first():
    with Server(maxmemory=0) as server:
        done = ringlane("doctor", "-p", server.port)
    assert done.returncode == 1 and done.stderr == "ringlane: this set-up is not fit for production\n"
    first, *others, last = done.stdout.split("\n\n")
    assert re.fullmatch(
        rf"SERIOUS: memory on 127.0.0.1:{server.port}\n  There is no memory limit.*\n  Remedy: Set maxmemory .*",
        first,
    )
    assert any(it.startswith("warning: password on ") for it in others)
    assert re.fullmatch(r"Checked 1 node: 1 serious finding and \d warnings?\.\n", last)


def test_the_limit_is_compared_with_the_memory_of_the_machine(server):
    for share, expected in [("80%", []), ("85%", ["memory warning"]), ("97%", ["memory serious"])]:
        server.client.config_set("maxmemory", share)
        assert verdicts(*at(server.port)) == expected
    [finding] = findings(*at(server.port))
    server.client.config_set("maxmemory", re.search(r"to (\w+) or less", finding["remedy"])[1])
    assert verdicts(*at(server.port)) == []


def test_epoll_is_found_where_io_uring_would_work():
    with Server(io="auto") as usual, Server(io="epoll") as slower:
        if redis.Redis(port=usual.port).info()["multiplexing_api"] != "io_uring":
            pytest.skip("io_uring is forbidden here")
        found = [
            [it for it in report("-p", it.port)["findings"] if it["check"] == "io"] for it in (usual, slower)
        ]
    assert [[it["remedy"] for it in each] for each in found] == [[], ["Set io to auto, and restart."]]


@pytest.mark.parametrize(("policy", "expected"), [("noeviction", []), ("volatile-lru", ["queues warning"])])
def test_queues_are_found_by_their_workers(server, policy, expected):
    client, ask = server.client, lambda: verdicts(*at(server.port))
    client.rpush("recent", "page")
    assert ask() == []
    client.brpop("celery", 0.01)
    assert ask() == ["queues serious", "queues warning"]
    client.config_set("appendonly", "yes")
    assert [it for it in ask() if it.startswith("queues")] == ["queues serious"]
    client.config_set("maxmemory-policy", policy)
    assert [it for it in ask() if it.startswith("queues")] == expected


def test_a_class_must_cover_the_queues(server):
    def problems():
        return [it["problem"] for it in findings(*at(server.port)) if "evict" in it["problem"]]

    server.client.execute_command("CLASS SET jobs jobs: evict no")
    server.client.brpop("jobs:mail", 0.01)
    [problem] = problems()
    assert "it is unknown whether a class protects them" in problem
    with connect(server.port, db=3) as client:
        client.rpush("jobs:mail", "job")
        client.pipeline().rpush("recent", "page").expire("recent", 3600).execute()
        assert problems() == []
        client.rpush("celery\n", "job")
    [problem] = problems()
    assert problem.endswith(r"which may be queues: celery\n.")


def test_the_keys_of_an_idle_celery_worker_must_be_protected_too(server):
    server.client.execute_command("CLASS SET jobs celery evict no")
    with kombu.Connection(f"redis://:{PASSWORD}@127.0.0.1:{server.port}/1") as broker:
        with pytest.raises(queue.Empty):
            broker.SimpleQueue("celery").get(timeout=0.1)
        until(lambda: "queues serious" in verdicts(*at(server.port)))
        assert findings(*at(server.port))[0]["problem"].endswith("Celery that begin with _kombu., unacked.")
        server.client.execute_command("CLASS SET bindings _kombu. evict no")
        server.client.execute_command("CLASS SET unacked unacked evict no")
        assert "queues serious" not in verdicts(*at(server.port))


@pytest.mark.parametrize(
    ("settings", "expected"),
    [
        ({}, ["password warning"]),
        ({"requirepass": PASSWORD, "user": "guest on nopass +@read ~*"}, ["password warning"]),
        ({"requirepass": PASSWORD, "user": "guest off nopass"}, []),
    ],
)
def test_users_without_a_password(settings, expected):
    with Server(**settings) as server:
        assert verdicts("-p", server.port, "--requirepass", settings.get("requirepass", "")) == expected


def test_the_memcached_port_needs_an_existing_class_beside_queues():
    def severities():
        return [it["severity"] for it in findings(*at(server.port)) if "memcached" in it["problem"]]

    with Server(requirepass=PASSWORD, memcached_port=0) as server, connect(server.port) as client:
        assert severities() == []
        client.brpop("celery", 0.01)
        assert severities() == ["warning"]
        client.config_set("memcached-class", "items")
        assert severities() == ["serious"]
        client.execute_command("CLASS SET items mc:")
        assert severities() == []


@pytest.mark.parametrize(
    ("port", "who"), [("memcached_port", "any process"), ("memcached_tls_port", "certificate")]
)
def test_a_plain_memcached_port_asks_for_no_certificate(identity, port, who):
    with Server(tls=identity, **{port: 0}) as server:
        [finding] = findings("-p", server.tls_port, *identity.cli_arguments())
    assert who in finding["problem"]


def in_namespaces(script, *arguments):
    """Runs a script with a network and mounts of its own."""
    command = ["unshare", "--map-root-user", "--net", "--mount", "--pid", "--fork"]
    if subprocess.run([*command, "true"], capture_output=True).returncode:
        pytest.skip("this user may not make namespaces")
    start = 'start() { "$0" --lanes 1 --maxmemory 64mb --daemonize yes "$@" >&2; }'
    words = [*command, "bash", "-euc", f"ip link set lo up\n{start}\n{script}", BINARY, *arguments]
    environment = {"PATH": os.environ["PATH"]}
    return subprocess.run(words, env=environment, capture_output=True, text=True, timeout=PATIENCE_SECONDS)


@pytest.mark.parametrize(("protected", "code"), [("yes", 0), ("no", 1)])
def test_an_open_server_that_other_hosts_can_use_is_serious(tmp_path, protected, code):
    done = in_namespaces(
        'start --dir "$1" --bind "*" --protected-mode "$2"; "$0" doctor', tmp_path, protected
    )
    assert done.returncode == code, done.stderr
    assert f"{('warning', 'SERIOUS')[code]}: password" in done.stdout


def test_a_disk_that_is_too_small(tmp_path):
    script = """
        mount -t tmpfs -o size=8m tmpfs "$1"
        start --dir "$1" --save 3600 1
        until "$0" doctor | grep "warning: disk"; do sleep 0.1; done
        for number in 1 2 3 4 5; do redis-cli setrange $number 1000000 x; done
        "$0" doctor
    """
    done = in_namespaces(script, tmp_path)
    assert done.returncode == 1 and "SERIOUS: disk" in done.stdout, done.stdout + done.stderr
    assert "Give it a disk of 256mb or more" in done.stdout


def test_a_snapshot_that_is_never_updated(tmp_path):
    with Server(requirepass=PASSWORD, dir=tmp_path) as server, connect(server.port) as client:
        assert client.set("greeting", "old") and client.save()
    with (
        Server(requirepass=PASSWORD, dir=tmp_path, maxmemory="100mb") as server,
        connect(server.port) as client,
    ):
        assert verdicts(*at(server.port)) == ["snapshots warning"]
        client.config_set("save", "3600 1")
        assert verdicts(*at(server.port)) == []


def test_an_alert_that_fires_is_reported_with_its_cause(tmp_path):
    (tmp_path / "dump.rdb").write_bytes(b"REDIS0011 damaged")
    with Server(requirepass=PASSWORD, dir=tmp_path) as server:
        until(lambda: verdicts(*at(server.port)) == ["alert serious"])
        [finding] = findings(*at(server.port))
    assert (
        finding["problem"].startswith("The alert persistence is firing.") and "dump.rdb" in finding["problem"]
    )


@pytest.mark.parametrize("program", PEERS[-1:])
def test_it_says_why_it_cannot_ask(server, tmp_path, program):
    server.client.execute_command("ACL SETUSER reader on >word +ping")
    with running_peer(program, tmp_path) as peer:
        for words, expected in [
            (["-p", free_port()], "refused"),
            (["-p", server.port], "give the password with --pass or REDISCLI_AUTH"),
            (["-p", server.port, "--user", "reader", "-a", "word"], "no permissions to run the 'info'"),
            (["-p", peer], "is not a Ringlane server"),
        ]:
            done = ringlane("doctor", "--json", *words)
            assert done.returncode == 1 and expected in done.stderr
            [finding] = json.loads(done.stdout)["findings"]
            assert (finding["check"], finding["severity"]) == ("access", "serious")
            assert expected in finding["problem"]
    assert ringlane("doctor", "-p", server.port, REDISCLI_AUTH=PASSWORD).returncode == 0


def test_without_config_it_runs_the_other_checks(server):
    server.client.execute_command("ACL SETUSER reader on >word ~* +@all -config")
    server.client.config_set("maxmemory", 0)
    login = ["-p", server.port, "--user", "reader", "-a", "word"]
    assert verdicts(*login) == ["access warning", "memory serious"]
    assert any("CONFIG failed at 127.0.0.1" in it["problem"] for it in findings(*login))


def test_the_empty_snapshot_of_a_new_installation_is_no_finding(tmp_path):
    with Server(dir=tmp_path, save="3600 1"):
        pass
    assert (tmp_path / "dump.rdb").exists()
    with Server(requirepass=PASSWORD, dir=tmp_path) as server:
        until(lambda: verdicts(*at(server.port)) == [])
        assert "only SAVE and BGSAVE" not in server.logged()


def test_a_cluster_that_is_still_forming_is_not_taken_for_one_with_dead_nodes(tmp_path):
    with Cluster(tmp_path, cluster_password=PASSWORD) as cluster:
        first = cluster.ports[0]
        cluster.start(first)
        until(lambda: cluster.status()["troubles"])
        found = findings(*at(first))
        assert [(it["check"], it["severity"]) for it in found] == [("status", "serious")] * 2
        assert "no cluster yet" in found[0]["problem"] and "status --wait" in found[0]["remedy"]
        assert "set --bind '*' to accept other hosts" in cluster.logs()


def test_any_node_leads_to_the_faults_of_all(tmp_path):
    with Cluster(tmp_path, layout="single", cluster_password=PASSWORD) as cluster:
        cluster.start_all()
        first, second, third = cluster.ports
        for port in cluster.ports:
            assert report(*at(port))["nodes"] == sorted(f"127.0.0.1:{it}" for it in cluster.ports)
        until(lambda: verdicts(*at(first)) == [])

        with connect(third) as client:
            client.config_set("save", "3600 1", "maxmemory-policy", "allkeys-lru")
            until(lambda: any("maxmemory-policy" in it for it in cluster.status()["troubles"]))
            found = [it for it in findings(*at(first)) if it["check"] != "disk"]
            assert [(it["check"], it["nodes"]) for it in found] == [
                ("snapshots", [f"127.0.0.1:{third}"]),
                ("settings", []),
                ("settings", []),
            ]
            assert f'"allkeys-lru" on 127.0.0.1:{third}' in found[1]["problem"]
            client.config_set("save", "", "maxmemory-policy", "adaptive", "requirepass", "other")
        assert any(it["problem"].startswith("This node was not checked.") for it in findings(*at(first)))

        cluster.kill(third)
        until(
            lambda: any(
                f"DEGRADED: 127.0.0.1:{third} is down" in it["problem"] for it in findings(*at(first))
            )
        )
        cluster.kill(second)
        until(lambda: "status serious" in verdicts(*at(first)))


@pytest.mark.parametrize("is_leader", [False, True], ids=["follower", "Raft leader"])
def test_the_loss_of_the_majority_is_serious_before_the_status_shows_it(tmp_path, is_leader):
    with Cluster(tmp_path, layout="single", cluster_password=PASSWORD) as cluster:
        cluster.start_all()
        leader = cluster.raft_leader()
        survivor = next(port for port in cluster.ports if (port == leader) == is_leader)
        for port in set(cluster.ports) - {survivor}:
            cluster.kill(port)
        assert "status serious" in verdicts(*at(survivor))


def test_the_settings_file_is_enough_for_a_cluster_that_has_only_tls(tmp_path, authority, identity):
    with Cluster(tmp_path, tls_only=True, tls=identity, tls_cluster="yes") as cluster:
        for port in cluster.ports:
            cluster.start(
                port, tls=identity if port == cluster.ports[0] else authority.issue(hosts=["other"])
            )
        file = tmp_path / "ringlane.conf"
        file.write_text(
            f"port 0\ntls-port {cluster.ports[0]}\nrequirepass {PASSWORD}\nbind 127.0.0.1\n"
            f"tls-cert-file {identity.cert}\ntls-key-file {identity.key}\ntls-ca-cert-file {identity.ca}\n"
        )
        until(lambda: verdicts(file) == ["password warning"])
        [finding] = findings(file)
    assert len(finding["nodes"]) == 3 and "cluster-password" in finding["remedy"]
