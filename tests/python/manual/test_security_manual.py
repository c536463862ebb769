"""Runs the setup in docs/security.md as written, except for the numbers of its ports."""

import os
import re
import signal
import subprocess

from support.cluster import free_port
from support.server import BINARY, PATIENCE_SECONDS, ROOT


def test_the_setup_gives_tls_and_users(tmp_path):
    section = (ROOT / "docs/security.md").read_text().split("\n## ")[1]
    script = "".join(re.findall(r"^```sh\n(.*?)^```", section, re.M | re.S))
    ports = {"6379": str(free_port()), "8379": str(free_port())}
    script = re.sub("|".join(ports), lambda port: ports[port[0]], script)
    (tmp_path / "ringlane").symlink_to(BINARY)
    environment = {
        "PATH": f"{tmp_path}:{os.environ['PATH']}",
        "RINGLANE_HTTP_PORT": ports["8379"],
        "RINGLANE_LANES": "2",
    }
    try:
        done = subprocess.run(
            ["bash", "-ec", script],
            cwd=tmp_path,
            env=environment,
            capture_output=True,
            text=True,
            timeout=PATIENCE_SECONDS,
        )
    finally:
        for file in tmp_path.glob("*.pid"):
            os.kill(int(file.read_text()), signal.SIGKILL)
    assert done.returncode == 0, done.stderr
    replies = [line.split()[0] for line in done.stdout.splitlines() if line and not line.startswith("ready ")]
    assert replies == re.findall(r" # (\w+)$", script, re.M) == ["OK", "NOPERM", "OK", "NOPERM", "hello"]
