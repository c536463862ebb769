"""Fills the marked parts of README.md and perf/RESULTS.md from the tables in perf/results. It measures nothing."""

import json
import re
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
RESULTS = ROOT / "perf/results"
SERVERS = {
    "Ringlane, 1 thread": "ringlane",
    "Ringlane, 1 thread, epoll": "ringlane, epoll",
    "Ringlane, 2 threads (the default here)": "ringlane, 2 lanes",
    "Valkey, 1 thread (its default)": "valkey-server",
}


def table(rows: list[list[str]]) -> str:
    head, *body = rows
    rule = ["---", *["---:"] * (len(head) - 1)]
    return "".join(f"| {' | '.join(row)} |\n" for row in [head, rule, *body])


def field(result: str, name: str) -> str:
    return str(json.loads((RESULTS / f"{result}.json").read_text())[name])


def column(result: str, name: str, heading: str = "") -> dict[str, str]:
    """Returns a column of the first table after the heading, by the names of its rows."""
    text = field(result, "markdown")
    lines = text[text.index("|", text.index(heading)) :].split("\n\n")[0].splitlines()
    head, _, *rows = ([cell.strip() for cell in line.split("|")[1:-1]] for line in lines)
    return {row[0]: row[head.index(name)] for row in rows}


def highest(result: str, name: str) -> float:
    return max(float(cell.split()[0]) for cell in column(result, name).values())


def rate(server: str, scenario: str) -> str:
    return f"{round(int(column('speed', 'ops/s', scenario)[server]), -3):,}"


def reasons() -> str:
    rates = [rate(server, "16 deep") for server in ("ringlane", "valkey-server")]
    overhead = {name.split()[0]: float(it) for name, it in column("memory", "32 B + TTL").items()}
    save = [float(column("save", it)["BGSAVE under writes, extra MiB"]) for it in ("ringlane", "baseline")]
    waits = [highest("stalls", f"{it}: wait") for it in ("Ringlane", "Valkey")]
    failover = highest("failover", "longest wait")
    return f"""\
- **It does more with a core.** One thread serves {rates[0]} pipelined requests a second, against Valkey's {rates[1]}.
- **It needs less memory.** Each of two million expiring keys has {overhead["ringlane"]:.0f} bytes of overhead, against {overhead["valkey-server"]:.0f}.
  Saving five million keys under heavy writes takes {save[0]:.0f} MiB more, against {save[1]:.0f} MiB.
- **It keeps serving during long commands.** Commands on 500,000 elements delay other clients by up to {waits[0]:.0f} ms, against {waits[1]:,.0f} ms.
- **It shards and fails over by itself.** Three nodes serve again {failover:.1f} s after a `kill -9`, without Sentinels or an operator.
"""


def speed() -> str:
    rows = [
        [
            "GET and SET on 50 connections",
            "requests, 16 deep",
            "p99",
            "CPU each",
            "requests, no pipeline",
            "p99",
            "CPU each",
        ]
    ]
    for title, server in SERVERS.items():
        rows.append([title])
        for scenario in "16 deep", "no pipeline":
            p99, cpu_ns = (column("speed", it, scenario)[server] for it in ("p99", "CPU ns/op"))
            rows[-1] += [f"{rate(server, scenario)}/s", p99, f"{int(cpu_ns) / 1000:.1f} µs"]
    return table(rows)


def programs() -> str:
    rows = [
        [
            "against Valkey; below 1 is better",
            "run time, 1 thread",
            "run time, 2 threads",
            "CPU, 1 thread",
            "CPU, 2 threads",
        ]
    ]
    columns = [
        column("programs", f"{it}, {lanes}") for it in ("time", "CPU") for lanes in ("1 lane", "2 lanes")
    ]
    for title, load in (
        ("Web pages with redis-py", "web"),
        ("BullMQ jobs", "bullmq"),
        ("SETs of 1 MB", "set-1MB"),
    ):
        rows.append([title, *(f"{it[load]}x" for it in columns)])
    return table(rows)


def nodes() -> str:
    ratios = column("nodes", "ratio")
    single = ratios["SET, 16 deep, `single`, at the primary"]
    direct = ratios["SET, 16 deep, `spread`, at the key's primary"]
    forwarded = ratios["SET, 16 deep, `spread`, at a main port"]
    return f"""\
On three nodes with one primary, a pipelined SET takes {single}x the CPU time of Valkey with two replicas.
When sharded, it takes {direct}x that of Valkey Cluster with a cluster client, and {forwarded}x with a plain client.
"""


def describe(result: str) -> str:
    """Returns a saved table, followed by its command, build, date and machine."""
    saved = json.loads((RESULTS / f"{result}.json").read_text())
    machine = "{cpu}, {cores} cores, {memory_gib} GiB, Linux {kernel}".format(**saved["machine"])
    method = f"`{saved['command']}`; {saved['build']}; {saved['when']}; {machine}"
    return f"\n{saved['markdown'].rstrip()}\n\n<sub>{method}</sub>\n\n"


def fill(page: Path, parts: dict[str, str]) -> str:
    """Returns the page with each part between `<!-- NAME -->` and `<!-- end -->`."""
    text, marked = page.read_text(), re.compile(r"<!-- (.+?) -->\n(?s:.*?)<!-- end -->")
    if unmatched := set(marked.findall(text)) ^ set(parts):
        raise ValueError(f"{page} has no mark, or there is no result, for: {', '.join(sorted(unmatched))}")
    return marked.sub(lambda it: f"<!-- {it[1]} -->\n{parts[it[1]]}<!-- end -->", text)


def updated() -> dict[Path, str]:
    """Returns the text of each page with the saved figures."""
    parts = {
        ROOT / "README.md": {f"perf/headline: {it.__name__}": it() for it in (reasons, speed, programs, nodes)},
        ROOT / "perf/RESULTS.md": {it.name: describe(it.stem) for it in RESULTS.glob("*.json")},
    }
    return {page: fill(page, parts[page]) for page in parts}


def write() -> None:
    for page, text in updated().items():
        page.write_text(text)


if __name__ == "__main__":
    write()
