"""Runs a real Redis or Valkey for a test."""

import contextlib
import pathlib
import subprocess
import tempfile

from cluster import free_port, until


@contextlib.contextmanager
def running_peer(program, directory, *arguments):
    """Yields the port of a server that has loaded the directory. A test that fails shows the server's log."""
    port = free_port()
    command = [program, "--bind", "127.0.0.1", "--port", str(port), "--save", "", "--dir", directory]
    with (
        tempfile.NamedTemporaryFile() as log,
        subprocess.Popen([*command, *arguments], stdout=log, stderr=log) as process,
    ):

        def logged():
            return pathlib.Path(log.name).read_text(errors="replace")

        try:
            # A reply at the port would not prove that it comes from this process.
            until(lambda: "Ready to accept connections" in logged() or process.poll() is not None)
            assert process.poll() is None, f"{program} did not start: {logged()}"
            yield port
            assert process.poll() is None, f"{program} ended during the test"
        finally:
            print(f"log of {program} at port {port}:\n{logged()}")
            process.kill()
