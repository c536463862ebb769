"""Writes a container image as a file for `docker load`, `podman load` or `ctr images import`, without a daemon.

    image.py STAGE ROOT FILE VERSION ARCHITECTURE

ROOT is the image's file system. The rest of the image (entry point, user, health check) is read from STAGE
of the Dockerfile beside this file, which is `standard` or `redis`. The same input gives the same bytes;
SOURCE_DATE_EPOCH is the time of all files.
"""

from __future__ import annotations

import gzip
import hashlib
import io
import json
import os
import pathlib
import re
import sys
import tarfile
import time
from typing import Any

OCI = "application/vnd.oci.image"
NANOSECONDS = 1_000_000_000
# What follows the version in the tag of each stage.
TAG_SUFFIXES = {"standard": "", "redis": "-redis"}


def epoch() -> int:
    return int(os.environ.get("SOURCE_DATE_EPOCH", "0"))


def as_of_root(entry: tarfile.TarInfo) -> tarfile.TarInfo:
    entry.uid = entry.gid = 0
    entry.uname = entry.gname = ""
    entry.mtime = epoch()
    return entry


def layer_of(root: pathlib.Path) -> bytes:
    """The file system as a tar archive."""
    packed = io.BytesIO()
    with tarfile.open(fileobj=packed, mode="w", format=tarfile.GNU_FORMAT) as archive:
        for path in sorted(root.rglob("*")):
            archive.add(path, str(path.relative_to(root)), recursive=False, filter=as_of_root)
    return packed.getvalue()


def seconds(text: str) -> int:
    return int(text.removesuffix("s")) * NANOSECONDS


def settings_of(dockerfile: str, stage: str) -> dict[str, Any]:
    """The lines of a stage, as the image's configuration has them."""
    config: dict[str, Any] = {"Env": []}
    lines = dockerfile.split(f"\nFROM scratch AS {stage}\n")[1].split("\nFROM ")[0].splitlines()
    for line in lines:
        word, _, rest = line.partition(" ")
        match word:
            case "ENV":
                config["Env"].append(rest)
            case "USER":
                config["User"] = rest
            case "WORKDIR":
                config["WorkingDir"] = rest
            case "EXPOSE":
                config["ExposedPorts"] = {f"{port}/tcp": {} for port in rest.split()}
            case "VOLUME":
                config["Volumes"] = {path: {} for path in rest.split()}
            case "CMD":
                config["Cmd"] = json.loads(rest)
            case "ENTRYPOINT":
                config["Entrypoint"] = json.loads(rest)
            case "HEALTHCHECK":
                options, _, command = rest.partition(" CMD ")
                times = dict(re.findall(r"--([a-z-]+)=(\S+)", options))
                config["Healthcheck"] = {
                    "Test": ["CMD", *json.loads(command)],
                    "Interval": seconds(times["interval"]),
                    "Timeout": seconds(times["timeout"]),
                    "StartPeriod": seconds(times["start-period"]),
                }
            case "COPY" | "#" | "":
                pass
            case _:
                raise SystemExit(f"image.py does not support this Dockerfile line: {line}")
    return config


class Layout:
    """An image layout of OCI in a tar archive, which older versions of Docker can load, too."""

    def __init__(self, file: pathlib.Path) -> None:
        self.archive = tarfile.open(file, "w", format=tarfile.GNU_FORMAT)

    def add(self, name: str, content: bytes) -> None:
        entry = tarfile.TarInfo(name)
        entry.size = len(content)
        self.archive.addfile(as_of_root(entry), io.BytesIO(content))

    def add_blob(self, kind: str, content: bytes) -> dict[str, Any]:
        """Its descriptor."""
        digest = hashlib.sha256(content).hexdigest()
        self.add(f"blobs/sha256/{digest}", content)
        return {"mediaType": f"{OCI}.{kind}", "digest": f"sha256:{digest}", "size": len(content)}


def path_of(descriptor: dict[str, Any]) -> str:
    digest: str = descriptor["digest"]
    return "blobs/" + digest.replace(":", "/")


def write(stage: str, root: pathlib.Path, file: pathlib.Path, version: str, architecture: str) -> None:
    dockerfile = pathlib.Path(__file__).with_name("Dockerfile").read_text()
    tag = version + TAG_SUFFIXES[stage]
    layer = layer_of(root)
    created = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(epoch()))
    config = {
        "created": created,
        "architecture": architecture,
        "os": "linux",
        "config": settings_of(dockerfile, stage) | {"Labels": {"org.opencontainers.image.version": version}},
        "rootfs": {"type": "layers", "diff_ids": [f"sha256:{hashlib.sha256(layer).hexdigest()}"]},
        "history": [{"created": created, "created_by": "packaging/image.py"}],
    }
    layout = Layout(file)
    with layout.archive:
        layout.add("oci-layout", json.dumps({"imageLayoutVersion": "1.0.0"}).encode())
        packed = layout.add_blob("layer.v1.tar+gzip", gzip.compress(layer, 6, mtime=0))
        described = layout.add_blob("config.v1+json", json.dumps(config).encode())
        manifest = {
            "schemaVersion": 2,
            "mediaType": f"{OCI}.manifest.v1+json",
            "config": described,
            "layers": [packed],
        }
        of_image = layout.add_blob("manifest.v1+json", json.dumps(manifest).encode())
        of_image["annotations"] = {
            "io.containerd.image.name": f"docker.io/library/ringlane:{tag}",
            "org.opencontainers.image.ref.name": tag,
        }
        index = {"schemaVersion": 2, "mediaType": f"{OCI}.index.v1+json", "manifests": [of_image]}
        layout.add("index.json", json.dumps(index).encode())
        # For Docker before version 25.
        old = {"Config": path_of(described), "RepoTags": [f"ringlane:{tag}"], "Layers": [path_of(packed)]}
        layout.add("manifest.json", json.dumps([old]).encode())


if __name__ == "__main__":
    write(sys.argv[1], pathlib.Path(sys.argv[2]), pathlib.Path(sys.argv[3]), sys.argv[4], sys.argv[5])
