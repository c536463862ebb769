"""`link-compression` between real nodes and regions. Proxies count the bytes that the network carries."""

import json
import random

import pytest

from support.cluster import until
from support.nodes import connect
from support.recording import recorded_cluster
from support.regions import Region, Regions

SESSION = {
    "locale": "en-GB",
    "roles": ["reader", "editor"],
    "cart": {"items": [], "currency": "EUR", "coupon": None},
    "preferences": {"theme": "dark", "newsletter": False, "timezone": "Europe/Lisbon"},
    "agent": "Mozilla/5.0 (X11; Linux x86_64) AppleWebKit/537.36 (KHTML, like Gecko) Chrome/120.0 Safari",
}


def long(*values):
    return pytest.param(*values, marks=pytest.mark.long)


def session():
    """About 375 bytes, which shrink only together with similar values."""
    return json.dumps(
        {"user": random.randrange(10**9), "token": random.randbytes(16).hex()} | SESSION
    ).encode()


def sessions(keys, count):
    return {key: b"".join(session() for _ in range(count)) for key in keys}


def size(values):
    return sum(map(len, values.values()))


def has(port, values):
    with connect(port) as client:
        return client.mget(values) == list(values.values())


def configure(ports, name, value):
    for port in ports:
        with connect(port) as client:
            client.config_set(name, value)


def totals(port):
    """The bytes that a node has sent to others, before and after compression."""
    with connect(port) as client:
        lanes = [it for it in client.info("nodes").values() if isinstance(it, dict)]
    return [sum(lane[f"compression_{side}_bytes"] for lane in lanes) for side in ("input", "output")]


def replicate(port, streams, values):
    """Writes one value at a time. Returns the traffic and the input of compression, as multiples of the values."""
    carried, (compressed, _) = sum(map(len, streams)), totals(port)
    with connect(port) as client:
        for key, value in values.items():
            client.set(key, value)
            assert client.wait(2, 0) == 2
    return (sum(map(len, streams)) - carried) / size(values), (totals(port)[0] - compressed) / size(values)


def by_shards(cluster):
    """The ports, beginning with the node that is the primary of the most shards."""
    nodes = sorted(cluster.status()["nodes"], key=lambda node: -node["leads"])
    return [int(node["address"].split(":")[1]) for node in nodes]


@pytest.mark.parametrize(
    ("layout", "tls", "io"),
    [("single", "yes", "auto"), long("spread", "yes", "epoll"), long("spread", "no", "auto")],
)
def test_a_node_compresses_what_leaves_its_zone(tmp_path, layout, tls, io):
    with recorded_cluster(tmp_path, layout=layout, node_tls=tls, io=io) as (cluster, streams):
        primary, near, far = by_shards(cluster)
        keys = cluster.keys_of(primary, 140)
        bulk, trickle = sessions(keys[:30], 100), sessions(keys[40:], 1)
        large = sessions(keys[30:31], 3000) | {keys[31]: random.randbytes(1 << 20)}
        traffic, compressed = replicate(primary, streams, bulk)
        assert traffic > 2 and compressed == 0

        configure([primary], "link-compression", "yes")
        replicate(primary, streams, trickle)
        before, after = totals(primary)
        assert before > 2 * size(trickle) and after < before / 2
        traffic, compressed = replicate(primary, streams, bulk)
        assert traffic < 1 and compressed > 2
        replicate(primary, streams, large)

        configure([primary, near], "availability-zone", "a")
        until(lambda: 1 < replicate(primary, streams, bulk)[1] < 1.5)
        configure([primary], "link-compression", "no")
        until(lambda: replicate(primary, streams, bulk)[1] == 0)
        assert totals(near) == totals(far) == [0, 0] and "malformed" not in cluster.logs()
        cluster.stop(primary)
        assert has(far, bulk | trickle | large)


@pytest.mark.long
@pytest.mark.parametrize("layout", ["spread", "single"])
def test_a_full_sync_is_compressed_and_users_are_not(tmp_path, layout):
    with recorded_cluster(tmp_path, layout=layout, node_tls="no", link_compression="yes") as (
        cluster,
        streams,
    ):
        primary, _, restarted = by_shards(cluster)
        values = sessions(range(5000), 10)
        with connect(primary) as client:
            client.mset(values)
            assert client.wait(2, 0) == 2
            client.execute_command("ACL", "SETUSER", "u" * 60, ">word")
        assert any(b"u" * 60 in stream for stream in streams)
        cluster.stop(restarted)
        carried = sum(map(len, streams))
        cluster.start(restarted)
        cluster.wait_until_replicated(restarted)
        assert sum(map(len, streams)) - carried < size(values) / 2
        with connect(restarted) as client:
            client.execute_command("CLIENT", "READS", "replica")
            assert all(client.get(key) == value for key, value in values.items())


def copy(regions, sender, receiver, values):
    """Returns the traffic that brings the values to the receiver, as a multiple of them."""
    proxy = regions.proxies[receiver, sender]
    carried = proxy.bytes
    with connect(sender.port) as client:
        client.mset(values)
    until(lambda: has(receiver.port, values))
    return (proxy.bytes - carried) / size(values)


def region_totals(region):
    with connect(region.port) as client:
        info = client.info("region")
    return info["region_compression_input_bytes"], info["region_compression_output_bytes"]


@pytest.mark.parametrize(
    "kinds", [("standalone", "standalone"), long(("spread", "single")), long(("single", "spread"))]
)
def test_a_region_compresses_what_it_sends(tmp_path, kinds):
    keys = [f"copy:{number}" for number in range(200)]
    with Regions(tmp_path, us=kinds[0], eu=kinds[1]) as regions:
        us, eu = regions
        regions.link()
        configure(us.nodes.ports, "link-compression", "yes")
        assert copy(regions, us, eu, sessions(keys, 20) | sessions(["copy:large"], 2500)) < 0.5
        assert 1 < copy(regions, us, eu, {key: random.randbytes(20_000) for key in keys}) < 1.2
        assert copy(regions, eu, us, sessions(keys, 20)) > 1
        assert region_totals(eu) == (0, 0)
        configure(us.nodes.ports, "link-compression", "no")
        assert copy(regions, us, eu, sessions(keys, 20)) > 1


def test_a_first_sync_and_a_trickle_are_compressed_under_tls(tmp_path, identity):
    files = {"tls_client_cert_file": identity.cert, "tls_client_key_file": identity.key}
    with (
        Region(tmp_path / "us", "us", tls=identity, link_compression="yes", lanes=1) as us,
        Region(tmp_path / "eu", "eu", region_ca_cert_file=identity.ca, lanes=1, **files) as eu,
    ):
        us.start()
        eu.start()
        values = sessions((f"copy:{number}" for number in range(3000)), 1)
        with connect(us.port) as sender, connect(eu.port) as receiver:
            sender.mset(values)
            eu(f"REGION ADD us rediss://127.0.0.1:{us.nodes.servers[us.port].tls_port}")
            until(lambda: has(eu.port, values))
            before, after = region_totals(us)
            assert before > size(values) > 2 * after
            for key, value in sessions(list(values)[:10], 1).items():
                sender.set(key, value)
                until(lambda key=key, value=value: receiver.get(key) == value)
        assert region_totals(us)[1] - after < 0.6 * (region_totals(us)[0] - before)
