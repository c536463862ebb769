"""Runs Debian 12 under QEMU's software emulation. A guest has no network device, and takes scripts over a serial port."""

import base64
import contextlib
import pathlib
import shlex
import socket
import subprocess

from support.server import ROOT

# `scripts/test long hosts-build` fills this directory.
GUESTS = ROOT / ".tools/guests"
PROGRAMS = pathlib.Path(__file__).with_name("programs")
# Only a guest that hangs ever takes this long.
PATIENCE_SECONDS = 1200
AS_USER = "setpriv --reuid=user --regid=user --clear-groups"


class Guest:
    """A machine with a disk of its own. The given files, and those of `programs`, are in its /usr/local/bin."""

    def __init__(self, directory, files):
        self.disk, self.console = directory / "disk", directory / "console"
        subprocess.run(["cp", "--sparse=always", GUESTS / "debian.ext4", self.disk], check=True)
        files = {it.name: it for it in PROGRAMS.iterdir() if it.is_file()} | files
        assert all(pathlib.Path(it).is_file() for it in files.values()), files
        steps = ["cd /usr/local/bin", *(f'write "{file}" {name}' for name, file in files.items())]
        steps += ["cd /etc/systemd/system", "symlink agent.service /usr/local/bin/agent.service"]
        subprocess.run(
            ["debugfs", "-w", "-f", "-", self.disk],
            input="\n".join(steps),
            text=True,
            capture_output=True,
            check=True,
        )

    @contextlib.contextmanager
    def booted(self, kernel="6.1", cpus=2, systemd=False, own_clock=False):
        """Leaving the `with` cuts the power. With `own_clock`, an instruction takes a nanosecond on any host."""
        options = "root=/dev/nvme0n1 rootwait rw console=ttyS0 quiet panic=-1 mitigations=off norandmaps init_on_alloc=0 "
        options += "systemd.wants=agent.service" if systemd else "init=/usr/local/bin/agent"
        ours, theirs = socket.socketpair()
        ours.settimeout(PATIENCE_SECONDS)
        command = f"""qemu-system-x86_64 -accel tcg -cpu Westmere -smp {cpus} -m 3072 -nodefaults -nic none -display none
            -no-reboot -serial 'file:{self.console}' -chardev socket,id=agent,fd={theirs.fileno()} -serial chardev:agent
            -drive 'file={self.disk},format=raw,if=none,id=disk,cache=unsafe' -device nvme,drive=disk,serial=disk
            -kernel '{GUESTS}/linux-{kernel}/vmlinuz' -append '{options}' {"-icount shift=0" if own_clock else ""}"""
        with theirs:
            self.process = subprocess.Popen(shlex.split(command), pass_fds=[theirs.fileno()])
        try:
            with ours, ours.makefile("rwb") as self.agent:
                assert self.agent.readline() == b"ready\n"
                yield self
        finally:
            self.process.kill()
            self.process.wait()
            print(self.console.read_text(errors="replace")[-3000:])

    def send(self, script):
        self.agent.write(base64.b64encode(script.encode()) + b"\n")
        self.agent.flush()

    def run(self, script):
        """Returns the output of a script, which must succeed."""
        self.send(script)
        code, _, encoded = self.agent.readline().partition(b" ")
        output = base64.b64decode(encoded).decode(errors="replace").strip()
        assert code == b"0", f"{script}\n{output}"
        return output

    def write(self, path, text):
        self.run(f"printf %s {shlex.quote(text)} >{path}")

    def until(self, condition, seconds=300):
        self.run(
            f"until {{ {condition}; }} &>/run/tried; do [ $SECONDS -lt {seconds} ] || {{ cat /run/tried; exit 1; }}; sleep 0.5; done"
        )

    def serve(self, arguments="", prepare=":"):
        """Starts a server as an ordinary user. It logs to /run/log."""
        self.run(f"{prepare}; cd /home/user; {AS_USER} ringlane {arguments} &>/run/log &")
        self.until("grep 'Ready to accept' /run/log || ! cat /run/log")

    def info(self, options=""):
        return dict(
            it.split(":", 1) for it in self.run(f"redis-cli {options} info").splitlines() if ":" in it
        )

    def shut_down(self):
        self.send("systemctl reboot")
        assert self.process.wait(PATIENCE_SECONDS) == 0
