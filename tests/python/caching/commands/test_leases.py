"""Tests leases, with their own commands and with plain GET and SET, and locks."""

import itertools
import resource

from support.cluster import until
from support.deployment import HOUR, KEYS

CALLERS = 1000


def take(call, key="k"):
    state, value, token = call(f"LEASE.GET {key} {HOUR} WAIT 0")
    assert (state, value) == ("miss", None)
    return token


def first_answered(callers):
    """Waits until one of the callers has a reply, and removes it from the list."""
    until(lambda: any(it.connection.can_read() for it in callers))
    return callers.pop(next(at for at, it in enumerate(callers) if it.connection.can_read()))


def test_only_the_holder_of_a_lease_fills_the_key(call):
    for key in KEYS[:12]:
        token = take(call, key)
        assert call.pipeline(f"EXISTS {key}", f"GET {key}") == [0, None]
        for wait in (0, 2):
            assert call(f"LEASE.GET {key} {HOUR} WAIT {wait}") == ["busy", None, None]
        assert call("LEASE.SET", key, int(token) + 1, "wrong") == 0
        assert call(f"LEASE.SET {key} {token} v PX {HOUR} VERSIONED TAGS 1 t") == 1
        assert call("LEASE.SET", key, token, "again") == 0
        assert call("LEASE.GET", key, HOUR) == ["hit", "v", None]
        meta = call("META", key)
        assert (meta["tags"], meta["ttl"] > 0, meta["version"].isdigit()) == (["t"], True, True)


def test_a_thousand_callers_compute_once(deployment, call):
    _, most = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
    call("CLASS SET page page: lease 1h")
    callers = [deployment.connect(node) for node in range(CALLERS if deployment.cluster else 100)]

    def stampede(line):
        for caller in callers:
            caller.send(line)
        others = callers.copy()
        return first_answered(others), others

    holder, others = stampede(f"LEASE.GET k {HOUR}")
    assert holder("LEASE.SET k", holder.read()[2], "v") == 1
    assert {tuple(it.read()) for it in others} == {("hit", "v", None)}

    holder, others = stampede("GET page:1")
    assert (holder.read(), holder("SET page:1 v")) == (None, "OK")
    assert {it.read() for it in others} == {"v"}
    assert deployment.class_total("page", "leases") == 1


def test_a_lease_passes_to_one_waiter_at_a_time(deployment, call):
    expired = call("LEASE.GET k 30")[2]
    waiters = [deployment.connect(node) for node in range(4)]
    for waiter in waiters:
        waiter.send(f"LEASE.GET k {HOUR}")
    for end, reply in [("LEASE.END k {}", 1), ("DEL k", 0), (f"LEASE.END k {{}} ABSENT {HOUR}", 1)]:
        state, _, token = first_answered(waiters).read()
        assert (state, call("LEASE.SET k", expired, "late")) == ("miss", 0)
        assert call(end.format(token)) == reply
    assert waiters[0].read() == call("LEASE.GET k", HOUR) == ["absent", None, None]
    call("SET k v")
    assert call("LEASE.GET k", HOUR) == ["hit", "v", None]
    call("LEASE.END brief", take(call, "brief"), "ABSENT", 10)
    until(lambda: call("LEASE.GET brief", HOUR)[0] == "miss")


def test_only_a_valid_lease_is_renewed(call):
    token = take(call)
    assert (call("LEASE.RENEW k", int(token) + 1, 1), call("LEASE.RENEW k", token, HOUR)) == (0, 1)
    call("INVALIDATE TAGS t")
    assert (call("LEASE.RENEW k", token, HOUR), call(f"LEASE.SET k {token} v TAGS 1 t")) == (1, 0)
    token = take(call)
    assert call("LEASE.RENEW k", token, 1) == 1
    until(lambda: call(f"LEASE.GET k {HOUR} WAIT 0")[0] == "miss")
    assert call("LEASE.RENEW k", token, HOUR) == 0


def test_asking_again_identifies_the_lease_and_counts_nothing(deployment, call):
    call("CLASS SET all k")
    token, again = take(call), f"LEASE.GET k {HOUR} WAIT 0 AGAIN"
    first = call(again)
    assert (first[0], first[2], call(again)) == ("busy", None, first)
    call("LEASE.END k", token)
    token = call(again)[2]
    assert call(again)[1] not in (None, first[1])
    call("LEASE.SET k", token, "v")
    assert call(again) == ["hit", "v", None]
    assert [deployment.class_total("all", it) for it in ("hits", "misses")] == [0, 1]


def test_plain_gets_wait_for_one_computation_at_most(deployment, call):
    call("CLASS SET page page: lease 1h")
    assert call("GET page:failing") is None
    waiters = [deployment.connect(node) for node in range(6)]
    for waiter in waiters:
        waiter.send("GET page:failing")
    until(lambda: deployment.class_total("page", "misses") == 7)
    call("DEL page:failing")
    assert [it.read() for it in waiters] == [None] * 6


def test_unrelated_invalidations_refuse_no_value(standalone):
    call = standalone.connect()
    tokens = [take(call, key) for key in KEYS]
    call.each("INVALIDATE TAGS user:@", map(str, range(1000)))
    for key, token in zip(KEYS, tokens, strict=True):
        assert call("LEASE.SET", key, token, "v", "TAGS", 20, *(f"{key}:{it}" for it in range(20))) == 1


def test_a_value_that_was_computed_before_a_change_is_refused(deployment, call):
    call("CLASS SET all key: tags of:{1}")
    other = deployment.connect()
    forms = ["KEYS @", "MATCH key:*", "TAGS t", "CLASS all"]
    changes = [
        "INVALIDATE TAGS of:0",
        "SET @ new",
        "DEL @",
        "FLUSHALL",
        *(f"INVALIDATE {it}" for it in forms),
    ]
    for key, change in zip(KEYS, changes, strict=False):
        token = take(call, key)
        other.each(change, [key])
        assert call(f"LEASE.SET {key} {token} old TAGS 1 t") == 0, change
        assert call("GET", key) != "old"
    assert call(f"LEASE.SET k {take(call)} new TAGS 1 t") == 1


def test_a_stale_value_is_served_while_one_caller_refreshes_it(call):
    read = f"LEASE.GET k {HOUR} STALE {HOUR}"
    call(f"SET k old PX {HOUR // 2}")
    state, value, token = call(read)
    assert (state, value, call(read)) == ("stale", "old", ["stale", "old", None])
    assert call(f"LEASE.SET k {token} new PX {2 * HOUR}") == 1
    assert call(read) == ["hit", "new", None]
    call.pipeline(f"SET k old PX {HOUR // 2} TAGS 1 t", "INVALIDATE TAGS t")
    assert call(read)[:2] == ["miss", None]


def test_a_pipeline_gets_the_lease_of_each_long_stale_value(call):
    keys, value = [f"page:{number}" for number in range(300)], "x" * 10_000
    call.each(f"SET @ {value} PX {HOUR // 2}", keys)
    replies = call.each(f"LEASE.GET @ {HOUR} STALE {HOUR}", keys)
    assert all(reply[:2] == ["stale", value] for reply in replies)
    assert [key for key, (_, _, token) in zip(keys, replies, strict=True) if token is None] == []


def test_a_plain_get_refreshes_a_stale_value(deployment, call):
    call.pipeline("CLASS SET page page: lease 1h stale 1h", "SET page:1 old PX 1")
    until(lambda: call("GET page:1") is None)
    assert {other("GET page:1") for other in deployment.everywhere()} == {"old"}
    assert deployment.class_total("page", "stale_hits") >= len(deployment.servers)
    assert call.pipeline(f"SET page:1 new PX {HOUR}", "GET page:1") == ["OK", "new"]


def test_a_waiting_get_does_not_hold_up_the_set_of_its_own_connection(call):
    call("CLASS SET all key: lease 1h")
    for key in KEYS:
        assert call.pipeline(f"GET {key}", f"GET {key}", f"SET {key} v") == [None, "v", "OK"]


def test_a_plain_get_waits_no_longer_than_the_lease_and_never_in_a_transaction(deployment, call):
    call.pipeline("CLASS SET brief brief: lease 20ms", "CLASS SET page page: lease 1h")
    assert call.pipeline(*["GET brief:1"] * 3) == [None] * 3
    for leases in (0, 1):
        assert call.transaction("GET page:1") == [None]
        assert call("EVAL", "return redis.call('GET', KEYS[1])", 1, "page:1") is None
        assert deployment.class_total("page", "leases") == leases
        assert call(f"GET page:{leases + 1}") is None


def test_a_plain_set_after_a_voided_lease_expires_with_that_lease(call):
    call("CLASS SET page page: lease 1h")
    # The flush before this test has voided the leases of other tests, so it needs keys of its own.
    assert call.pipeline("GET page:a", "SET page:a v", "PTTL page:a")[-1] == -1
    assert 0 < call.pipeline("GET page:b", "DEL page:b", "SET page:b v", "PTTL page:b")[-1] <= HOUR


def test_a_fill_can_require_a_version(call):
    for version, stored in [(1, 0), (0, 1)]:
        _, _, token = call(f"LEASE.GET key {HOUR} WAIT 0")
        assert call(f"LEASE.SET key {token} v IFVERSION {version}") == stored


def test_a_miss_at_a_replica_takes_the_lease_at_the_primary(deployment, call):
    call("CLASS SET all key: lease 1h")
    reader = deployment.connect(1)
    reader("READONLY")
    suffixes = itertools.count()

    def misses_take_leases():
        key = f"@:{next(suffixes)}"
        assert set(reader.each(f"GET {key}")) == {None}
        return {reply[0] for reply in call.each(f"LEASE.GET {key} {HOUR} WAIT 0")} == {"busy"}

    if deployment.kind == "single":
        # CLASS SET waits only for primaries.
        until(misses_take_leases)
    assert misses_take_leases()


def test_only_its_token_renews_or_releases_a_lock(deployment, call):
    call("CLASS SET all k ttl-max 1ms")
    token, other = call("LOCK k", HOUR // 2), deployment.connect()
    wrong = int(token) - 1
    assert other.pipeline("LOCK k 1000", "LOCK k 1000 WAIT 5") == [None, None]
    assert other.pipeline(f"UNLOCK k {wrong}", f"LOCK.RENEW k {wrong} 1") == [0, 0]
    assert other.pipeline("INVALIDATE MATCH *", "INVALIDATE KEYS k", "INVALIDATE CLASS all") == [0, 0, "OK"]
    assert other.pipeline("GET k", f"LOCK.RENEW k {token} {HOUR}") == [token, 1]
    assert call("PTTL k") > HOUR // 2
    assert call.pipeline(f"UNLOCK k {token}", f"UNLOCK k {token}", f"LOCK.RENEW k {token} 1") == [1, 0, 0]


def test_a_lock_passes_to_its_waiters_with_growing_tokens(deployment, call):
    last = call("LOCK k 30")
    waiters = [deployment.connect(node) for node in range(5)]
    for waiter in waiters:
        waiter.send(f"LOCK k {HOUR} WAIT {HOUR}")
    while waiters:
        token = first_answered(waiters).read()
        assert int(token) > int(last)
        assert not any(it.connection.can_read() for it in waiters)
        assert (call("UNLOCK k", last), call("UNLOCK k", token)) == (0, 1)
        last = token


def test_waiters_get_a_lock_in_order_unless_they_have_left(standalone):
    call = standalone.connect()
    token, waiters = call("LOCK k", HOUR), []
    are_blocked = lambda: standalone.info("blocked_clients") == len(waiters)
    until(are_blocked)
    for _ in range(4):
        waiters.append(standalone.connect())
        waiters[-1].send(f"LOCK k {HOUR} WAIT {HOUR}")
        until(are_blocked)
    waiters.pop(1).connection.disconnect()
    until(are_blocked)
    for waiter in waiters:
        assert call("UNLOCK k", token) == 1
        token = waiter.read()
