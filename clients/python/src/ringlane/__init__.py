"""Caching patterns of the Ringlane server, on top of a redis-py client. `ringlane.django` has a Django backend."""

from ._caches import AsyncCache, Cache
from ._types import (
    Duration,
    Error,
    LockBusy,
    LockLost,
    RateLimit,
    Serializer,
    Unavailable,
    UnknownOutcome,
    Versioned,
)

__all__ = [
    "AsyncCache",
    "Cache",
    "Duration",
    "Error",
    "LockBusy",
    "LockLost",
    "RateLimit",
    "Serializer",
    "Unavailable",
    "UnknownOutcome",
    "Versioned",
]
