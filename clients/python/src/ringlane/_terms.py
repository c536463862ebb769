"""The checked options of one call."""

from collections.abc import Callable, Iterable
from typing import Any

from ._arguments import escaped, listed, milliseconds
from ._classes import Classes
from ._types import Duration, Serializer
from ._warnings import log

# The lease of a caller that names none. It is renewed.
LEASE_MS = 10_000
MISSING: Any = object()


def decoded(serializer: Serializer, key: str, data: bytes | None) -> Any:
    """Returns the value of an entry, or `MISSING`."""
    try:
        return MISSING if data is None else serializer.loads(data)
    except Exception as error:
        log.warning("%r counts as missing, because it cannot be decoded: %s", key, type(error).__name__)
        return MISSING


class Terms:
    def __init__(
        self,
        default_serializer: Serializer,
        default_lease: Duration | None,
        /,
        *,
        ttl: Duration | None = None,
        stale: Duration | None = None,
        tags: Iterable[str] | Callable[[str], Iterable[str]] = (),
        result_tags: Callable[[Any], Iterable[str]] | None = None,
        lease: Duration | None = None,
        stale_on_error: bool = False,
        background: bool = False,
        serializer: Serializer | None = None,
    ) -> None:
        lease = default_lease if lease is None else lease
        self.serializer = default_serializer if serializer is None else serializer
        self.renews = lease is None
        self.lease_ms = LEASE_MS if lease is None else milliseconds(lease)
        self.stale_on_error = stale_on_error
        self.background = background
        # Whether a caller whose value is not stored returns that of another writer, as in Django.
        self.prefers_stored = False
        self._stale_ms = None if stale is None else milliseconds(stale)
        self._ttl_ms = None if ttl is None else milliseconds(ttl)
        self._tags = tags if callable(tags) else listed(tags)
        self._result_tags = result_tags
        self.needs_classes = bool(self._ttl_ms and self._stale_ms)
        self.stores = self._ttl_ms != 0 or bool(self._stale_ms)

    def times_ms(self, key: str, classes: Classes) -> tuple[int | None, int | None]:
        """The arguments of PX and STALE."""
        if self._ttl_ms and self._stale_ms:
            return classes.fit(key, ttl_ms=self._ttl_ms, stale_ms=self._stale_ms)
        return None if self._ttl_ms is None else self._ttl_ms + (self._stale_ms or 0), self._stale_ms

    def tags(self, key: str, value: Any = MISSING) -> list[str]:
        tags = escaped(self._tags(key) if callable(self._tags) else self._tags)
        return (
            tags + escaped(self._result_tags(value)) if self._result_tags and value is not MISSING else tags
        )
