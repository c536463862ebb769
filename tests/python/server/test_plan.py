"""Tests `ringlane plan`. With RINGLANE_WRITE=1, the test of the manual regenerates its examples."""

import json
import os
import re
import runpy
import subprocess

import pytest
import redis

from support import cold
from support.cluster import until
from support.nodes import Cluster, connect
from support.pages import CLASS, flood, needs_pages, pages, total_bytes
from support.server import BINARY, DATA, ROOT, Server

# A file of format version 1, with round numbers.
SAMPLE = DATA / "costs-1.json"
BUILT_IN = ROOT / "bin/src/plan/costs.json"
WORKLOAD = "--items 1m --key-size 20 --value-size 100 --expiring 0 --requests 100k --clients cluster"


def run(options, costs=SAMPLE):
    command = [BINARY, "plan", *options.split(), *(["--costs", costs] if costs else [])]
    return subprocess.run(command, capture_output=True, text=True)


def workload(changes):
    words = f"{WORKLOAD} {changes}".split()
    return " ".join(map(" ".join, dict(zip(words[::2], words[1::2], strict=True)).items()))


def plan(changes, costs=SAMPLE):
    done = run(f"{workload(changes)} --json", costs)
    assert done.returncode == 0, done.stderr
    return json.loads(done.stdout)


def refusal(options, costs=SAMPLE):
    done = run(options, costs)
    assert (done.returncode, done.stdout, done.stderr.count("\n")) == (1, "", 1), done.stderr
    return done.stderr


@pytest.mark.parametrize(
    ("changes", "megabytes", "cores", "traffic"),
    [
        ("", 480, 0.99, (12, 2.4, 0)),
        ("--copies 1", 200, 0.91, (12, 0, 0)),
        ("--expiring 50% --pipeline 8", 501, 0.29, (12, 2.4, 0)),
        ("--clients plain", 480, 1.19, (12, 10.4, 0)),
        ("--clients plain --layout single --node-cpus 2", 496.579008, 1.218, (12, 10.4, 0)),
        ("--requests 0.3m --regions 3", 528, 1.21, (12, 7.2, 2.4)),
        ("--requests 0.3m --regions 3 --region-mode invalidate", 504, 1.21, (12, 3.2, 0.4)),
        ("--requests 0.3m --regions 3 --region-mode local", 480, 0.99, (12, 2.4, 0)),
    ],
)
def test_the_figures_are_rates_times_costs(changes, megabytes, cores, traffic):
    found = plan(f"--nodes 3 --node-cpus 1 --node-memory 16g {changes}")
    assert found["memory-bytes"] == round(megabytes * 1e6) + 3 * 16e9 / 16
    assert found["cpu-cores-saturated"] == pytest.approx(cores)
    assert cores < found["cpu-cores"] < 3 * found["lanes-per-node"]
    flows = [found["bytes-per-second"][name] / 1e6 for name in ("clients", "between-nodes", "to-regions")]
    assert flows == pytest.approx(traffic)


@pytest.mark.parametrize(
    ("changes", "links", "files", "cores"),
    [
        ("--nodes 3 --node-cpus 4", (32, 32), 264, 0.003),
        ("--nodes 3 --node-cpus 8", (16, 128), 472, 0.007),
        ("--nodes 20 --node-cpus 32", (608, 308), 2080, 0.031),
        ("--nodes 3 --node-cpus 32 --layout single", (64, 2), 1162, 0.031),
    ],
)
def test_the_plan_names_what_each_node_takes(changes, links, files, cores):
    found = plan(changes)
    node, lanes = found["each-node"], found["lanes-per-node"]
    assert (node["request-links"], node["replication-links"], node["open-files"]) == (*links, files)
    assert node["idle-cpu-cores"] == pytest.approx(cores)
    assert node["idle-memory-bytes"] == 15e6 + lanes * (5e6 + 256 * 1024 + 1024 * (lanes - 1))
    assert node["link-memory-bytes"] == 1024 * (
        192 * links[0] + 768 * links[1] + lanes**2 * (found["nodes"] - 1)
    )


@pytest.mark.parametrize("zones", [1, 3])
@pytest.mark.parametrize(
    ("changes", "limit"),
    [("--items 2g", "memory"), ("--requests 2m", "cpu"), ("--node-bandwidth 10m", "network")],
)
def test_the_plan_has_the_fewest_nodes_and_names_the_limit(changes, limit, zones):
    found = plan(f"{changes} --zones {zones}")
    assert (found["decided-by"], found["exceeds"], found["nodes"] % zones) == (limit, None, 0)
    assert plan(f"{changes} --zones {zones} --nodes {found['nodes'] - zones}")["exceeds"] == limit


def test_a_tiny_workload_gets_the_smallest_cluster_and_a_risky_one_gets_warnings():
    assert plan("--items 0 --requests 0 --copies 5")["nodes"] == 5
    assert len(plan("--copies 1 --zones 2")["warnings"]) == 2


@pytest.mark.parametrize("value_bytes", [1000, 11_000, 17_000])
def test_an_item_takes_as_much_as_in_a_server(value_bytes):
    items = 40_000_000 // value_bytes
    with Server(lanes=1) as server, redis.Redis(port=server.port) as client:
        before = client.info("lanes")["lane0"]["memory"]
        for first in range(100):
            client.mset({f"{number:020}": b"v" * value_bytes for number in range(first, items, 100)})
        taken = client.info("lanes")["lane0"]["memory"] - before
    assert plan(f"--value-size {value_bytes}", None)["item-bytes"] == pytest.approx(taken / items, rel=0.15)


@needs_pages
def test_a_compressed_page_takes_as_much_as_in_a_server():
    numbers = range(len(pages()))
    with Server(lanes=1) as server, redis.Redis(port=server.port) as client:
        client.execute_command(CLASS)
        flood(lambda: redis.Redis(port=server.port), numbers)
        until(lambda: client.info("everything")["compressed_keys"] == len(numbers))
        ratio = client.info("everything")["compression_ratio"]
        taken = sum(client.memory_usage(f"page:{number}") for number in numbers)
    found = plan(f"--value-size {total_bytes(numbers) // len(numbers)} --compression {ratio}", None)
    assert found["item-bytes"] == pytest.approx(taken / len(numbers), rel=0.15)


@pytest.mark.long
def test_nodes_with_cold_files_hold_as_many_items_as_planned(tmp_path):
    size, settings = 12_000, {"maxmemory": "128mb", "cold_size": "192mb", "lanes": 1}
    options = (
        f"--value-size {size} --key-size 12 --nodes 3 --node-cpus 1 --node-memory 128mb --cold-size 192mb"
    )
    items = plan(options, None)["each-node"]["items"]
    with Cluster(tmp_path, **cold.COLD | settings) as cluster:
        cluster.start_all()
        with connect(cluster.ports[0]) as client:
            cold.fill(client, items * 5 // 4, size)
            held, on_disk = client.dbsize(), client.info("cold")["cold_bytes"]
    assert held == pytest.approx(items, rel=0.15)
    assert 3 * on_disk == pytest.approx(plan(f"{options} --items {held}", None)["cold-bytes"], rel=0.15)


def test_compression_and_cold_files_save_nodes_and_cost_cpu():
    large = "--items 100m --value-size 4000 --requests 10k"
    plans = [plan(f"{large} {it}") for it in ("", "--compression 4", "--compression 4 --cold-size 64gb")]
    assert plans[0]["nodes"] > 3 * plans[1]["nodes"] > 6 * plans[2]["nodes"]
    assert [it["cold-bytes"] > 0 for it in plans] == [False, False, True]
    assert plans[2]["memory-bytes"] <= plans[2]["nodes"] * (32 << 30)
    cores = [
        plan(f"{large} --nodes 5 {it}")["cpu-cores-saturated"]
        for it in ("", "--cold-size 1tb --cold-reads 0", "--cold-size 1tb --cold-reads 50", "--compression 4")
    ]
    # Of 9,000 reads and 3,000 stored copies a second.
    added = [0, 0, 4500 * 35e-6, 9000 * 4100e-9 + 3000 * 13_900e-9]
    assert [it - cores[0] for it in cores] == pytest.approx(added)


@pytest.mark.parametrize(
    ("changes", "warning"),
    [
        ("--value-size 5mb --items 100 --requests 1 --compression 4", "not compressed"),
        ("--compression 1.1", "not compressed"),
        ("--cold-size 1tb", "cannot be spilled"),
    ],
)
def test_the_plan_warns_of_values_that_gain_nothing(changes, warning):
    assert warning in "".join(plan(changes)["warnings"])


def test_passing_a_request_on_costs_what_the_comparisons_with_valkey_have_measured():
    def times_direct(changes):
        options = f"--key-size 16 --writes 0 --pipeline 16 --requests 10m {changes}"
        cores = [
            plan(f"{options} --clients {it}", None)["cpu-cores-saturated"] for it in ("plain", "cluster")
        ]
        return cores[0] / cores[1]

    # Two of three requests are relayed.
    relayed = 1 + (times_direct("--nodes 3 --node-cpus 1 --layout single") - 1) * 3 / 2
    ranges = runpy.run_path(str(ROOT / "perf/publish/pages.py"))["column"]("nodes", "range")
    at_primary, at_replica = (
        [float(it) for it in re.findall(r"[\d.]+", ranges[f"GET, 16 deep, `single`, {route}"])]
        for route in ("at the primary", "relayed by a replica")
    )
    assert at_replica[0] / at_primary[1] <= relayed <= at_replica[1] / at_primary[0]


@pytest.mark.parametrize(
    ("changes", "message"),
    [
        ("--data 1tb", "either --items or --data"),
        ("--items -1", "from 0 to"),
        ("--items 1mb", "from 0 to"),
        ("--requests nan", "from 0 to"),
        ("--requests 1e999", "from 0 to"),
        ("--zones 2.5", "a whole number"),
        ("--regions 9", "from 1 to 8"),
        ("--pipeline 0", "from 1 to"),
        ("--copies 4", "one of 1, 2, 3, 5"),
        ("--copies 5 --nodes 3", "cannot hold 5 copies"),
        ("--nodes 257", "at most 1024 lanes"),
        ("--node-memory 16", "raise --node-memory"),
        ("--items 1000t", "memory limit of 256 such nodes"),
        ("--requests 1g", "several clusters"),
        ("--requests 1m --layout single", "raise --node-cpus, or use --layout spread"),
    ],
)
def test_a_refusal_is_one_line_that_says_what_to_change(changes, message):
    assert message in refusal(workload(changes))


def test_a_bad_file_of_costs_is_refused(tmp_path):
    file, good = tmp_path / "costs.json", SAMPLE.read_text()
    assert "No such file" in refusal(WORKLOAD, file)
    for text, message in [
        (good[:100], "not JSON"),
        ("[]", "format version 1"),
        (good.replace('"version": 1', '"version": 2'), "format version 1"),
        (good.replace("wake-ns", "other"), "wake-ns"),
        (good.replace("8000", "-1"), "negative"),
        (good.replace("8000", "1e13"), "above"),
        (good + " " * 65536, "more than 65536 bytes"),
    ]:
        file.write_text(text)
        assert message in refusal(WORKLOAD, file)


def test_the_built_in_costs_are_the_default():
    assert plan("", None) == plan("", BUILT_IN) != plan("", SAMPLE)


def test_the_manual_shows_what_its_examples_print():
    def example(match):
        done = run(match[1].replace("\\\n", ""), BUILT_IN)
        assert done.returncode == 0, done.stderr
        return f"$ ringlane plan {match[1]}\n{done.stdout}```"

    page = ROOT / "docs/capacity.md"
    text, examples = re.subn(r"\$ ringlane plan ((?:.*\\\n)*.*)\n[^`]*```", example, page.read_text())
    if os.environ.get("RINGLANE_WRITE"):
        page.write_text(text)
    assert examples >= 2
    assert page.read_text() == text, "run this test with RINGLANE_WRITE=1"
