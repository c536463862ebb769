"""The measuring tools run to their end."""

import os
import re
import subprocess

import pytest

from support.server import BINARY, ROOT

pytestmark = pytest.mark.long


def run(tool, *arguments):
    environment = os.environ | {"PERF_PROFILE": "test-server", "PERF_NO_BUILD": "1"}
    command = [ROOT / "perf" / tool, "--quick", "--server", BINARY, *arguments]
    return subprocess.check_output(command, env=environment, text=True, timeout=300)


def test_applications_prints_ratios_for_its_loads():
    table = run("applications", "--lanes", "2")
    assert {"get-1", "web", "bullmq"} <= set(re.findall(r"^\| (\S+) \| [\d.]+ \| [\d.]+ \|$", table, re.M))


def test_latency_plots_both_servers(tmp_path):
    plot = tmp_path / "latency.svg"
    run("latency", "--lanes", "2", "--svg", plot)
    assert all(word in plot.read_text().lower() for word in ["ringlane", "valkey", "p50", "p99"])


def compare(*arguments):
    """Returns the rows of the first table of a short run, each by the heads of its columns."""
    printed = run("compare", "--only", "ringlane,valkey", "--keys", "5000", "--seconds", "0.05", *arguments)
    assert re.match(r".+, \d+ cores, ", printed), "the first line names the processor"
    lines = printed[printed.index("|") :].split("\n\n")[0].splitlines()
    head, _, *rows = ([cell.strip() for cell in line.split("|")[1:-1]] for line in lines)
    return [dict(zip(head, row, strict=True)) for row in rows]


def is_marked_range(cell):
    return re.fullmatch(r"[\d.]+ to [\d.]+ \*", cell)


def test_compare_marks_the_range_of_too_few_rounds():
    ringlane, valkey = compare("--scenario", "p16")
    assert is_marked_range(ringlane["range"]) and not valkey["range"]


def test_the_deep_load_compares_each_side_with_one_lane():
    one_lane, *others = compare("--deep", "--rounds", "1")
    names = ["ringlane, 2 lanes, main port", "ringlane, 2 lanes, lane ports", "valkey-server"]
    assert [row["server"] for row in others if is_marked_range(row["range"])] == names
    for row in others:
        ratio = int(row["requests/s"]) / int(one_lane["requests/s"])
        assert float(row["against 1 lane"]) == pytest.approx(ratio, abs=0.01)


def test_each_layout_has_its_own_baseline_with_one_figure_for_a_load():
    figures = {}
    for row in compare("--replicated", "--rounds", "1"):
        command, depth, layout, _ = row["request"].split(", ")
        assert row["baseline"] == {"`single`": "Valkey", "`spread`": "Valkey Cluster"}[layout]
        assert figures.setdefault((command, depth, layout), row["baseline's"]) == row["baseline's"]
        assert is_marked_range(row["range"])
