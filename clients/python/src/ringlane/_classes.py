"""Fits the option `stale` to the classes of the server, which change every expiry that they are given."""

import time
from typing import Any

from ._arguments import milliseconds
from ._clients import fields
from ._sender import Sender, report
from ._types import Unavailable

CLASSES_AGE_SECONDS_MAX = 60


class Classes:
    def __init__(self) -> None:
        self._classes: list[dict[bytes, Any]] = []
        self._due_at = 0.0

    async def update(self, sender: Sender, key: str) -> None:
        if time.monotonic() < self._due_at:
            return
        try:
            reply = await sender.send("CLASS", "LIST", is_optional=True, near=key)
            self._classes = sorted(map(fields, reply), key=lambda it: -len(it[b"prefix"]))
        except Unavailable as outage:
            return report(outage)
        except Exception:
            # For a user who may not list classes, the option applies as it is.
            self._classes = []
        self._due_at = time.monotonic() + CLASSES_AGE_SECONDS_MAX

    def fit(self, key: str, *, ttl_ms: int, stale_ms: int) -> tuple[int, int]:
        """Returns the expiry to send, and the last part of the resulting expiry in which the value is stale."""
        rules = next((it for it in self._classes if key.encode().startswith(it[b"prefix"])), {})
        own_ms = milliseconds(rules[b"stale"].decode()) if b"stale" in rules else 0
        added_ms = stale_ms - own_ms
        if b"ttl-max" in rules:
            added_ms = min(added_ms, milliseconds(rules[b"ttl-max"].decode()) - ttl_ms)
        if b"jitter" in rules:
            # Jitter is a share of the whole expiry, but shortens only the fresh time. Half of that must remain.
            added_ms = min(added_ms, ttl_ms * 50 // int(rules[b"jitter"].rstrip(b"%")) - ttl_ms)
        return ttl_ms + max(added_ms, 0), own_ms + max(added_ms, 0)
