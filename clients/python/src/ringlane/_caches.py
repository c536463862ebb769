"""The two faces of the core: one for asyncio, and one that blocks."""

import asyncio
import contextlib
import functools
import inspect
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine, Iterable, Iterator, Mapping
from typing import Any, Concatenate, ParamSpec, Protocol, TypeVar, Unpack, cast, overload

from ._clients import AsyncClient, BlockingClient, is_client
from ._core import Core
from ._functions import Function
from ._runners import Stopped, run, settled
from ._types import Cached, Duration, Options, Settings
from ._warnings import log

P = ParamSpec("P")
T = TypeVar("T")


class _AsyncDecorator(Protocol):
    @overload
    def __call__(
        self, function: Callable[P, Awaitable[T]], /
    ) -> Cached[P, Coroutine[Any, Any, T], Coroutine[Any, Any, None]]: ...
    @overload
    def __call__(
        self, function: Callable[P, T], /
    ) -> Cached[P, Coroutine[Any, Any, T], Coroutine[Any, Any, None]]: ...


class AsyncCache(Core):
    """Wraps a client of `redis.asyncio`: standalone, from `Sentinel.master_for`, or for a cluster."""

    def __init__(self, client: AsyncClient, **settings: Unpack[Settings]) -> None:
        if not is_client(client, is_async=True):
            raise TypeError(
                "AsyncCache needs a client of redis.asyncio or valkey.asyncio; use Cache for one that blocks"
            )
        super().__init__(client, **settings)

    def cached(
        self,
        key: str | None = None,
        *,
        name: str | None = None,
        escape: bool = False,
        thread: bool = False,
        **options: Unpack[Options],
    ) -> _AsyncDecorator:
        """Caches the results of a function. The key, if any, and the tags are format strings over its parameters."""
        _check_key(key)

        def decorate(function: Callable[..., Any]) -> Any:
            calls = Function(self, function, options, key=key, name=name, escape=escape)
            compute = _off_the_loop(function) if thread else _on_the_loop(function)

            @functools.wraps(function)
            async def wrapper(*args: Any, **kwargs: Any) -> Any:
                filled_key, filled = calls.fill(args, kwargs)
                return await self.get_or_compute(filled_key, lambda: compute(*args, **kwargs), **filled)

            vars(wrapper)["invalidate"] = calls.invalidate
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
        return run(method(self._core, *args, **kwargs))

    return wrapper


class Cache:
    """Wraps a blocking client: standalone, from `Sentinel.master_for`, or for a cluster. Threads can share it."""

    def __init__(self, client: BlockingClient, **settings: Unpack[Settings]) -> None:
        if not is_client(client, is_async=False):
            raise TypeError(
                "Cache needs a blocking client of redis-py or valkey-py; use AsyncCache for asyncio"
            )
        self._core = Core(client, **settings)

    get = _blocking(Core.get)
    set = _blocking(Core.set)
    invalidate = _blocking(Core.invalidate)
    get_versioned = _blocking(Core.get_versioned)
    set_if_version = _blocking(Core.set_if_version)
    rate_limit = _blocking(Core.rate_limit)
    renew_lock = _blocking(Core.renew_lock)

    def get_or_compute(self, key: str, compute: Callable[[], T], **options: Unpack[Options]) -> T:
        """Returns the key's value. Of all callers that miss it together, one computes it and the others wait."""
        return run(self._core.get_or_compute(key, guarded(compute), **options))

    def get_or_compute_many(
        self, keys: Iterable[str], compute: Callable[[list[str]], Mapping[str, T]], **options: Unpack[Options]
    ) -> dict[str, T]:
        """Does the same for many keys. `compute` gets the missing ones, and leaves out those without a value."""
        return run(self._core.get_or_compute_many(keys, guarded(compute), **options))

    def cached(
        self,
        key: str | None = None,
        *,
        name: str | None = None,
        escape: bool = False,
        **options: Unpack[Options],
    ) -> Callable[[Callable[P, T]], Cached[P, T, None]]:
        """Caches the results of a function. The key, if any, and the tags are format strings over its parameters."""
        _check_key(key)

        def decorate(function: Callable[P, T]) -> Cached[P, T, None]:
            calls = Function(self._core, function, options, key=key, name=name, escape=escape)

            @functools.wraps(function)
            def wrapper(*args: P.args, **kwargs: P.kwargs) -> Any:
                filled_key, filled = calls.fill(args, kwargs)
                return self.get_or_compute(filled_key, lambda: function(*args, **kwargs), **filled)

            vars(wrapper)["invalidate"] = lambda *args, **kwargs: run(calls.invalidate(*args, **kwargs))
            return cast(Cached[P, T, None], wrapper)

        return decorate

    @contextlib.contextmanager
    def lock(self, name: str, ttl: Duration = "30s", *, wait: Duration | None = None) -> Iterator[int]:
        """Holds a lock for at most `ttl`, and gives its fencing token. `wait` is `ttl` by default."""
        token, has_failed = run(self._core._acquire(name, ttl, wait)), True
        try:
            yield token
            has_failed = False
        finally:
            run(self._core._release(name, token, ttl, has_failed=has_failed))


def _check_key(key: object) -> None:
    if callable(key):
        raise TypeError("the key is a format string; write @cache.cached() to have it derived")


def _on_the_loop(function: Callable[..., Any]) -> Callable[..., Any]:
    """A plain function may need the loop or its thread, so one that blocks only gets a warning."""
    has_warned = False

    def call(*args: Any, **kwargs: Any) -> Any:
        nonlocal has_warned
        result = function(*args, **kwargs)
        if not has_warned and not inspect.isawaitable(result):
            has_warned = True
            log.warning("%r blocks the event loop; pass thread=True", function)
        return result

    return call


def _off_the_loop(function: Callable[..., Any]) -> Callable[..., Any]:
    """Runs a plain function in the loop's default executor."""
    inner = inspect.unwrap(function, stop=inspect.iscoroutinefunction)
    if inspect.iscoroutinefunction(inner) or inspect.iscoroutinefunction(type(inner).__call__):
        return function

    async def call(*args: Any, **kwargs: Any) -> Any:
        async def work() -> Any:
            # A coroutine turns StopIteration into a RuntimeError. A future cannot carry it.
            return function(*args, **kwargs)

        return await settled(await asyncio.to_thread(lambda: run(work())))

    return call


def guarded(compute: Callable[P, T]) -> Callable[P, T]:
    """Makes a computation safe to call from a coroutine that must not suspend."""

    def call(*args: P.args, **kwargs: P.kwargs) -> T:
        try:
            result = compute(*args, **kwargs)
        except StopIteration as error:
            raise Stopped(error) from None
        if inspect.iscoroutine(result):
            result.close()
        if inspect.isawaitable(result):
            raise TypeError("Cache cannot await a computation; use AsyncCache")
        return result

    return call
