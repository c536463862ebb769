"""Makes the keys of a decorated function, from a template or from the function itself."""

import dataclasses
import datetime
import decimal
import enum
import gc
import hashlib
import inspect
import json
import pathlib
import re
import string
import uuid
from collections.abc import Callable, Mapping
from typing import Any

from ._models import attributes, is_model, is_pydantic
from ._warnings import Ambiguity

ADDRESS = re.compile(r" at 0x[0-9a-fA-F]+[>;]")
# How deep in an argument a string is looked for that only looks like an address.
QUOTE_DEPTH_MAX = 8
FORMATTER = string.Formatter()
# The text of these types is their whole value.
TEXTUAL = (
    int,
    float,
    datetime.date,
    datetime.time,
    datetime.timedelta,
    decimal.Decimal,
    uuid.UUID,
    pathlib.PurePath,
)


class Template:
    """A format string that refuses addresses, which Python reuses for other objects."""

    def __init__(self, text: str) -> None:
        self._text = text
        self._parts = list(FORMATTER.parse(text))

    def fill(self, arguments: Mapping[str, Any]) -> str:
        filled = self._text.format_map(arguments)
        if " at 0x" in filled:
            self._fields(arguments)
        return filled

    def _fields(self, arguments: Mapping[str, Any]) -> list[tuple[str, Any]]:
        found = []
        for _, name, form, conversion in self._parts:
            if name is not None:
                value = arguments[name] if name in arguments else FORMATTER.get_field(name, (), arguments)[0]
                text = format(FORMATTER.convert_field(value, conversion), (form or "").format_map(arguments))
                if not all(_quotes(value, it) for it in ADDRESS.findall(text)):
                    raise TypeError(
                        f"{{{name}}} in {self._text!r} is formatted as an address; name an attribute, such as {{{name}.id}}"
                    )
                found.append((text, value))
        return found


class KeyTemplate(Template):
    """Also warns if different arguments can give the same key."""

    def __init__(self, text: str, signature: inspect.Signature, *, escape: bool) -> None:
        super().__init__(text)
        self._escape = escape
        self._ambiguity = Ambiguity("other arguments can give it too; pass escape=True, or leave the key out")
        self._hiding = Ambiguity("the text of an argument hides a part of it; name its attributes instead")
        # The text before each field, and after the last.
        self._literals = [""]
        for literal, name, _, _ in self._parts:
            self._literals[-1] += literal
            self._literals += [] if name is None else [""]
        named = {re.split(r"[.\[]", name)[0] for _, name, _, _ in self._parts if name}
        if omitted := [name for name in signature.parameters if name not in named]:
            Ambiguity(f"calls that differ only in {', '.join(omitted)} share a value").warn(text)

    def fill(self, arguments: Mapping[str, Any]) -> str:
        key, kinds, is_ambiguous, is_partial = self._literals[0], [], False, False
        for (text, value), literal in zip(self._fields(arguments), self._literals[1:], strict=True):
            if self._escape:
                text = re.sub(r"[\W_]", lambda it: "%" + it[0].encode().hex("%").upper(), text)
            for separator in self._literals[1:-1]:
                is_ambiguous |= separator in text
            key += text + literal
            kinds.append(type(value))
            is_partial |= type(value) not in (int, str) and _hides_state(value)
        if is_partial:
            self._hiding.warn(key)
        if is_ambiguous:
            self._ambiguity.warn(key)
        self._ambiguity.note(key, kinds)
        return key


class DerivedKey:
    """The name of a function, and a digest of the types and values of its arguments."""

    def __init__(self, function: Callable[..., Any], name: str | None) -> None:
        self._name = name or _name_of(function)

    def fill(self, arguments: Mapping[str, Any]) -> str:
        text = json.dumps([[name, _described(value)] for name, value in arguments.items()])
        return f"{self._name}:{hashlib.sha256(text.encode()).hexdigest()[:32]}"


def _name_of(function: Callable[..., Any]) -> str:
    """Also names the wrappers of decorators, which must hold nothing but the function that they wrap."""
    wrapped = getattr(function, "__wrapped__", None)
    if (
        not inspect.isfunction(function)
        or function.__code__.co_name == "<lambda>"
        or _has_state(function, wrapped)
    ):
        raise TypeError("a lambda, closure or bound method shares its name with others; pass `name` or a key")
    # Unlike the function's own attributes, these are not changed by functools.wraps.
    code, module = function.__code__, function.__globals__.get("__name__")
    is_script = module in ("__main__", "__mp_main__")
    name = f"{pathlib.Path(code.co_filename).stem if is_script else module}."
    return (
        name + function.__qualname__ if wrapped is None else f"{_name_of(wrapped)}@{name}{code.co_qualname}"
    )


def _has_state(function: Any, wrapped: Any) -> bool:
    cells = dict(zip(function.__code__.co_freevars, function.__closure__ or (), strict=True))
    cells.pop("__class__", None)
    if wrapped is None:
        return bool(cells)
    # The defaults of a wrapper are not among the arguments of the key.
    has_defaults = bool(function.__defaults__ or function.__kwdefaults__)
    return has_defaults or len(cells) > 1 or any(it.cell_contents is not wrapped for it in cells.values())


def _described(value: Any) -> Any:
    kind = type(value)
    if value is None or kind in (bool, int, float, str):
        return value
    parts: Any
    if isinstance(value, enum.Enum):
        parts = _described(value.value)
    elif isinstance(value, str):
        parts = value
    elif isinstance(value, bytes):
        parts = value.hex()
    elif isinstance(value, TEXTUAL):
        parts = [str(value), str(getattr(value, "tzinfo", ""))]
    elif isinstance(value, type):
        parts = [value.__module__, value.__qualname__]
    elif isinstance(value, list | tuple):
        parts = [_described(it) for it in value]
    elif isinstance(value, set | frozenset):
        parts = sorted(json.dumps(_described(it)) for it in value)
    elif isinstance(value, dict):
        # The `items` of a subclass, such as Django's QueryDict, may leave values out.
        parts = [_described(it) for it in dict.items(value)]
    elif is_model(value):
        parts = sorted(value.model_fields_set) if is_pydantic(kind) else []
    else:
        raise TypeError(f"no key can be derived from a {kind.__name__}; pass its id, or give `cached` a key")
    is_whole = kind in (list, tuple, dict) or isinstance(value, (enum.Enum, type, *TEXTUAL))
    state = {} if is_whole else attributes(value)
    if dataclasses.is_dataclass(kind):
        # A field may be a descriptor that keeps its value elsewhere.
        state |= {it.name: getattr(value, it.name) for it in dataclasses.fields(kind)}
    return [
        f"{kind.__module__}.{kind.__qualname__}",
        parts,
        [[it, _described(state[it])] for it in sorted(state)],
    ]


def _hides_state(argument: Any) -> bool:
    """Whether the argument holds a secret, or a model with an attribute that its text leaves out."""
    stack, seen = [argument], {}
    while stack:
        value = stack.pop()
        kind: Any = type(value)
        if id(value) in seen:
            continue
        seen[id(value)] = value
        if hasattr(kind, "get_secret_value"):
            return True
        if is_model(value):
            fields = kind.model_fields if is_pydantic(kind) else kind.__dataclass_fields__
            shown = {name for name, it in fields.items() if it.repr}
            shown.update(value.model_extra or () if is_pydantic(kind) else ())
            if (state := attributes(value)).keys() - shown:
                return True
            stack += state.values()
        elif isinstance(value, dict | list | tuple | set | frozenset):
            stack += _parts(value)
    return False


def _quotes(value: Any, address: str) -> bool:
    """Whether the address is only text in this value, such as a user's input."""
    level, seen = [value], set()
    for _ in range(QUOTE_DEPTH_MAX):
        if any(f" at {id(it):#x}" == address[:-1] for it in level):
            return False
        if any(isinstance(it, str | bytes | pathlib.PurePath) and address in repr(it) for it in level):
            return True
        seen |= set(map(id, level))
        level = list({id(part): part for it in level for part in _parts(it) if id(part) not in seen}.values())
    return False


def _parts(value: Any) -> list[Any]:
    if isinstance(value, dict):
        return [*value, *dict.values(value)]
    # Classes and functions lead to the whole program.
    return [] if callable(value) or inspect.ismodule(value) else gc.get_referents(value)
