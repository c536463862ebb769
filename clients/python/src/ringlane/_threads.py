"""Pools of daemon threads without a queue. They never delay the exit of a process, and start afresh after a fork."""

import contextvars
import functools
import os
import queue
import sys
import threading
from collections.abc import Callable

IDLE_SECONDS_MAX = 5.0

Job = Callable[[], object]


class Threads:
    def __init__(self, count_max: int) -> None:
        self._count_max = count_max
        # By the id of the process, because servers such as uWSGI fork without running Python's hooks.
        self._pools: dict[int, _Pool] = {}

    def start(self, job: Job) -> bool:
        """Returns False if all threads are busy. Raises RuntimeError if the interpreter cannot run another."""
        if sys.is_finalizing():
            raise RuntimeError("the interpreter is shutting down")
        pid = os.getpid()
        pool = self._pools.get(pid) or self._pools.setdefault(pid, _Pool(self._count_max))
        return pool.start(functools.partial(contextvars.copy_context().run, job))


class _Pool:
    def __init__(self, count_max: int) -> None:
        self._room = threading.Semaphore(count_max)
        # Whoever removes an inbox decides whether its thread works or ends.
        self._idle: dict[queue.SimpleQueue[Job], bool] = {}

    def start(self, job: Job) -> bool:
        try:
            inbox, _ = self._idle.popitem()
        except KeyError:
            if not self._room.acquire(blocking=False):
                return False
            inbox = queue.SimpleQueue()
            try:
                threading.Thread(target=self._work, args=[inbox], name="ringlane", daemon=True).start()
            except RuntimeError:
                self._room.release()
                raise
        inbox.put(job)
        return True

    def _work(self, inbox: queue.SimpleQueue[Job]) -> None:
        try:
            while True:
                try:
                    inbox.get(timeout=IDLE_SECONDS_MAX)()
                    self._idle[inbox] = True
                except queue.Empty:
                    if self._idle.pop(inbox, False):
                        return
        finally:
            self._room.release()
