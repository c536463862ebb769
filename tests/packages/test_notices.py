"""Every package has the licences of the third-party code in it."""

from __future__ import annotations

import functools
import io
import json
import pathlib
import re
import subprocess
import tarfile

import pytest

from machines import PACKAGES, ROOT

RULE = "=" * 80
# A part of the notice of each C library that a crate bundles, and of a crate whose only notice is in its sources.
BUNDLED = {
    "glommio": ["Jens Axboe", "This product includes software developed at Datadog"],
    "lua-src": ["Copyright (C) 1994-2012 Lua.org, PUC-Rio"],
    "ring": ["The OpenSSL Project Authors", "the fiat-crypto authors", "Brian Smith"],
    "tikv-jemalloc-sys": ["Jason Evans"],
    "zstd-sys": ["Meta Platforms, Inc.", "Yuta Mori"],
}
# Every licence that deny.toml allows has one of these.
GRANT = re.compile(
    "Permission is hereby granted|Permission to use, copy, modify|Permission is granted to anyone"
    "|Redistribution and use in source|Grant of Copyright License|Mozilla Public License Version 2.0",
    re.I,
)


def files_of(archive: bytes) -> dict[str, bytes]:
    with tarfile.open(fileobj=io.BytesIO(archive)) as tar:
        return {entry.name: tar.extractfile(entry).read() for entry in tar if entry.isfile()}


def package(pattern: str) -> pathlib.Path:
    (file,) = PACKAGES.glob(pattern)
    return file


def crates(edges: str) -> set[str]:
    """The name and version of each third-party crate among these dependencies of the server."""
    command = ["cargo", "tree", "--locked", "--package=ringlane", f"--edges={edges}", "--prefix=none"]
    lines = subprocess.check_output(command, cwd=ROOT, text=True).splitlines()
    return {line.split(" (")[0].replace(" v", " ") for line in lines if f"({ROOT}" not in line}


def components(notices: str) -> dict[str, str]:
    """The notices of each component, with the texts to which they refer."""
    parts = re.split(rf"\n{RULE}\n(.+)\n(?:.+\n){{0,2}}?{RULE}\n", notices)
    own = dict(zip(parts[1::2], parts[2::2], strict=True))

    def referred(match: re.Match[str]) -> str:
        return own[match[1]].split(f"\n--- {match[2]}:\n")[1].split("\n--- ")[0]

    reference = re.compile(r"^The text is the same as that of (.+?) \((.+)\)\.$", re.M)
    return {name: " ".join(reference.sub(referred, text).split()) for name, text in own.items()}


@pytest.fixture(scope="module")
def linked() -> set[str]:
    return crates("normal,no-proc-macro")


@functools.cache
def files_of_image(kind: str) -> dict[str, bytes]:
    outer = files_of(package(f"ringlane-*-{kind}-*.tar").read_bytes())
    (layer,) = json.loads(outer["manifest.json"])[0]["Layers"]
    return files_of(outer[layer])


@pytest.fixture(scope="module", params=["tarball", "debian", "image", "redis", "chart"])
def licences(request: pytest.FixtureRequest) -> str:
    """Ringlane's own licence and the notices, as one of the packages has them."""
    if request.param == "debian":
        archive = subprocess.check_output(["dpkg-deb", "--fsys-tarfile", package("ringlane_*.deb")])
        return files_of(archive)["./usr/share/doc/ringlane/copyright"].decode()
    if request.param in ("image", "redis"):
        files, directory = files_of_image(request.param), "usr/share/doc/ringlane"
    elif request.param == "chart":
        files, directory = files_of(package("ringlane-*.tgz").read_bytes()), "ringlane"
    else:
        file = package("ringlane-*-linux-*.tar.gz")
        files, directory = files_of(file.read_bytes()), file.name.removesuffix(".tar.gz")
    names = ["LICENSE-MIT", "LICENSE-APACHE", "THIRD-PARTY-NOTICES"]
    return "".join(files[f"{directory}/{name}"].decode() for name in names)


def test_every_linked_crate_has_its_licence(licences: str, linked: set[str]) -> None:
    assert licences.startswith((ROOT / "LICENSE-MIT").read_text())
    found = components(licences)
    assert len(linked) > 100
    assert [crate for crate in sorted(linked) if not GRANT.search(found.get(crate, ""))] == []
    by_name = {name.split()[0]: text for name, text in found.items()}
    for crate, phrases in BUNDLED.items():
        assert [phrase for phrase in phrases if phrase not in by_name[crate]] == []
    assert "The Rust Project Developers" in found["The Rust standard library"]
    assert GRANT.search(found["The Rust standard library"])


def test_no_other_build_dependency_brings_sources() -> None:
    """A new one belongs in SOURCE_CRATES of notices.py. mlua-sys depends on LuaJIT without building it."""
    names = {crate.split()[0] for crate in crates("normal,build")}
    assert {name for name in names if name.endswith("-src")} == {"lua-src", "luajit-src"}


@pytest.mark.parametrize(("kind", "programs"), [("image", []), ("redis", ["busybox"])])
def test_an_image_has_the_licences_of_its_debian_files(kind: str, programs: list[str]) -> None:
    image_files = files_of_image(kind)
    owners = {"ca-certificates", "libc6", *programs}
    if any("libgcc_s" in name for name in image_files):
        owners.add("libgcc-s1")
    for owner in owners:
        assert image_files[f"usr/share/doc/{owner}/source"].startswith(b"The source package is ")
        text = image_files[f"usr/share/doc/{owner}/copyright"].decode()
        assert "Copyright" in text
        for licence in re.findall(r"usr/share/common-licenses/[\w.-]*\w", text):
            assert licence in image_files
