"""Fills the marked parts of README.md and perf/RESULTS.md from the tables in perf/results. It measures nothing."""

import json
import re
import statistics
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
RESULTS = ROOT / "perf/results"
SERVERS = {
    "Ringlane, 2 threads (the default here)": "ringlane, 2 lanes",
    "Ringlane, 2 threads, epoll": "ringlane, 2 lanes, epoll",
    "Ringlane, 1 thread": "ringlane",
    "Valkey, 1 thread (its default)": "valkey-server",
}


def table(rows: list[list[str]]) -> str:
    head, *body = rows
    rule = ["---", *["---:"] * (len(head) - 1)]
    return "".join(f"| {' | '.join(row)} |\n" for row in [head, rule, *body])


def field(result: str, name: str) -> str:
    return str(json.loads((RESULTS / f"{result}.json").read_text())[name])


def rows_of(result: str, heading: str = "") -> list[dict[str, str]]:
    """Returns the rows of the first table after the heading, each with its cells by the names of their columns."""
    text = field(result, "markdown")
    lines = text[text.index("|", text.index(heading)) :].split("\n\n")[0].splitlines()
    head, _, *rows = ([cell.strip() for cell in line.split("|")[1:-1]] for line in lines)
    return [dict(zip(head, row, strict=True)) for row in rows]


def column(result: str, name: str, heading: str = "") -> dict[str, str]:
    """Returns a column of the first table after the heading, by the names of its rows."""
    return {next(iter(row.values())): row[name] for row in rows_of(result, heading)}


def number(cell: str) -> float:
    """Returns the figure in a cell, without its unit."""
    return float(cell.split()[0])


def millions(requests: str) -> str:
    return f"{int(requests) / 1e6:.1f}"


def miss_ratios(peer: str, name: str = "misses", has_mixed_sizes: bool = True) -> list[float]:
    """Returns Ringlane's misses divided by those of a peer, in the loads with mixed sizes or in the others."""
    ratios = []
    for row in rows_of("misses"):
        if row["load"]:
            is_wanted, own = ("median" in row["load"]) == has_mixed_sizes, float(row[name])
        elif is_wanted and peer in row["server"]:
            ratios.append(own / float(row[name]))
    return ratios


def misses_saved(peer: str) -> str:
    ratios = miss_ratios(peer)
    return f"{100 * (1 - max(ratios)):.0f} to {1 - min(ratios):.0%}"


def longest_wait(is_failure: bool) -> float:
    """Returns the longest wait during failures, or during planned work, in seconds."""
    waits = column("failover", "longest wait").items()
    return max(number(wait) for event, wait in waits if bool(re.search("kill|paused", event)) == is_failure)


def overheads(result: str) -> str:
    overhead = {name.split()[0]: float(it) for name, it in column(result, "32 B + TTL").items()}
    return f"{overhead['ringlane']:.0f} bytes against {overhead['valkey-server']:.0f}"


def reasons() -> str:
    rates = {name: millions(it) for name, it in column("speed", "ops/s", "16 deep").items()}
    deep = {name.split(", ")[-1]: millions(it) for name, it in column("deep", "requests/s").items()}
    stalls = [row for row in rows_of("stalls") if row["phase"] != "idle"]
    own, valkey = ([number(row[f"{it}: wait"]) for row in stalls] for it in ("Ringlane", "Valkey"))
    return f"""\
- **It misses less.** In three loads with synthetic, mixed value sizes, it misses {misses_saved("allkeys-lru")} less than `allkeys-lru`
  and {misses_saved("allkeys-lfu")} less than `allkeys-lfu`, at the same `maxmemory`.
- **It serves more.** With 16-deep pipelines, it serves {rates["ringlane, 2 lanes"]} million requests a second by default and {rates["ringlane"]} on one thread. Valkey serves {rates["valkey-server"]}.
- **It uses a second core** that the load leaves free. 512-deep GETs rise from {deep["1 lane"]} to {deep["main port"]} million a second,
  or {deep["lane ports"]} with a cluster client.
- **A cluster keeps serving** while one of three nodes restarts, joins or leaves: clients of the others wait up to {longest_wait(False):.2f} s.
  After a crash or freeze, they wait up to {longest_wait(True):.1f} s.
- **It serves during long commands.** The slowest on large values stall Valkey for a median of {statistics.median(valkey):.0f} ms, and up to {max(valkey):,.0f} ms.
  Here, clients of other hash slots wait up to {max(own):.0f} ms.
"""


def speed() -> str:
    rows = [["GET and SET on 50 connections", "pipelines of 16", "p99", "no pipeline", "p99"]]
    for title, server in SERVERS.items():
        rows.append([title])
        for scenario in "16 deep", "no pipeline":
            rate, p99 = (column("speed", it, scenario)[server] for it in ("ops/s", "p99"))
            rows[-1] += [f"{round(int(rate), -3):,}/s", p99]
    return table(rows)


def losses() -> str:
    def worst(prefix: str) -> float:
        return max(float(row[name]) for row in rows_of("programs") for name in row if name.startswith(prefix))

    def misses_added(peer: str, name: str = "misses", has_mixed_sizes: bool = True) -> str:
        return f"{max(miss_ratios(peer, name, has_mixed_sizes)) - 1:.0%}"

    p99 = [
        column("memcached", it)["eight lanes or threads at light load, p99 in µs"]
        for it in ("ringlane", "baseline")
    ]
    return f"""\
- Web pages, job queues and 1 MB values take up to {worst("time"):.1f}x Valkey's time and {worst("CPU"):.1f}x its CPU ({worst("time, 1"):.1f}x and {worst("CPU, 1"):.1f}x on one thread).
- It prefers small values, so it misses up to {misses_added("allkeys-lfu", "by bytes")} more bytes than `allkeys-lfu`, and {misses_added("allkeys-lfu", has_mixed_sizes=False)} more requests if sizes are equal.
- It misses {misses_added("memcached")} more than memcached in the smallest cache. At light load on eight threads, its p99 is {p99[0]} µs against {p99[1]}.
- With 100,000 expiring keys, each has an overhead of {overheads("memory-small")} for Valkey; with two million, {overheads("memory")}.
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
        ROOT / "README.md": {f"perf/headline: {it.__name__}": it() for it in (reasons, speed, losses)},
        ROOT / "perf/RESULTS.md": {it.name: describe(it.stem) for it in RESULTS.glob("*.json")},
    }
    return {page: fill(page, parts[page]) for page in parts}


def write() -> None:
    for page, text in updated().items():
        page.write_text(text)


if __name__ == "__main__":
    write()
