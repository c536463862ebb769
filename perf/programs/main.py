"""Compares the run time of ordinary programs, and the server's CPU time for them, with Valkey's.

Each figure is the median of the rounds' ratios. Nothing is pinned, and the settings are the defaults."""

import argparse
import contextlib
import os
import statistics
import time
from pathlib import Path

from loads import LOADS, Load, fill
from servers import Servers, ringlane, running, valkey


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser("perf/applications", description=__doc__)
    parser.add_argument("--server", type=Path, default=os.environ.get("RINGLANE_BINARY"), help="the binary")
    parser.add_argument(
        "--lanes", default="1,2,8,8e", help="numbers of lanes; an e selects epoll [%(default)s]"
    )
    parser.add_argument("--loads", default=",".join(LOADS), help="some of " + ", ".join(LOADS))
    parser.add_argument(
        "--replicated", action="store_true", help="use three nodes with journals on both sides"
    )
    parser.add_argument("--rounds", type=int, default=5, help="[%(default)s]")
    parser.add_argument(
        "--quick", action="store_true", help="run one short round, whose figures mean nothing"
    )
    options = parser.parse_args()
    if unknown := set(options.loads.split(",")) - set(LOADS):
        parser.error(f"unknown loads: {', '.join(unknown)}")
    if options.rounds < 1:
        parser.error("--rounds must be at least 1")
    return options


def measure(load: Load, count: int, servers: Servers) -> tuple[float, float]:
    """Returns the run time and the CPU time."""
    if load.prepare:
        load.prepare(servers.port, count)
    cpu, start = servers.cpu_seconds(), time.monotonic()
    seconds = load.run(servers.port, count) or time.monotonic() - start
    return seconds, servers.cpu_seconds() - cpu


def describe(lanes: str) -> str:
    count = lanes.removesuffix("e")
    return ("1 lane" if count == "1" else f"{count} lanes") + ", epoll" * lanes.endswith("e")


def print_row(*cells: str) -> None:
    print("|", " | ".join(cells), "|", flush=True)


def main() -> None:
    options = parse_options()
    nodes, lanes = 3 if options.replicated else 1, options.lanes.split(",")
    with contextlib.ExitStack() as stack:
        baseline = stack.enter_context(running(valkey(nodes)))
        ours = [stack.enter_context(running(ringlane(options.server, it, nodes))) for it in lanes]
        for servers in baseline, *ours:
            fill(servers.port)
        columns = [f"{figure}, {describe(it)}" for figure in ("time", "CPU") for it in lanes]
        print_row("program", *columns)
        print_row("---", *["---:"] * len(columns))
        for name in options.loads.split(","):
            load = LOADS[name]
            count = load.count // 100 if options.quick else load.count
            ratios: list[list[tuple[float, float]]] = [[] for _ in ours]
            for _ in range(1 if options.quick else options.rounds):
                base = measure(load, count, baseline)
                for servers, rounds in zip(ours, ratios, strict=True):
                    seconds, cpu = measure(load, count, servers)
                    rounds.append((seconds / base[0], cpu / base[1]))
            medians = [
                statistics.median(pair[side] for pair in rounds) for side in (0, 1) for rounds in ratios
            ]
            print_row(name, *(f"{it:.2f}" for it in medians))


if __name__ == "__main__":
    main()
