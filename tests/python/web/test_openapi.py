"""Checks the server against /openapi.json, with many requests that match it and many that do not."""

import os
import pathlib
import subprocess
import sys

from support.server import Server

# Cases of each path: some seconds for all of them.
EXAMPLES = 20
# A request that matches the schema may be over its rate limit, or name a version or token that is not
# current. The schema also cannot say which parameters need or exclude others, or what a class accepts.
CONFIGURATION = """
[[operations]]
include-path = "/api/v1/throttle/{key}"
checks.positive_data_acceptance.expected-statuses = ["200", "401", "409", "429"]

[[operations]]
include-path = "/cache/{key}"
checks.positive_data_acceptance.expected-statuses = ["2xx", "400", "401", "404", "409", "412"]

[[operations]]
include-path-regex = "^/api/v1/(locks/|classes/|invalidate)"
checks.positive_data_acceptance.expected-statuses = ["2xx", "400", "401", "404", "409"]
# A lock can be taken again, and a class defined again, after its deletion.
checks.use_after_free.enabled = false
"""


def test_the_server_does_what_its_description_says(tmp_path):
    (tmp_path / "schemathesis.toml").write_text(CONFIGURATION)
    with Server(requirepass="token") as server:
        program = pathlib.Path(sys.executable).with_name("schemathesis")
        command = [program, "run", f"{server.url}/openapi.json", "--header", "Authorization: Bearer token"]
        command += ["--max-examples", str(EXAMPLES), "--generation-deterministic", "--no-color"]
        hooks = {"SCHEMATHESIS_HOOKS": "openapi_hooks", "PYTHONPATH": str(pathlib.Path(__file__).parent)}
        done = subprocess.run(command, cwd=tmp_path, env=os.environ | hooks, capture_output=True, text=True)
        assert done.returncode == 0, done.stdout[-20_000:] + done.stderr
