"""Checks that the index lists the whole manual, and that links and the server's messages lead to existing sections."""

import os
import re
import subprocess

import pytest

from support.server import ROOT


def tracked(*patterns):
    done = subprocess.run(["git", "ls-files", *patterns], cwd=ROOT, capture_output=True, text=True)
    if done.returncode:
        pytest.skip("this is not a git clone")
    return [ROOT / name for name in done.stdout.splitlines()]


def prose(page):
    return re.sub(r"^```.*?^```", "", page.read_text(), flags=re.M | re.S)


def exists(directory, link):
    path, _, anchor = link.partition("#")
    target = directory / path
    if not anchor or not target.exists():
        return target.exists()
    headings = re.findall(r"^#+ (.*)", prose(target), re.M)
    return anchor in {re.sub(r"[^\w -]", "", it).lower().replace(" ", "-") for it in headings}


def test_every_link_leads_somewhere():
    broken = []
    for page in tracked("*.md"):
        text = re.sub(r"`[^`\n]*`", "", prose(page))
        for link in re.findall(r'(?:\]\(|src=")(?!\w+:)([^)" ]+)', text):
            if not exists(page.parent, page.name + link if link.startswith("#") else link):
                broken.append(f"{page.relative_to(ROOT)}: {link}")
    assert broken == []


def test_every_page_that_the_code_names_exists():
    broken = []
    for file in tracked("*.rs", "*.toml", "*.y*ml", "*.js", "*.service", "scripts", "packaging"):
        for link in re.findall(r"(?<![\w/])(?:docs|perf)/[\w/-]+\.md(?:#[\w-]+)?", file.read_text()):
            if not exists(ROOT, link):
                broken.append(f"{file.relative_to(ROOT)}: {link}")
    assert broken == []


@pytest.mark.parametrize("directory", ["docs", "docs/decisions"])
def test_the_index_lists_every_page(directory):
    listed = set(re.findall(r"\]\(([\w-]+\.md)", (ROOT / directory / "README.md").read_text()))
    assert {it for it in os.listdir(ROOT / directory) if it.endswith(".md")} - listed == {"README.md"}
