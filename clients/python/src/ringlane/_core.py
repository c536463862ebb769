"""The operations of a cache, written once as coroutines for both kinds of client."""

import json
import re
import time
from collections.abc import Awaitable, Callable, Iterable, Mapping
from typing import Any, TypeVar, Unpack, cast, overload

from ._arguments import escaped, listed, milliseconds, write_options
from ._leases import Leases, Terms, log
from ._sender import AsyncClient, BlockingClient, Command, Sender, settled
from ._types import Duration, LockBusy, LockLost, Options, RateLimit, Serializer, Versioned

T = TypeVar("T")

# The server's limit for one INVALIDATE.
TAGS_MAX = 1024


class Core:
    def __init__(
        self,
        client: BlockingClient | AsyncClient,
        *,
        serializer: Serializer = json,
        prefix: str = "",
        lease: Duration = "10s",
        timeout: Duration = "10s",
        fallback: bool = True,
    ) -> None:
        self._sender = Sender(client, milliseconds(timeout) / 1000)
        self._leases = Leases(self._sender, serializer, prefix, fallback)
        self._serializer = serializer
        self._prefix = prefix
        self._lease = lease

    @overload
    async def get_or_compute(
        self, key: str, compute: Callable[[], Awaitable[T]], **options: Unpack[Options]
    ) -> T: ...
    @overload
    async def get_or_compute(self, key: str, compute: Callable[[], T], **options: Unpack[Options]) -> T: ...
    async def get_or_compute(self, key: str, compute: Callable[[], Any], **options: Unpack[Options]) -> Any:
        """Returns the key's value. Of all callers that miss it together, one computes it and the others wait."""

        async def compute_one(_: list[str]) -> dict[str, Any]:
            return {key: await settled(compute())}

        return (await self.get_or_compute_many([key], compute_one, **options))[key]

    async def get_or_compute_many(
        self,
        keys: Iterable[str],
        compute: Callable[[list[str]], Awaitable[Mapping[str, T]] | Mapping[str, T]],
        **options: Unpack[Options],
    ) -> dict[str, T]:
        """Does the same for many keys. `compute` gets the missing ones, and leaves out those without a value."""
        return await self._leases.fetch(listed(keys), compute, Terms(self._lease, **options))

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
        fields = reply if isinstance(reply, dict) else dict(zip(reply[::2], reply[1::2], strict=True))
        if fields[b"version"] is None:
            raise ValueError(f"{key!r} has no version; create it with set_if_version and the version 0")
        return Versioned(self._serializer.loads(fields[b"value"]), int(fields[b"version"]))

    async def set_if_version(
        self, key: str, value: Any, version: int, *, ttl: Duration | None = None, tags: Iterable[str] = ()
    ) -> int | None:
        """Writes a value if the key still has this version. Returns the new version, or None after a conflict."""
        options = write_options(None if ttl is None else milliseconds(ttl), tags)
        data = self._serializer.dumps(value)
        reply = await self._sender.send("SET", self._prefix + key, data, "IFVERSION", version, *options)
        return None if reply is None else int(reply)

    async def rate_limit(
        self, name: str, limit: int, per: Duration, *, burst: int | None = None, cost: int = 1
    ) -> RateLimit:
        """Allows `limit` requests in the time `per`, and up to `burst` at once, which is `limit` by default."""
        per_ms = milliseconds(per)
        # The command takes whole seconds.
        rate = (limit * 1000, per_ms) if per_ms % 1000 else (limit, per_ms // 1000)
        size = limit if burst is None else burst
        reply = await self._sender.send("CL.THROTTLE", f"{self._prefix}rate:{name}", size - 1, *rate, cost)
        limited, _, remaining, retry_after, reset_after = cast(list[int], reply)
        return RateLimit(not limited, remaining, None if retry_after < 0 else retry_after, reset_after)

    async def renew_lock(self, name: str, token: int, ttl: Duration = "30s") -> None:
        """Makes a lock last for `ttl` from now, or raises `LockLost`."""
        if not await self._sender.send("LOCK.RENEW", self._lock_key(name), token, milliseconds(ttl)):
            raise LockLost(f"the lock {name!r} expired or was removed while in use; raise `ttl`, or renew it")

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
