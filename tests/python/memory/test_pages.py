"""A full cache of real web pages, against Valkey. With -s, the tests print their figures."""

import shutil

import pytest

from support.cluster import until
from support.deployment import LAYOUTS, busiest_port
from support.nodes import PASSWORD, Cluster, connect
from support.pages import CLASS, count_for, flood, held, needs_pages, total_bytes
from support.peers import running_peer
from support.server import Server, peak_bytes, resident_bytes, status_bytes

MB = 1 << 20
# Ringlane holds up to about six times its memory, so this fills it several times.
WRITTEN_TIMES = 18
TIMES_VALKEY_MIN = 3

pytestmark = [
    needs_pages,
    pytest.mark.skipif(not shutil.which("valkey-server"), reason="Valkey is not installed"),
]


def measure(name, port, numbers, password=PASSWORD):
    """Returns the bytes of the pages that a server holds, and its resident memory."""
    with connect(port, password) as client:
        data = total_bytes(held(client, numbers))
        resident = status_bytes(client.info("server")["process_id"], "VmRSS")
    print(f"{name} holds {data // MB} of {total_bytes(numbers) // MB} MiB in {resident // MB} MiB")
    assert data < total_bytes(numbers) / 2, "the cache has not reached its steady state"
    return data, resident


def in_valkey(directory, maxmemory, policy):
    """The bytes of pages that Valkey holds for each byte of its memory."""
    numbers = range(count_for(3 * maxmemory))
    settings = ["--maxmemory", str(maxmemory), "--maxmemory-policy", policy]
    with running_peer("valkey-server", directory, *settings) as port:
        flood(lambda: connect(port, None), numbers)
        data, resident = measure("Valkey", port, numbers, None)
    # Just after a flood, Valkey has not yet returned its free pages. That is not held against it.
    return data / min(resident, maxmemory)


@pytest.mark.parametrize(
    ("maxmemory", "policy", "lanes", "written_times"),
    [
        (48 * MB, "allkeys-lru", 2, 16),
        pytest.param(256 * MB, "allkeys-lru", 2, WRITTEN_TIMES, marks=pytest.mark.long),
        pytest.param(256 * MB, "allkeys-lfu", 8, WRITTEN_TIMES, marks=pytest.mark.long),
    ],
    ids=["small", "lru", "lfu"],
)
def test_a_full_cache_holds_three_times_the_pages_of_valkey(
    tmp_path, maxmemory, policy, lanes, written_times
):
    numbers = range(count_for(written_times * maxmemory))
    settings = {"maxmemory": maxmemory, "maxmemory_policy": policy, "lanes": lanes, "requirepass": PASSWORD}
    with Server(**settings) as server, connect(server.port) as client:
        empty = resident_bytes(server)
        client.execute_command(CLASS)
        flood(lambda: connect(server.port), numbers)
        stored = client.execute_command("CLASS STATS pages")[b"pages"][b"stored_bytes"]
        peak = peak_bytes(server)
        data, resident = measure("Ringlane", server.port, numbers)
    times = data / resident / in_valkey(tmp_path, resident, policy)
    print(
        f"{times:.2f} times Valkey; peak {peak / maxmemory:.3f} of maxmemory; {stored // MB} MiB compressed"
    )
    assert times >= TIMES_VALKEY_MIN
    if maxmemory >= 256 * MB:
        assert peak <= 1.05 * maxmemory
        # Plain pages that wait for their turn have not displaced many compressed ones.
        assert stored >= 0.75 * (maxmemory - empty)


@pytest.mark.long
@pytest.mark.parametrize("layout", LAYOUTS)
def test_three_nodes_hold_three_times_the_pages_of_valkey_also_after_a_full_sync(tmp_path, layout):
    maxmemory, policy = 256 * MB, "allkeys-lru"
    numbers, valkey = range(count_for(WRITTEN_TIMES * maxmemory)), in_valkey(tmp_path, maxmemory, policy)
    with Cluster(tmp_path, layout=layout, maxmemory=maxmemory, maxmemory_policy=policy) as cluster:
        first = busiest_port(cluster.start_all())
        with connect(first) as client:
            client.execute_command(CLASS)

        def check_all_nodes():
            for port in cluster.ports:
                cluster.wait_until_replicated(port)
            for port in cluster.ports:
                with connect(port) as client:
                    data = total_bytes(held(client, numbers))
                    until(lambda data=data: client.info("everything")["compressed_plain_bytes"] > 0.9 * data)
                data, resident = measure(port, port, numbers)
                assert data / resident >= TIMES_VALKEY_MIN * valkey

        flood(lambda: connect(first), numbers)
        check_all_nodes()
        other = next(port for port in cluster.ports if port != first)
        cluster.stop(other)
        cluster.start(other)
        check_all_nodes()
