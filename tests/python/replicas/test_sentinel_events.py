"""Tests what the Sentinel port says about nodes that stop, freeze, return or are spares."""

import re
import signal
import socket
import time

import pytest

from support.cluster import until
from support.nodes import Cluster
from support.sentinels import (
    HOST,
    NAME,
    NODE_REDIS_PATTERNS,
    ROLE,
    SENTINEL,
    Wire,
    logged_in,
    start_with_ports,
)

pytestmark = pytest.mark.long

FAILURE_TIMEOUT_SECONDS = 2.5


def primary_of(cluster):
    """The main port of the primary, and those of the other running nodes."""
    wire = Wire(next(iter(cluster.servers)) + SENTINEL)
    until(wire.primary)
    primary = wire.primary() - ROLE
    return primary, [port for port in cluster.servers if port != primary]


def name_of(port):
    return f"slave {HOST}:{port + ROLE} "


def test_a_handover_is_announced_by_all_nodes_and_no_subscriber_misses_it(tmp_path):
    with Cluster(tmp_path, layout="single") as cluster:
        start_with_ports(cluster, *cluster.ports)
        old, (witness, other) = primary_of(cluster)
        listeners = [Wire(port + SENTINEL).listen("PSUBSCRIBE", "*") for port in (old, witness)]
        node_redis = Wire(old + SENTINEL).listen("PSUBSCRIBE", *NODE_REDIS_PATTERNS)
        late = Wire(witness + SENTINEL)
        assert late.primary() == old + ROLE

        cluster.stop(old)
        for listener in listeners:
            events = listener.events_until("+switch-master")
            new = int(events[-1][1].split()[4])
            assert new - ROLE in (witness, other) and "+odown" not in dict(events)
            assert events[-1][1] == f"{NAME} {HOST} {old + ROLE} {HOST} {new}"
        assert Wire(witness + SENTINEL).primary() == new
        assert node_redis.events_until("+slave", name_of(old))[-1][1].endswith(f" {new}")
        # The primary has changed between this client's question and its subscription.
        assert late.listen("SUBSCRIBE", "+switch-master").event() == events[-1]

        until(lambda: Wire(witness + SENTINEL).up("SENTINELS") == {other + SENTINEL})
        listener = Wire(witness + SENTINEL).listen("SUBSCRIBE", "-sdown")
        start_with_ports(cluster, old)
        assert {listener.event()[1].split()[0] for _ in range(2)} == {"sentinel", "slave"}
        assert old + ROLE in Wire(witness + SENTINEL).up("REPLICAS")


def test_frozen_nodes_do_not_look_healthy(tmp_path):
    with Cluster(tmp_path, layout="single") as cluster:
        start_with_ports(cluster, *cluster.ports)
        primary, (witness, replica) = primary_of(cluster)
        wire, listener = Wire(witness + SENTINEL), Wire(witness + SENTINEL).listen("PSUBSCRIBE", "*")
        writer = logged_in(primary + ROLE)
        for number in range(10):
            writer("SET", number, number)

        def has_offsets(port):
            offset = writer.info("replication")["master_repl_offset"]
            listed = Wire(port + SENTINEL).listed("REPLICAS").values()
            return offset != "0" and {it["slave-repl-offset"] for it in listed} == {offset}

        until(lambda: has_offsets(primary) and has_offsets(witness))

        cluster.servers[replica].process.send_signal(signal.SIGSTOP)
        listener.events_until("+sdown", name_of(replica))
        frozen = wire.listed("REPLICAS")[replica + ROLE]
        assert "s_down" in frozen["flags"]
        assert (frozen["master-link-status"], frozen["slave-priority"]) == ("err", "0")
        cluster.servers[replica].process.send_signal(signal.SIGCONT)
        listener.events_until("-sdown", name_of(replica))
        cluster.wait_until_replicated(witness)

        primary, (witness, _) = primary_of(cluster)
        wire = Wire(witness + SENTINEL)
        cluster.servers[primary].process.send_signal(signal.SIGSTOP)
        # A connection that is made during the outage hears of its end.
        during = Wire(witness + SENTINEL)
        during.primary()
        events = during.listen("PSUBSCRIBE", "*").events_until("+switch-master")
        assert wire.primary() == int(events[-1][1].split()[4]) != primary + ROLE
        assert primary + ROLE not in wire.up("REPLICAS")
        cluster.servers[primary].process.send_signal(signal.SIGCONT)
        assert Wire(primary + SENTINEL).primary() != primary + ROLE


def test_spares_and_missing_ports_are_not_listed(tmp_path):
    with Cluster(tmp_path, count=5, layout="single") as cluster:
        *holders, spare, plain = cluster.ports
        start_with_ports(cluster, *holders)
        primary, replicas = primary_of(cluster)
        wire = Wire(primary + SENTINEL)
        listener = Wire(primary + SENTINEL).listen("PSUBSCRIBE", "+s*")
        cluster.start(spare, role_port=spare + ROLE, sentinel_port=spare + 7)
        cluster.start(plain)
        assert listener.events_until("+sentinel")[-1][1].split()[2:4] == [HOST, str(spare + 7)]
        until(lambda: len(cluster.status()["nodes"]) == 5)
        cluster.wait_until_replicated(primary)
        cluster.stop(plain)
        assert set(wire.listed("SENTINELS")) == {spare + 7, *(port + SENTINEL for port in replicas)}
        assert set(wire.listed("REPLICAS")) == set(Wire(spare + 7).listed("REPLICAS"))
        assert set(wire.listed("REPLICAS")) == {port + ROLE for port in replicas}

        cluster.stop(replicas[0])
        listener.events_until("+slave", name_of(spare))
        until(lambda: wire.up("REPLICAS") == {replicas[1] + ROLE, spare + ROLE})


def test_a_node_of_the_layout_spread_that_stops_sends_its_clients_to_another(tmp_path):
    with Cluster(tmp_path) as cluster:
        start_with_ports(cluster, *cluster.ports)
        stopping, *others = cluster.ports
        own, *listeners = (Wire(it + SENTINEL).listen("SUBSCRIBE", "+switch-master") for it in cluster.ports)
        cluster.stop(stopping)
        assert own.event()[1] in [f"{NAME} {HOST} {stopping} {HOST} {port}" for port in others]
        for port, listener in zip(others, listeners, strict=True):
            assert listener.event()[1] == f"{NAME} {HOST} {stopping} {HOST} {port}"


def test_a_subscriber_that_does_not_read_is_disconnected_and_delays_no_other(tmp_path):
    # With so many names and patterns, one handover has more events than the sockets can hold.
    names = ",".join([NAME, *(f"{number}{'x' * 1000}" for number in range(40))])
    with Cluster(tmp_path, layout="single", sentinel_names=names) as cluster:
        start_with_ports(cluster, *cluster.ports)
        old, (witness, _) = primary_of(cluster)
        slow = Wire(witness + SENTINEL).listen("PSUBSCRIBE", *("*" * count for count in range(1, 65)))
        slow.socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
        listener = Wire(witness + SENTINEL).listen("SUBSCRIBE", "+switch-master")
        cluster.stop(old)
        assert listener.event()[1].startswith(f"{NAME} {HOST} {old + ROLE} ")

        def is_closed():
            try:
                slow.send("PING")
            except ConnectionError:
                return True

        until(is_closed)


def last_term(cluster):
    return max(map(int, re.findall(r"Raft leader, in term (\d+)", cluster.logs())), default=0)


def test_subscribers_stay_through_a_slow_election_of_the_raft_leader(disk):
    with Cluster(disk.data, layout="single", environment=disk.environment) as cluster:
        start_with_ports(cluster, *cluster.ports)
        leader, term = cluster.raft_leader(), last_term(cluster)
        witness = next(port for port in cluster.ports if port != leader)
        wire, listener = Wire(witness + SENTINEL), Wire(witness + SENTINEL).listen("PSUBSCRIBE", "*")
        # A vote must be on the disk before it counts.
        with disk.stalled("sync"):
            cluster.kill(leader)
            until(lambda: wire.primary() is None)
            time.sleep(2 * FAILURE_TIMEOUT_SECONDS)
        until(lambda: wire.primary() not in (None, leader + ROLE))
        listener.send("PING")
        listener.events_until("pong")
        # Further elections have not queued up behind the disk.
        until(lambda: last_term(cluster) > term)
        assert last_term(cluster) - term < 8
