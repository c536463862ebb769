"""What `cached` does only in Python: models, escaped and derived keys, and plain functions under asyncio."""

import asyncio
import dataclasses
import datetime
import decimal
import functools
import json
import pathlib
import pickle
import threading
from typing import Generic, TypeVar

import pydantic
import pytest
from ringlane._warnings import KEYS_REMEMBERED_MAX, Ambiguity

from kinds import connected, wait_for
from support.cluster import PATIENCE_SECONDS

T = TypeVar("T")


class User(pydantic.BaseModel):
    born: datetime.date = pydantic.Field(alias="Born")


@dataclasses.dataclass(frozen=True, slots=True)
class Order:
    prices: dict[int, decimal.Decimal]
    user: User | None = None
    parts: "tuple[Order, ...]" = ()


@dataclasses.dataclass
class Page(Generic[T]):
    items: list[T]


class Login(pydantic.BaseModel):
    secret: pydantic.SecretStr | None = None
    note: str = pydantic.Field("", exclude=True)


class Session(pydantic.BaseModel):
    _user: str = ""

    @classmethod
    def of(cls, user):
        session = cls()
        session._user = user
        return session


@dataclasses.dataclass
class Query:
    user: dataclasses.InitVar[str]

    def __post_init__(self, user):
        self._user = user


@dataclasses.dataclass
class Quiet:
    _user: str = dataclasses.field(repr=False)


ADA = User(Born="1815-12-10")
ORDER = Order({7: decimal.Decimal("1.10")}, ADA, (Order({}),))


@pytest.fixture
def cache(server, raw):
    with connected(
        "blocking-standalone", server.port, timeout=PATIENCE_SECONDS, lease=PATIENCE_SECONDS
    ) as cache:
        yield cache


@pytest.mark.parametrize(
    ("hint", "value"),
    [
        (User, ADA),
        ("Order", ORDER),
        (list[Order | User], [ADA, ORDER]),
        (User | None, None),
        (Page[User], Page([ADA])),
    ],
)
def test_models_are_rebuilt_and_an_entry_of_another_shape_is_a_miss(cache, raw, hint, value):
    values = [value]

    def load() -> hint:
        return values.pop()

    raw.set("key", '{"former": 1}\n')
    assert cache.cached("key")(load)() == cache.cached("key")(load)() == value
    json.loads(raw.get("key"))


@pytest.mark.parametrize("hint", [User, "Unknown", dict[str, datetime.date]])
def test_plain_data_keeps_its_form_whatever_the_annotation(cache, raw, hint):
    values = [{"born": "1815-12-10"}]

    @cache.cached("key")
    def load() -> hint:
        return values.pop()

    assert load() == load() == {"born": "1815-12-10"} and raw.get("key") == '{"born": "1815-12-10"}'


@pytest.mark.parametrize(
    "value", [Login(secret="x"), Login(note="x"), Session.of("ada"), Query("ada")], ids=repr
)
def test_a_result_that_would_change_is_refused(cache, raw, value):
    def load() -> list[type(value)]:
        return [value]

    with pytest.raises(TypeError, match=r"\.(secret|note|_user) would change"):
        cache.cached("key")(load)()
    assert not raw.exists("key") and cache.cached("key", serializer=pickle)(load)() == [value]


@pytest.mark.parametrize(
    "value", [Login(), {"logins": [Login()]}, ORDER], ids=["model", "nested", "dataclass"]
)
def test_a_model_without_an_annotation_is_refused_with_the_remedy(cache, raw, value):
    for call in [
        cache.cached("key")(lambda: value),
        lambda: cache.get_or_compute("key", lambda: value),
        lambda: cache.set("key", value),
        lambda: cache.set_if_version("key", value, 0),
    ]:
        with pytest.raises(TypeError, match=r"^(Login|Order) .* return annotation .* `-> \1` .* pickle"):
            call()
    with pytest.raises(TypeError, match="set is not JSON serializable"):
        cache.set("key", [{1}, value])
    assert raw.keys() == []


def test_plain_data_that_the_annotation_allows_is_a_hit(cache, raw):
    def load() -> User | dict:
        raise AssertionError

    raw.set("key", '{"born": "1815-12-10"}')
    assert cache.cached("key")(load)() == {"born": "1815-12-10"}


def total(order, tax=0):
    return tax


def test_a_derived_key_is_stable(cache, raw):
    cached = cache.cached()(total)
    assert cached(ORDER) == cached(tax=0, order=ORDER) == 0
    assert raw.keys() == ["test_functions.total:05a5a5040c1664fe11c232a3ca6e652a"]


def test_a_wrapper_is_part_of_a_derived_key_and_needs_a_name_if_it_has_state(cache):
    def negated(function):
        @functools.wraps(function)
        def wrapper(*args):
            return -function(*args)

        return wrapper

    def with_state(function, tax):
        def by_closure(order):
            return function(order, tax)

        def by_default(order, tax=tax):
            return function(order, tax)

        return map(functools.wraps(function), [by_closure, by_default, functools.partial(function, tax=tax)])

    assert [cache.cached()(it)(0, 1) for it in (total, negated(total), negated(negated(total)))] == [1, -1, 1]
    for wrapper in with_state(total, 1):
        with pytest.raises(TypeError, match="`name`"):
            cache.cached()(negated(wrapper))


@pytest.mark.parametrize("make", [Session.of, Query, Quiet])
def test_a_derived_key_covers_hidden_attributes(cache, make):
    user = cache.cached(name="user")(lambda it: it._user)
    assert [user(make("ada")), user(make("bob"))] == ["ada", "bob"]


def test_a_template_warns_of_an_argument_that_hides_a_part(cache, raw, caplog):
    for value in (ORDER, Login(secret="x"), Session.of("ada"), Query("ada"), Page([Quiet("ada")])):
        caplog.clear()
        cache.cached("{order}:{tax}")(total)(value)
        assert raw.exists(f"{value}:0") and ("hides a part" in caplog.text) == (value is not ORDER)


def test_a_template_is_a_format_string_that_can_escape(cache, raw, caplog):
    text = "{{x}}:{order.user.born:%Y}:{order.prices[7]!s:>{tax}}:{tax!r}"
    cache.cached(text)(total)(ORDER, 6)
    cache.cached("{order}:{tax}", escape=True)(total)("a:b", "%")
    assert set(raw.keys()) == {text.format(order=ORDER, tax=6), "a%3Ab:%25"} and not caplog.text
    with pytest.raises(TypeError, match="address"):
        cache.cached("{tax}", tags=["{order}"])(total)([object()])


def test_few_keys_are_remembered_for_warnings():
    ambiguity = Ambiguity("")
    for number in range(KEYS_REMEMBERED_MAX * 2):
        ambiguity.note(str(number), 0)
    assert len(ambiguity._meanings) <= KEYS_REMEMBERED_MAX


def test_a_plain_function_does_not_block_the_event_loop(server, raw):
    with connected("asyncio-standalone", server.port, timeout=PATIENCE_SECONDS) as cache:
        of_loop = cache.get_or_compute("loop", threading.get_ident)
        assert wait_for(cache.inner.cached("key", thread=True)(lambda: threading.get_ident())()) != of_loop


def test_a_plain_function_stays_on_the_loop_by_default(server, raw, caplog):
    with connected("asyncio-standalone", server.port, timeout=PATIENCE_SECONDS) as cache:
        assert wait_for(cache.inner.cached("task")(lambda: asyncio.create_task(asyncio.sleep(0, 1)))()) == 1
        assert "thread=True" not in caplog.text
        assert wait_for(cache.inner.cached("plain")(lambda: asyncio.get_running_loop().is_running())())
        assert "thread=True" in caplog.text


@pytest.mark.parametrize("io", ["blocking", "asyncio"])
def test_a_function_goes_through_an_overridden_method(server, raw, io):
    with connected(f"{io}-standalone", server.port, timeout=PATIENCE_SECONDS, lease="1h") as cache:
        inner = getattr(cache, "inner", cache)
        original = inner.get_or_compute
        inner.get_or_compute = lambda key, compute, **options: original(f"tenant:{key}", compute, **options)
        assert cache.cached("key")(lambda: 1)() == 1 and raw.keys() == ["tenant:key"]


def test_text_that_looks_like_an_address_keeps_its_key(cache, raw):
    text, cached = "<a at 0x1>", cache.cached("{order}")(total)
    for value in (Page([text]), Order({text: 1}), pathlib.Path(text), ValueError(text)):
        assert cached(value) == 0 and raw.exists(str(value))
    for value in (Page([text, object()]), total):
        with pytest.raises(TypeError, match="address"):
            cached(value)
