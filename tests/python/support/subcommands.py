"""Runs subcommands such as `ringlane backup`, and checks how they end."""

import subprocess

from support.cluster import PATIENCE_SECONDS
from support.nodes import PASSWORD
from support.server import BINARY, DATA

SAMPLE = DATA / "backup-1"


def run(*arguments, **options):
    command = [BINARY, *map(str, arguments)]
    done = subprocess.run(command, capture_output=True, text=True, timeout=PATIENCE_SECONDS, **options)
    assert PASSWORD not in done.stdout + done.stderr
    return done


def succeed(*arguments, **options):
    done = run(*arguments, **options)
    assert done.returncode == 0, done.stderr
    return done.stdout


def fail(words, *arguments, **options):
    done = run(*arguments, **options)
    assert (done.returncode, done.stdout, words in done.stderr) == (1, "", True), done.stderr
