"""Holds the conversations of `conversations.py` through one failover, and compares the Sentinel port with Valkey's.

The conversations also run against Valkey, which shows that they demand nothing more than it gives.
"""

import re
import shutil

import pytest
import redis

from support.cluster import until
from support.conversations import (
    CONVERSATIONS,
    eventually,
    jedis_listeners,
    redisson_cluster_map,
    redisson_locks,
)
from support.nodes import Cluster
from support.sentinels import (
    HOST,
    NAME,
    SENTINEL,
    Push,
    Wire,
    logged_in,
    ringlane_deployment,
    start_with_ports,
    valkey_deployment,
)

QUESTIONS = [
    *(f"SENTINEL {it} {NAME}" for it in ("MASTER", "PRIMARY", "REPLICAS", "SLAVES", "SENTINELS", "CKQUORUM")),
    *(f"SENTINEL GET-{it}-ADDR-BY-NAME {name}" for it in ("MASTER", "PRIMARY") for name in (NAME, "other")),
    *(f"SENTINEL {it} other" for it in ("MASTER", "REPLICAS", "SENTINELS", "CKQUORUM")),
    *(f"SENTINEL {it}" for it in ("MASTERS", "PRIMARIES", "MYID")),
    *("ROLE", "PING", "CLIENT GETNAME", "CLIENT ID", "CLIENT TRACKING ON OPTIN", "CLIENT NO-EVICT ON"),
    *("COMMAND COUNT", "INFO replication"),
]


def shape(reply):
    """The reply with its types, its words and the order of its fields, but without ids and numbers."""
    if isinstance(reply, dict):
        return "map", [(name, shape(value)) for name, value in reply.items()]
    if isinstance(reply, list):
        items = [shape(it) for it in reply]
        # Instances are listed in any order.
        is_list_of_instances = all(isinstance(it, list | dict) for it in reply)
        return type(reply).__name__, sorted(items, key=repr) if is_list_of_instances else items
    text = re.sub(r"\d+", "N", re.sub(r"[0-9a-f]{40}", "ID", str(reply)))
    return text if type(reply) is str else (type(reply).__name__, text)


class Failover:
    """Begins all conversations, and records a Sentinel's answers and events around the kill."""

    def __init__(self, deployment):
        self.deployment, self.begun = deployment, {}
        for name, converse in CONVERSATIONS.items():
            self.begun[name] = converse(deployment)
            next(self.begun[name])
        wires = {protocol: Wire(deployment.witness) for protocol in (2, 3)}
        self.answers = {}
        for protocol, wire in wires.items():
            wire("HELLO", protocol)
            self.answers[protocol] = {it: shape(wire.reply_to(*it.split())) for it in QUESTIONS}
            wire.listen("PSUBSCRIBE", "*")
        deployment.kill()
        self.messages = {protocol: self.messages_of(wire) for protocol, wire in wires.items()}
        wire = Wire(deployment.witness)
        self.dead_replica = wire.listed("REPLICAS")[deployment.old]
        self.dead_sentinel = wire.listed("SENTINELS")[deployment.sentinels[0]]

    def messages_of(self, wire):
        """All messages until the old primary is reported as a replica that is down."""
        last, messages = f"slave {HOST}:{self.deployment.old} ", [wire.read()]
        while not (messages[-1][2] == "+sdown" and messages[-1][3].startswith(last)):
            messages.append(wire.read())
        return messages

    def finish(self, client):
        assert list(self.begun[client]) == []


@pytest.fixture(scope="module")
def ringlane(tmp_path_factory):
    with ringlane_deployment(tmp_path_factory.mktemp("ringlane")) as deployment:
        yield Failover(deployment)


@pytest.fixture(scope="module")
def valkey(tmp_path_factory):
    if not shutil.which("valkey-server"):
        pytest.skip("valkey is not installed")
    with valkey_deployment(tmp_path_factory.mktemp("valkey")) as deployment:
        yield Failover(deployment)


@pytest.mark.parametrize("client", CONVERSATIONS)
@pytest.mark.parametrize("server", ["ringlane", "valkey"])
def test_a_client_follows_a_failover(request, server, client):
    request.getfixturevalue(server).finish(client)


@pytest.mark.parametrize("protocol", [2, 3])
def test_answers_have_the_shapes_of_valkeys(ringlane, valkey, protocol):
    assert ringlane.answers[protocol] == valkey.answers[protocol]


def test_a_dead_node_is_described_as_valkey_does(ringlane, valkey):
    for ours, theirs in (
        (ringlane.dead_replica, valkey.dead_replica),
        (ringlane.dead_sentinel, valkey.dead_sentinel),
    ):
        assert list(ours) == list(theirs)
        assert set(ours["flags"].split(",")) == set(theirs["flags"].split(",")) - {"master_down"}
        assert ours.get("master-link-status") == theirs.get("master-link-status")


@pytest.mark.parametrize("protocol", [2, 3])
def test_events_have_the_shapes_of_valkeys(ringlane, valkey, protocol):
    ours, theirs = ({repr(shape(it)) for it in server.messages[protocol]} for server in (ringlane, valkey))
    # Whether Valkey publishes this one depends on when the other Sentinel stops reporting the old primary.
    ends = (Push if protocol == 3 else list)(["pmessage", "*", "-odown", f"master {NAME} {HOST} 1"])
    assert ours <= theirs | {repr(shape(ends))}


def test_the_events_of_a_failover_come_in_sentinels_order(ringlane):
    events = [f"{channel} {text.split()[0]}" for *_, channel, text in ringlane.messages[2]]
    assert "+sdown sentinel" in events
    expected = ["+sdown master", "+odown master", "+slave-reconf-done slave", "-odown master"]
    expected += [f"+switch-master {NAME}", "+slave slave", "+slave slave", "+sdown slave"]
    # A slow election adds events about the survivors.
    remaining = iter(events)
    assert all(event in remaining for event in expected), events


def test_clients_of_the_layout_spread_leave_a_node_that_dies(tmp_path):
    with Cluster(tmp_path) as cluster:
        start_with_ports(cluster, *cluster.ports)
        dying, *others = cluster.ports
        named, (_, *listeners) = jedis_listeners([port + SENTINEL for port in cluster.ports])
        assert named == cluster.ports
        assert Wire(dying + SENTINEL).listed("REPLICAS") == {}
        (key,) = cluster.keys_of(dying, 1)

        def redisson_locks_at_its_lane():
            slot, ranges = redis.crc.key_slot(key), redisson_cluster_map(others[0]) or []
            return any(
                redisson_locks(at, key.decode()) for first, last, at in ranges if first <= slot <= last
            )

        until(redisson_locks_at_its_lane)
        cluster.kill(dying)
        # Each survivor names itself, so a client that listens only to its own node stays there.
        for port, listener in zip(others, listeners, strict=True):
            assert listener.event() == ("+switch-master", f"{NAME} {HOST} {dying} {HOST} {port}")
        eventually(redisson_locks_at_its_lane)
        for port in others:
            until(lambda port=port: Wire(port + SENTINEL).primary() == port)
            assert logged_in(port)("HEXISTS", key.decode(), "owner") == 1
