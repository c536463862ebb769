"""Sample values of every type, and a way to read them all back."""


def fill(client, sizes=(3, 2000)):
    """Values of every type, small and large; how many."""
    pipe = client.pipeline(transaction=False)
    pipe.set("text", "hello")
    pipe.set("bytes", bytes(range(256)) * 40)
    pipe.set("integer", 12345)
    pipe.pfadd("registers", *range(1000))
    for size in sizes:
        pipe.rpush(f"list:{size}", *range(size))
        pipe.sadd(f"integers:{size}", *range(size))
        pipe.sadd(f"set:{size}", *(f"member{at}" for at in range(size)))
        pipe.hset(f"hash:{size}", mapping={f"field{at}": at for at in range(size)})
        pipe.zadd(f"sorted:{size}", {f"member{at}": at / 8 for at in range(size)})
        for at in range(size):
            pipe.xadd(f"stream:{size}", {"temperature": at, "room": f"r{at}"}, id=f"{at + 1}-1")
        pipe.xgroup_create(f"stream:{size}", "readers", id="0")
        pipe.xreadgroup("readers", "ann", {f"stream:{size}": ">"}, count=2)
        pipe.xack(f"stream:{size}", "readers", "1-1")
        pipe.xdel(f"stream:{size}", "3-1")
    pipe.xgroup_create("stream:empty", "readers", mkstream=True)
    pipe.execute()
    return client.dbsize()


READS = {
    b"string": lambda client, key: client.get(key),
    b"list": lambda client, key: client.lrange(key, 0, -1),
    b"set": lambda client, key: client.smembers(key),
    b"hash": lambda client, key: client.hgetall(key),
    b"zset": lambda client, key: client.zrange(key, 0, -1, withscores=True),
    b"stream": lambda client, key: (client.xrange(key), client.xinfo_groups(key)),
}


def content(client):
    return {key: READS[client.type(key)](client, key) for key in client.scan_iter(count=1000)}
