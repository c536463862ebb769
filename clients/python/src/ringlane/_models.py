"""Stores dataclasses and Pydantic models as JSON, and rebuilds them by a return annotation. It never imports Pydantic."""

import contextlib
import dataclasses
import datetime
import decimal
import enum
import functools
import inspect
import json
import types
import typing
import uuid
from collections import abc
from typing import Any

from ._types import Serializer

# Ends JSON that was made from models. A function may return plain data despite its annotation, and gets that back.
MARK = b"\n"
CLASSES_REMEMBERED_MAX = 1024
CHANGED = "would change if it were stored as JSON; pass a serializer such as pickle"


def is_pydantic(kind: Any) -> bool:
    return hasattr(kind, "model_validate_json")


def is_model(value: Any) -> bool:
    return is_pydantic(type(value)) or dataclasses.is_dataclass(type(value))


def attributes(value: Any) -> dict[str, Any]:
    """The state of an object, including what is private or not a field, but without cached properties."""
    kind = type(value)
    state: Any = object.__getstate__(value)
    found: dict[str, Any] = {}
    for part in state if isinstance(state, tuple) else [state]:
        found |= part or {}
    found |= (found.get("__pydantic_extra__") or {}) | (found.get("__pydantic_private__") or {})
    return {
        name: item
        for name, item in found.items()
        if not name.startswith(("__pydantic_", "__orig_class__"))
        and not isinstance(inspect.getattr_static(kind, name, None), functools.cached_property)
    }


def dumped(serializer: Serializer, value: Any) -> bytes | str:
    """Like `serializer.dumps`, but says what to do about a model that `json` refuses."""
    try:
        return serializer.dumps(value)
    except TypeError as error:
        is_json = serializer is typing.cast(Serializer, json)
        if not is_json or (model := _refused_model(value)) is None:
            raise
        name = type(model).__name__
        raise TypeError(
            f"{name} cannot be rebuilt from JSON without a return annotation that names it; use `cached` on a "
            f"function with one, such as `-> {name}` or `-> list[{name}]`, whose classes are visible in the "
            "function's module, or pass a serializer such as pickle"
        ) from error


def _refused_model(value: Any) -> Any:
    """The first object that `json` refuses, if that is a model."""
    refused: list[Any] = []
    with contextlib.suppress(TypeError, ValueError):
        json.dumps(value, default=refused.append)
    return refused[0] if refused and is_model(refused[0]) else None


def serializer_for(function: abc.Callable[..., Any]) -> Serializer:
    try:
        # The annotations of the parameters may name types that only a type checker imports.
        result = types.SimpleNamespace(
            __annotations__={"return": inspect.signature(function).return_annotation}
        )
        hint = typing.get_type_hints(result, getattr(inspect.unwrap(function), "__globals__", {}))["return"]
    except Exception:
        return json
    return _Models(hint) if _has_model(hint) else json


class _Models:
    def __init__(self, hint: Any) -> None:
        self._hint = hint
        self._returns_plain_data = False

    def dumps(self, value: Any) -> bytes:
        try:
            data = json.dumps(value).encode()
        except TypeError:
            data = json.dumps(_plain(value)).encode() + MARK
            try:
                built = self.loads(data)
            except ValueError as error:
                raise TypeError(f"the result {CHANGED}") from error
            _check_unchanged(value, built, "the result")
            return data
        self._returns_plain_data |= not self._fits(json.loads(data))
        return data

    def loads(self, data: bytes) -> Any:
        plain = json.loads(data)
        if data.endswith(MARK):
            return _built(self._hint, plain)
        if self._returns_plain_data or self._fits(plain):
            return plain
        raise TypeError(f"the entry is not a {self._hint}")

    def _fits(self, plain: Any) -> bool:
        """Whether the annotation allows this data as it is, as it may allow None or an empty list."""
        is_union = typing.get_origin(self._hint) in (typing.Union, types.UnionType)
        for choice in typing.get_args(self._hint) if is_union else [self._hint]:
            with contextlib.suppress(Exception):
                if (built := _built(choice, plain)) == plain or not (built or plain):
                    return True
        return False


def _check_unchanged(value: Any, built: Any, where: str) -> None:
    """Refuses a value that JSON would change, as it does a secret or an excluded field."""
    if is_model(value) and isinstance(built, type(value)):
        before, after = attributes(value), attributes(built)
        for name, item in before.items():
            _check_unchanged(item, after.get(name, dataclasses.MISSING), f"{type(value).__name__}.{name}")
    elif isinstance(value, dict) and isinstance(built, dict) and value.keys() == built.keys():
        for key, item in value.items():
            _check_unchanged(item, built[key], where)
    elif isinstance(value, list | tuple) and isinstance(built, list | tuple) and len(value) == len(built):
        for item, built_item in zip(value, built, strict=True):
            _check_unchanged(item, built_item, where)
    # The text decides for NaN, which equals nothing.
    elif value != built and not (isinstance(value, float | decimal.Decimal) and repr(value) == repr(built)):
        raise TypeError(f"{where} {CHANGED}")


def _has_model(hint: Any) -> bool:
    kind = typing.get_origin(hint) or hint
    return dataclasses.is_dataclass(kind) or is_pydantic(kind) or any(map(_has_model, typing.get_args(hint)))


@functools.lru_cache(CLASSES_REMEMBERED_MAX)
def _field_hints(kind: Any) -> dict[str, Any]:
    hints = typing.get_type_hints(kind, localns={kind.__name__: kind})
    return {field.name: hints[field.name] for field in dataclasses.fields(kind)}


def _plain(value: Any) -> Any:
    if is_pydantic(type(value)):
        return json.loads(value.model_dump_json(by_alias=False, round_trip=True))
    if dataclasses.is_dataclass(value):
        return {field.name: _plain(getattr(value, field.name)) for field in dataclasses.fields(value)}
    if isinstance(value, dict):
        return {_plain(key): _plain(item) for key, item in value.items()}
    if isinstance(value, list | tuple | set | frozenset):
        return [_plain(item) for item in value]
    if isinstance(value, enum.Enum):
        return value.value
    if isinstance(value, datetime.date | datetime.time):
        return value.isoformat()
    return str(value) if isinstance(value, decimal.Decimal | uuid.UUID) else value


def _built(hint: Any, plain: Any) -> Any:
    """Raises if the data does not fit, as after a change of the class."""
    kind, inner = typing.get_origin(hint) or hint, typing.get_args(hint)
    if kind in (typing.Union, types.UnionType):
        for choice in inner:
            with contextlib.suppress(Exception):
                return _built(choice, plain)
    elif isinstance(hint, typing.NewType):
        return _built(hint.__supertype__, plain)
    elif kind is typing.Literal:
        return inner[[_plain(it) for it in inner].index(plain)]
    elif kind is Any or not isinstance(kind, type) or typing.is_typeddict(kind):
        return plain
    elif is_pydantic(kind):
        return hint.model_validate_json(json.dumps(plain), by_alias=False, by_name=True)
    elif dataclasses.is_dataclass(kind):
        return _built_dataclass(kind, inner, plain)
    elif issubclass(kind, datetime.date | datetime.time):
        return kind.fromisoformat(plain)
    elif issubclass(kind, enum.Enum | decimal.Decimal | uuid.UUID):
        return kind(plain)
    elif isinstance(plain, dict) and kind in (dict, abc.Mapping):
        keys, items = inner or (Any, Any)
        is_number = isinstance(keys, type) and issubclass(keys, int | float)
        return {
            _built(keys, json.loads(key) if is_number else key): _built(items, plain[key]) for key in plain
        }
    elif isinstance(plain, list) and kind is tuple and inner and inner[-1] is not ...:
        return tuple(_built(*pair) for pair in zip(inner, plain, strict=True))
    elif isinstance(plain, list) and kind in (list, tuple, set, frozenset, abc.Sequence, abc.Iterable):
        collect: Any = list if inspect.isabstract(kind) else kind
        return collect(_built(inner[0] if inner else Any, item) for item in plain)
    elif isinstance(plain, int | float if kind is float else kind):
        return plain
    raise TypeError(f"a {type(plain).__name__} does not fit the annotation {hint}")


def _built_dataclass(kind: Any, arguments: tuple[Any, ...], plain: Any) -> Any:
    hints, bound = _field_hints(kind), dict(zip(getattr(kind, "__parameters__", ()), arguments, strict=False))
    if not isinstance(plain, dict) or plain.keys() != hints.keys():
        raise TypeError(f"the value does not have the fields of {kind.__name__}")
    # As with pickle, __post_init__ does not run a second time.
    value = object.__new__(kind)
    for name, hint in hints.items():
        if bound and typing.get_origin(hint) and hint.__parameters__:
            hint = hint[tuple(bound.get(it, Any) for it in hint.__parameters__)]
        object.__setattr__(value, name, _built(bound.get(hint, hint), plain[name]))
    return value
