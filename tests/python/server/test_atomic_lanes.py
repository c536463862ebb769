"""Commands over many lanes stay atomic while they contend for a few keys that share slots."""

import random
from concurrent.futures import ThreadPoolExecutor

import pytest
import redis

from support.server import Server

LANES = 16
TAGS = 6
ROUNDS = 120
# Each family has one key in each of the same few slots, and every write gives all its keys one value.
FAMILIES = [[f"{{tag{tag}}}family{family}" for tag in range(TAGS)] for family in range(3)]
# Transfers between these keep their sum at zero.
ACCOUNTS = [f"{{tag{tag}}}account" for tag in range(TAGS)]

READ = "return redis.call('MGET', KEYS[1], KEYS[2], KEYS[3], KEYS[4], KEYS[5], KEYS[6])"
TRANSFER = "redis.call('DECR', KEYS[1]) return redis.call('INCR', KEYS[2])"
UNDECLARED_TRANSFER = "redis.call('DECR', ARGV[1]) return redis.call('INCR', ARGV[2])"


@pytest.fixture(scope="module")
def port():
    with Server(lanes=LANES, maxmemory="1gb") as server:
        yield server.port


def snapshot(client, keys, draw):
    if draw.random() < 0.5:
        return client.eval(READ, len(keys), *keys)
    transaction = client.pipeline()
    for key in keys:
        transaction.get(key)
    return transaction.execute()


def overwrite(client, draw):
    keys, value = draw.sample(draw.choice(FAMILIES), TAGS), draw.random()
    if draw.random() < 0.7:
        assert client.mset(dict.fromkeys(keys, value))
        return
    transaction = client.pipeline()
    for key in keys:
        transaction.set(key, value)
    assert all(transaction.execute())


def transfer(client, draw):
    source, target = draw.sample(ACCOUNTS, 2)

    def with_watch(transaction):
        balances = [int(transaction.get(key)) for key in (source, target)]
        transaction.multi()
        transaction.mset({source: balances[0] - 1, target: balances[1] + 1})

    way = draw.randrange(8)
    if way < 3:
        client.eval(TRANSFER, 2, source, target)
    elif way < 5:
        client.pipeline().decr(source).incr(target).execute()
    elif way < 7:
        client.transaction(with_watch, source, target)
    else:
        client.eval(UNDECLARED_TRANSFER, 0, source, target)


def check(client, draw):
    values = snapshot(client, draw.choice(FAMILIES), draw)
    assert len(set(values)) == 1, f"half a write is visible: {values}"
    balances = snapshot(client, ACCOUNTS, draw)
    assert sum(map(int, balances)) == 0, f"half a transfer is visible: {balances}"


def pipeline_in_order(client, draw):
    keys = [f"{{tag{tag}}}own{id(client)}" for tag in draw.sample(range(TAGS), 3)]
    pipeline = client.pipeline(transaction=False)
    pipeline.set(keys[0], "early").mset(dict.fromkeys(keys, "m")).append(keys[1], "late")
    assert pipeline.mget(keys).execute()[-1] == [b"m", b"mlate", b"m"]


def test_contending_commands_are_atomic_and_in_order(port):
    def run(seed):
        draw, work = random.Random(seed), [overwrite, transfer, check, pipeline_in_order][seed % 4]
        with redis.Redis(port=port) as client:
            for _ in range(ROUNDS):
                work(client, draw)

    with redis.Redis(port=port) as client:
        client.mset(dict.fromkeys(ACCOUNTS, 0))
        with ThreadPoolExecutor(LANES) as pool:
            list(pool.map(run, range(LANES)))
        check(client, random.Random(0))


def test_commands_on_different_keys_of_the_same_slots_give_nothing_back(port):
    # Four commands may claim keys of a slot before it has been free again.
    with redis.Redis(port=port) as client, ThreadPoolExecutor(len(FAMILIES)) as pool:
        before = client.info("everything")["slots_given_back"]
        for value in range(ROUNDS):
            assert all(pool.map(client.mset, [dict.fromkeys(keys, value) for keys in FAMILIES]))
            # This waits for all releases.
            assert set(client.mget(key for keys in FAMILIES for key in keys)) == {b"%d" % value}
        assert client.info("everything")["slots_given_back"] == before


def test_an_mset_over_several_lanes_is_all_or_nothing(port):
    keys = [f"whole:{number}" for number in range(20)]
    with redis.Redis(port=port) as client:
        with pytest.raises(redis.ResponseError):
            client.mset(dict.fromkeys(keys, "v") | {"k" * (1 << 24): "v"})
        assert client.exists(*keys) == 0
        client.set(keys[0], "old", ex=1000)
        client.rpush(keys[1], "element")
        large = b"x" * 300_000
        pairs = [word for key in keys for word in (key, "first")] + [keys[2], large, keys[3], "last"]
        assert client.execute_command("MSET", *pairs)
        assert client.mget(keys[:4]) == [b"first", b"first", large, b"last"]
        assert client.ttl(keys[0]) == -1


def test_an_empty_transaction_may_watch_keys_of_several_lanes(port):
    keys = [f"watched:{number}" for number in range(20)]
    with redis.Redis(port=port, single_connection_client=True) as client, redis.Redis(port=port) as other:
        for is_touched in (False, True):
            client.execute_command("WATCH", *keys)
            if is_touched:
                other.set(keys[7], 1)
            client.execute_command("MULTI")
            assert client.execute_command("EXEC") == (None if is_touched else [])
