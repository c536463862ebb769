"""Caching patterns of the Ringlane server, on top of redis-py or valkey-py. `ringlane.django` has a Django backend."""

from ._caches import AsyncCache, Cache
from ._types import (
    Cached,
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
    "Cached",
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
