"""A disk that fails, stalls and loses power under a real process. It controls faulty_disk.c."""

import contextlib
import os
import pathlib
import random
import subprocess

from support.cluster import until


def compile_library(directory):
    source, library = pathlib.Path(__file__).with_suffix(".c"), directory / "faulty_disk.so"
    subprocess.run(["cc", "-shared", "-fPIC", "-Wall", "-o", library, source], check=True)
    return library


def journal_files(directory):
    """The files of all journals below a directory, oldest first."""
    return sorted(it for it in directory.glob("**/journal/*") if it.suffix in (".journal", ".partial"))


class FaultyDisk:
    """The operations are read, write, sync, sync-directory, change and tmpfile.

    A fault applies to paths that contain `only`.
    """

    def __init__(self, library, directory):
        self.data, self.control = directory / "data", directory / "faults"
        self.data.mkdir()
        self.control.mkdir()
        (self.control / "synced").touch()
        self.environment = {
            "LD_PRELOAD": str(library),
            "FAULTY_DISK_DATA": str(self.data),
            "FAULTY_DISK_CONTROL": str(self.control),
        }

    def failing(self, operation, error, only=""):
        return self.rule(operation, f"fail {error} {only}")

    def stalled(self, operation, only=""):
        return self.rule(operation, f"stall 2000 {only}")

    def slow(self, operation, milliseconds, only=""):
        return self.rule(operation, f"slow {milliseconds * 1000} {only}")

    @contextlib.contextmanager
    def rule(self, operation, text):
        """Yields a function that waits until the rule has applied."""
        if operation == "write":
            seen = (self.control / "synced").read_text()
            assert not journal_files(self.data) or " 0\n" in seen, "the journal is not written through libc"
        link, hit = self.control / operation, self.control / f"{operation}.hit"
        with contextlib.suppress(FileNotFoundError):
            hit.rmdir()
        link.symlink_to(text)
        try:
            yield lambda: until(hit.exists)
        finally:
            link.unlink()

    def synced_length(self, path):
        inode, synced = path.stat().st_ino, 0
        for line in (self.control / "synced").read_text().split("\n")[:-1]:
            file, length = map(int, line.split())
            if file == inode:
                synced = max(synced, length) if length else 0
        return synced

    def lose_power(self, tail="missing"):
        """Destroys what killed processes had not synced of their journals. Directory entries all survive."""
        for path in journal_files(self.data):
            size = path.stat().st_size
            synced = min(size, self.synced_length(path))
            kept = random.randint(synced, size) if tail == "torn" else synced
            print(f"{path} had {size} bytes, of which {synced} were synced and {kept} are kept")
            os.truncate(path, kept)
            if tail == "zeros":
                os.truncate(path, size)
