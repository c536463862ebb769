"""Knows whether a cache is down, and decides how long a command may then try it."""

import time

# How long a command waits for a cache that is known to be down. A later reply still ends the outage.
BRIEF_SECONDS = 0.1
# While the cache is down, one write per `timeout` waits this long instead, because it may have to connect first.
PROBE_SECONDS = 1.0
# While this many brief attempts have no reply, the cache is evidently still down.
UNANSWERED_MAX = 4


class Health:
    def __init__(self) -> None:
        self.answers = 0
        self.unanswered: set[object] = set()
        # While the cache is down, the time before which no read tries it.
        self.probe_at: float | None = None
        # The text of the client's last error since the last answer.
        self.last_error: str | None = None

    def admit(self, timeout_seconds: float, *, is_optional: bool) -> float | None:
        """The time limit of a command, or None if it is not to be sent."""
        if (probe_at := self.probe_at) is None:
            return timeout_seconds
        if time.monotonic() >= probe_at:
            self.probe_at = time.monotonic() + timeout_seconds
            return BRIEF_SECONDS if is_optional else min(PROBE_SECONDS, max(timeout_seconds, BRIEF_SECONDS))
        return None if is_optional or len(self.unanswered) >= UNANSWERED_MAX else BRIEF_SECONDS

    def note_answer(self) -> None:
        self.answers += 1
        self.probe_at = self.last_error = None
        self.unanswered.clear()

    def note_timeout(self, timeout_seconds: float, *, answers_before: int) -> None:
        # If other commands were served meanwhile, only a part of the cache is down.
        if self.answers == answers_before and self.probe_at is None:
            self.probe_at = time.monotonic() + timeout_seconds
