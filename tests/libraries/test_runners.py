"""The threads and tasks of the Python package: their limits, cancellation, fork and exit."""

import asyncio
import queue
import subprocess
import sys
import threading

import pytest
import ringlane
from ringlane._runners import NoReply, TaskRunner, ThreadRunner
from ringlane._threads import Threads

from kinds import LOOP, connected, never, until, wait_for
from proxy import Proxy
from support.cluster import PATIENCE_SECONDS


@pytest.mark.parametrize("keys", [["a"], ["a", "b"]])
def test_a_call_that_is_cancelled_before_the_reply_gives_up_its_leases(server, raw, keys):
    with Proxy(server.port) as proxy, connected("asyncio-standalone", proxy.port, lease="1h") as cache:
        cache.get("connect")
        with proxy.frozen():
            call = asyncio.run_coroutine_threadsafe(cache.inner.get_or_compute_many(keys, never), LOOP)
            until(lambda: proxy.count("LEASE.GET"))
            call.cancel()
            wait_for(asyncio.sleep(0))
        until(lambda: proxy.count("LEASE.END") == len(keys))
        assert cache.get_or_compute_many(keys, dict.fromkeys) and raw.exists(*keys) == len(keys)


def test_a_task_without_a_caller_ends(monkeypatch):
    monkeypatch.setattr("ringlane._runners.LATE_SECONDS_MAX", 0.001)
    runner = TaskRunner()
    assert isinstance(wait_for(runner.within(0, asyncio.Future, lambda _: asyncio.sleep(0))), NoReply)
    until(lambda: not runner._tasks)


def test_threads_are_limited_and_end_when_idle(monkeypatch):
    monkeypatch.setattr("ringlane._threads.IDLE_SECONDS_MAX", 0.001)
    threads, released, seen = Threads(1), threading.Event(), queue.Queue()
    job = lambda: seen.put(threading.current_thread()) or released.wait()
    assert threads.start(job) and not threads.start(job)
    released.set()
    seen.get().join(PATIENCE_SECONDS)
    assert threads.start(job) and seen.get(timeout=PATIENCE_SECONDS)


def test_a_cache_without_free_threads_still_gives_values(server, raw, monkeypatch):
    monkeypatch.setattr(ThreadRunner, "_renewals", Threads(0))
    with connected("blocking-standalone", server.port, timeout=0) as cache:
        assert cache.get_or_compute("key", lambda: 1) == cache.get("key") == 1
    monkeypatch.setattr(ThreadRunner, "_commands", Threads(0))
    with connected("blocking-standalone", server.port, timeout="10ms") as cache:
        with pytest.raises(ringlane.Unavailable, match="all threads"):
            cache.invalidate(keys=["key"])
        assert cache.get_or_compute("key", lambda: 2) == 2


def test_a_cache_works_after_a_fork_and_at_exit_and_a_refresh_delays_neither(server, raw):
    program = f"""if True:
        import atexit, os, threading, redis, ringlane
        cache = ringlane.Cache(redis.Redis(port={server.port}), fallback=False, timeout="1h")
        cache.set("key", 1, ttl="10m")
        cache.get_or_compute("key", threading.Event().wait, stale="1h", background=True)
        name = "parent" if os.fork() and os.wait() else "child"
        atexit.register(cache.get_or_compute, name, lambda: 1)
    """
    subprocess.run([sys.executable, "-c", program], check=True, timeout=PATIENCE_SECONDS)
    assert raw.exists("parent", "child") == 2


@pytest.mark.parametrize("is_managed", [True, False], ids=["asyncio.run", "run_until_complete"])
def test_a_frozen_cache_leaves_no_task_to_report_at_exit(server, raw, is_managed):
    program = f"""if True:
        import asyncio, logging, sys, redis.asyncio, ringlane
        logging.getLogger("ringlane").disabled = True
        client = redis.asyncio.Redis(port=int(sys.argv[1]))
        cache, tasks = ringlane.AsyncCache(client, timeout="1h"), []

        async def hold(holds):
            async with cache.lock("report"):
                await cache.get_or_compute("held", lambda: holds.set() or asyncio.Future())

        async def main():
            if {is_managed}:
                tasks.append(asyncio.create_task(hold(holds := asyncio.Event())))
                await holds.wait()
            print(flush=True)
            input()
            cache._sender._timeout_seconds = 0.01
            await cache.get("key")

        if {is_managed}:
            with asyncio.Runner() as runner:
                loop = runner.get_loop()
                runner.run(main())
            assert not asyncio.all_tasks(loop), asyncio.all_tasks(loop)
        else:
            asyncio.new_event_loop().run_until_complete(main())
    """
    pipes = dict.fromkeys(["stdin", "stdout", "stderr"], subprocess.PIPE)
    with (
        Proxy(server.port) as proxy,
        subprocess.Popen([sys.executable, "-c", program, str(proxy.port)], text=True, **pipes) as process,
    ):
        try:
            process.stdout.readline()
            with proxy.frozen():
                _, errors = process.communicate("\n", PATIENCE_SECONDS)
        finally:
            process.kill()
    assert (process.returncode, errors) == (0, "")
