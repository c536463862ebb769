"""The tools that measure light loads run to their end."""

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
