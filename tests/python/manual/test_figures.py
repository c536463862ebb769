"""Checks that the README has the figures that perf/headline has saved."""

import runpy

from support.server import ROOT


def test_the_readme_matches_the_saved_results():
    readme = runpy.run_path(str(ROOT / "perf/publish/readme.py"))
    assert (ROOT / "README.md").read_text() == readme["updated"]()
