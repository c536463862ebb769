"""The two faces of the core: one for asyncio, and one that blocks."""

import contextlib
import functools
import inspect
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine, Iterable, Iterator, Mapping
from typing import Any, Concatenate, ParamSpec, TypeVar, Unpack, cast

from ._arguments import listed
from ._core import Core
from ._sender import AsyncClient, BlockingClient
from ._types import Duration, Options, Settings

P = ParamSpec("P")
T = TypeVar("T")


class AsyncCache(Core):
    """Wraps a client of `redis.asyncio`: standalone, from `Sentinel.master_for`, or for a cluster."""

    def __init__(self, client: AsyncClient, **settings: Unpack[Settings]) -> None:
        if not isinstance(client, AsyncClient):
            raise TypeError("AsyncCache needs a client of redis.asyncio; use Cache for one that blocks")
        super().__init__(client, **settings)

    def cached(
        self, key: str, **options: Unpack[Options]
    ) -> Callable[[Callable[P, Awaitable[T]]], Callable[P, Coroutine[Any, Any, T]]]:
        """Caches the results of a function. The key and the tags are format strings over its parameters."""

        def decorate(function: Callable[P, Awaitable[T]]) -> Callable[P, Coroutine[Any, Any, T]]:
            template = _Template(function, key, options)

            @functools.wraps(function)
            async def wrapper(*args: P.args, **kwargs: P.kwargs) -> T:
                name, filled = template.fill(args, kwargs)
                return await self.get_or_compute(name, lambda: function(*args, **kwargs), **filled)

            return wrapper

        return decorate

    @contextlib.asynccontextmanager
    async def lock(
        self, name: str, ttl: Duration = "30s", *, wait: Duration | None = None
    ) -> AsyncIterator[int]:
        """Holds a lock for at most `ttl`, and gives its fencing token. `wait` is `ttl` by default."""
        token, has_failed = await self._acquire(name, ttl, wait), True
        try:
            yield token
            has_failed = False
        finally:
            await self._release(name, token, ttl, has_failed=has_failed)


def _blocking(
    method: Callable[Concatenate[Core, P], Coroutine[Any, Any, T]],
) -> Callable[Concatenate["Cache", P], T]:
    @functools.wraps(method)
    def wrapper(self: "Cache", /, *args: P.args, **kwargs: P.kwargs) -> T:
        return _run(method(self._core, *args, **kwargs))

    return wrapper


class Cache:
    """Wraps a blocking client: standalone, from `Sentinel.master_for`, or for a cluster. Threads can share it."""

    def __init__(self, client: BlockingClient, **settings: Unpack[Settings]) -> None:
        if not isinstance(client, BlockingClient):
            raise TypeError("Cache needs a blocking client of redis-py; use AsyncCache for redis.asyncio")
        self._core = Core(client, **settings)

    invalidate = _blocking(Core.invalidate)
    get_versioned = _blocking(Core.get_versioned)
    set_if_version = _blocking(Core.set_if_version)
    rate_limit = _blocking(Core.rate_limit)
    renew_lock = _blocking(Core.renew_lock)

    def get_or_compute(self, key: str, compute: Callable[[], T], **options: Unpack[Options]) -> T:
        """Returns the key's value. Of all callers that miss it together, one computes it and the others wait."""
        return _run(self._core.get_or_compute(key, _guarded(compute), **options))

    def get_or_compute_many(
        self, keys: Iterable[str], compute: Callable[[list[str]], Mapping[str, T]], **options: Unpack[Options]
    ) -> dict[str, T]:
        """Does the same for many keys. `compute` gets the missing ones, and leaves out those without a value."""
        return _run(self._core.get_or_compute_many(keys, _guarded(compute), **options))

    def cached(self, key: str, **options: Unpack[Options]) -> Callable[[Callable[P, T]], Callable[P, T]]:
        """Caches the results of a function. The key and the tags are format strings over its parameters."""

        def decorate(function: Callable[P, T]) -> Callable[P, T]:
            template = _Template(function, key, options)

            @functools.wraps(function)
            def wrapper(*args: P.args, **kwargs: P.kwargs) -> T:
                name, filled = template.fill(args, kwargs)
                return self.get_or_compute(name, lambda: function(*args, **kwargs), **filled)

            return wrapper

        return decorate

    @contextlib.contextmanager
    def lock(self, name: str, ttl: Duration = "30s", *, wait: Duration | None = None) -> Iterator[int]:
        """Holds a lock for at most `ttl`, and gives its fencing token. `wait` is `ttl` by default."""
        token, has_failed = _run(self._core._acquire(name, ttl, wait)), True
        try:
            yield token
            has_failed = False
        finally:
            _run(self._core._release(name, token, ttl, has_failed=has_failed))


class _Template:
    """The key and the options of a decorated function."""

    def __init__(self, function: Callable[..., Any], key: str, options: Options) -> None:
        self._signature, self._key, self._options = inspect.signature(function), key, options
        tags = options.get("tags", ())
        self._tags = None if callable(tags) else listed(tags)

    def fill(self, args: tuple[Any, ...], kwargs: dict[str, Any]) -> tuple[str, Options]:
        bound = self._signature.bind(*args, **kwargs)
        bound.apply_defaults()
        options = self._options.copy()
        if self._tags is not None:
            options["tags"] = [tag.format_map(bound.arguments) for tag in self._tags]
        return self._key.format_map(bound.arguments), options


class _Stopped(Exception):
    """Carries a computation's StopIteration, which a coroutine would turn into a RuntimeError."""


def _guarded(compute: Callable[P, T]) -> Callable[P, T]:
    def call(*args: P.args, **kwargs: P.kwargs) -> T:
        try:
            result = compute(*args, **kwargs)
        except StopIteration as error:
            raise _Stopped(error) from None
        if inspect.iscoroutine(result):
            result.close()
        if inspect.isawaitable(result):
            raise TypeError("Cache cannot await a computation; use AsyncCache")
        return result

    return call


def _run(coroutine: Coroutine[Any, Any, T]) -> T:
    """Runs a coroutine that never suspends, which needs no event loop."""
    try:
        coroutine.send(None)
    except StopIteration as end:
        return cast(T, end.value)
    except _Stopped as stopped:
        raise stopped.args[0] from None
    raise AssertionError("a blocking client has suspended")
