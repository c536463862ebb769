"""Gets values, and computes the missing ones under leases.

A caller never waits at the server, but asks again after a pause. A waiting command would occupy a connection, and
enough of them would leave none for the holder's value.
"""

import logging
import time
from collections.abc import Awaitable, Callable, Iterable, Mapping
from typing import Any

from redis.exceptions import OutOfMemoryError

from ._arguments import Word, listed, milliseconds, write_options
from ._sender import Sender, settled
from ._types import Duration, Serializer, Unavailable

log = logging.getLogger("ringlane")

# A caller waits this many leases for the values of others, so it outlasts a holder that has died.
WAIT_LEASES_MAX = 3
# How long a caller tries a cache that is known to be down.
PROBE_SECONDS = 1.0

Compute = Callable[[list[str]], Mapping[str, Any] | Awaitable[Mapping[str, Any]]]


class Terms:
    """The checked `Options` of one call."""

    def __init__(
        self,
        default_lease: Duration,
        *,
        ttl: Duration | None = None,
        stale: Duration | None = None,
        tags: Iterable[str] | Callable[[str], Iterable[str]] = (),
        lease: Duration | None = None,
    ) -> None:
        self.lease_ms = milliseconds(default_lease if lease is None else lease)
        self._stale_ms = None if stale is None else milliseconds(stale)
        self._ttl_ms = None if ttl is None else milliseconds(ttl) + (self._stale_ms or 0)
        self._tags = tags if callable(tags) else listed(tags)

    def of_get(self) -> list[Word]:
        words: list[Word] = [self.lease_ms, "WAIT", 0]
        return words if self._stale_ms is None else [*words, "STALE", self._stale_ms]

    def of_set(self, key: str) -> list[Word]:
        return write_options(self._ttl_ms, self._tags(key) if callable(self._tags) else self._tags)


class Health:
    """What the callers of one cache know about whether it is down."""

    def __init__(self) -> None:
        self.answered_at = 0.0
        # While the cache is down, the time before which no caller tries it.
        self.probe_at: float | None = None


class Leases:
    def __init__(self, sender: Sender, serializer: Serializer, prefix: str, fallback: bool) -> None:
        self._sender = sender
        self._serializer = serializer
        self._prefix = prefix
        self._fallback = fallback
        self.health = Health()

    async def fetch(self, keys: list[str], compute: Compute, terms: Terms) -> dict[str, Any]:
        """Never waits while it holds a lease, so callers with overlapping keys cannot deadlock."""
        values: dict[str, Any] = {}
        began, pending = time.monotonic(), list(dict.fromkeys(keys))
        while pending:
            may_wait = time.monotonic() - began < WAIT_LEASES_MAX * terms.lease_ms / 1000
            replies = dict(zip(pending, await self._look_up(pending, terms), strict=True))
            tokens = {key: it[2] for key, it in replies.items() if isinstance(it, list) and it[2]}
            missing, pending = [], []
            try:
                for key, reply in replies.items():
                    if key in tokens or (self._fallback and isinstance(reply, Unavailable)):
                        missing.append(key)
                    elif isinstance(reply, Exception):
                        raise reply
                    elif reply[1] is not None:
                        values[key] = self._serializer.loads(reply[1])
                    else:
                        (pending if reply[0] == b"busy" and may_wait else missing).append(key)
                if missing:
                    values |= await self._fill(missing, compute, tokens, terms)
            finally:
                # A lease that cannot be ended runs out.
                await self._sender.send_all(
                    [("LEASE.END", self._prefix + key, tokens[key]) for key in tokens]
                )
            if pending:
                await self._sender.pause(began)
        return {key: values[key] for key in keys if key in values}

    async def _look_up(self, keys: list[str], terms: Terms) -> list[Any]:
        began, rest_seconds, is_down = time.monotonic(), self._sender.timeout_seconds, False
        if self.health.probe_at is not None:
            if began < self.health.probe_at:
                return [Unavailable("the cache is down")] * len(keys)
            self.health.probe_at, is_down = began + rest_seconds, True
        commands = [("LEASE.GET", self._prefix + key, *terms.of_get()) for key in keys]
        replies = await self._sender.send_all(commands, min(PROBE_SECONDS, rest_seconds) if is_down else None)
        outages = [reply for reply in replies if isinstance(reply, Unavailable)]
        if len(outages) < len(replies):
            self.health.answered_at, self.health.probe_at = time.monotonic(), None
        # If other keys were served meanwhile, only a part of the cache is down.
        elif self._fallback and self.health.answered_at < began:
            self.health.probe_at = time.monotonic() + rest_seconds
        if outages and self._fallback:
            log.warning("computing without the cache, because %s", outages[0])
        return replies

    async def _fill(
        self, keys: list[str], compute: Compute, tokens: dict[str, bytes], terms: Terms
    ) -> dict[str, Any]:
        """Computes values and stores those that have a token. It removes the tokens that need no LEASE.END."""
        began = time.monotonic()
        computed = await settled(compute(list(keys)))
        if tokens and time.monotonic() - began > terms.lease_ms / 1000:
            log.warning(
                "%r is not cached, because its computation outlasted the lease; raise `lease`", keys[0]
            )
        data = {key: self._dumps(computed[key]) for key in keys if key in computed}
        # The caller that computes gets what later callers will get, such as a list for a tuple.
        values = {key: self._serializer.loads(data[key]) for key in data}
        held = [key for key in data if key in tokens]
        commands = [
            ("LEASE.SET", self._prefix + key, tokens[key], data[key], *terms.of_set(key)) for key in held
        ]
        for key, reply in zip(held, await self._sender.send_all(commands), strict=True):
            if isinstance(reply, Unavailable | OutOfMemoryError):
                log.warning("%r is not cached: %s", key, reply)
            elif isinstance(reply, Exception):
                raise reply
            if not isinstance(reply, OutOfMemoryError):
                del tokens[key]
        return values

    def _dumps(self, value: Any) -> bytes:
        data = self._serializer.dumps(value)
        return data.encode() if isinstance(data, str) else data
