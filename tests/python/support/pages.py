"""Real web pages for tests of compression: the HTML of Debian's python3-doc, or of the directory in TEST_PAGES."""

import functools
import os
import pathlib
import random
from concurrent.futures import ThreadPoolExecutor

import pytest

from support.peers import DEBIAN

GIVEN = os.environ.get("TEST_PAGES")
DIRECTORY = pathlib.Path(GIVEN) if GIVEN else next(DEBIAN.glob("usr/share/doc/python3.*/html"), None)
CLASS = "CLASS SET pages page: compression yes"
WRITERS = 4
PIPELINE_PAGES = 16

needs_pages = pytest.mark.skipif(DIRECTORY is None, reason="python3-doc is not unpacked")


@functools.cache
def pages():
    found = [path.read_bytes() for path in sorted(DIRECTORY.rglob("*.html")) if path.is_file()]
    random.Random(1).shuffle(found)
    return found


def page(number):
    """The pages repeat. No server shares memory between equal values."""
    return pages()[number % len(pages())]


def count_for(total_bytes):
    return total_bytes * len(pages()) // sum(map(len, pages()))


def flood(connect, numbers):
    """Writes these pages from several connections, as fast as the server takes them."""

    def write(own):
        with connect() as client:
            for start in range(0, len(own), PIPELINE_PAGES):
                pipeline = client.pipeline(transaction=False)
                for number in own[start : start + PIPELINE_PAGES]:
                    pipeline.set(f"page:{number}", page(number))
                pipeline.execute()

    with ThreadPoolExecutor(WRITERS) as pool:
        list(pool.map(write, [numbers[first::WRITERS] for first in range(WRITERS)]))


def held(client, numbers):
    """Returns the numbers of the pages that the server still has, and reads back about a hundred of them."""
    pipeline = client.pipeline(transaction=False)
    for number in numbers:
        pipeline.strlen(f"page:{number}")
    lengths = {number: length for number, length in zip(numbers, pipeline.execute(), strict=True) if length}
    assert [number for number, length in lengths.items() if length != len(page(number))] == []
    for number in list(lengths)[:: len(lengths) // 100 + 1]:
        assert client.get(f"page:{number}") in (page(number), None), number
    return list(lengths)


def total_bytes(numbers):
    return sum(len(page(number)) for number in numbers)
