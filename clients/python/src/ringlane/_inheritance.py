"""Collects the tags of the cached values that a computation uses."""

from collections.abc import Iterable
from contextvars import ContextVar
from typing import Self

from ._arguments import TAGS_MAX
from ._warnings import log

_current: ContextVar["Heir | None"] = ContextVar("ringlane_heir", default=None)


class Heir:
    """One computation, which runs in a `with` block."""

    def __init__(self) -> None:
        # A value that it has used is gone, perhaps by a tag that can no longer be learned.
        self.is_outdated = False
        self.is_running = True
        self.tags: set[str] = set()

    def __enter__(self) -> Self:
        self._outer = _current.get()
        _current.set(self)
        return self

    def __exit__(self, *_: object) -> None:
        self.is_running = False
        # The garbage collector closes a forgotten coroutine in any context.
        if _current.get() is self:
            _current.set(self._outer)

    def inherit(self, tags: Iterable[str]) -> None:
        if len(self.tags) <= TAGS_MAX:
            self.tags.update(tags)

    def added_to(self, own: list[str], key: str) -> list[str]:
        inherited, room = sorted(self.tags.difference(own)), max(TAGS_MAX - len(own), 0)
        if len(inherited) > room:
            log.warning("%r does not inherit all tags, because a key has at most %d", key, TAGS_MAX)
        return own + inherited[:room]


def current_heir() -> Heir | None:
    # A task can outlive the computation that has started it.
    heir = _current.get()
    return heir if heir and heir.is_running else None
