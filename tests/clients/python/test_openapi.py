"""Checks the server against /openapi.json, with many requests that match it and many that do not."""

import pathlib
import subprocess
import sys

from server import Server

# Cases of each path: some seconds for all of them.
EXAMPLES = 20
# A valid request may be over its rate limit.
CONFIGURATION = """
[[operations]]
include-path = "/api/v1/throttle/{key}"
checks.positive_data_acceptance.expected-statuses = ["200", "401", "409", "429"]
"""


def test_the_server_does_what_its_description_says(tmp_path):
    (tmp_path / "schemathesis.toml").write_text(CONFIGURATION)
    with Server(requirepass="token") as server:
        program = pathlib.Path(sys.executable).with_name("schemathesis")
        command = [program, "run", f"{server.url}/openapi.json", "--header", "Authorization: Bearer token"]
        command += ["--max-examples", str(EXAMPLES), "--generation-deterministic", "--no-color"]
        done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True)
        assert done.returncode == 0, done.stdout[-20_000:] + done.stderr
