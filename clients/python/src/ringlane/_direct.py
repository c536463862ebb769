"""Reads in the caller's thread, because handing a command to another thread costs half as much as the command.

It never connects, which no time limit could bound. A pool has no public way to give only an open connection, so this
takes one from its list, and leaves every client that it does not recognise to the threads.
"""

import os
import sys
import time
import types
from typing import Any

from ._causes import LIBRARIES
from ._clients import RAW, Command, is_a, may_pass, named
from ._runners import NoReply, OnLate, ThreadRunner, Work

# A thread takes over after this time, so that a lease that comes too late is still given back.
WAIT_SECONDS_MAX = 0.01
# Such a request fits into the buffer of an idle socket, so sending it cannot block.
KEY_LENGTH_MAX = 1024
READS = ("GET", "LEASE.GET")


class DirectRead:
    """One attempt on a connection that is borrowed from the client's pool."""

    def __init__(self, client: Any, connection: Any, command: Command) -> None:
        self._client, self._connection, self._command = client, connection, command

    @classmethod
    def prepare(cls, client: Any, command: Command) -> "DirectRead | None":
        is_short_read = command[0] in READS and len(str(command[1])) <= KEY_LENGTH_MAX
        connection = _borrow(client) if is_short_read else None
        return cls(client, connection, command) if connection else None

    async def within(self, seconds: float, work: Work, on_late: OnLate) -> Any:
        """Like `ThreadRunner.within`. If the connection is broken, `work` sends the command through the client."""
        deadline = time.monotonic() + seconds
        try:
            self._send()
            if await self._is_answered(work, on_late):
                return self._receive(seconds)
        except Exception as error:
            if not (is_a(error, "RedisError", "ValkeyError") or may_pass(error)):
                raise
            if not is_a(error, "ConnectionError"):
                return named(self._command, error)
            return await ThreadRunner().within(deadline - time.monotonic(), work, on_late)
        return await self._hand_over(deadline - time.monotonic(), work, on_late)

    def _send(self) -> None:
        try:
            self._connection.send_command(*self._command, check_health=False)
        except BaseException:
            self._close()
            raise

    async def _is_answered(self, work: Work, on_late: OnLate) -> bool:
        try:
            return bool(self._connection.can_read(WAIT_SECONDS_MAX))
        except BaseException as error:
            if is_a(error, "RedisError", "ValkeyError"):
                self._close()
            else:
                # A signal has interrupted the caller.
                await self._hand_over(0, work, on_late)
            raise

    async def _hand_over(self, seconds: float, work: Work, on_late: OnLate) -> Any:
        has_begun = False

        async def finish() -> Any:
            nonlocal has_begun
            has_begun = True
            try:
                return self._receive(None)
            except Exception as error:
                if not is_a(error, "ConnectionError"):
                    return named(self._command, error)
            return await work()

        outcome = await ThreadRunner().within(seconds, finish, on_late)
        if not has_begun and not isinstance(outcome, NoReply):
            self._close()
        return outcome

    def _receive(self, seconds: float | None) -> Any:
        """`seconds` bounds a pause within the reply, as does the client's own timeout."""
        connection = self._connection
        own_seconds = connection.socket_timeout
        is_shorter = seconds is not None and (own_seconds is None or seconds < own_seconds)
        try:
            if is_shorter:
                connection._sock.settimeout(seconds)
            return self._client.parse_response(connection, self._command[0], **RAW)
        except BaseException as error:
            if not is_a(error, "ResponseError"):
                connection.disconnect()
            raise
        finally:
            if is_shorter and connection._sock:
                connection._sock.settimeout(own_seconds)
            self._client.connection_pool.release(connection)

    def _close(self) -> None:
        self._connection.disconnect()
        self._client.connection_pool.release(self._connection)


def _borrow(client: Any) -> Any:
    """Returns an open connection with nothing to read, or None."""
    try:
        pool = client.connection_pool
        if not _is_ordinary(client, pool) or pool.pid != os.getpid():
            return None
        with pool._lock:
            connection = pool._available_connections[-1]
            is_due = connection.health_check_interval and time.monotonic() > connection.next_health_check
            if is_due or not connection._sock or getattr(connection, "client_cache", None) is not None:
                return None
            pool._in_use_connections.add(pool._available_connections.pop())
    except (AttributeError, IndexError):
        return None
    is_clean = False
    try:
        is_clean = not connection.can_read()
    except Exception as error:
        if not is_a(error, "ConnectionError", "TimeoutError"):
            raise
    finally:
        if not is_clean:
            pool.release(connection)
    return connection if is_clean else None


def _is_ordinary(client: Any, pool: Any) -> bool:
    """A client that is traced, measured or extended, or has a cache of its own, must see every command."""
    return (
        _is_original(client.execute_command)
        and _is_original(pool.get_connection)
        and pool.connection_class.__module__.startswith(LIBRARIES)
        and client.connection is None
        and getattr(pool, "cache", None) is None
        and getattr(sys.modules.get("redis.observability.recorder"), "_metrics_collector", None) is None
    )


def _is_original(method: Any) -> bool:
    # A wrapper copies `__module__`, but not `__globals__`.
    is_plain = type(method) is types.MethodType
    return is_plain and bool(method.__globals__["__name__"].startswith(LIBRARIES))
