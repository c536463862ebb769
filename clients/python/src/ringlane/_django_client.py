"""The client behind the Django backend, which puts the time limit around each of Django's operations.

Values are pickled in the caller's thread, because that can run a query.
"""

import functools
from collections.abc import Callable, Iterable
from typing import Any

import redis
from django.core.cache.backends.redis import RedisCacheClient
from django.utils.module_loading import import_string

from ._caches import Cache
from ._clients import Command, fields, is_a, is_cluster
from ._runners import run
from ._sender import report
from ._terms import MISSING, decoded
from ._types import Settings, Unavailable


class BackendUnavailable(Unavailable, redis.ConnectionError, redis.TimeoutError):
    """Is also caught by code that was written for Django's own backend."""


class Client(RedisCacheClient):
    """Uses the application's client if the option `client` names one."""

    _serializer: Any

    def __init__(self, servers: list[str], settings: Settings, client: Any = None, **options: Any) -> None:
        super().__init__(servers, **options)
        given = import_string(client) if isinstance(client, str) else client
        # Django makes a client for each operation, which takes longer than the operation.
        self._writer = super().get_client(None, write=True) if given is None else given
        self._has_readers = given is None and len(servers) > 1
        self.values = Values(self._serializer)
        self.cache = Cache(self._writer, **settings | {"serializer": self.values})

    def get_client(self, key: Any = None, *, write: bool = False) -> Any:
        return super().get_client(key) if self._has_readers and not write else self._writer

    def perform(
        self,
        name: str,
        call: Callable[[], Any],
        *,
        otherwise: Any = MISSING,
        reads: bool = False,
        command: Command | None = None,
    ) -> Any:
        """Makes one attempt, as Django does. With `fallback`, it returns `otherwise` while the cache is down."""
        core = self.cache._core
        falls_back = core._leases.fallback and otherwise is not MISSING

        async def work() -> Any:
            return call()

        try:
            return run(
                core._sender.perform(
                    name, work, is_optional=falls_back and reads, repeats=False, command=command
                )
            )
        except Unavailable as outage:
            cause = outage.__cause__
            if falls_back:
                report(outage)
                return otherwise
            if cause and is_a(cause, "ResponseError", "ClusterError", "RedisClusterException", "ValkeyError"):
                raise cause from None
            raise BackendUnavailable(*outage.args) from cause

    def get(self, key: Any, default: Any) -> Any:
        # A subclass of the client may have a `get` of its own.
        is_plain = not self._has_readers and type(self._writer) is redis.Redis
        command = ("GET", key) if is_plain else None
        data = self.perform(
            "GET", lambda: self.get_client(key).get(key), otherwise=None, reads=True, command=command
        )
        value = decoded(self.values, key, data)
        return default if value is MISSING else value

    def get_many(self, keys: Iterable[Any]) -> dict[Any, Any]:
        names, client = list(keys), self.get_client()
        read = client.mget_nonatomic if is_cluster(client) else client.mget
        found = self.perform("MGET", lambda: read(names), otherwise=[], reads=True) if names else []
        values = {key: decoded(self.values, key, data) for key, data in zip(names, found, strict=False)}
        return {key: value for key, value in values.items() if value is not MISSING}

    def has_key(self, key: Any) -> Any:
        return self.perform("EXISTS", functools.partial(super().has_key, key), otherwise=False, reads=True)

    def touch(self, key: Any, timeout: Any) -> Any:
        return self.perform("EXPIRE", functools.partial(super().touch, key, timeout))

    def incr(self, key: Any, delta: int) -> Any:
        return self.perform("INCRBY", functools.partial(super().incr, key, delta))

    def delete(self, key: Any) -> Any:
        return self.perform("DEL", functools.partial(super().delete, key))

    def delete_many(self, keys: Any) -> None:
        self.perform("DEL", functools.partial(super().delete_many, keys))

    def clear(self) -> Any:
        return self.perform("FLUSHDB", super().clear)

    def write(self, *command: Any) -> Any:
        return self.perform(command[0], lambda: self._writer.execute_command(*command))

    def get_with_tags(self, key: str) -> tuple[Any, list[str]]:
        """Returns `MISSING` for a key without a value, and raises while the cache is down."""
        try:
            reply = fields(
                self.perform("META", lambda: self._writer.execute_command("META", key, "VALUE")) or {}
            )
        except Exception as error:
            if not is_a(error, "NoPermissionError"):
                raise
            return self.get(key, MISSING), []
        return decoded(self.values, key, reply.get(b"value")), [
            tag.decode() for tag in reply.get(b"tags", [])
        ]


class Values:
    """Django's serializer, as `Cache` needs it."""

    def __init__(self, serializer: Any) -> None:
        self._serializer = serializer

    def dumps(self, value: Any) -> bytes | str:
        # Django leaves integers as they are, for INCR.
        data: bytes | str | int = self._serializer.dumps(value)
        return str(data) if isinstance(data, int) else data

    def loads(self, data: bytes) -> Any:
        return self._serializer.loads(data)
