"""Sends commands through any kind of redis-py client, and repeats them while the cache fails over.

Only this file knows whether the client blocks. If it does, no coroutine here ever suspends.
"""

import asyncio
import inspect
import random
import time
import traceback
from collections.abc import Sequence
from typing import Any

import redis
import redis.asyncio
from redis import exceptions
from redis.client import NEVER_DECODE

from ._arguments import Word
from ._types import Unavailable, UnknownOutcome

BlockingClient = redis.Redis | redis.RedisCluster
AsyncClient = redis.asyncio.Redis | redis.asyncio.RedisCluster
Command = Sequence[Word]

# Replies stay bytes even with `decode_responses`.
RAW: dict[str, Any] = {NEVER_DECODE: True}
PAUSE_SECONDS_MIN = 0.005
PAUSE_SECONDS_MAX = 0.25
CONNECTION_MODULES = ("redis.connection", "redis.asyncio.connection", "redis._parsers.")
PASSING_ERRORS = (
    exceptions.AskError,
    exceptions.ClusterError,
    exceptions.ConnectionError,
    exceptions.ReadOnlyError,
    exceptions.RedisClusterException,
    exceptions.TimeoutError,
    exceptions.TryAgainError,
    OSError,
)


def was_closed_meanwhile(error: object) -> bool:
    """Whether redis-py has tripped over a connection that another task or thread had just closed.

    A cluster client closes connections whenever it reloads the slots, also those that are about to send.
    """
    if not isinstance(error, AttributeError) or error.name is None or error.obj is not None:
        return False
    frames = [frame for frame, _ in traceback.walk_tb(error.__traceback__)]
    return bool(frames) and frames[-1].f_globals.get("__name__", "").startswith(CONNECTION_MODULES)


def may_pass(error: object) -> bool:
    """Whether a failover, a restart or a free connection can end this error."""
    if isinstance(error, exceptions.AuthenticationError | exceptions.AuthorizationError):
        return False
    if isinstance(error, PASSING_ERRORS) or was_closed_meanwhile(error):
        return True
    codes = ("BUSY ", "NOREPLICAS ", "UNKNOWN ")
    return isinstance(error, exceptions.ResponseError) and str(error).startswith(codes)


def may_have_run(error: Exception) -> bool:
    if isinstance(error, exceptions.ResponseError):
        return str(error).startswith("UNKNOWN ")
    return not isinstance(error, exceptions.MaxConnectionsError | exceptions.BusyLoadingError)


async def settled(result: Any) -> Any:
    """The result of a call that either has blocked or is to be awaited."""
    return await result if inspect.isawaitable(result) else result


class Sender:
    def __init__(self, client: BlockingClient | AsyncClient, timeout_seconds: float) -> None:
        self.timeout_seconds = timeout_seconds
        self._client: Any = client
        self._is_async = isinstance(client, AsyncClient)
        self._is_cluster = isinstance(client, redis.RedisCluster | redis.asyncio.RedisCluster)

    async def pause(self, began: float) -> None:
        """Waits before the next attempt, for a small part of the time since the first."""
        seconds = min(PAUSE_SECONDS_MIN + (time.monotonic() - began) / 4, PAUSE_SECONDS_MAX)
        seconds *= random.uniform(0.5, 1)
        if self._is_async:
            await asyncio.sleep(seconds)
        else:
            time.sleep(seconds)

    async def send(self, *command: Word, deadline: float | None = None) -> Any:
        """Returns the reply. The only SET that this takes is one with IFVERSION."""
        began, is_in_doubt = time.monotonic(), False
        while True:
            try:
                reply = await self._attempt(command)
                break
            except Exception as error:
                if not may_pass(error):
                    raise
                if time.monotonic() >= (deadline or began + self.timeout_seconds):
                    raise Unavailable(f"the cache did not confirm {command[0]!s}: {error}") from error
                is_in_doubt |= may_have_run(error)
            await self.pause(began)
        if command[0] == "SET" and reply is None and is_in_doubt:
            raise UnknownOutcome(
                f"the write of {command[1]!r} may have been applied; read the key to find out"
            )
        return reply

    async def send_all(self, commands: Sequence[Command], timeout_seconds: float | None = None) -> list[Any]:
        """Returns the reply or the exception of each command. The keys may be in any slots."""
        deadline = time.monotonic() + (timeout_seconds or self.timeout_seconds)
        replies = await self._pipeline(commands) if len(commands) > 1 else []
        results: list[Any] = []
        outage = None
        for index, command in enumerate(commands):
            if replies and not may_pass(replies[index]):
                results.append(replies[index])
                continue
            try:
                results.append(outage or await self.send(*command, deadline=deadline))
            except Exception as error:
                outage = error if isinstance(error, Unavailable) else None
                results.append(error)
        return results

    async def _pipeline(self, commands: Sequence[Command]) -> list[Any]:
        try:
            pipeline = self._client.pipeline(transaction=False)
            for command in commands:
                pipeline.execute_command(*command, **RAW)
            return list(await settled(pipeline.execute(raise_on_error=False)))
        except Exception as error:
            return [error] * len(commands)

    async def _attempt(self, command: Command) -> Any:
        # The client must not repeat a versioned write by itself. If the first had been applied, the second would
        # report a conflict, and the caller would make its change twice.
        is_versioned = command[0] == "SET"
        is_keyless = command[0] == "INVALIDATE" and command[1] != "KEYS"
        client = self._client
        if self._is_cluster and (is_versioned or is_keyless):
            # A cluster client needs to be given the node for a command without keys, and then does not repeat it.
            if self._is_async:
                await client.initialize()
            node = client.get_random_node() if is_keyless else client.get_node_from_key(command[1])
            # Without `get`, redis-py turns the new version into False.
            return await settled(client.execute_command(*command, target_nodes=node, get=True, **RAW))
        if not is_versioned:
            return await settled(client.execute_command(*command, **RAW))
        connection = await settled(client.connection_pool.get_connection())
        try:
            await settled(connection.send_command(*command))
            return await settled(connection.read_response(disconnect_on_error=True))
        finally:
            await settled(client.connection_pool.release(connection))
