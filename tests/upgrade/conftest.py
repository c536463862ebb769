"""Every test here runs against each released build that `--released` names. `scripts/test long upgrade` builds them."""

import pathlib

import pytest


def pytest_addoption(parser):
    parser.addoption("--released", action="append", type=pathlib.Path, help="a released ringlane binary")


def pytest_generate_tests(metafunc):
    binaries = metafunc.config.getoption("released")
    if not binaries:
        raise pytest.UsageError("name a released binary with --released, or run scripts/test long upgrade")
    metafunc.parametrize("released", binaries, ids=lambda binary: binary.parent.name, scope="module")
