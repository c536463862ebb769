"""A restart keeps the keys of a full cache, and its load stays within the limit."""

import pytest

from support.cluster import until
from support.full_cache import (
    MB,
    PEAK_MAX,
    check_loss,
    fill,
    limit_for,
    peak_until_exit,
    sets,
    settled_keys,
    values,
    write,
)
from support.nodes import Cluster, connect
from support.origins import attempt
from support.persistence import FORMATS, wait_until_idle
from support.server import peak_bytes

pytestmark = pytest.mark.long
LIMIT = limit_for(1)
# The values do not compress, and encrypting them would only take time.
JOURNAL = {"appendonly": "yes", "rdbcompression": "no", "node_tls": "no"}


@pytest.mark.parametrize("kind", FORMATS)
@pytest.mark.parametrize("lanes", [1, 16, 64])
def test_a_full_server_keeps_its_keys(instance, lanes, kind):
    client = instance.start(lanes=lanes, maxmemory=limit_for(lanes), **FORMATS[kind])
    fill(client)
    wait_until_idle(client)
    keys = settled_keys(client)
    instance.stop()
    client = instance.start()
    check_loss(keys, settled_keys(client), [instance.server], limit_for(lanes))


def test_the_last_save_stays_within_the_limit(instance):
    fill(instance.start(lanes=32, maxmemory=LIMIT, **FORMATS["rdb"]))
    before = peak_bytes(instance.server)
    instance.server.process.terminate()
    peak = peak_until_exit(instance.server)
    instance.wait_for_exit()
    assert peak <= max(before, PEAK_MAX * LIMIT)


def restart(cluster, **settings):
    """Restarts all nodes, and returns the number of keys."""
    cluster.kill_all()
    cluster.settings |= settings
    cluster.start_all()
    for port in cluster.ports:
        with connect(port) as node:
            wait_until_idle(node)
    with connect(cluster.ports[0]) as client:
        return settled_keys(client)


@pytest.mark.parametrize("layout", ["spread", "single"])
def test_a_full_cluster_keeps_its_keys(tmp_path, layout):
    with Cluster(tmp_path, layout=layout, lanes=4, maxmemory=LIMIT, **JOURNAL) as cluster:
        cluster.start_all()
        with connect(cluster.primary_of_most_shards()) as client:
            keys = fill(client)
        check_loss(keys, restart(cluster), cluster.servers.values(), LIMIT)
        assert not list(tmp_path.glob("*/journal.unloaded-*"))


@pytest.mark.parametrize("layout", ["spread", "single"])
def test_a_cluster_with_a_smaller_limit_keeps_what_fits(tmp_path, layout):
    limit = 160 * MB
    with Cluster(tmp_path, layout=layout, maxmemory=limit * 2, **JOURNAL) as cluster:
        cluster.start_all()
        with connect(cluster.ports[0]) as client:
            write(client, sets(), limit, 4 * MB)
            written = client.dbsize()
        keys = restart(cluster, maxmemory=limit)
        assert max(map(peak_bytes, cluster.servers.values())) <= PEAK_MAX * limit
        assert len(list(tmp_path.glob("*/journal.unloaded-*"))) == 3
        sizes = [len(value) for _, value in zip(range(written), values(), strict=False)]

        def lengths(port):
            with connect(port) as client:
                pipeline = client.pipeline(transaction=False)
                for number in range(written):
                    pipeline.strlen(f"key:{number}")
                return pipeline.execute()

        kept = lengths(cluster.ports[0])
        assert all(length in (0, size) for length, size in zip(kept, sizes, strict=True))
        print(f"{keys} of {written} keys with {sum(kept) / limit:.2f} of the limit are left")
        assert sum(kept) >= 0.5 * limit
        # The replicas and the new journals have exactly the keys of the primaries.
        restart(cluster)
        cluster.kill(cluster.ports[0])
        until(lambda: attempt(lengths, cluster.ports[1]))
        again = lengths(cluster.ports[1])
        assert all(length in (0, before) for length, before in zip(again, kept, strict=True))
        assert sum(again) >= 0.98 * sum(kept)
