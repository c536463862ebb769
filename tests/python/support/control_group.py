"""Control groups of either version, where the machine allows them."""

import contextlib
import itertools
import os
import pathlib

ROOT = pathlib.Path("/sys/fs/cgroup")
NUMBERS = itertools.count()


@contextlib.contextmanager
def control_group(memory_bytes, half_a_cpu=False):
    """Yields the group's directories, one for each hierarchy. Raises OSError if no group may be made."""
    name = f"ringlane-test-{os.getpid()}-{next(NUMBERS)}"
    if (ROOT / "cgroup.controllers").exists():
        limits = {"memory.max": memory_bytes} | ({"cpu.max": "50000 100000"} if half_a_cpu else {})
    else:
        limits = {"memory/memory.limit_in_bytes": memory_bytes}
        limits |= {"cpu/cpu.cfs_quota_us": 50000} if half_a_cpu else {}
    files = [(ROOT / path).parent / name / pathlib.Path(path).name for path in limits]
    directories = sorted({file.parent for file in files})
    try:
        for directory in directories:
            directory.mkdir()
        for file, limit in zip(files, limits.values(), strict=True):
            file.write_text(str(limit))
        yield directories
    finally:
        for directory in directories:
            with contextlib.suppress(OSError):
                directory.rmdir()


def join(directories, pid):
    for directory in directories:
        (directory / "cgroup.procs").write_text(str(pid))
