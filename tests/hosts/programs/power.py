"""Starts the servers, counts what the last power cut has lost, and writes until it is time for the next.

power.py LAYOUT APPENDFSYNC MOMENT PROMISED...

Each PROMISED is the number of writes of an earlier boot that must have survived.
"""

import contextlib
import glob
import json
import os
import signal
import subprocess
import sys
import threading
import time

import redis

layout, policy, moment, *promised = sys.argv[1:]
ports = [7000] if layout == "standalone" else [7000, 7100, 7200]
EVERYSEC_SECONDS = 2


def start(port):
    options = f"--port {port} --bind 127.0.0.1 --lanes 2 --dir /srv --maxmemory 400mb --appendonly yes --appendfsync {policy}"
    if layout != "standalone":
        options += f" --layout {layout} --join " + ",".join(f"127.0.0.1:{it}" for it in ports)
    return subprocess.Popen(
        ["ringlane", *options.split(), "--logfile", f"/run/log-{port}"], stdout=subprocess.DEVNULL
    )


def until(look):
    deadline = time.monotonic() + 120
    while True:
        with contextlib.suppress(redis.RedisError):
            if found := look():
                return found
        assert time.monotonic() < deadline and all(it.poll() in (None, -9) for it in servers.values())
        time.sleep(0.01)


def status(*options):
    return json.loads(
        subprocess.check_output(["ringlane", "cluster", "status", "--json", "-p", "7000", *options])
    )


def rewrites():
    return [it.info("persistence")["aof_rewrite_in_progress"] for it in clients.values()]


def count_lost(boot, count):
    values = until(lambda: clients[7000].mget(f"{boot}:{it}" for it in range(count)))
    return sum(value != b"%d" % number for number, value in enumerate(values))


def write(client, acknowledged):
    while True:
        with contextlib.suppress(redis.RedisError):
            number = len(acknowledged)
            client.execute_command("WITH", "strong", "SET", f"{len(promised)}:{number}", number)
            acknowledged.append(time.monotonic())
        time.sleep(0.005)


def write_until_the_moment():
    """Returns the number of writes that are promised to last."""
    acknowledged, victim = [], None
    if moment == "election":
        known = status()
        (victim,) = (int(it["address"][-4:]) for it in known["nodes"] if it["node"] == known["leader"])
    client = next(client for port, client in clients.items() if port != victim)
    if moment == "rewrite":
        for number in range(60):
            until(lambda number=number: client.set(f"ballast:{number}", os.urandom(1000) * 100))
    threading.Thread(target=write, args=(client, acknowledged), daemon=True).start()
    delay = 0 if policy == "always" else EVERYSEC_SECONDS
    until(lambda: len(acknowledged) > 100 and time.monotonic() > acknowledged[100] + delay)
    if moment == "rewrite":
        until(lambda: glob.glob("/srv/**/*.partial", recursive=True) or not client.bgrewriteaof())
    if moment == "election":
        # The first thing that the others add to their Raft logs is a vote.
        votes = "stat --format=%s /srv/cluster-*/log*"
        before = subprocess.check_output(votes, shell=True)
        servers[victim].kill()
        until(lambda: subprocess.check_output(votes, shell=True) != before)
    end = time.monotonic()
    # The host needs a moment to cut the power.
    for server in servers.values():
        server.send_signal(signal.SIGSTOP)
    return sum(at <= end - delay for at in acknowledged)


servers = {port: start(port) for port in ports}
clients = {port: redis.Redis("127.0.0.1", port) for port in ports}
until(lambda: all(it.ping() for it in clients.values()))
if layout != "standalone":
    status("--wait=120")
lost = [count_lost(boot, int(count)) for boot, count in enumerate(promised)]
until(lambda: not any(rewrites()))
print(json.dumps({"lost": lost, "promised": moment != "none" and write_until_the_moment()}), flush=True)
os._exit(0)
