"""Warns of uses that work, but may mix up values. It logs, because a filter can turn `warnings` into errors."""

import logging

log = logging.getLogger("ringlane")

KEYS_REMEMBERED_MAX = 1024


class Ambiguity:
    """Warns once if a key stands for different things."""

    def __init__(self, message: str) -> None:
        self._message = message
        self._meanings: dict[int, object] = {}
        self._has_warned = False

    def note(self, key: str, meaning: object) -> None:
        if len(self._meanings) >= KEYS_REMEMBERED_MAX:
            self._meanings.clear()
        if self._meanings.setdefault(hash(key), meaning) != meaning:
            self.warn(key)

    def warn(self, key: str) -> None:
        if not self._has_warned:
            self._has_warned = True
            log.warning("the key %r is ambiguous: %s", key, self._message)
