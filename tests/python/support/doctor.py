"""Runs `ringlane doctor`, and the other subcommands that read a server's settings."""

import json
import os
import subprocess

from support.server import BINARY, PATIENCE_SECONDS


def ringlane(*words, **variables):
    environment = {name: text for name, text in os.environ.items() if not name.startswith("RINGLANE_")}
    return subprocess.run(
        [BINARY, *map(str, words)],
        env=environment | variables,
        capture_output=True,
        text=True,
        timeout=PATIENCE_SECONDS,
    )


def report(*words):
    done = ringlane("doctor", "--json", *words)
    assert done.stdout, done.stderr
    report = json.loads(done.stdout)
    assert done.returncode == any(it["severity"] == "serious" for it in report["findings"])
    for finding in report["findings"]:
        assert finding["problem"].endswith(".") and finding["remedy"].endswith(".")
    return report


def depends_on_machine(finding):
    """Tests run with either I/O backend, and on a machine so busy that lanes stall."""
    alerts = tuple(f"The alert {name} " for name in ("stalls", "latency", "hangs"))
    return finding["check"] == "io" or finding["problem"].startswith(alerts)


def findings(*words):
    return [it for it in report(*words)["findings"] if not depends_on_machine(it)]


def verdicts(*words):
    return sorted(f"{it['check']} {it['severity']}" for it in findings(*words))
