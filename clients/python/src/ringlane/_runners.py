"""Time limits and background work, with threads for a blocking client and with tasks for asyncio.

No coroutine of `ThreadRunner` ever suspends.
"""

import asyncio
import inspect
import threading
import time
from collections.abc import Callable, Coroutine
from typing import Any, TypeVar, cast

from ._causes import handled_by_task, handled_by_thread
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
    """The time is up, and the attempt goes on without its caller. The cause is an error that the client is retrying."""

    def __init__(self, cause: Exception | None = None) -> None:
        super().__init__()
        self.__cause__ = cause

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
        worker, cause = None, None

        def job() -> None:
            nonlocal worker
            worker = threading.get_ident()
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
            # One look could fall between two of the client's pauses, so there is another at half time.
            for share in (0.5, 1):
                left = max(deadline - time.monotonic(), 0)
                if done.acquire(timeout=min(left * share, threading.TIMEOUT_MAX)):
                    break
                cause = handled_by_thread(worker) or cause
        except BaseException:
            if not first.acquire(blocking=False):
                await on_late(outcomes[0])
            raise
        return NoReply(cause) if first.acquire(blocking=False) else outcomes.pop()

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
        deadline, done, outcomes = loop.time() + seconds, loop.create_future(), []
        cause: Exception | None = None
        timer: asyncio.TimerHandle

        def wake() -> None:
            if not done.done():
                done.set_result(None)

        def look() -> None:
            nonlocal cause, timer
            cause, timer = handled_by_task(task), loop.call_at(deadline, wake)

        async def attempt() -> None:
            outcomes.append(await _outcome(work))
            wake()

        async def follow() -> None:
            await _outcome(lambda: asyncio.wait_for(task, LATE_SECONDS_MAX))
            await on_late(outcomes[0] if outcomes else NoReply())

        def leave() -> None:
            # As with daemon threads, it is no mistake if a program ends without waiting for these.
            it: Any
            for it in task, _spawn(self._tasks, follow):
                it._log_destroy_pending = False

        task, timer = loop.create_task(attempt()), loop.call_later(seconds / 2, look)
        try:
            await done
        except asyncio.CancelledError:
            # A loop that shuts down cancels the attempt as well, and would not wait for a new task.
            if not task.cancelling():
                leave()
            raise
        finally:
            timer.cancel()
        if outcomes:
            return outcomes.pop()
        leave()
        return NoReply(handled_by_task(task) or cause)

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


class PartingRunner:
    """For a task that cleans up after its cancellation. Its loop may be shutting down, so no attempt outlives it."""

    @staticmethod
    def is_needed() -> bool:
        task = asyncio.current_task()
        return bool(task and task.cancelling())

    async def within(self, seconds: float, work: Work, on_late: OnLate) -> Any:
        try:
            return await asyncio.wait_for(_outcome(work), seconds)
        except TimeoutError:
            return TimeoutError(str(NoReply()))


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
