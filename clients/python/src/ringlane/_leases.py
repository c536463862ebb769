"""The commands that take, renew, fill and end leases, also with a server that lacks the newer ones."""

import contextlib
import time
from collections.abc import Callable, Iterator
from typing import Any

from ._arguments import Word, write_options
from ._classes import Classes
from ._clients import fields, is_a
from ._inheritance import Heir
from ._sender import Sender, report
from ._terms import Terms
from ._types import Unavailable
from ._warnings import log

# A computation that hangs loses its lease after this time.
RENEWAL_SECONDS_MAX = 300
RENEWALS_PER_LEASE = 3
# How long AGAIN is left out after a server has refused it.
OLDER_SERVER_SECONDS = 60
# A second invalidation would void the lease of the caller that was first. DELIFEQ would reach a class's origin.
DISCARD = "if redis.call('GET', KEYS[1]) == ARGV[1] then redis.call('INVALIDATE', 'KEYS', KEYS[1]) end"

Tokens = dict[str, bytes]


class Leases:
    def __init__(self, sender: Sender, prefix: str, fallback: bool) -> None:
        self.sender = sender
        self.fallback = fallback
        self.classes = Classes()
        self._prefix = prefix
        self._older_until = 0.0

    async def look_up(self, keys: list[str], terms: Terms, *, again: bool) -> dict[str, Any]:
        """Returns the reply to LEASE.GET, or the exception, for each key."""
        if terms.needs_classes:
            await self.classes.update(self.sender, self._prefix + keys[0])
        again = again and time.monotonic() >= self._older_until
        commands = [self._get_command(key, terms, again) for key in keys]
        replies = dict(
            zip(keys, await self.sender.send_all(commands, is_optional=self.fallback), strict=True)
        )
        outage = None
        for key, reply in replies.items():
            if isinstance(reply, Unavailable):
                outage = outage or reply
            elif again and isinstance(reply, Exception):
                # The caller asks once more, without the option. Any other error comes back then.
                self._older_until = time.monotonic() + OLDER_SERVER_SECONDS
                replies[key] = [b"refused", None, None]
        if outage and self.fallback:
            report(outage)
        return replies

    @contextlib.contextmanager
    def renewing(self, tokens: Tokens, terms: Terms, asked_at: float) -> Iterator[Callable[[], bool]]:
        """Gives a function that tells whether the leases may have run out."""
        held, lease_seconds = dict(tokens), terms.lease_ms / 1000
        began, renewed_at = time.monotonic(), asked_at

        async def renew() -> bool:
            nonlocal renewed_at
            if time.monotonic() - began >= RENEWAL_SECONDS_MAX:
                return False
            commands = [("LEASE.RENEW", self._prefix + key, held[key], terms.lease_ms) for key in held]
            for key, reply in zip(list(held), await self.sender.send_all(commands), strict=True):
                if reply == 1:
                    renewed_at = time.monotonic()
                elif not isinstance(reply, Unavailable):
                    del held[key]
            return bool(held)

        with contextlib.ExitStack() as stack:
            if held and terms.renews:
                stack.callback(self.sender.runner.repeat(lease_seconds / RENEWALS_PER_LEASE, renew))
            # The server counts whole milliseconds.
            yield lambda: time.monotonic() - renewed_at > lease_seconds - 0.001

    async def store(
        self, entries: dict[str, tuple[bytes, list[str]]], tokens: Tokens, terms: Terms
    ) -> set[str]:
        """Stores data with its tags, and returns the keys that took it. It removes the tokens that are used up."""
        commands, stored = [], set()
        for key, (data, tags) in entries.items():
            ttl_ms, _ = terms.times_ms(self._prefix + key, self.classes)
            commands.append(
                ("LEASE.SET", self._prefix + key, tokens[key], data, *write_options(ttl_ms, tags))
            )
        for key, reply in zip(entries, await self.sender.send_all(commands), strict=True):
            is_full = is_a(reply, "OutOfMemoryError")
            if is_full or isinstance(reply, Unavailable):
                log.warning("%r is not cached: %s", key, reply)
            elif isinstance(reply, Exception):
                raise reply
            elif reply:
                stored.add(key)
            if not is_full:
                del tokens[key]
        return stored

    async def end(self, tokens: Tokens) -> None:
        """A lease that cannot be ended runs out."""
        if tokens:
            await self.sender.send_all([("LEASE.END", self._prefix + key, tokens[key]) for key in tokens])

    async def discard(self, entries: dict[str, bytes]) -> None:
        """Tries to remove entries that still have this data, because only a missing or stale key has a lease."""
        commands = [("EVAL", DISCARD, 1, self._prefix + key, data) for key, data in entries.items()]
        replies = zip(entries, await self.sender.send_all(commands), strict=True)
        # The user may lack the right to run scripts.
        refused = [
            key for key, it in replies if isinstance(it, Exception) and not isinstance(it, Unavailable)
        ]
        await self.sender.send_all([("INVALIDATE", "KEYS", self._prefix + key) for key in refused])

    async def pass_on_tags(self, keys: list[str], terms: Terms, heir: Heir) -> None:
        """Only the server knows the tags that a stored value has inherited or taken from its result."""
        replies = await self.sender.send_all([("META", self._prefix + key) for key in keys], is_optional=True)
        for key, reply in zip(keys, replies, strict=True):
            if reply is None:
                heir.is_outdated = True
            elif isinstance(reply, Exception):
                heir.inherit(terms.tags(key))
            else:
                heir.inherit(tag.decode(errors="replace") for tag in fields(reply)[b"tags"])

    def _get_command(self, key: str, terms: Terms, again: bool) -> list[Word]:
        words: list[Word] = ["LEASE.GET", self._prefix + key, terms.lease_ms, "WAIT", 0]
        _, stale_ms = terms.times_ms(self._prefix + key, self.classes)
        if stale_ms is not None:
            words += ["STALE", stale_ms]
        return [*words, "AGAIN"] if again else words
