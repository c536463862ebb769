"""Checks that README.md and perf/RESULTS.md have the figures that perf/headline has saved."""

import runpy

import pytest

from support.server import ROOT


@pytest.mark.parametrize("name", ["README.md", "perf/RESULTS.md"])
def test_the_page_matches_the_saved_results(name):
    pages = runpy.run_path(str(ROOT / "perf/publish/pages.py"))
    assert (ROOT / name).read_text() == pages["updated"]()[ROOT / name]
