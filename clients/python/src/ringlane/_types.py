"""The options, results and errors of the package."""

from collections.abc import Callable, Iterable
from dataclasses import dataclass
from datetime import timedelta
from types import CodeType
from typing import Any, Concatenate, NamedTuple, ParamSpec, Protocol, Self, TypedDict, TypeVar, overload

P = ParamSpec("P")
Rest = ParamSpec("Rest")
First = TypeVar("First")
Result = TypeVar("Result", covariant=True)
Done = TypeVar("Done", covariant=True)

# Text such as "500ms", "30s", "10m", "2h" or "7d", a number of seconds, or a timedelta.
Duration = str | float | timedelta


class Serializer(Protocol):
    """Turns values into bytes or text, and back. The modules `json` and `pickle` are serializers."""

    def dumps(self, value: Any, /) -> bytes | str: ...
    def loads(self, data: bytes, /) -> Any: ...


class Settings(TypedDict, total=False):
    """The options of a cache. README.md describes them."""

    serializer: Serializer
    prefix: str
    lease: Duration | None
    timeout: Duration
    fallback: bool


class Options(TypedDict, total=False):
    """The options of a computed value. README.md describes them."""

    ttl: Duration | None
    stale: Duration | None
    tags: Iterable[str] | Callable[[str], Iterable[str]]
    result_tags: Callable[[Any], Iterable[str]] | None
    lease: Duration | None
    stale_on_error: bool
    background: bool
    serializer: Serializer


class Cached(Protocol[P, Result, Done]):
    """A function whose results are cached."""

    __name__: str
    __qualname__: str

    @property
    def __code__(self) -> CodeType: ...

    def __call__(self, *args: P.args, **kwargs: P.kwargs) -> Result: ...
    def invalidate(self, *args: P.args, **kwargs: P.kwargs) -> Done:
        """Removes the result for these arguments, or raises."""

    # Type checkers ignore `classmethod` and `staticmethod` here, so the first parameter has to tell the kind of
    # method. In order: it tells nothing, it takes the class, there is no instance, it takes the instance, or neither.
    @overload
    def __get__(
        self: Callable[Concatenate[First, Rest], Any], instance: First, owner: First, /
    ) -> Callable[..., Result]: ...
    @overload
    def __get__(
        self: Callable[Concatenate[First, Rest], Any], instance: object, owner: First, /
    ) -> Callable[Rest, Result]: ...
    @overload
    def __get__(self, instance: None, owner: type, /) -> Self: ...
    @overload
    def __get__(
        self: Callable[Concatenate[First, Rest], Any], instance: First, owner: type, /
    ) -> Callable[Rest, Result]: ...
    @overload
    def __get__(self, instance: object, owner: type, /) -> Self: ...


class Versioned(NamedTuple):
    """A value with its version. A missing key has the value None and the version 0."""

    value: Any
    version: int


@dataclass(frozen=True)
class RateLimit:
    """The answer of a rate limit, which is true if the request is allowed. Times are in seconds."""

    allowed: bool
    remaining: int
    # None if the request is allowed, or costs more than the bucket holds.
    retry_after: int | None
    reset_after: int

    def __bool__(self) -> bool:
        return self.allowed


class Error(Exception):
    """The base of this package's errors. A command that the server refuses raises redis-py's own error."""


class Unavailable(Error):
    """The cache did not confirm a command within `timeout`. The command may or may not have run."""


class UnknownOutcome(Error):
    """The reply to a versioned write was lost, and the key has changed, perhaps by that very write."""


class LockBusy(Error):
    """Another caller held the lock for the whole wait."""


class LockLost(Error):
    """The lock expired or was removed while it was in use, so another caller may have held it."""
