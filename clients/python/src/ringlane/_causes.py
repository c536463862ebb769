"""Finds out why an attempt is still waiting. It opens no connection, and changes nothing in the client.

A client repeats a refused connection by itself, for longer than a time limit may last, and has no hook that reports
it. So this looks for the error that the client is handling while it pauses. Finding none only shortens a message.
"""

import asyncio
import errno
import re
import sys
from typing import Any

LIBRARIES = ("redis.", "valkey.")
# For a refusal, asyncio gives only the number.
REFUSED = re.compile(rf"\b(Error|Errno) {errno.ECONNREFUSED}\b")


def handled_by_thread(ident: int | None) -> Exception | None:
    handled: Any = sys._current_exceptions().get(ident or 0)
    # Python 3.11 gives the triple of `sys.exc_info`.
    return _of_a_client(handled[1] if isinstance(handled, tuple) else handled)


def handled_by_task(task: asyncio.Task[Any]) -> Exception | None:
    """The innermost error in the variables of the client's coroutines that the task awaits."""
    found = None
    awaited: Any = task.get_coro()
    while frame := getattr(awaited, "cr_frame", None):
        if frame.f_globals.get("__name__", "").startswith(LIBRARIES):
            found = next(filter(None, map(_of_a_client, frame.f_locals.values())), found)
        awaited = awaited.cr_await
    return found


def described(error: BaseException) -> str:
    text = str(error)
    is_obscure = REFUSED.search(text) and "refused" not in text.lower()
    return f"{text} Connection refused." if is_obscure else text


def _of_a_client(value: object) -> Exception | None:
    return value if isinstance(value, Exception) and type(value).__module__.startswith(LIBRARIES) else None
