"""One call that gets values, and computes the missing ones under leases.

A caller never waits at the server, but asks again after a pause. A waiting command would occupy a connection, and
enough of them would leave none for the holder's value.
"""

import time
from collections.abc import Awaitable, Callable, Mapping
from typing import Any

from ._inheritance import Heir, current_heir
from ._leases import Leases, Tokens
from ._models import dumped
from ._runners import settled
from ._terms import MISSING, Terms, decoded
from ._types import Unavailable
from ._warnings import log

# A caller waits this many leases for the values of others, so it outlasts a holder that has died.
WAIT_LEASES_MAX = 3

Compute = Callable[[list[str]], Mapping[str, Any] | Awaitable[Mapping[str, Any]]]


class Fetch:
    def __init__(self, leases: Leases, compute: Compute, terms: Terms) -> None:
        self._leases, self._compute, self._terms = leases, compute, terms
        self._began = self._asked_at = time.monotonic()
        self._heir = current_heir()
        self._found: dict[str, Any] = {}
        self._computed: dict[str, Any] = {}
        # The id of the one lease that this call waits for, by key.
        self._awaited: dict[str, bytes] = {}
        self._discarded: set[str] = set()
        self._has_waited = False

    async def run(self, keys: list[str]) -> dict[str, Any]:
        """Never waits while it holds a lease, so callers with overlapping keys cannot deadlock."""
        pending = await self._round(list(dict.fromkeys(keys)), None)
        # The keys that others give up are computed together, after the wait for the rest.
        given_up: list[str] = []
        while pending:
            await self._leases.sender.pause(self._began)
            pending = await self._round(pending, given_up)
        self._has_waited = True
        while given_up:
            given_up = await self._round(given_up, [])
        if self._heir and self._found:
            await self._leases.pass_on_tags(list(self._found), self._terms, self._heir)
        values = self._computed | self._found
        return {key: values[key] for key in keys if key in values}

    async def _round(self, keys: list[str], given_up: list[str] | None) -> list[str]:
        """Returns the keys to ask for again. `given_up` is None in the first round."""
        self._asked_at = time.monotonic()
        tokens: Tokens = {}
        try:
            missing, pending = await self._ask(keys, tokens, again=given_up is not None)
            if given_up is None:
                # Only a second reply names the lease, which may change hands while this call computes.
                if pending:
                    more, pending = await self._ask(pending, tokens, again=True)
                    missing += more
            elif pending or given_up:
                given_up += missing
                return pending
            if missing:
                await self._fill(missing, tokens)
            return pending
        finally:
            await self._leases.end(tokens)

    async def _ask(self, keys: list[str], tokens: Tokens, *, again: bool) -> tuple[list[str], list[str]]:
        """Returns the keys to compute and those to ask for again. It adds to `tokens`."""
        replies = await self._leases.look_up(keys, self._terms, again=again)
        tokens.update(_tokens(replies))
        missing: list[str] = []
        pending: list[str] = []
        undecodable: dict[str, bytes] = {}
        for key, reply in replies.items():
            if isinstance(reply, Exception):
                if not (self._leases.fallback and isinstance(reply, Unavailable)):
                    raise reply
                missing.append(key)
            elif reply[0] in (b"busy", b"refused"):
                (pending if self._may_wait(key, reply[1]) else missing).append(key)
            elif self._accept(key, reply[1]):
                if key in tokens and not self._terms.background:
                    missing.append(key)
            elif reply[1] is None or key in tokens or key in self._discarded:
                missing.append(key)
            else:
                undecodable[key] = reply[1]
        if tokens and self._terms.background:
            self._refresh_in_background(tokens)
        if undecodable:
            self._discarded.update(undecodable)
            await self._leases.discard(undecodable)
        return missing, [*pending, *undecodable]

    def _accept(self, key: str, data: bytes | None) -> bool:
        if (value := decoded(self._terms.serializer, key, data)) is not MISSING:
            self._found[key] = value
        return value is not MISSING

    def _may_wait(self, key: str, lease_id: bytes | None) -> bool:
        if self._has_waited or not self._terms.stores:
            return False
        if lease_id and self._awaited.setdefault(key, lease_id) != lease_id:
            return False
        return time.monotonic() - self._began < WAIT_LEASES_MAX * self._terms.lease_ms / 1000

    def _refresh_in_background(self, tokens: Tokens) -> None:
        """Takes the tokens of the stale values, unless too many refreshes are running."""
        keys = [key for key in tokens if key in self._found]
        taken, fetch = {key: tokens[key] for key in keys}, Fetch(self._leases, self._compute, self._terms)
        fetch._heir = None

        async def refresh() -> None:
            try:
                await fetch._fill(keys, taken)
            except Exception:
                log.warning("%r stays stale, because its refresh failed", keys[0], exc_info=True)
            finally:
                await self._leases.end(taken)

        if keys and self._leases.sender.runner.refresh(refresh):
            for key in keys:
                del tokens[key]

    async def _fill(self, keys: list[str], tokens: Tokens) -> None:
        """Computes values and stores those that have a token. It removes the tokens that need no LEASE.END."""
        terms, entries, heir = self._terms, {}, Heir()
        try:
            with self._leases.renewing(tokens, terms, self._asked_at) as has_run_out, heir:
                computed = await settled(self._compute(list(keys)))
        except Exception:
            if not (terms.stale_on_error and all(key in self._found for key in keys)):
                raise
            # A stale value may have been invalidated meanwhile.
            for key in keys:
                del self._found[key]
            await self._read_again(keys, (b"hit", b"stale"))
            if not all(key in self._found for key in keys):
                raise
            return log.warning("%r stays stale, because its refresh failed", keys[0], exc_info=True)
        finally:
            self._pass_on(keys, heir)
        for key in keys:
            self._found.pop(key, None)
            if key not in computed:
                continue
            text = dumped(terms.serializer, computed[key])
            data = text.encode() if isinstance(text, str) else text
            # The caller that computes gets what later callers will get, such as a list for a tuple.
            self._computed[key] = terms.serializer.loads(data)
            tags = heir.added_to(terms.tags(key, computed[key]), key)
            if self._heir:
                self._heir.inherit(tags)
            if key in tokens and terms.stores and not heir.is_outdated:
                entries[key] = data, tags
        is_late = has_run_out()
        stored = await self._leases.store(entries, tokens, terms)
        if is_late and (refused := entries.keys() - stored):
            log.warning(
                "%r is not cached, because its computation outlasted the lease; raise `lease`", min(refused)
            )
        if terms.prefers_stored and not stored and self._leases.sender.health.probe_at is None:
            await self._read_again(keys, (b"hit",))

    def _pass_on(self, keys: list[str], heir: Heir) -> None:
        """An outer computation depends on these keys even if they have no values, or it catches their error."""
        if self._heir:
            for key in keys:
                self._heir.inherit(self._terms.tags(key))
            self._heir.inherit(heir.tags)
            self._heir.is_outdated |= heir.is_outdated

    async def _read_again(self, keys: list[str], states: tuple[bytes, ...]) -> None:
        replies = await self._leases.look_up(keys, self._terms, again=True)
        await self._leases.end(_tokens(replies))
        for key, reply in replies.items():
            if isinstance(reply, list) and reply[0] in states:
                self._accept(key, reply[1])
            elif isinstance(reply, list) and reply[0] == b"refused":
                await self._read_again([key], states)


def _tokens(replies: dict[str, Any]) -> Tokens:
    return {key: reply[2] for key, reply in replies.items() if isinstance(reply, list) and reply[2]}
