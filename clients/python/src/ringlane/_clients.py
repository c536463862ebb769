"""Gives one interface to the clients and errors of redis-py and valkey-py, whose classes have the same names."""

import traceback
from collections.abc import Sequence
from typing import Any, Protocol

from redis.client import NEVER_DECODE

from ._arguments import Word
from ._causes import LIBRARIES
from ._runners import settled

Command = Sequence[Word]

# Replies stay bytes even with `decode_responses`.
RAW: dict[str, Any] = {NEVER_DECODE: True}
CONNECTION_MODULES = tuple(
    library + module for library in LIBRARIES for module in ("connection", "asyncio.connection", "_parsers.")
)
PASSING_ERRORS = (
    "AskError",
    "ClusterError",
    "ConnectionError",
    "ReadOnlyError",
    "RedisClusterException",
    "TimeoutError",
    "TryAgainError",
    "ValkeyClusterException",
)


class BlockingClient(Protocol):
    def execute_command(self, *args: Any, **options: Any) -> Any: ...
    def __enter__(self) -> Any: ...


class AsyncClient(Protocol):
    def execute_command(self, *args: Any, **options: Any) -> Any: ...
    def __aenter__(self) -> Any: ...


def is_a(value: object, *names: str) -> bool:
    """Like `isinstance` with the classes of both libraries, of which only one needs to be installed."""
    return any(it.__name__ in names and it.__module__.startswith(LIBRARIES) for it in value.__class__.__mro__)


def is_cluster(client: object) -> bool:
    return is_a(client, "RedisCluster", "ValkeyCluster")


def is_client(client: object, *, is_async: bool) -> bool:
    return (is_a(client, "Redis", "Valkey") or is_cluster(client)) and hasattr(
        client, "__aenter__"
    ) == is_async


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
    if not isinstance(error, Exception) or is_a(error, "AuthenticationError", "AuthorizationError"):
        return False
    if is_a(error, *PASSING_ERRORS) or isinstance(error, OSError) or was_closed_meanwhile(error):
        return True
    return is_a(error, "ResponseError") and str(error).startswith(("BUSY ", "NOREPLICAS ", "UNKNOWN "))


def may_have_run(error: Exception) -> bool:
    if is_a(error, "ResponseError"):
        return str(error).startswith("UNKNOWN ")
    return not is_a(error, "MaxConnectionsError", "BusyLoadingError")


def fields(reply: Any) -> dict[bytes, Any]:
    """A map, which RESP2 sends as a list."""
    return reply if isinstance(reply, dict) else dict(zip(reply[::2], reply[1::2], strict=True))


def is_versioned(command: Command) -> bool:
    return command[0] == "SET" and "IFVERSION" in command[3:4]


class TooNew(Exception):
    """A cluster refuses the command until all its nodes are upgraded, so repeating it is useless."""


def named(command: Command, error: Exception) -> Exception:
    """The error itself, or a clearer one if the server lacks the command."""
    text = str(error)
    if command[0] == "LEASE.RENEW" or (command[0] == "LEASE.GET" and command[-1] == "AGAIN"):
        # A cluster client repeats TRYAGAIN by itself, and then reports only that it has given up.
        if "needs a cluster whose nodes" in text or "TTL exhausted" in text:
            return TooNew(text)
    elif text.startswith("unknown command") or "command doesn't exist in" in text:
        return type(error)(f"the server is not Ringlane, which this package needs: {text}")
    return error


class Adapter:
    def __init__(self, client: BlockingClient | AsyncClient) -> None:
        self.is_async = is_client(client, is_async=True)
        self.client: Any = client
        self._is_cluster = is_cluster(client)

    async def pipeline(self, commands: Sequence[Command]) -> list[Any]:
        pipeline = self.client.pipeline(transaction=False)
        for command in commands:
            pipeline.execute_command(*command, **RAW)
        return list(await settled(pipeline.execute(raise_on_error=False)))

    async def call(self, command: Command, near: str | None) -> Any:
        """A cluster client sends the command to the node of the key `near`, if that is given."""
        try:
            return await self._call(command, near)
        except Exception as error:
            if (clearer := named(command, error)) is not error:
                raise clearer from error
            raise

    async def _call(self, command: Command, near: Word | None) -> Any:
        # The client must not repeat a versioned write by itself. If the first had been applied, the second would
        # report a conflict, and the caller would make its change twice.
        is_once = is_versioned(command)
        is_keyless = command[0] == "INVALIDATE" and command[1] != "KEYS"
        # A client that has connected before an upgrade does not know where LEASE.RENEW has its key.
        if is_once or command[0] == "LEASE.RENEW":
            near = command[1]
        client = self.client
        if self._is_cluster and (near is not None or is_keyless):
            # A cluster client needs to be given the node for a command without keys, and then does not repeat it.
            if self.is_async:
                await client.initialize()
            node = client.get_random_node() if is_keyless else client.get_node_from_key(near)
            # Without `get`, redis-py turns the new version into False.
            return await settled(client.execute_command(*command, target_nodes=node, get=True, **RAW))
        if not is_once:
            # A client with a cache of its own asks for the keys of a GET.
            options = RAW | {"keys": command[1:]} if command[0] == "GET" else RAW
            return await settled(client.execute_command(*command, **options))
        pool = client.connection_pool
        connection = await settled(
            pool.get_connection("SET") if is_a(client, "Valkey") else pool.get_connection()
        )
        try:
            await settled(connection.send_command(*command))
            return await settled(connection.read_response(disconnect_on_error=True))
        finally:
            await settled(pool.release(connection))
