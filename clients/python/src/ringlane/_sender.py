"""Sends commands within a time limit, and repeats them while the cache fails over."""

import contextlib
import random
import time
from collections.abc import Sequence
from typing import Any

from ._arguments import Word
from ._causes import described
from ._clients import Adapter, Command, is_versioned, may_have_run, may_pass
from ._direct import DirectRead
from ._health import BRIEF_SECONDS, Health
from ._runners import NoReply, OnLate, PartingRunner, TaskRunner, ThreadRunner, Work
from ._types import Unavailable, UnknownOutcome
from ._warnings import log

PAUSE_SECONDS_MIN = 0.005
PAUSE_SECONDS_MAX = 0.25
# The time limit of the only attempt that a `timeout` of 0 allows.
ONLY_ATTEMPT_SECONDS = 10.0
# What these commands give back also runs out by itself.
RELEASES = ("LEASE.END", "UNLOCK")


class Skipped(Unavailable):
    """The command was not sent, because the cache is known to be down."""


def report(outage: Exception) -> None:
    if not isinstance(outage, Skipped):
        log.warning("computing without the cache, because %s", outage)


class Sender:
    """A command is optional if its caller can do without it. It is rarely sent while the cache is down."""

    def __init__(self, adapter: Adapter, timeout_seconds: float) -> None:
        self.runner = TaskRunner() if adapter.is_async else ThreadRunner()
        self.health = Health()
        self._adapter = adapter
        self._timeout_seconds = timeout_seconds

    async def pause(self, began: float) -> None:
        """Waits before the next attempt, for a small part of the time since the first."""
        seconds = min(PAUSE_SECONDS_MIN + (time.monotonic() - began) / 4, PAUSE_SECONDS_MAX)
        await self.runner.sleep(seconds * random.uniform(0.5, 1))

    async def send(
        self, *command: Word, is_optional: bool = False, near: str | None = None, began: float | None = None
    ) -> Any:
        """Returns the reply. The time limit counts from `began`."""
        is_in_doubt = False

        async def attempt() -> Any:
            nonlocal is_in_doubt
            try:
                return await self._adapter.call(command, near)
            except Exception as error:
                is_in_doubt |= may_have_run(error)
                raise

        on_late: OnLate = lambda reply: self._give_back([command], [reply])
        reply = await self.perform(
            command[0], attempt, on_late, is_optional=is_optional, began=began, command=command
        )
        if is_in_doubt and reply is None and is_versioned(command):
            raise UnknownOutcome(
                f"the write of {command[1]!r} may have been applied; read the key to find out"
            )
        return reply

    async def send_all(self, commands: Sequence[Command], *, is_optional: bool = False) -> list[Any]:
        """Returns the reply or the exception of each command. The keys may be in any slots."""
        began, outage = time.monotonic(), None
        replies: list[Any] = [NoReply()] * len(commands)
        if len(commands) > 1:
            try:
                replies = await self.perform(
                    commands[0][0],
                    lambda: self._adapter.pipeline(commands),
                    lambda late: self._give_back(commands, late),
                    is_optional=is_optional,
                    repeats=False,
                )
            except Exception as error:
                if self.health.probe_at is not None or isinstance(error.__cause__, NoReply):
                    return [error] * len(commands)
        try:
            for index, command in enumerate(commands):
                # Alone, a command that has failed is repeated or gets its own error.
                if not isinstance(replies[index], Exception):
                    continue
                try:
                    replies[index] = outage or await self.send(*command, is_optional=is_optional, began=began)
                except Exception as error:
                    replies[index], outage = error, error if isinstance(error, Unavailable) else None
        except BaseException:
            await self._give_back(commands, replies)
            raise
        return replies

    async def perform(
        self,
        name: Word,
        work: Work,
        on_late: OnLate | None = None,
        *,
        is_optional: bool = False,
        repeats: bool = True,
        began: float | None = None,
        command: Command | None = None,
    ) -> Any:
        """Returns the result of any use of the client. `on_late` gets one that comes after its caller has left.

        If `work` only sends one `command`, that may be sent without it.
        """
        health, answers, was_down = self.health, self.health.answers, self.health.probe_at is not None
        seconds = health.admit(self._timeout_seconds, is_optional=is_optional)
        if seconds is None:
            raise Skipped(_explained(f"the cache is down, so {name!s} was not sent", health.last_error))
        began = time.monotonic() if began is None or was_down else began
        last_error = None

        async def follow(outcome: Any) -> None:
            health.unanswered.discard(work)
            if not may_pass(outcome):
                health.note_answer()
            if on_late and not isinstance(outcome, Exception):
                await on_late(outcome)

        while True:
            left = max(began + seconds - time.monotonic(), BRIEF_SECONDS) if seconds else ONLY_ATTEMPT_SECONDS
            outcome = await self._runner_for(name, command).within(left, work, follow)
            if not may_pass(outcome):
                health.note_answer()
                if isinstance(outcome, Exception):
                    raise outcome
                return outcome
            if error := outcome.__cause__ if isinstance(outcome, NoReply) else outcome:
                last_error = health.last_error = described(error)
            if was_down and isinstance(outcome, NoReply):
                health.unanswered.add(work)
            elif isinstance(outcome, NoReply) or time.monotonic() >= began + seconds:
                health.note_timeout(self._timeout_seconds, answers_before=answers)
            elif repeats and not (was_down and seconds <= BRIEF_SECONDS):
                await self.pause(began)
                continue
            message = f"the cache did not confirm {name!s}: {described(outcome)}"
            raise Unavailable(_explained(message, last_error or health.last_error)) from outcome

    def _runner_for(
        self, name: Word, command: Command | None
    ) -> DirectRead | PartingRunner | TaskRunner | ThreadRunner:
        if self._adapter.is_async and name in RELEASES and PartingRunner.is_needed():
            return PartingRunner()
        if command is None or self._adapter.is_async:
            return self.runner
        return DirectRead.prepare(self._adapter.client, command) or self.runner

    async def _give_back(self, commands: Sequence[Command], replies: list[Any]) -> None:
        """Ends the leases and locks that nobody will use. If that fails, they run out."""
        with contextlib.suppress(Exception):
            for command, reply in zip(commands, replies, strict=True):
                if command[0] == "LEASE.GET" and isinstance(reply, list) and reply[2]:
                    await self.send("LEASE.END", command[1], reply[2])
                elif command[0] == "LOCK" and reply:
                    await self.send("UNLOCK", command[1], reply)


def _explained(message: str, last_error: str | None) -> str:
    is_news = last_error and last_error not in message
    return f"{message}; the client's last error was: {last_error}" if is_news else message
