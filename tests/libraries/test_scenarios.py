"""The one table of scenarios that Python, Django and TypeScript must pass. Each function is a row."""

import contextlib
import threading
import time
import types

import pytest
import ringlane
import ringlane.django

from kinds import connected, is_leased, never, until
from proxy import Proxy
from subjects import Awaiting, Django, Node, TypeScript, begin
from support.cluster import PATIENCE_SECONDS

HOUR = 3600
# A key that expires within an hour is stale.
STALE = {"ttl": 2 * HOUR, "stale": HOUR}


@pytest.fixture(scope="module")
def node():
    node = Node()
    with node.process:
        yield node
        node.process.stdin.close()
        try:
            assert node.process.wait(PATIENCE_SECONDS) == 0
        finally:
            node.process.kill()


@pytest.fixture
def skip(node, monkeypatch):
    """Moves the clocks of the libraries, which also renew leases a hundred times as often."""
    skipped = []
    clock = types.SimpleNamespace(monotonic=lambda: time.monotonic() + sum(skipped))
    for module in ("_classes", "_health", "_leases"):
        monkeypatch.setattr(f"ringlane.{module}.time", clock)
    monkeypatch.setattr("ringlane._leases.RENEWALS_PER_LEASE", 300)
    return lambda seconds: skipped.append(seconds) or node.call(None, "skip", seconds)


@pytest.fixture(params=["blocking", "asyncio", "django", "ioredis6"])
def connect(request, server, raw, node, skip):
    """Makes a cache with a client and a proxy of its own."""
    name, kind = request.param, f"{request.param}-standalone"

    def connect(**settings):
        proxy, settings = stack.enter_context(Proxy(server.port)), {"timeout": HOUR} | settings
        if name == "django":
            ringlane.django._knowledge_of.cache_clear()
            cache = Django(proxy.port, settings)
            stack.callback(cache.backend._cache.get_client().connection_pool.disconnect)
        elif name in ("blocking", "asyncio"):
            cache = stack.enter_context(connected(kind, proxy.port, **settings))
            cache = Awaiting(cache.inner) if name == "asyncio" else cache
        else:
            cache = TypeScript(node, kind, proxy.port, settings)
        cache.proxy = proxy
        return cache

    with contextlib.ExitStack() as stack:
        yield connect
        node.call(None, "close")


@pytest.fixture
def cache(connect):
    return connect(lease=HOUR)


def not_found():
    raise LookupError


def hold(raw, key):
    return raw.execute_command("LEASE.GET", key, HOUR * 1000)[2]


def lookups(raw):
    stats = raw.info("stats")
    return stats["keyspace_hits"], stats["keyspace_misses"]


@pytest.mark.parametrize("ending", ["LEASE.END key {}", "DEL key"])
def test_callers_do_not_queue_when_nothing_is_stored(connect, raw, ending):
    token, caches = hold(raw, "key"), [connect(lease=HOUR) for _ in range(3)]
    together = threading.Barrier(3, timeout=PATIENCE_SECONDS)
    calls = [begin(it.get_or_compute, "key", lambda: [together.wait(), not_found()]) for it in caches]
    until(lambda: all(it.proxy.count("AGAIN") >= 2 for it in caches))
    raw.execute_command(ending.format(token))
    assert [type(it.exception(PATIENCE_SECONDS)) for it in calls] == [LookupError] * 3


def test_keys_that_others_give_up_are_computed_together_without_another_wait(cache, raw):
    tokens, calls = {key: hold(raw, key) for key in "abc"}, []

    def compute(keys):
        if keys == ["own"]:
            raw.execute_command("LEASE.END", "a", tokens["a"])
            hold(raw, "a")
        calls.append(sorted(keys))
        return dict.fromkeys(keys, 1)

    call = begin(cache.get_or_compute_many, ["own", *tokens], compute)
    until(lambda: calls)
    for key in "bc":
        count = cache.proxy.count("c")
        until(lambda count=count: cache.proxy.count("c") >= count + 2)
        raw.execute_command("LEASE.END", key, tokens[key])
    call.result(PATIENCE_SECONDS)
    assert calls == [["own"], ["a", "b", "c"]] and raw.mget("a", "b", "c") == [None, "1", "1"]


def test_a_call_counts_as_one_hit_or_miss(cache, raw):
    token, (hits, misses) = hold(raw, "key"), lookups(raw)
    call = begin(cache.get_or_compute, "key", never)
    until(lambda: cache.proxy.count("AGAIN") >= 3)
    raw.execute_command("LEASE.SET", "key", token, 1)
    assert call.result(PATIENCE_SECONDS) == 1 and lookups(raw) == (hits, misses + 1)
    assert cache.get_or_compute("outer", lambda: cache.get_or_compute("key", never)) == 1
    assert lookups(raw) == (hits + 1, misses + 2)


def test_only_a_default_lease_is_renewed_and_only_for_five_minutes(connect, raw, skip):
    cache, explicit, witness = connect(), connect(lease=10), connect()

    def await_renewals(of):
        count = of.proxy.count("LEASE.RENEW")
        until(lambda: of.proxy.count("LEASE.RENEW") >= count + 3)

    def renewals_meanwhile():
        count = cache.proxy.count("LEASE.RENEW")
        witness.get_or_compute("witness", lambda: await_renewals(witness))
        assert raw.delete("witness")
        return cache.proxy.count("LEASE.RENEW") - count

    explicit.get_or_compute("explicit", renewals_meanwhile)
    assert explicit.proxy.count("LEASE.RENEW") == 0
    # One renewal may be on its way.
    assert (
        cache.get_or_compute("key", lambda: await_renewals(cache) or skip(300) or renewals_meanwhile()) <= 1
    )


@pytest.mark.parametrize(
    "refusal",
    [b"ERR syntax error: unknown option", b"TRYAGAIN This command needs a cluster whose nodes", b"NOPERM no"],
    ids=["released", "upgrading", "forbidden"],
)
def test_a_server_may_refuse_the_newer_commands(connect, raw, skip, refusal):
    cache, holder = connect(lease=HOUR), connect()
    cache.proxy.refusals[b"AGAIN"] = holder.proxy.refusals[b"LEASE.RENEW"] = b"-%s\r\n" % refusal
    assert holder.get_or_compute("slow", lambda: until(lambda: holder.proxy.count("LEASE.RENEW")) or 1) == 1
    token, call = hold(raw, "key"), begin(cache.get_or_compute, "key", never)
    until(lambda: cache.proxy.count("LEASE.GET") >= 5)
    assert cache.proxy.count("AGAIN") == holder.proxy.count("LEASE.RENEW") == 1
    skip(60)
    until(lambda: cache.proxy.count("AGAIN") == 2)
    raw.execute_command("LEASE.SET", "key", token, 2)
    assert call.result(PATIENCE_SECONDS) == 2 and raw.get("slow") == "1"


def test_another_server_is_named(cache):
    cache.proxy.replacements = {b"LEASE.GET": b"LEASE.XXX"}
    with pytest.raises(Exception, match="not Ringlane"):
        cache.get_or_compute("key", never)


def test_a_frozen_cache_is_left_alone_until_it_is_back(connect, raw, skip):
    cache, strict = connect(timeout=0.1, lease=HOUR), connect(timeout=0.01, fallback=False)
    # The strict cache's late request must not take a lease in a later scenario.
    strict.proxy.replacements = {b"LEASE.GET": b"LEASE.XXX"}
    with cache.proxy.frozen(), strict.proxy.frozen():
        assert cache.get_or_compute("frozen", lambda: 1) == 1
        # No further attempt becomes due, however slow this is.
        skip(-HOUR)
        for number in range(20):
            assert cache.get_or_compute("skipped", lambda number=number: number) == number
            assert cache.get("skipped") is None
        calls = [
            begin(strict.get_or_compute, "frozen", never),
            begin(strict.get, "frozen"),
            begin(lambda: cache.lock("frozen").__enter__()),
            *(begin(cache.invalidate, tags=["frozen"]) for _ in range(3)),
        ]
        assert all(isinstance(it.exception(PATIENCE_SECONDS), ringlane.Unavailable) for it in calls)
        # Four writes are without a reply.
        assert cache.set("skipped", 1) is False
        skip(HOUR)
    until(lambda: cache.proxy.count("UNLOCK") and not raw.exists("lock:frozen"))
    until(lambda: cache.get_or_compute("frozen", lambda: 1) == cache.get_or_compute("frozen", lambda: 2))
    assert cache.proxy.count("skipped") == 0


def test_an_entry_that_cannot_be_decoded_is_a_miss(cache, raw):
    for seconds in (None, 600):
        raw.set("key", "{", ex=seconds)
        assert cache.get("key") is None
        assert cache.get_or_compute("key", lambda: 1, background=True, **STALE) == cache.get("key") == 1
    raw.set("key", "{")
    cache.proxy.refusals = {b"INVALIDATE": b"-NOPERM no\r\n"}
    assert cache.get_or_compute("key", lambda: 2) == 2
    cache.proxy.refusals = {b"EVAL": b"-NOPERM no\r\n"}
    assert cache.get_or_compute("key", lambda: 3) == cache.get("key") == 3


@pytest.mark.parametrize("seconds", [None, 600], ids=["fresh", "stale"])
def test_callers_that_cannot_decode_an_entry_wait_for_one_computation(cache, raw, seconds):
    raw.set("key", "{", ex=seconds)
    raw.execute_command("LEASE.GET", "key", HOUR * 1000, "STALE", HOUR * 1000)
    tokens = []

    class Overtaking(dict):
        """Another caller removes the entry and takes the lease just before this caller's removal arrives."""

        def items(self):
            if cache.proxy.count("EVAL") + cache.proxy.count("INVALIDATE") and not tokens:
                raw.delete("key")
                tokens.append(hold(raw, "key"))
            return ()

    cache.proxy.replacements = Overtaking()
    call = begin(cache.get_or_compute, "key", never, **STALE)
    until(lambda: call.done() or cache.proxy.count("AGAIN") >= 2)
    assert raw.execute_command("LEASE.SET", "key", *tokens, 1) == call.result(PATIENCE_SECONDS) == 1


def test_plain_values_have_a_ttl_and_tags_and_a_ttl_of_zero_stores_nothing(cache, raw):
    assert cache.set("a", ["x"], ttl=HOUR, tags=["t"]) and cache.set("b", 1)
    assert cache.get("a") == ["x"] and raw.get("a") == '["x"]' and 0 < raw.ttl("a") <= HOUR
    cache.invalidate(tags=["t"])
    assert cache.set("b", 2, ttl=0) and cache.get_or_compute("c", lambda: 3, ttl=0) == 3
    assert cache.get_or_compute("d", lambda: raw.exists("a", "b", "c")) == 0 and not is_leased(raw, "c")


def test_a_failed_refresh_gives_the_stale_value_on_request(cache, raw, caplog):
    raw.set("key", 1, ex=600)
    assert cache.get_or_compute("key", not_found, stale_on_error=True, **STALE) == 1
    assert "refresh failed" in caplog.text
    for key, options in [("key", {}), ("missing", {"stale_on_error": True})]:
        with pytest.raises(LookupError):
            cache.get_or_compute(key, not_found, **STALE | options)


@pytest.mark.parametrize("invalidation", [{"keys": ["key"]}, {"tags": ["t"]}])
def test_a_value_that_is_invalidated_during_a_failed_refresh_is_not_served(cache, raw, invalidation):
    cache.set("key", 1, ttl=600, tags=["t"])
    refresh = lambda: [cache.invalidate(**invalidation), not_found()]
    with pytest.raises(LookupError):
        cache.get_or_compute("key", refresh, stale_on_error=True, **STALE)
    assert not is_leased(raw, "key")


def test_at_most_32_refreshes_run_in_the_background(cache, raw, caplog):
    keys, released = [str(number) for number in range(33)], threading.Event()
    refresh = lambda key, compute: cache.get_or_compute(key, compute, background=True, **STALE)
    for key in keys:
        raw.set(key, 1, ex=600)
        assert refresh(key, lambda: released.wait(PATIENCE_SECONDS) and 2) == 1
    released.set()
    until(lambda: raw.mget(keys) == ["2"] * 32 + ["1"])
    until(lambda: refresh("32", not_found) == 1 and "refresh failed" in caplog.text)
    until(lambda: refresh("32", lambda: 3) == 3)


def test_an_outer_value_inherits_tags_also_from_results(cache, raw):
    inner = lambda: cache.get_or_compute("inner", lambda: ["a b"], tags=["given"], result_tags=list)
    middle = lambda: cache.get_or_compute("middle", inner)
    cache.get_or_compute("other", lambda: 1)
    for tag in ("given", "a b"):
        assert cache.get_or_compute("by-miss", middle) == cache.get_or_compute("by-hit", middle) == ["a b"]
        assert len(raw.keys()) == 5
        cache.invalidate(tags=[tag])
        assert raw.keys() == ["other"]


@pytest.mark.parametrize("ending", [dict, not_found])
def test_an_outer_value_inherits_tags_from_a_call_without_a_value(cache, raw, ending):
    def compute_inner(_):
        cache.get_or_compute("leaf", lambda: 1, tags=["read"])
        return ending()

    def compute_outer():
        with contextlib.suppress(LookupError):
            cache.get_or_compute_many(["inner"], compute_inner, tags=["given"])
        return "not found"

    for tag in ("given", "read"):
        assert cache.get_or_compute("outer", compute_outer) == "not found"
        assert raw.exists("outer")
        cache.invalidate(tags=[tag])
        assert not raw.exists("outer")


def test_an_outer_value_is_not_stored_if_the_inner_one_has_gone(cache, raw):
    raw.set("inner", 1)
    cache.proxy.replacements = {b"META\r\n$5\r\ninner": b"META\r\n$4\r\ngone"}
    assert cache.get_or_compute("outer", lambda: cache.get_or_compute("inner", never)) == 1
    assert not raw.exists("outer") and not is_leased(raw, "outer")


def test_inherited_tags_never_exceed_the_limit_of_a_key(cache, raw, caplog):
    inner = lambda: cache.get_or_compute("inner", lambda: 1, tags=list(map(str, range(1024))))
    cache.get_or_compute("outer", inner, tags=["own"])
    assert raw.exists("outer") and "does not inherit all" in caplog.text
    cache.invalidate(tags=["own"])
    assert not raw.exists("outer")


def test_the_option_stale_fits_the_class(cache, raw, skip, request):
    request.addfinalizer(lambda: raw.execute_command("CLASS DEL fitted"))
    for rule, hours in [("stale 4h", 11), ("stale 20h", 21), ("ttl-max 2h", 2), ("jitter 25%", 2)]:
        raw.execute_command(f"CLASS SET fitted fitted: {rule}")
        skip(60)
        get = lambda compute: cache.get_or_compute("fitted:key", compute, ttl=HOUR, stale=10 * HOUR)
        assert get(lambda: 1) == get(never) == 1 and hours - 0.6 < raw.ttl("fitted:key") / HOUR <= hours
        raw.delete("fitted:key")
    assert cache.proxy.count("CLASS") == 4


def test_a_template_keeps_its_keys_refuses_objects_and_warns_of_colons(cache, raw, caplog):
    page = cache.cached("page:{a}:{b}")(lambda a, b: [b])
    assert page(7, "en") == ["en"] and raw.get("page:7:en") == '["en"]'
    page.invalidate(7, "en")
    with pytest.raises(TypeError):
        page(object(), "en")
    assert not raw.exists("page:7:en") and page(7, "<a at 0x1> [object Object]")
    caplog.clear()
    page("acme", "eu:plan"), page("acme:eu", "plan")
    assert raw.exists("page:acme:eu:plan") and caplog.text.count("is ambiguous") == 1


@pytest.mark.parametrize(("key", "other"), [("{a}", (1, 3)), ("{a}:{b}", ("1", 23)), ("{a}{b}", (12, 3))])
def test_arguments_never_share_a_key_silently(cache, caplog, key, other):
    page = cache.cached(key)(lambda a, b: b)
    assert page(1, 23) == page(*other) and "is ambiguous" in caplog.text


def test_a_derived_key_tells_all_arguments_apart(cache, raw):
    calls, values = [], [1, "1", True, None, "None", [1], ["1"], [[1]], {"a": 1}, [["a", 1]]]
    pairs = [("a:b", "c"), ("a", "b:c"), *((it, 0) for it in values)]
    page = cache.cached(name="page")(lambda a, b: calls.append(a) or len(calls))
    assert [page(*it) for it in pairs * 2] == list(range(1, 13)) * 2
    page.invalidate(1, 0)
    assert len(raw.keys("page:*")) == 11
    with pytest.raises(TypeError, match="no key can be derived"):
        page(object(), 0)
    with pytest.raises(TypeError, match="`name`"):
        cache.cached()(lambda: 1)


def test_rate_limits_share_a_key_with_a_warning_unless_they_are_separate(cache, raw, caplog):
    for separate in (True, False):
        for limit in (1, 2):
            cache.rate_limit("ada", limit=limit, per=HOUR, separate=separate)
        assert ("is ambiguous" in caplog.text) != separate
    assert sorted(raw.keys("rate:*")) == ["rate:ada", "rate:ada:1/3600000/1", "rate:ada:2/3600000/2"]
