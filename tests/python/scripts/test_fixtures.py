"""Tests that tests which run in parallel cannot reach each other's servers."""

import subprocess

import pytest

from support.cluster import PORTS, free_port
from support.peers import running_peer
from support.persistence import PEERS
from support.server import PATIENCE_SECONDS, ROOT, Server


@pytest.mark.parametrize("program", PEERS)
def test_another_server_is_not_mistaken_for_a_peer(program, tmp_path):
    with (
        Server() as other,
        pytest.raises(AssertionError, match="Address already in use"),
        running_peer(program, tmp_path, "--port", str(other.port)),
    ):
        pytest.fail("the peer counted as started")


def test_another_process_skips_a_reserved_port():
    reserved = free_port()
    script = f"""
        import {{ freePort }} from './server.js'
        for (let count = 0; count < {len(PORTS)}; count++) console.log(String(await freePort()))
    """
    printed = subprocess.check_output(
        ["node", "--input-type=module", "--eval", script],
        cwd=ROOT / "tests/clients/node",
        timeout=PATIENCE_SECONDS,
    )
    ports = [int(port) for port in printed.split()]
    assert len(ports) == len(PORTS)
    assert set(ports) <= set(PORTS) - {reserved}
