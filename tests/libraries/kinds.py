"""Every kind of redis-py and valkey-py client behind one blocking interface, so that one test serves them all."""

import asyncio
import contextlib
import importlib
import inspect
import threading
import time

import ringlane

from support.cluster import PATIENCE_SECONDS

HOST = "127.0.0.1"
KINDS = [f"{io}-{mode}" for io in ("blocking", "asyncio") for mode in ("standalone", "sentinel", "cluster")]
LOOP = asyncio.new_event_loop()
threading.Thread(target=LOOP.run_forever, daemon=True).start()


def never(*_):
    raise AssertionError("the value was computed")


def is_leased(raw, key):
    state, _, token = raw.execute_command("LEASE.GET", key, 1000, "WAIT", 0)
    if token:
        raw.execute_command("LEASE.END", key, token)
    return state == "busy"


def until(is_so):
    """Waits for something that is bound to come about within moments."""
    end = time.monotonic() + PATIENCE_SECONDS
    while not is_so():
        assert time.monotonic() < end, "it did not come about"
        time.sleep(0.005)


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
            call = lambda *args, **kwargs: wait_for(cached(*args, **kwargs))
            call.invalidate = lambda *args: wait_for(cached.invalidate(*args))
            return call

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
    io, mode, name, *_ = *kind.split("-"), "redis"
    library = importlib.import_module(name if io == "blocking" else f"{name}.asyncio")
    options = client_options or {}
    if mode == "sentinel":
        client = library.Sentinel([(HOST, it) for it in sentinel_ports]).master_for("mymaster", **options)
    else:
        client = getattr(library, name.title() + ("Cluster" if mode == "cluster" else ""))(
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
