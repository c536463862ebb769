"""The build for aarch64 under qemu-user, which shows neither Arm's speed nor its memory ordering."""

import json
import os
import re
import subprocess
import tarfile

import pytest

from support.nodes import Cluster, connect
from support.persistence import Instance
from support.samples import content, fill
from support.server import BINARY, ROOT, TARGET

EMULATOR = ["qemu-aarch64", "-cpu", "neoverse-n1", "-L", "/usr/aarch64-linux-gnu"]
PACKAGES = TARGET / "packages-aarch64"
SLOW = (ROOT / "tests/hosts/slow-on-arm.txt").read_text().splitlines()[1:]


def package(pattern):
    (file,) = PACKAGES.glob(pattern)
    return file


@pytest.fixture(scope="module")
def arm_server(tmp_path_factory):
    """A script that starts the server of the tarball."""
    directory = tmp_path_factory.mktemp("tarball")
    subprocess.run(
        ["tar", "-xf", package("*-aarch64.tar.gz"), "--strip-components=1"], cwd=directory, check=True
    )
    script = directory / "emulated"
    script.write_text(f'#!/bin/sh\nexec {" ".join(EMULATOR)} {directory}/bin/ringlane "$@"\n')
    script.chmod(0o755)
    return script


@pytest.mark.parametrize(
    ("crate", "source", "names"),
    [
        ("engine/command", "src/lib.rs", ""),
        ("engine/command", "tests/all/main.rs", ""),
        ("engine/script", "src/lib.rs", ""),
        ("engine/script", "tests/all/main.rs", ""),
        ("bin", "src/main.rs", "allocator::"),
    ],
)
def test_the_rust_tests_pass(crate, source, names):
    programs = dict(line.split(" ") for line in (TARGET / "arm/programs").read_text().splitlines())
    command = [*EMULATOR, programs[str(ROOT / crate / source)], "--quiet", names]
    if os.environ.get("TEST_SOAK", "1") == "1":
        command += [f"--skip={it}" for it in SLOW]
    done = subprocess.run(command, cwd=ROOT / crate, capture_output=True, text=True)
    print(done.stdout, done.stderr)
    assert done.returncode == 0 and re.search(r"test result: ok\. [1-9]", done.stdout)


@pytest.mark.parametrize("settings", [{"save": "3600 1"}, {"appendonly": "yes"}], ids=["snapshot", "journal"])
def test_files_move_between_the_architectures(arm_server, tmp_path, settings):
    expected = {}
    with Instance(tmp_path / "data") as instance:
        for database, binary in enumerate([BINARY, arm_server, BINARY]):
            instance.binary = binary
            instance.start(**settings)
            clients = [instance.connect(db=it) for it in range(3)]
            assert {it: content(clients[it]) for it in expected} == expected
            fill(clients[database])
            assert clients[database].eval("return redis.call('SET', 'half', 1 / 2)", 0)
            expected[database] = content(clients[database])
            instance.stop()


def test_a_node_on_arm_joins_a_cluster_and_takes_over_a_directory(arm_server, tmp_path):
    with Cluster(tmp_path, layout="single", appendonly="yes") as cluster:
        cluster.start_all()
        with connect(cluster.ports[0]) as client:
            fill(client, sizes=[3])
            expected = content(client)
        for binary in arm_server, BINARY:
            cluster.stop(cluster.ports[2])
            cluster.start(cluster.ports[2], binary)
            cluster.wait_until_replicated(cluster.ports[2])
            with connect(cluster.ports[2]) as client:
                assert content(client) == expected


def test_the_other_packages_are_for_arm(tmp_path):
    assert subprocess.check_output(["dpkg-deb", "--field", package("*.deb"), "Architecture"]) == b"arm64\n"
    with tarfile.open(package("*-image-arm64.tar")) as image:
        (manifest,) = json.load(image.extractfile("manifest.json"))
        assert json.load(image.extractfile(manifest["Config"]))["architecture"] == "arm64"
        layer = image.extractfile(manifest["Layers"][0]).read()
    subprocess.run(["tar", "-xz"], input=layer, cwd=tmp_path, check=True)
    command = ["qemu-aarch64", "-L", tmp_path, tmp_path / "usr/bin/ringlane", "--version"]
    assert subprocess.check_output(command).startswith(b"ringlane ")
