"""Tests how `scripts/test` counts: a test that did not run is never reported as passed."""

import os
import subprocess

import pytest

from support.server import ROOT

NEXTEST = "     Summary [   1.000s] 5 tests run: 5 passed (1 slow), 70 skipped"
RUST_SKIPS = r"printf 'a\tno Redis\na\tno Valkey\na\tno Redis\nb\tno Redis\n' >>$TEST_SKIPS_FILE"
PYTEST = "SKIPPED [2] test_a.py:7: not root\n3 passed, 2 skipped, 1 warning in 0.10s"
NODE = "ok 1 - a test # SKIP no browser\n# pass 4\n# fail 0\n# cancelled 0\n# skipped 1"


def summary(tmp_path, command, **variables):
    """The exit code and the summary of a run whose only stage is this shell command."""
    script = f"""
        set -uo pipefail
        . scripts/common.sh
        logs=$1
        for part in report install basic; do . scripts/testing/$part.sh; done
        example() {{ {command}; }}
        begin_run example
        stage example example
        summarize 1
    """
    done = subprocess.run(
        ["bash", "-c", script, "bash", tmp_path],
        cwd=ROOT,
        env=os.environ | variables,
        capture_output=True,
        text=True,
    )
    return done.returncode, done.stdout.splitlines()


@pytest.mark.parametrize(
    ("command", "counts", "reasons"),
    [
        ("true", (1, 0, 0), []),
        ("false", (0, 1, 0), []),
        ("skip no nightly", (0, 0, 1), ["1: no nightly"]),
        ("pass one; pass two; false", (2, 1, 0), []),
        # What nextest calls skipped is what the filter left out.
        (f"echo '{NEXTEST}'", (5, 0, 0), []),
        (f"echo '{NEXTEST}'; {RUST_SKIPS}", (3, 0, 2), ["1: no Redis", "1: no Redis; no Valkey"]),
        ("echo '     Summary [ 9.0s] 6 tests run: 3 passed, 2 failed, 1 timed out'; false", (3, 3, 0), []),
        ("echo 'test result: FAILED. 7 passed; 2 failed; 0 ignored'; false", (7, 2, 0), []),
        (f"echo '{PYTEST}'", (3, 0, 2), ["2: not root"]),
        ("echo '1 failed, 3 passed, 2 errors in 0.10s'; false", (3, 3, 0), []),
        (f"echo '{NODE}'", (4, 0, 1), ["1: no browser"]),
    ],
)
def test_a_stage_is_counted(tmp_path, command, counts, reasons):
    code, lines = summary(tmp_path, command)
    assert lines[-1] == "{} passed, {} failed, {} skipped".format(*counts)
    assert [line.removeprefix("example skipped ") for line in lines if "example skipped" in line] == reasons
    assert code == (1 if counts[1] else 0)


@pytest.mark.parametrize(
    ("ci", "expected"),
    [("", (0, "0 passed, 0 failed, 1 skipped")), ("true", (1, "0 passed, 1 failed, 0 skipped"))],
)
def test_a_missing_peer_is_a_skip_but_fails_ci(tmp_path, ci, expected):
    code, lines = summary(tmp_path, "peers=(valkey-server=999.0); stage_peers", CI=ci)
    assert (code, lines[-1]) == expected


def test_a_stage_that_left_no_result_has_failed(tmp_path):
    # The counts cannot be written, as on a full disk.
    code, lines = summary(tmp_path, 'mkdir "$results/example.counts"')
    assert (code, lines[-1]) == (1, "0 passed, 1 failed, 0 skipped")


def test_the_ten_slowest_tests_of_all_runners_are_listed(tmp_path):
    log = [f"        PASS [  {it}.000s] ( {it}/20) package test_{it}" for it in range(1, 21)]
    log += ["30.00s call     test_a.py::test_b[c d]", "2.50s setup    test_a.py::test_b[c d]"]
    log += ["ok 1 - a well-known test", "  ---", "  duration_ms: 100200.3"]
    log += ["ok 2 - its suite", "  ---", "  duration_ms: 100300", "  type: 'suite'"]
    (tmp_path / "output").write_text("\n".join(log))
    _, lines = summary(tmp_path, 'cat "$logs/output"')
    assert [line.strip() for line in lines if " s  example: " in line] == [
        "100.2 s  example: a well-known test",
        "32.5 s  example: test_a.py::test_b[c d]",
        *(f"{it}.0 s  example: package test_{it}" for it in range(20, 12, -1)),
    ]


def test_runs_that_share_their_results_count_as_one_and_may_exceed_the_budget(tmp_path):
    for name, text in {"stages": "earlier", "earlier.counts": "7 0 0 90 0 150", "began": "0"}.items():
        (tmp_path / name).write_text(text + "\n")
    code, lines = summary(tmp_path, '[ -z "${TEST_RESULTS:-}" ]', TEST_RESULTS=str(tmp_path))
    assert "earlier 7 0 0 90 0 150 150%" in [" ".join(line.split()) for line in lines]
    assert (code, lines[-1]) == (0, "8 passed, 0 failed, 0 skipped")
