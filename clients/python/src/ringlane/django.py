"""Django's Redis backend, with tags and a `get_or_set` that computes once."""

import threading
from collections.abc import Callable, Hashable, Iterable
from functools import cached_property, lru_cache
from typing import Any

from asgiref.sync import sync_to_async
from django.conf import settings
from django.core.cache.backends import redis as stock
from django.core.cache.backends.base import DEFAULT_TIMEOUT
from django.db import connections

from ._arguments import listed, write_options
from ._caches import Cache, guarded
from ._classes import Classes
from ._django_client import Client
from ._health import Health
from ._runners import run
from ._terms import MISSING, Terms
from ._types import Duration

__all__ = ["RinglaneCache"]

# The number of different configurations whose health a process remembers.
CONFIGURATIONS_MAX = 256


@lru_cache(CONFIGURATIONS_MAX)
def _knowledge_of(*_configuration: Hashable) -> tuple[Health, Classes]:
    """Outlives the backends, because Django makes one for each thread, and under ASGI for each request."""
    return Health(), Classes()


def _closing_connections(compute: Callable[[], Any]) -> Callable[[], Any]:
    """Django closes database connections after a request, and a refresh in the background belongs to none."""
    caller = threading.current_thread()

    def call() -> Any:
        try:
            return compute()
        finally:
            if threading.current_thread() is not caller and settings.configured:
                connections.close_all()

    return call


class RinglaneCache(stock.RedisCache):
    """Takes the settings of Django's `RedisCache`, and the options `client` and `ringlane`."""

    _servers: list[str]

    def __init__(self, server: str | list[str], params: dict[str, Any]) -> None:
        super().__init__(server, params)
        self._options = dict(params.get("OPTIONS", {}))
        self._settings = self._options.pop("ringlane", {})

    @cached_property
    def _cache(self) -> Client:
        client = Client(self._servers, self._settings, **self._options)
        core = client.cache._core
        core._sender.health, core._leases.classes = _knowledge_of(
            tuple(self._servers), self._options.get("client"), frozenset(self._settings.items())
        )
        return client

    @cached_property
    def ringlane(self) -> Cache:
        """The `Cache` on this backend's client, for locks and rate limits. Its keys get no prefix."""
        return self._cache.cache

    def get_or_set(
        self,
        key: Any,
        default: Any,
        timeout: float | None = DEFAULT_TIMEOUT,
        version: int | None = None,
        *,
        tags: Iterable[str] = (),
        stale: Duration | None = None,
        result_tags: Callable[[Any], Iterable[str]] | None = None,
        stale_on_error: bool = False,
        background: bool = False,
    ) -> Any:
        ttl, core = self.get_backend_timeout(timeout), self.ringlane._core
        compute = default if callable(default) else lambda: default
        if ttl == 0:
            value = self.get(key, MISSING, version)
            return self.get(key, compute(), version) if value is MISSING else value
        terms = Terms(
            core._serializer,
            core._lease,
            ttl=ttl,
            stale=stale,
            tags=tags,
            result_tags=result_tags,
            stale_on_error=stale_on_error,
            background=background,
        )
        terms.prefers_stored = True
        name = self.make_and_validate_key(key, version)
        return run(core._fetch_one(name, guarded(_closing_connections(compute)), terms))

    def add(
        self,
        key: Any,
        value: Any,
        timeout: float | None = DEFAULT_TIMEOUT,
        version: int | None = None,
        *,
        tags: Iterable[str] = (),
    ) -> bool:
        if self.get_backend_timeout(timeout) == 0:
            if is_added := self.add(key, value, None, version):
                self.delete(key, version)
            return is_added
        command = self._set_command(key, value, timeout, version, tags)
        return bool(self._cache.write(*command, "NX"))

    def set(
        self,
        key: Any,
        value: Any,
        timeout: float | None = DEFAULT_TIMEOUT,
        version: int | None = None,
        *,
        tags: Iterable[str] = (),
    ) -> None:
        self.set_many({key: value}, timeout, version, tags=tags)

    def set_many(
        self,
        data: dict[Any, Any],
        timeout: float | None = DEFAULT_TIMEOUT,
        version: int | None = None,
        *,
        tags: Iterable[str] = (),
    ) -> list[Any]:
        """Unlike Django's own, this uses no transaction, so the keys may be in any slots."""
        if self.get_backend_timeout(timeout) == 0:
            self.delete_many(data, version)
            return []
        pipeline, names = self._cache.get_client(write=True).pipeline(transaction=False), listed(tags)
        for key, value in data.items():
            pipeline.execute_command(*self._set_command(key, value, timeout, version, names))
        return (
            list(data)
            if data and self._cache.perform("SET", pipeline.execute, otherwise=None) is None
            else []
        )

    def incr_version(self, key: Any, delta: int = 1, version: int | None = None) -> int:
        version = self.version if version is None else version
        value, tags = self._existing(key, version)
        self._rewrite(key, value, version + delta, tags)
        self.delete(key, version)
        return version + delta

    def invalidate(
        self, *, keys: Iterable[str] = (), tags: Iterable[str] = (), version: int | None = None
    ) -> None:
        """Removes values from the cache, or raises. It is safe to repeat."""
        self.ringlane.invalidate(
            keys=[self.make_and_validate_key(it, version) for it in listed(keys)], tags=tags
        )

    async def aget_or_set(self, *args: Any, **kwargs: Any) -> Any:
        return await sync_to_async(self.get_or_set)(*args, **kwargs)

    async def aadd(self, *args: Any, **kwargs: Any) -> bool:
        return await sync_to_async(self.add)(*args, **kwargs)

    async def aset(self, *args: Any, **kwargs: Any) -> None:
        await sync_to_async(self.set)(*args, **kwargs)

    async def aset_many(self, *args: Any, **kwargs: Any) -> list[Any]:
        return await sync_to_async(self.set_many)(*args, **kwargs)

    async def aincr(self, key: Any, delta: int = 1, version: int | None = None) -> Any:
        """Like Django's own and unlike `incr`, this takes any number and renews the timeout."""
        value, tags = await sync_to_async(self._existing)(key, version)
        await sync_to_async(self._rewrite)(key, value + delta, version, tags)
        return value + delta

    async def aincr_version(self, *args: Any, **kwargs: Any) -> int:
        return await sync_to_async(self.incr_version)(*args, **kwargs)

    async def ainvalidate(self, **kwargs: Any) -> None:
        await sync_to_async(self.invalidate)(**kwargs)

    def _existing(self, key: Any, version: int | None) -> tuple[Any, list[str]]:
        value, tags = self._cache.get_with_tags(self.make_and_validate_key(key, version))
        if value is MISSING:
            raise ValueError(f"Key '{key}' not found")
        return value, tags

    def _rewrite(self, key: Any, value: Any, version: int | None, tags: list[str]) -> None:
        """Unlike `set`, this raises while the cache is down."""
        if self.get_backend_timeout() == 0:
            self.delete(key, version)
        else:
            self._cache.write(*self._set_command(key, value, DEFAULT_TIMEOUT, version, tags))

    def _set_command(
        self, key: Any, value: Any, timeout: float | None, version: int | None, tags: Iterable[str]
    ) -> list[Any]:
        ttl = self.get_backend_timeout(timeout)
        options = write_options(None if ttl is None else int(ttl) * 1000, tags)
        return ["SET", self.make_and_validate_key(key, version), self._cache.values.dumps(value), *options]
