"""Libraries whose scripts form the names of their keys, or call KEYS: unmodified and unconfigured."""

import subprocess
import sys

import pytest
import redis

from support.replica import serve
from support.server import PATIENCE_SECONDS

CACHEOPS = """
import sys
from django.conf import settings

settings.configure(
    INSTALLED_APPS=["cacheops"],
    DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"}},
    CACHEOPS_REDIS=sys.argv[1],
    CACHEOPS={"*.*": {"ops": "all", "timeout": 600}},
)
import django
django.setup()
from django.db import connection, models

class Book(models.Model):
    title = models.CharField(max_length=40)
    year = models.IntegerField()

    class Meta:
        app_label = "cacheops"

with connection.schema_editor() as editor:
    editor.create_model(Book)
for number in range(10):
    Book.objects.create(title=f"book {number}", year=2000 + number % 3)

def titles(year):
    return [book.title for book in Book.objects.filter(year=year).cache()]

from django.test.utils import CaptureQueriesContext
for year in (2000, 2001, 2002):
    first = titles(year)
    with CaptureQueriesContext(connection) as queries:
        assert titles(year) == first
    assert not queries.captured_queries, "it came from the cache"
Book.objects.create(title="new", year=2001)
assert titles(2001)[-1] == "new", "what was cached of that year went"
with CaptureQueriesContext(connection) as queries:
    titles(2000)
assert not queries.captured_queries, "and nothing else"
from cacheops import invalidate_all, invalidate_model
invalidate_model(Book)
invalidate_all()
print("cached and invalidated")
"""


@pytest.fixture(params=[1, 2, 4])
def url(request):
    with serve(lanes=request.param) as server:
        yield f"redis://127.0.0.1:{server.port}/0"


def test_dramatiq_delivers_every_message(url):
    import dramatiq
    from dramatiq.brokers.redis import RedisBroker

    broker = RedisBroker(url=url)
    done = []

    @dramatiq.actor(broker=broker, max_retries=2, min_backoff=1, max_backoff=2)
    def work(number):
        if number == 3 and done.count("tried") == 0:
            done.append("tried")
            raise ValueError("once more")
        done.append(number)

    for number in range(30):
        work.send(number)
    work.send_with_options(args=(30,), delay=50)
    worker = dramatiq.Worker(broker, worker_threads=4, worker_timeout=100)
    worker.start()
    try:
        broker.join(work.queue_name, timeout=PATIENCE_SECONDS * 1000)
        worker.join()
    finally:
        worker.stop()
    assert sorted(it for it in done if it != "tried") == list(range(31))
    broker.close()


def test_cacheops_invalidates_what_has_changed_and_nothing_else(url):
    command = [sys.executable, "-c", CACHEOPS, url]
    ended = subprocess.run(command, capture_output=True, text=True, timeout=PATIENCE_SECONDS)
    assert ended.stdout == "cached and invalidated\n", ended.stderr


def test_limits_of_each_strategy(url):
    from limits import parse, storage, strategies

    store = storage.storage_from_string(url)
    five = parse("5/hour")
    for strategy in [
        strategies.FixedWindowRateLimiter,
        strategies.MovingWindowRateLimiter,
        strategies.SlidingWindowCounterRateLimiter,
    ]:
        limiter = strategy(store)
        taken = [limiter.hit(five, strategy.__name__, "ada") for _ in range(7)]
        assert taken == [True] * 5 + [False] * 2
        assert limiter.get_window_stats(five, strategy.__name__, "ada").remaining == 0
        assert limiter.hit(five, strategy.__name__, "bob")
    store.reset()
    assert strategies.FixedWindowRateLimiter(store).hit(five, "FixedWindowRateLimiter", "ada")


def test_redis_lock_is_held_by_one_and_all_can_be_reset(url):
    import redis_lock

    client = redis.Redis.from_url(url)
    for number in range(8):
        lock = redis_lock.Lock(client, f"task {number}", expire=60)
        other = redis_lock.Lock(client, f"task {number}", expire=60)
        assert lock.acquire(blocking=False)
        assert not other.acquire(blocking=False)
        lock.extend(120)
        lock.release()
        assert other.acquire(timeout=PATIENCE_SECONDS // 2)
    redis_lock.reset_all(client)
    assert not client.keys("lock:*")
    assert redis_lock.Lock(client, "task 1").acquire(blocking=False)
