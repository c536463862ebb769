"""Prints the licence notices of the third-party code in the server.

    notices.py [NAME=FILE]...

The texts come from the sources of the crates and from the Rust toolchain. Each argument adds the licence file of
another component, such as a library that the linker has added.

Tools that go by the `license` field of each crate would miss the C libraries that some crates bundle.
"""

from __future__ import annotations

import html
import json
import os
import pathlib
import re
import subprocess
import sys
from collections.abc import Iterable, Iterator
from typing import Any

ROOT = pathlib.Path(__file__).resolve().parents[1]
# These crates are build dependencies, but the server contains the C code of the directory that is named here.
SOURCE_CRATES = {"lua-src": "lua-5.1.5"}
LICENCE_FILE = re.compile(r"((un)?licen[cs]es?|copying|copyright|notices?|authors|patents)([-_.].*)?", re.I)
# The server contains nothing from directories with these names.
UNUSED_DIRECTORIES = {"benches", "debian", "examples", "test", "tests"}
C_SUFFIXES = {".c", ".h", ".S", ".inl"}
COMMENT = re.compile(r"/\*.*?\*/|(?:^//[^\n]*\n)+", re.S | re.M)
COPYRIGHT = re.compile(r"copyright\s+(\(c\)|©|\d)", re.I)
# The licences that the list of the standard library names without their texts.
RUST_LICENCES = ["Apache-2.0", "BSD-2-Clause", "LLVM-exception", "MIT", "Unicode-3.0"]
INTRODUCTION = """Third-party notices

Ringlane is available under the MIT licence or the Apache License 2.0. It contains the components below, unmodified.
Where a component offers a choice of licences, all of its texts are shown, and Ringlane uses it under a permissive one.
A text that several components share is printed once.
"""

# A title and a text.
Notice = tuple[str, str]


def output(*command: str) -> str:
    return subprocess.run(command, cwd=ROOT, check=True, stdout=subprocess.PIPE, text=True).stdout


def read(file: pathlib.Path) -> str:
    return file.read_text(encoding="utf-8", errors="replace")


def dependencies(edges: str) -> set[tuple[str, str]]:
    """The names and versions of the server's dependencies. Unlike `cargo metadata`, this knows its features."""
    tree = output("cargo", "tree", "--locked", "--package=ringlane", f"--edges={edges}", "--prefix=none")
    return set(re.findall(r"^(\S+) v(\S+)", tree, re.M))


def crates() -> list[dict[str, Any]]:
    """The metadata of the third-party crates in the server."""
    used = dependencies("normal") | {it for it in dependencies("normal,build") if it[0] in SOURCE_CRATES}
    target = os.environ.get("CARGO_BUILD_TARGET") or output("rustc", "--print=host-tuple").strip()
    metadata = output("cargo", "metadata", "--locked", "--format-version=1", f"--filter-platform={target}")
    packages = {(it["name"], it["version"]): it for it in json.loads(metadata)["packages"]}
    return [packages[key] for key in sorted(used) if packages[key]["source"]]


def files_in(directory: pathlib.Path) -> Iterator[pathlib.Path]:
    for path in sorted(directory.iterdir()):
        if not path.is_dir():
            yield path
        elif path.name not in UNUSED_DIRECTORIES:
            yield from files_in(path)


def is_licence(path: pathlib.Path) -> bool:
    """Whether a path within a crate names a licence file, or a file in a directory of licences."""
    return path.suffix != ".rs" and any(LICENCE_FILE.fullmatch(name) for name in path.parts[-2:])


def copyright_comments(files: Iterable[pathlib.Path]) -> Iterator[tuple[pathlib.Path, str]]:
    """Each different comment that states a copyright, with the first file that has it."""
    seen: set[str] = set()
    for file in files:
        for comment in COMMENT.findall(read(file)):
            if COPYRIGHT.search(comment) and comment not in seen:
                seen.add(comment)
                yield file, comment


def standard_text(licence: str, toolchain: pathlib.Path) -> Notice:
    file = toolchain / f"licenses/{licence}.txt"
    if not file.exists():
        raise SystemExit(f"notices.py has no text for the licence {licence}")
    return f"The standard text of {licence}", read(file)


def notices_of_crate(crate: dict[str, Any], toolchain: pathlib.Path) -> Iterator[Notice]:
    directory = pathlib.Path(crate["manifest_path"]).parent
    files = list(files_in(directory))
    licences = [file for file in files if is_licence(file.relative_to(directory))]
    for file in licences:
        yield str(file.relative_to(directory)), read(file)
    suffixes = C_SUFFIXES
    if not any(file.parent == directory for file in licences):
        authors = ", ".join(crate["authors"]) or f"The authors of {crate['name']}"
        yield "The crate has no licence file. Its authors are", authors
        for licence in re.split(r" OR | AND |/", crate["license"]):
            title, text = standard_text(licence, toolchain)
            yield title, text.replace("<year> <copyright holders>", authors)
        suffixes = C_SUFFIXES | {".rs"}
    # Some C files, such as those of Lua, have licences that no licence file repeats.
    sources = files_in(directory / SOURCE_CRATES.get(crate["name"], ""))
    for file, comment in copyright_comments(file for file in sources if file.suffix in suffixes):
        yield f"From {file.relative_to(directory)}", comment


def notices_of_rust(toolchain: pathlib.Path) -> Iterator[Notice]:
    def plain(markup: str) -> str:
        return html.unescape(re.sub(r"<[^>]*>", "", markup))

    # The list alternates between descriptions and the texts of licences.
    page = read(toolchain / "COPYRIGHT-library.html").partition("<body>")[2]
    for number, part in enumerate(re.split(r"</?pre>", page)):
        if number % 2:
            yield f"Text {number // 2 + 1}", plain(part)
        else:
            yield "", "\n".join(line.strip() for line in plain(part).splitlines() if line.strip())
    for licence in RUST_LICENCES:
        yield standard_text(licence, toolchain)


class Printer:
    """Prints components, and replaces a long text that it has printed before with a reference."""

    SHORT_CHARACTERS_MAX = 300

    def __init__(self) -> None:
        self.places: dict[str, str] = {}

    def component(self, name: str, details: list[str], notices: Iterable[Notice]) -> None:
        print("\n" + "=" * 80, name, *details, "=" * 80, sep="\n")
        for title, text in notices:
            words = " ".join(text.split())
            if title:
                print(f"\n--- {title}:")
            if words in self.places:
                print(f"The text is the same as that of {self.places[words]}.")
            elif words:
                print(text.strip("\n").rstrip())
                if title and len(words) > self.SHORT_CHARACTERS_MAX:
                    self.places[words] = f"{name} ({title})"


def main(others: list[str]) -> None:
    toolchain = pathlib.Path(output("rustc", "--print=sysroot").strip()) / "share/doc/rust"
    if not (toolchain / "COPYRIGHT-library.html").exists():
        raise SystemExit(
            f"the licences of Rust are not in {toolchain}; use a toolchain from https://rustup.rs"
        )
    printer = Printer()
    print(INTRODUCTION, end="")
    for crate in crates():
        name, version = crate["name"], crate["version"]
        details = [f"Licence: {crate['license']}", f"Source: https://crates.io/crates/{name}/{version}"]
        printer.component(f"{name} {version}", details, notices_of_crate(crate, toolchain))
    rust = output("rustc", "--version").strip()
    printer.component("The Rust standard library", [f"Version: {rust}"], notices_of_rust(toolchain))
    for other in others:
        name, _, path = other.partition("=")
        file = pathlib.Path(path)
        printer.component(name, [], [(file.name, read(file))])


if __name__ == "__main__":
    main(sys.argv[1:])
