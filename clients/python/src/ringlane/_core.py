"""The operations of a cache, written once as coroutines for both kinds of client."""

import json
import re
import time
from collections.abc import Awaitable, Callable, Iterable, Mapping
from typing import Any, TypeVar, Unpack, cast, overload

from ._arguments import TAGS_MAX, Word, escaped, listed, milliseconds, write_options
from ._clients import Adapter, AsyncClient, BlockingClient, Command, fields
from ._fetch import Compute, Fetch
from ._leases import Leases
from ._models import dumped
from ._runners import settled
from ._sender import Sender, report
from ._terms import MISSING, Terms, decoded
from ._types import Duration, LockBusy, LockLost, Options, RateLimit, Serializer, Unavailable, Versioned
from ._warnings import Ambiguity, log

T = TypeVar("T")


class Core:
    def __init__(
        self,
        client: BlockingClient | AsyncClient,
        *,
        serializer: Serializer = json,
        prefix: str = "",
        lease: Duration | None = None,
        timeout: Duration = "10s",
        fallback: bool = True,
    ) -> None:
        self._sender = Sender(Adapter(client), milliseconds(timeout) / 1000)
        self._leases = Leases(self._sender, prefix, fallback)
        self._serializer = serializer
        self._prefix = prefix
        self._lease = lease
        self._rates = Ambiguity("different rate limits share it; pass separate=True")

    async def get(self, key: str, default: Any = None) -> Any:
        """Returns the key's value, or `default`."""
        data = await self._send_or_fall_back("GET", self._prefix + key)
        value = decoded(self._serializer, key, data)
        return default if value is MISSING else value

    async def set(
        self, key: str, value: Any, *, ttl: Duration | None = None, tags: Iterable[str] = ()
    ) -> bool:
        """Stores a value. Returns False if the cache is down."""
        name, ttl_ms = self._prefix + key, None if ttl is None else milliseconds(ttl)
        if ttl_ms == 0:
            await self.invalidate(keys=[key])
            return True
        data = dumped(self._serializer, value)
        return bool(await self._send_or_fall_back("SET", name, data, *write_options(ttl_ms, tags)))

    @overload
    async def get_or_compute(
        self, key: str, compute: Callable[[], Awaitable[T]], **options: Unpack[Options]
    ) -> T: ...
    @overload
    async def get_or_compute(self, key: str, compute: Callable[[], T], **options: Unpack[Options]) -> T: ...
    async def get_or_compute(self, key: str, compute: Callable[[], Any], **options: Unpack[Options]) -> Any:
        """Returns the key's value. Of all callers that miss it together, one computes it and the others wait."""
        return (await self.get_or_compute_many([key], _for_many(key, compute), **options))[key]

    async def get_or_compute_many(
        self,
        keys: Iterable[str],
        compute: Callable[[list[str]], Awaitable[Mapping[str, T]] | Mapping[str, T]],
        **options: Unpack[Options],
    ) -> dict[str, T]:
        """Does the same for many keys. `compute` gets the missing ones, and leaves out those without a value."""
        return await Fetch(self._leases, compute, Terms(self._serializer, self._lease, **options)).run(
            listed(keys)
        )

    async def invalidate(
        self,
        *,
        keys: Iterable[str] = (),
        tags: Iterable[str] = (),
        classes: Iterable[str] = (),
        patterns: Iterable[str] = (),
    ) -> None:
        """Removes values from the cache, or raises. It is safe to repeat."""
        names, literal_prefix = escaped(tags), re.sub(r"[*?\[\]\\]", r"\\\g<0>", self._prefix)
        keyed = [("INVALIDATE", "KEYS", self._prefix + key) for key in listed(keys)]
        keyless: list[Command] = [
            *(("INVALIDATE", "TAGS", *names[at : at + TAGS_MAX]) for at in range(0, len(names), TAGS_MAX)),
            *(("INVALIDATE", "CLASS", name) for name in listed(classes)),
            *(("INVALIDATE", "MATCH", literal_prefix + pattern) for pattern in listed(patterns)),
        ]
        for reply in await self._sender.send_all(keyed):
            if isinstance(reply, Exception):
                raise reply
        for command in keyless:
            await self._sender.send(*command)

    async def get_versioned(self, key: str) -> Versioned:
        """Returns a value with the version that `set_if_version` needs."""
        reply = await self._sender.send("META", self._prefix + key, "VALUE")
        if reply is None:
            return Versioned(None, 0)
        entry = fields(reply)
        if entry[b"version"] is None:
            raise ValueError(f"{key!r} has no version; create it with set_if_version and the version 0")
        return Versioned(self._serializer.loads(entry[b"value"]), int(entry[b"version"]))

    async def set_if_version(
        self, key: str, value: Any, version: int, *, ttl: Duration | None = None, tags: Iterable[str] = ()
    ) -> int | None:
        """Writes a value if the key still has this version. Returns the new version, or None after a conflict."""
        if ttl is not None and milliseconds(ttl) == 0:
            raise ValueError("a versioned value needs a `ttl` above 0, or None for no expiry")
        options = write_options(None if ttl is None else milliseconds(ttl), tags)
        data = dumped(self._serializer, value)
        reply = await self._sender.send("SET", self._prefix + key, data, "IFVERSION", version, *options)
        return None if reply is None else int(reply)

    async def rate_limit(
        self,
        name: str,
        limit: int,
        per: Duration,
        *,
        burst: int | None = None,
        cost: int = 1,
        separate: bool = False,
    ) -> RateLimit:
        """Allows `limit` requests in the time `per`, and up to `burst` at once, which is `limit` by default."""
        per_ms = milliseconds(per)
        # The command takes whole seconds.
        rate = (limit * 1000, per_ms) if per_ms % 1000 else (limit, per_ms // 1000)
        size = limit if burst is None else burst
        key = f"{self._prefix}rate:{name}" + (f":{limit}/{per_ms}/{size}" if separate else "")
        self._rates.note(key, (limit, per_ms, size))
        reply = await self._sender.send("CL.THROTTLE", key, size - 1, *rate, cost)
        limited, _, remaining, retry_after, reset_after = cast(list[int], reply)
        return RateLimit(not limited, remaining, None if retry_after < 0 else retry_after, reset_after)

    async def renew_lock(self, name: str, token: int, ttl: Duration = "30s") -> None:
        """Makes a lock last for `ttl` from now, or raises `LockLost`."""
        if not await self._sender.send("LOCK.RENEW", self._lock_key(name), token, milliseconds(ttl)):
            raise LockLost(f"the lock {name!r} expired or was removed while in use; raise `ttl`, or renew it")

    async def _fetch_one(self, key: str, compute: Callable[[], Any], terms: Terms) -> Any:
        return (await Fetch(self._leases, _for_many(key, compute), terms).run([key]))[key]

    async def _send_or_fall_back(self, *command: Word) -> Any:
        try:
            return await self._sender.send(
                *command, is_optional=self._leases.fallback and command[0] == "GET"
            )
        except Unavailable as outage:
            if not self._leases.fallback:
                raise
            report(outage)
            return None

    async def _acquire(self, name: str, ttl: Duration, wait: Duration | None) -> int:
        began, wait_seconds = time.monotonic(), milliseconds(ttl if wait is None else wait) / 1000
        while not (token := await self._sender.send("LOCK", self._lock_key(name), milliseconds(ttl))):
            if time.monotonic() - began >= wait_seconds:
                raise LockBusy(f"another caller holds the lock {name!r}")
            await self._sender.pause(began)
        return int(token)

    async def _release(self, name: str, token: int, ttl: Duration, *, has_failed: bool) -> None:
        # An UNLOCK that the client has repeated also returns 0, so only a renewal shows that the lock was lost.
        if not has_failed:
            await self.renew_lock(name, token, ttl)
        try:
            await self._sender.send("UNLOCK", self._lock_key(name), token)
        except Exception as error:
            log.warning("the lock %r stays until it expires: %s", name, error)

    def _lock_key(self, name: str) -> str:
        return f"{self._prefix}lock:{name}"


def _for_many(key: str, compute: Callable[[], Any]) -> Compute:
    async def compute_one(_: list[str]) -> dict[str, Any]:
        return {key: await settled(compute())}

    return compute_one
