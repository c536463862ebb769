"""Turns durations and tags into the arguments of commands."""

import re
from collections.abc import Iterable
from datetime import timedelta

from ._types import Duration

Word = str | bytes | int

# The server's limit for one key and for one INVALIDATE.
TAGS_MAX = 1024
UNITS_MS = {"ms": 1, "s": 1000, "m": 60_000, "h": 3_600_000, "d": 86_400_000}


def milliseconds(duration: Duration) -> int:
    if isinstance(duration, timedelta):
        duration = duration.total_seconds()
    if isinstance(duration, str):
        if match := re.fullmatch(r"(\d+(?:\.\d+)?)(ms|s|m|h|d)?", duration):
            return round(float(match[1]) * UNITS_MS[match[2] or "s"])
    elif duration >= 0:
        return round(duration * 1000)
    raise ValueError(f"{duration!r} is not a duration, such as '500ms', '30s', '10m', '2h' or '7d'")


def listed(names: Iterable[str]) -> list[str]:
    """Refuses a lone string, which would pass for a list of its letters."""
    if isinstance(names, str | bytes):
        raise TypeError(f"expected a list of strings, such as [{names!r}]")
    return list(names)


def escaped(tags: Iterable[str]) -> list[str]:
    """Replaces the characters that a tag cannot have, as a class does when it derives a tag from a key."""
    return [tag.replace(" ", "%20").replace(",", "%2C") for tag in listed(tags)]


def write_options(ttl_ms: int | None, tags: Iterable[str]) -> list[Word]:
    """The options of SET and LEASE.SET."""
    words: list[Word] = [] if ttl_ms is None else ["PX", ttl_ms]
    if names := escaped(tags):
        words += ["TAGS", len(names), *names]
    return words
