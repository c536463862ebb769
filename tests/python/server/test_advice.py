"""Tests the help and the errors that guide those who come from other programs."""

import re

import pytest

from support.doctor import ringlane


def subcommands(*words):
    listing = re.search(r"^Commands:\n((?:  .*\n)+)", ringlane("help", *words).stdout, re.MULTILINE)
    for name in re.findall(r"^  (\S+)", listing[1] if listing else "", re.MULTILINE):
        yield [*words, name]
        yield from subcommands(*words, name)


def test_the_short_option_without_a_value_prints_the_help_of_every_subcommand():
    found = list(subcommands())
    assert ["cli"] in found and ["cluster", "status"] in found
    for words in [*found, ["top", "-p", "1"]]:
        for options in (["-h"], ["-h", "-p", "1"]):
            done = ringlane(*words, *options)
            assert done.returncode == 0 and f"Usage: ringlane {words[0]}" in done.stdout, done


@pytest.mark.parametrize(
    "line",
    [
        "-m 64",
        "-m64",
        "-p 11211",
        "-l ::1",
        "-s x",
        "-c 9",
        "-t 4",
        "-I 2m",
        "-M",
        "-vv",
        "--threads=4",
        "memcached",
    ],
)
def test_the_error_for_an_option_of_memcached_names_the_guide(line):
    done = ringlane(*line.split())
    assert done.returncode == 1 and "docs/memcached.md" in done.stderr


@pytest.mark.parametrize(
    ("text", "is_of_memcached"),
    [
        ("# memcached default config file\n-d\nlogfile /var/log/memcached.log\n-m 64\n", True),
        ("-m 64\n", True),
        ('PORT="11211"\nUSER="memcached"\nCACHESIZE="64"\n', True),
        ("maxmemry 1\n", False),
    ],
)
def test_the_error_for_a_file_of_memcached_names_the_guide(tmp_path, text, is_of_memcached):
    (tmp_path / "a.conf").write_text(text)
    done = ringlane(tmp_path / "a.conf")
    assert done.returncode == 1 and ("docs/memcached.md" in done.stderr) == is_of_memcached
