"""Django's Redis backend, with tags and a `get_or_set` that computes once."""

from collections.abc import Hashable, Iterable
from functools import cached_property, lru_cache
from typing import Any

import redis
from asgiref.sync import sync_to_async
from django.core.cache.backends import redis as stock
from django.core.cache.backends.base import DEFAULT_TIMEOUT
from django.utils.module_loading import import_string

from ._arguments import listed, write_options
from ._caches import Cache
from ._leases import Health
from ._types import Duration

__all__ = ["RinglaneCache"]

# The number of different configurations whose health a process remembers.
CONFIGURATIONS_MAX = 256


@lru_cache(CONFIGURATIONS_MAX)
def _health_of(*_configuration: Hashable) -> Health:
    """Outlives the backends, because Django makes one for each thread, and under ASGI for each request."""
    return Health()


class _Client(stock.RedisCacheClient):
    """Uses the application's client if the option `client` names one. It is also the serializer of `Cache`."""

    _serializer: Any

    def __init__(self, servers: list[str], client: Any = None, **options: Any) -> None:
        super().__init__(servers, **options)
        self._given = import_string(client) if isinstance(client, str) else client

    def get_client(self, key: Any = None, *, write: bool = False) -> Any:
        return super().get_client(key, write=write) if self._given is None else self._given

    def get_many(self, keys: Iterable[Any]) -> dict[Any, Any]:
        if not isinstance(self._given, redis.RedisCluster):
            return super().get_many(keys)
        names = list(keys)
        pairs = zip(names, self._given.mget_nonatomic(names), strict=True)
        return {key: self.loads(data) for key, data in pairs if data is not None}

    def dumps(self, value: Any) -> bytes | str:
        # Django leaves integers as they are, for INCR.
        data: bytes | str | int = self._serializer.dumps(value)
        return str(data) if isinstance(data, int) else data

    def loads(self, data: bytes) -> Any:
        return self._serializer.loads(data)


class RinglaneCache(stock.RedisCache):
    """Takes the settings of Django's `RedisCache`, and the options `client` and `ringlane`."""

    _servers: list[str]

    def __init__(self, server: str | list[str], params: dict[str, Any]) -> None:
        super().__init__(server, params)
        self._options = dict(params.get("OPTIONS", {}))
        self._settings = self._options.pop("ringlane", {})

    @cached_property
    def _cache(self) -> _Client:
        return _Client(self._servers, **self._options)

    @cached_property
    def ringlane(self) -> Cache:
        """The `Cache` on this backend's client, for locks and rate limits. Its keys get no prefix."""
        cache = Cache(self._cache.get_client(write=True), serializer=self._cache, **self._settings)
        cache._core._leases.health = _health_of(
            tuple(self._servers), self._options.get("client"), frozenset(self._settings.items())
        )
        return cache

    def get_or_set(
        self,
        key: Any,
        default: Any,
        timeout: float | None = DEFAULT_TIMEOUT,
        version: int | None = None,
        *,
        tags: Iterable[str] = (),
        stale: Duration | None = None,
    ) -> Any:
        ttl = self.get_backend_timeout(timeout)
        if ttl == 0:
            return super().get_or_set(key, default, timeout, version)
        compute = default if callable(default) else lambda: default
        name = self.make_and_validate_key(key, version)
        return self.ringlane.get_or_compute(name, compute, ttl=ttl, stale=stale, tags=tags)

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
            return super().add(key, value, timeout, version)
        command = self._set_command(key, value, timeout, version, tags)
        return bool(self._cache.get_client(write=True).execute_command(*command, "NX"))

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
        pipeline.execute()
        return []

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

    async def ainvalidate(self, **kwargs: Any) -> None:
        await sync_to_async(self.invalidate)(**kwargs)

    def _set_command(
        self, key: Any, value: Any, timeout: float | None, version: int | None, tags: Iterable[str]
    ) -> list[Any]:
        ttl = self.get_backend_timeout(timeout)
        options = write_options(None if ttl is None else int(ttl) * 1000, tags)
        return ["SET", self.make_and_validate_key(key, version), self._cache.dumps(value), *options]
