"""Every kind of redis-py client behind one blocking interface, so that one test serves them all."""

import asyncio
import contextlib
import inspect
import threading

import redis
import redis.asyncio
import ringlane

HOST = "127.0.0.1"
KINDS = [f"{io}-{mode}" for io in ("blocking", "asyncio") for mode in ("standalone", "sentinel", "cluster")]
LOOP = asyncio.new_event_loop()
threading.Thread(target=LOOP.run_forever, daemon=True).start()


def wait_for(result):
    async def awaited():
        return await result

    return (
        asyncio.run_coroutine_threadsafe(awaited(), LOOP).result() if inspect.isawaitable(result) else result
    )


class Driven:
    """Runs the methods of an `AsyncCache` on the event loop, and waits for them."""

    def __init__(self, cache):
        self.inner = cache

    def __getattr__(self, name):
        return lambda *args, **kwargs: wait_for(getattr(self.inner, name)(*args, **kwargs))

    def cached(self, *args, **kwargs):
        def decorate(function):
            async def awaitable(*args, **kwargs):
                return function(*args, **kwargs)

            awaitable.__signature__ = inspect.signature(function)
            cached = self.inner.cached(*args, **kwargs)(awaitable)
            return lambda *args, **kwargs: wait_for(cached(*args, **kwargs))

        return decorate

    @contextlib.contextmanager
    def lock(self, *args, **kwargs):
        lock = self.inner.lock(*args, **kwargs)
        with contextlib.ExitStack() as stack:
            token = wait_for(lock.__aenter__())
            stack.push(lambda *error: wait_for(lock.__aexit__(*error)))
            yield token


@contextlib.contextmanager
def connected(kind, port, sentinel_ports=(), client_options=None, **settings):
    """Gives a cache on a new client."""
    io, mode = kind.split("-")
    library, options = redis if io == "blocking" else redis.asyncio, client_options or {}
    if mode == "sentinel":
        client = library.Sentinel([(HOST, it) for it in sentinel_ports]).master_for("mymaster", **options)
    else:
        client = (library.RedisCluster if mode == "cluster" else library.Redis)(
            host=HOST, port=port, **options
        )
    if io == "blocking":
        with contextlib.closing(client):
            yield ringlane.Cache(client, **settings)
    else:
        try:
            yield Driven(ringlane.AsyncCache(client, **settings))
        finally:
            wait_for(client.aclose())
