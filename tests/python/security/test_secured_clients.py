"""Real clients with a certificate and a restricted user, at one server and through a cluster's failover.

Each client is a function from a command line to the text of its reply or error.
"""

import contextlib
import dataclasses
import functools
import json
import select
import subprocess

import pytest
import redis

from support import nodes
from support.cluster import until
from support.server import PATIENCE_SECONDS, ROOT, Server

NODE = ROOT / "tests/clients/node"
LOGIN = {"username": "app", "password": "app-secret"}
USER = "app on >app-secret ~app:* +@read +@write +@connection +info +cluster|info +cluster|slots"

pytestmark = pytest.mark.skipif(
    not (NODE / "node_modules").exists(), reason="scripts/test python installs the packages for Node"
)


@contextlib.contextmanager
def redis_py(ports, identity, login, is_cluster):
    def call(line):
        try:
            reply = client.execute_command(*line.split())
        except (redis.RedisError, redis.RedisClusterException) as error:
            return str(error)
        return "OK" if reply is True else reply

    kind = redis.RedisCluster if is_cluster else redis.Redis
    with kind("127.0.0.1", ports[0], decode_responses=True, **identity.redis_options(), **login) as client:
        yield call


@contextlib.contextmanager
def redis_cli(ports, identity, login, is_cluster):
    # It starts anew for each command, so it needs a node that stays up.
    command = ["redis-cli", "-p", str(ports[-1]), *identity.cli_arguments(), *["-c"] * is_cluster]
    if login:
        command += ["--user", login["username"], "--pass", login["password"]]

    def call(line):
        done = subprocess.run(command + line.split(), stdout=subprocess.PIPE, timeout=PATIENCE_SECONDS)
        return done.stdout.decode().strip()

    yield call


@contextlib.contextmanager
def node_app(library, ports, identity, login, is_cluster):
    def call(line):
        print(line, file=app.stdin, flush=True)
        assert select.select([app.stdout], [], [], PATIENCE_SECONDS)[0], f"{library} hangs in {line}"
        return app.stdout.readline().strip()

    files = dataclasses.asdict(identity)
    options = {"library": library, "isCluster": is_cluster, "ports": ports, "files": files, "login": login}
    command = ["node", NODE / "secured-app.js", json.dumps(options)]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as app:
        try:
            yield call
        finally:
            app.kill()


CLIENTS = {"redis-py": redis_py, "redis-cli": redis_cli}
CLIENTS |= {library: functools.partial(node_app, library) for library in ("ioredis", "node-redis")}


def check_rights(name, call, tag):
    assert call(f"set app:{{{tag}}}:new {name}") == "OK", name
    assert call(f"get app:{{{tag}}}:new") == name
    assert "No permissions to access a key" in call(f"get other:{{{tag}}}"), name


@pytest.fixture(scope="module")
def server(identity):
    with Server(tls=identity, requirepass=nodes.PASSWORD, user=USER, tls_auth_clients_user="CN") as server:
        yield server


@pytest.mark.parametrize("name", CLIENTS)
@pytest.mark.parametrize("proof", ["password", "certificate"])
def test_a_client_logs_in(server, authority, identity, name, proof):
    credentials = (identity, LOGIN) if proof == "password" else (authority.issue("app"), {})
    with CLIENTS[name]([server.tls_port], *credentials, is_cluster=False) as call:
        check_rights(name, call, proof)
        assert "User app has no permissions to run the 'publish' command" in call("publish news hello")


@pytest.mark.long
def test_cluster_clients_follow_a_failover(identity, tmp_path):
    with nodes.Cluster(tmp_path, tls=identity) as cluster, contextlib.ExitStack() as stack:
        cluster.start_all()
        tags = [cluster.keys_of(port, 1)[0].decode() for port in cluster.ports]
        # Only the node that will fail is told about the user.
        with nodes.connect(cluster.ports[0]) as admin:
            admin.execute_command(f"ACL SETUSER {USER}")
            admin.execute_command("CLIENT CONSISTENCY strong")
            for tag in tags:
                admin.set(f"app:{{{tag}}}:old", "kept")
        # A main port would forward the commands of redis-cli, whereas a lane port redirects them.
        ports = [server.tls_port for server in cluster.servers.values()]
        ports[-1] = cluster.servers[cluster.ports[-1]].tls_lane_ports[0]
        calls = {
            name: stack.enter_context(client(ports, identity, LOGIN, is_cluster=True))
            for name, client in CLIENTS.items()
        }

        def check_all():
            for name, call in calls.items():
                for tag in tags:
                    until(lambda call=call, tag=tag: call(f"get app:{{{tag}}}:old") == "kept")
                    check_rights(name, call, tag)

        check_all()
        cluster.kill(cluster.ports[0])
        check_all()
