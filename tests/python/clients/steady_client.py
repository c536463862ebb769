"""The steady program of redis-py. steady.py says what it does."""

import sys
import time

import redis
from redis.cluster import ClusterNode

KEYS = 10
PAUSE_SECONDS = 0.2


def connect(mode, addresses, password):
    if mode == "plain":
        return redis.Redis(*addresses[0], password=password)
    if mode == "cluster":
        return redis.RedisCluster(startup_nodes=[ClusterNode(*it) for it in addresses], password=password)
    sentinel = redis.Sentinel(addresses)
    return (sentinel.slave_for if mode == "replica" else sentinel.master_for)("mymaster", password=password)


def write(client):
    for number in range(KEYS):
        client.set(f"key:{number}", "value")
    client.publish("news", "written")


def read(client):
    assert client.get("key:0") == b"value"


def listen(subscription):
    for _ in subscription.listen():
        print("ok", flush=True)


def main(mode, addresses, password):
    pairs = (address.split(":") for address in addresses.split(","))
    client = connect(mode, [(host, int(port)) for host, port in pairs], password)
    if mode == "subscriber":
        client = client.pubsub(ignore_subscribe_messages=True)
        client.subscribe("news")
    run_round = {"replica": read, "subscriber": listen}.get(mode, write)
    while True:
        try:
            run_round(client)
            print("ok", flush=True)
        except (redis.RedisError, redis.exceptions.RedisClusterException) as error:
            print(f"error {error!r}", flush=True)
        time.sleep(PAUSE_SECONDS)


if __name__ == "__main__":
    main(*sys.argv[1:])
