"""Every test here runs against each released build that `--released` names. `scripts/test long upgrade` builds them."""

import pathlib
import subprocess

import pytest


def pytest_addoption(parser):
    parser.addoption("--released", action="append", type=pathlib.Path, help="a released ringlane binary")


def pytest_generate_tests(metafunc):
    binaries = metafunc.config.getoption("released")
    if not binaries:
        raise pytest.UsageError("name a released binary with --released, or run scripts/test long upgrade")
    metafunc.parametrize("released", binaries, ids=lambda binary: binary.parent.name, scope="module")


def speaks_protocol_3(binary):
    return "--layout" in subprocess.run([binary, "--help"], capture_output=True, text=True).stdout


@pytest.fixture
def compatible(released):
    """A release whose nodes can be in one cluster with this build's."""
    if not speaks_protocol_3(released):
        pytest.skip("the nodes of this release are refused")
    return released


@pytest.fixture
def intermediate(released, pytestconfig):
    """The release through which a cluster of `released` has to pass."""
    if speaks_protocol_3(released):
        pytest.skip("this release is upgraded directly")
    found = next(filter(speaks_protocol_3, pytestconfig.getoption("released")), None)
    return found or pytest.skip("name the release 189f4fad too")
