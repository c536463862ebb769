"""Turns the calls of a decorated function into keys and options."""

import functools
import inspect
import json
from collections.abc import Callable
from typing import Any

from ._arguments import listed
from ._core import Core
from ._keys import DerivedKey, KeyTemplate, Template
from ._models import serializer_for
from ._types import Options, Serializer


class Function:
    def __init__(
        self,
        core: Core,
        function: Callable[..., Any],
        options: Options,
        *,
        key: str | None,
        name: str | None,
        escape: bool,
    ) -> None:
        self._core, self._function, self._options = core, function, options
        self._signature = inspect.signature(function)
        self._key = (
            DerivedKey(function, name) if key is None else KeyTemplate(key, self._signature, escape=escape)
        )
        tags = options.get("tags", ())
        self._tags = None if callable(tags) else [Template(tag) for tag in listed(tags)]

    def fill(self, args: tuple[Any, ...], kwargs: dict[str, Any]) -> tuple[str, Options]:
        arguments, options = self._arguments(args, kwargs), self._options.copy()
        if self._tags is not None:
            options["tags"] = [tag.fill(arguments) for tag in self._tags]
        if self._serializer is not self._core._serializer:
            options.setdefault("serializer", self._serializer)
        return self._key.fill(arguments), options

    async def invalidate(self, /, *args: Any, **kwargs: Any) -> None:
        await self._core.invalidate(keys=[self._key.fill(self._arguments(args, kwargs))])

    @functools.cached_property
    def _serializer(self) -> Serializer:
        """Waits for the first call, because the annotation may name a class that is defined later."""
        given: Any = self._core._serializer
        return serializer_for(self._function) if given is json else self._core._serializer

    def _arguments(self, args: tuple[Any, ...], kwargs: dict[str, Any]) -> dict[str, Any]:
        bound = self._signature.bind(*args, **kwargs)
        bound.apply_defaults()
        return bound.arguments
