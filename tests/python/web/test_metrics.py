"""Parses /metrics with Prometheus's library, and checks it against dashboards and rules for redis_exporter."""

import json
import math
import shutil
import subprocess
import time
import urllib.request

import pytest
import redis

from support.metrics import scrape
from support.server import ROOT, Server

# The metrics in Grafana's dashboards 763 and 14091 and in common alert rules, with their types and labels.
ASKED = {
    "redis_up": ("gauge", set()),
    "redis_uptime_in_seconds": ("gauge", set()),
    "redis_start_time_seconds": ("gauge", set()),
    "redis_connected_clients": ("gauge", set()),
    "redis_blocked_clients": ("gauge", set()),
    "redis_config_maxclients": ("gauge", set()),
    "redis_memory_used_bytes": ("gauge", set()),
    "redis_memory_max_bytes": ("gauge", set()),
    "redis_memory_fragmentation_ratio": ("gauge", set()),
    "redis_total_system_memory_bytes": ("gauge", set()),
    "redis_commands_processed": ("counter", set()),
    "redis_keyspace_hits": ("counter", set()),
    "redis_keyspace_misses": ("counter", set()),
    "redis_net_input_bytes": ("counter", set()),
    "redis_net_output_bytes": ("counter", set()),
    "redis_expired_keys": ("counter", set()),
    "redis_evicted_keys": ("counter", set()),
    "redis_rejected_connections": ("counter", set()),
    "redis_connected_slaves": ("gauge", set()),
    "redis_rdb_last_save_timestamp_seconds": ("gauge", set()),
    "redis_rdb_last_bgsave_status": ("gauge", set()),
    "redis_db_keys": ("gauge", {"db"}),
    "redis_db_keys_expiring": ("gauge", {"db"}),
    "redis_commands": ("counter", {"cmd"}),
    "redis_commands_duration_seconds": ("counter", {"cmd"}),
    "redis_errors": ("counter", {"err"}),
    "redis_slowlog_length": ("gauge", set()),
    "ringlane_lane_turns": ("counter", {"lane"}),
    "ringlane_evicted_keys_missed": ("counter", set()),
}


def test_dashboards_find_what_they_ask_for():
    with Server(requirepass="token") as server:
        client = redis.Redis(port=server.port, password="token")
        for number in range(100):
            client.set(f"key:{number}", "value", ex=1000 if number % 2 else None)
            client.get(f"key:{number - 50}")
        # The first word of an error is a label, whatever stands in it.
        with pytest.raises(redis.ResponseError):
            client.eval("return {err = ARGV[1]}", 0, 'A"B\\C odd')
        before = client.time()[0]
        families = scrape(server)
        for name, (kind, labels) in ASKED.items():
            family = families[name]
            assert (family.type, set(family.samples[0].labels)) == (kind, labels), name
        value = {sample.name: sample.value for family in families.values() for sample in family.samples}
        assert value["redis_db_keys"] == 100 and value["redis_db_keys_expiring"] == 50
        assert (value["redis_keyspace_hits_total"], value["redis_keyspace_misses_total"]) == (50, 50)
        scraped_at = value["redis_start_time_seconds"] + value["redis_uptime_in_seconds"]
        assert before - 2 <= scraped_at <= client.time()[0] + 2
        info = families["redis_instance_info"].samples[0].labels
        assert (info["role"], info["redis_mode"], info["tcp_port"]) == (
            "master",
            "standalone",
            str(server.port),
        )


def test_latencies_are_histograms_by_command():
    with Server(requirepass="token") as server:
        client = redis.Redis(port=server.port, password="token")
        for _ in range(100):
            client.get("key")
        families = scrape(server)
        histogram = families["redis_commands_latencies_usec"]
        assert histogram.type == "histogram"
        of_get = [sample for sample in histogram.samples if sample.labels["cmd"] == "get"]
        buckets = [sample for sample in of_get if sample.name.endswith("_bucket")]
        counts = [sample.value for sample in buckets]
        assert counts == sorted(counts) and counts[-1] == 100
        assert math.isinf(float(buckets[-1].labels["le"]))
        summary = families["redis_latency_percentiles_usec"]
        quantiles = {
            sample.labels.get("quantile") for sample in summary.samples if sample.labels["cmd"] == "get"
        }
        assert summary.type == "summary" and quantiles == {"50", "99", "99.9", None}


def test_the_last_hour_begins_at_once():
    with Server(requirepass="token") as server:
        request = urllib.request.Request(
            f"{server.url}/api/v1/history", headers={"Authorization": "Bearer token"}
        )
        clients = []
        while not clients:
            with urllib.request.urlopen(request) as answer:
                assert answer.headers["content-type"] == "application/json"
                page = json.load(answer)
            clients = page["series"]["connected_clients"]
        assert page["interval_ms"] == 5000
        assert {len(values) for values in page["series"].values()} == {len(clients)}


def test_alerts_need_no_http():
    with Server(http_port=0) as server:
        client = redis.Redis(port=server.port)
        alerts = {}
        while not alerts:
            time.sleep(0.02)
            alerts = client.info("alerts")
        assert alerts["alert_memory"]["state"] == "ok"
        assert alerts["alert_latency"]["threshold"] == 10_000


@pytest.mark.skipif(not shutil.which("promtool"), reason="promtool of Prometheus is not installed")
def test_prometheus_takes_metrics_and_rules():
    with Server() as server:
        with urllib.request.urlopen(f"{server.url}/metrics") as answer:
            done = subprocess.run(["promtool", "check", "metrics"], input=answer.read(), capture_output=True)
        # 3: some names of redis_exporter are not as Prometheus would have them.
        assert done.returncode in (0, 3), done.stderr
    rules = ROOT / "docs/prometheus-rules.yml"
    done = subprocess.run(["promtool", "check", "rules", rules], capture_output=True, text=True)
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.skipif(not shutil.which("promtool"), reason="promtool of Prometheus is not installed")
def test_a_dead_server_fires_a_rule_and_another_program_does_not(tmp_path):
    series = {
        'up{job="cache",instance="dead"}': "1 1 0 0 0",
        'ringlane_lanes{job="cache",instance="dead"}': "2 2 stale",
        'up{job="cache",instance="alive"}': "1 1 1 1 1",
        'ringlane_lanes{job="cache",instance="alive"}': "2 2 2 2 2",
        'up{job="web",instance="other"}': "1 1 0 0 0",
    }
    alert = {
        "exp_labels": {"job": "cache", "instance": "dead", "severity": "critical"},
        "exp_annotations": {
            "summary": "Prometheus cannot scrape this server: it is down or unreachable.",
            "description": "dead",
        },
    }
    test = {
        "interval": "1m",
        "input_series": [{"series": name, "values": values} for name, values in series.items()],
        "alert_rule_test": [{"eval_time": "4m", "alertname": "RinglaneDown", "exp_alerts": [alert]}],
    }
    path = tmp_path / "test.yml"
    path.write_text(json.dumps({"rule_files": [str(ROOT / "docs/prometheus-rules.yml")], "tests": [test]}))
    done = subprocess.run(["promtool", "test", "rules", path], capture_output=True, text=True)
    assert done.returncode == 0, done.stdout + done.stderr
