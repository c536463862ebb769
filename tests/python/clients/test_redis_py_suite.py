"""Runs the ACL tests of redis-py's own suite, which scripts/testing/install.sh fetches."""

import os
import subprocess

import pytest

from support.cluster import PATIENCE_SECONDS
from support.server import Server

SUITE = os.environ.get("REDIS_PY_SUITE")
SELECTED = "test_acl_ or acl_user_and_pass or kill_filter_by_user or (TestRedisCommands and test_auth)"
# These tests cannot apply, because they need the modules for search, JSON, Bloom filters and time series.
INAPPLICABLE = [
    "test_acl_cat_contain_modules_no_category",
    "test_acl_modules_cat_with_category",
    "test_acl_modules_category_commands",
    "test_acl_modules_commands",
]

pytestmark = [
    pytest.mark.long,
    pytest.mark.skipif(not SUITE, reason="scripts/test restarts fetches the suite"),
]


def run_suite(server, names, *options):
    """Runs the synchronous and the asynchronous tests in the files with these names, and returns the report."""
    files = [f"{directory}/test_{name}.py" for directory in ("tests", "tests/test_asyncio") for name in names]
    url = f"redis://127.0.0.1:{server.port}/0"
    # Without the second URL, the suite would connect to whatever listens at port 6479.
    options += (f"--redis-url={url}", f"--redis-mod-url={url}")
    # Its filters for warnings import a package that these tests do not need.
    options += ("-o", "filterwarnings=")
    # Rewriting the assertions of these large files would take longer than the tests.
    options += ("--assert=plain",)
    options += ("-k", f"({SELECTED}) and not ({' or '.join(INAPPLICABLE)})")
    command = [f"{SUITE}/bin/python", "-m", "pytest", "-q", "-rfEs", "--tb=short", *files, *options]
    done = subprocess.run(
        command, cwd=f"{SUITE}/source", capture_output=True, text=True, timeout=PATIENCE_SECONDS
    )
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


@pytest.mark.parametrize("protocol", [2, 3])
def test_standalone_clients(protocol):
    with Server() as server:
        assert "43 passed" in run_suite(server, ["commands", "credentials"], f"--protocol={protocol}")


def test_cluster_clients():
    with Server(advertise="lanes") as server:
        # The suite skips a third test, for a single connection, with any cluster.
        assert "2 passed" in run_suite(server, ["cluster"], "--redis-cluster-nodes=2")
