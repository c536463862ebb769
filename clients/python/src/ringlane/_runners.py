"""Time limits and background work, with threads for a blocking client and with tasks for asyncio.

No coroutine of `ThreadRunner` ever suspends.
"""

import asyncio
import inspect
import threading
import time
from collections.abc import Callable, Coroutine
from typing import Any, TypeVar, cast

from ._threads import Job, Threads

T = TypeVar("T")
Work = Callable[[], Coroutine[Any, Any, Any]]
# Gets the reply or the exception of an attempt whose caller has left.
OnLate = Callable[[Any], Coroutine[Any, Any, None]]

COMMAND_THREADS_MAX = 256
RENEWAL_THREADS_MAX = 1024
REFRESHES_MAX = 32
# How long a task awaits a reply after its caller has left.
LATE_SECONDS_MAX = 60.0
THREAD_PAUSE_SECONDS = 0.01


class NoReply(TimeoutError):
    """The time is up, and the attempt goes on without its caller."""

    def __str__(self) -> str:
        return "there was no reply in time"


class ThreadRunner:
    _commands = Threads(COMMAND_THREADS_MAX)
    _renewals = Threads(RENEWAL_THREADS_MAX)
    _refreshes = Threads(REFRESHES_MAX)

    async def sleep(self, seconds: float) -> None:
        time.sleep(seconds)

    async def within(self, seconds: float, work: Work, on_late: OnLate) -> Any:
        """Returns the result or the exception of `work`, or a TimeoutError."""
        deadline, outcomes = time.monotonic() + seconds, []
        # If the caller leaves, the second of the two to reach `first` passes the outcome on.
        done, first = threading.Lock(), threading.Lock()
        done.acquire()

        def job() -> None:
            outcomes.append(run(_outcome(work)))
            if first.acquire(blocking=False):
                done.release()
            else:
                run(on_late(outcomes[0]))

        try:
            while not self._commands.start(job):
                if time.monotonic() >= deadline:
                    return TimeoutError("all threads are waiting for replies")
                time.sleep(THREAD_PAUSE_SECONDS)
        except RuntimeError:
            return await _outcome(work)
        try:
            done.acquire(timeout=min(max(deadline - time.monotonic(), 0), threading.TIMEOUT_MAX))
        except BaseException:
            if not first.acquire(blocking=False):
                await on_late(outcomes[0])
            raise
        return NoReply() if first.acquire(blocking=False) else outcomes.pop()

    def repeat(self, seconds: float, work: Work) -> Job:
        """Runs `work` at intervals while it returns true. Returns the function that stops this."""
        stopped = threading.Event()

        def job() -> None:
            while not stopped.wait(seconds) and run(work()):
                pass

        _try_to_start(self._renewals, job)
        return stopped.set

    def refresh(self, work: Work) -> bool:
        """Starts `work` in the background, unless too many refreshes are running."""
        return _try_to_start(self._refreshes, lambda: run(work()))


class TaskRunner:
    """Has the methods of `ThreadRunner`."""

    def __init__(self) -> None:
        # An event loop has only weak references to its tasks.
        self._tasks: set[asyncio.Task[Any]] = set()
        self._refreshes: set[asyncio.Task[Any]] = set()

    async def sleep(self, seconds: float) -> None:
        await asyncio.sleep(seconds)

    async def within(self, seconds: float, work: Work, on_late: OnLate) -> Any:
        loop = asyncio.get_running_loop()
        done, outcomes = loop.create_future(), []

        def wake() -> None:
            if not done.done():
                done.set_result(None)

        async def attempt() -> None:
            outcomes.append(await _outcome(work))
            wake()

        async def follow() -> None:
            await _outcome(lambda: asyncio.wait_for(task, LATE_SECONDS_MAX))
            await on_late(outcomes[0] if outcomes else NoReply())

        task, timer = loop.create_task(attempt()), loop.call_later(seconds, wake)
        try:
            await done
        except asyncio.CancelledError:
            _spawn(self._tasks, follow)
            raise
        finally:
            timer.cancel()
        if outcomes:
            return outcomes.pop()
        _spawn(self._tasks, follow)
        return NoReply()

    def repeat(self, seconds: float, work: Work) -> Job:
        async def job() -> None:
            await asyncio.sleep(seconds)
            while await work():
                await asyncio.sleep(seconds)

        return _spawn(self._tasks, job).cancel

    def refresh(self, work: Work) -> bool:
        if has_room := len(self._refreshes) < REFRESHES_MAX:
            _spawn(self._refreshes, work)
        return has_room


class Stopped(Exception):
    """Carries a computation's StopIteration, which a coroutine would turn into a RuntimeError."""


def run(coroutine: Coroutine[Any, Any, T]) -> T:
    """Runs a coroutine that never suspends, which needs no event loop."""
    try:
        coroutine.send(None)
    except StopIteration as end:
        return cast(T, end.value)
    except Stopped as stopped:
        raise stopped.args[0] from None
    raise AssertionError("a blocking client has suspended")


async def settled(result: Any) -> Any:
    """The result of a call that either has blocked or is to be awaited."""
    return await result if inspect.isawaitable(result) else result


async def _outcome(work: Work) -> Any:
    try:
        return await work()
    except Exception as error:
        return error


def _try_to_start(threads: Threads, job: Job) -> bool:
    try:
        return threads.start(job)
    except RuntimeError:
        return False


def _spawn(tasks: set[asyncio.Task[Any]], work: Work) -> asyncio.Task[Any]:
    tasks.add(task := asyncio.create_task(work()))
    task.add_done_callback(tasks.discard)
    return task
