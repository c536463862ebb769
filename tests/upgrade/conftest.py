"""Every test here runs against each released build that `--released` names. `scripts/test long upgrade` builds them."""

import functools
import pathlib
import subprocess

import pytest


def pytest_addoption(parser):
    parser.addoption("--released", action="append", type=pathlib.Path, help="a released ringlane binary")


def pytest_generate_tests(metafunc):
    binaries = metafunc.config.getoption("released")
    if not binaries:
        raise pytest.UsageError("name a released binary with --released, or run scripts/test long upgrade")
    # A test runs only with the releases to which its fixtures apply, because a skip would prevent a release.
    conditions = [applies for name, applies in APPLIES.items() if name in metafunc.fixturenames]
    binaries = [binary for binary in binaries if all(applies(binary) for applies in conditions)]
    metafunc.parametrize("released", binaries, ids=[it.parent.name for it in binaries], scope="module")


@functools.cache
def help_of(binary):
    return subprocess.check_output([binary, "--help"], text=True)


def speaks_protocol_3(binary):
    return "--layout" in help_of(binary)


def speaks_protocol_4(binary):
    return "--role-port" in help_of(binary)


APPLIES = {
    "at_protocol_3": lambda binary: speaks_protocol_3(binary) and not speaks_protocol_4(binary),
    "with_backups": speaks_protocol_4,
    "without_flags": lambda binary: speaks_protocol_3(binary) and "--memcached-port" not in help_of(binary),
    "with_flags": lambda binary: "--memcached-port" in help_of(binary),
    "compatible": speaks_protocol_3,
    "intermediate": lambda binary: not speaks_protocol_3(binary),
    "persistent": lambda binary: "damaged-files" in help_of(binary),
}


@pytest.fixture
def compatible(released):
    """A release whose nodes can be in one cluster with this build's."""
    return released


@pytest.fixture
def at_protocol_3(released):
    """A release whose nodes keep their cluster from the features of protocol 4."""
    return released


@pytest.fixture
def intermediate(released, pytestconfig):
    """The release through which a cluster of `released` has to pass."""
    found = next(filter(speaks_protocol_3, pytestconfig.getoption("released")), None)
    return found or pytest.skip("name the release 189f4fad too")
