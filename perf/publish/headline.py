"""Measures the headline figures, and writes them into README.md and perf/RESULTS.md.

Each measurement is saved in perf/results with the commit of the server. RINGLANE_BINARY chooses that server."""

import argparse
import json
import os
import platform
import re
import statistics
import subprocess
import tempfile
import time
from pathlib import Path
from typing import Any

import pages
from pages import RESULTS, ROOT

PAIR = "--only ringlane,valkey"
HEADLINE = {
    "speed": f"perf/compare {PAIR} --scenario p16,c50 --two-lanes --epoll --starts 3 --rounds 4 --rounds-max 9 --seconds 0.3",
    "deep": f"perf/compare --deep {PAIR} --rounds 5 --rounds-max 13 --seconds 0.5",
    "latency": "perf/latency --lanes 1 --epoll --rounds 3 --seconds 0.4 --svg perf/results/latency.svg",
    "programs": "perf/applications --lanes 1,2,2e --rounds 5 --loads get-1,get-10,mget-1,web,bullmq,celery,set-1MB",
    "memory": "perf/memory --only ringlane,valkey,redis --items 2000000 --value-sizes 32,512 --ttl yes",
    "stalls": f"perf/stall {PAIR} --part collections --elements 500000",
    "memory-small": f"perf/memory {PAIR} --items 100000 --value-sizes 32 --ttl yes",
    "memcached": "perf/compare --memcached --seconds 0.4",
    "misses": f"perf/misses {PAIR},memcached 300000,~500,64 600000,~700,256 traces/orm-busy.csv.zst,~8000,128 600000,2000,256",
    "failover": "scripts/chaos availability --rounds 2",
}
OTHERS = {
    "save": "perf/persistence --measure busy-save --keys 5000000",
    "nodes": f"perf/compare --replicated {PAIR} --keys 500000 --value-size 100 --rounds 5 --rounds-max 16 --seconds 0.25",
    "commands": f"perf/compare {PAIR} --commands all --rounds 3 --seconds 0.3",
    "queues": "perf/applications --replicated --lanes 1,2 --rounds 3 --loads web,bullmq,celery",
    "http": "perf/http --rounds 3 --seconds 1",
    "security": "perf/security --keys 300000 --rounds 3 --seconds 0.3",
    "memory-plain": f"perf/memory {PAIR},redis,memcached --items 2000000 --value-sizes 32,512 --ttl no",
    "collections": f"perf/memory {PAIR},redis --collections",
    "capacity": "perf/capacity --rounds 3 --seconds 0.5",
    "persistence": "perf/persistence --measure load,save,everysec,journal-load,always,shutdown,replica --keys 2000000 --seconds 1",
    "expiry": f"perf/stall {PAIR} --part keys --items 2000000 --expiring 500000",
    "caching": "perf/caching --rounds 3",
    "regions": "perf/regions --rounds 3",
    "hitratio": "perf/hitratio traces",
    "hitratio-sizes": "perf/hitratio traces --sizes ~8000 --percent 10",
    "plan": "perf/plan bin/src/plan/costs.json",
}
COMMANDS = HEADLINE | OTHERS
TOOLS_WITHOUT_JSON = ("perf/applications", "perf/http")
# A phase of perf/stall is published if either server kept a client waiting for this long.
STALL_US_MIN = 10_000


def stall_table(saved: dict[str, Any]) -> str:
    rows = [["phase", "Ringlane: wait", "Valkey: wait", "Ringlane: duration", "Valkey: duration"]]
    for phases in zip(*(server["phases"] for server in saved["results"]["servers"]), strict=True):
        name, waits = phases[0]["name"], [phase["probe"]["max_us"] for phase in phases]
        if name == "idle" or max(waits) >= STALL_US_MIN:
            durations = [f"{phase['seconds'] * 1000:.0f} ms" for phase in phases]
            rows.append([name, *(f"{wait / 1000:.1f} ms" for wait in waits), *durations])
    return pages.table(rows)


def outage_table(saved: dict[str, Any]) -> str:
    rows = [["event", "longest wait", "unavailable", "events a year within 99.99%"]]
    for it in saved["results"]:
        wait, unavailable = max(it["waits_us"]) / 1e6, statistics.mean(it["unavailable_seconds"])
        per_year = "any number" if it["events_per_year"] is None else f"{it['events_per_year']:,}"
        rows.append([f"`{it['layout']}`: {it['fault']}", f"{wait:.2f} s", f"{unavailable:.2f} s", per_year])
    return pages.table(rows)


SUMMARIES = {"stall": stall_table, "chaos-availability": outage_table}


def machine() -> dict[str, object]:
    cpu = re.search(r"model name\s*: (.*)", Path("/proc/cpuinfo").read_text())
    return {
        "cpu": cpu[1] if cpu else "unknown",
        "cores": len(os.sched_getaffinity(0)),
        "memory_gib": round(os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE") / 2**30),
        "kernel": platform.release(),
    }


def measure(command: str) -> tuple[str, str]:
    """Returns the name of the tool and its tables."""
    words = command.split()
    if words[0] in TOOLS_WITHOUT_JSON:
        return Path(words[0]).name, subprocess.check_output(words, cwd=ROOT, text=True)
    with tempfile.NamedTemporaryFile() as file:
        done = subprocess.run([*words, "--json", file.name], cwd=ROOT, check=False)
        # A tool that saves its figures and then fails has missed a target. Such figures are published too.
        if not os.path.getsize(file.name):
            done.check_returncode()
        saved = json.load(file)
    summarize = SUMMARIES.get(saved["tool"])
    return saved["tool"], summarize(saved) if summarize else saved["markdown"]


def main() -> None:
    parser = argparse.ArgumentParser("perf/headline", description=__doc__)
    choices = f"by default {', '.join(HEADLINE)}; the others are {', '.join(OTHERS)}"
    parser.add_argument("names", nargs="*", default=HEADLINE, help=f"the measurements: {choices}")
    names = parser.parse_args().names
    if unknown := set(names) - set(COMMANDS):
        parser.error(f"unknown measurements: {', '.join(unknown)}")
    server = os.environ["RINGLANE_BINARY"] = os.path.abspath(os.environ["RINGLANE_BINARY"])
    build = subprocess.check_output([server, "--version"], text=True).strip()
    failed = []
    for name in names:
        command, start = COMMANDS[name], time.monotonic()
        try:
            tool, markdown = measure(command)
        except subprocess.CalledProcessError:
            failed.append(name)
            continue
        when = time.strftime("%Y-%m-%d", time.gmtime())
        saved = {
            "tool": tool,
            "command": command,
            "build": build,
            "when": when,
            "machine": machine(),
            "markdown": markdown,
        }
        (RESULTS / f"{name}.json").write_text(json.dumps(saved, indent=2) + "\n")
        print(f"Measured {name} in {time.monotonic() - start:.0f} s.", flush=True)
    pages.write()
    if failed:
        raise SystemExit(f"These measurements failed, and keep their earlier results: {' '.join(failed)}")


if __name__ == "__main__":
    main()
