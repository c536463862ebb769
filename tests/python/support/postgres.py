"""Runs a real PostgreSQL and PgBouncer on loopback, in a temporary directory."""

import contextlib
import glob
import os
import pathlib
import pwd
import shutil
import signal
import subprocess
import tempfile

from support.cluster import PATIENCE_SECONDS, free_port, until
from support.nodes import is_listening

PASSWORD = "database-secret"
# Variables such as PGHOSTADDR would lead to another database.
ENVIRONMENT = {"PATH": os.defpath, "LC_ALL": "C"}


def program(name):
    initdb = max(glob.glob("/usr/lib/postgresql/*/bin/initdb"), default=None) or shutil.which("initdb")
    assert initdb, "PostgreSQL is not installed; scripts/test installs it"
    return pathlib.Path(initdb).resolve().with_name(name)


class Postgres:
    """Use it in a `with`. TCP needs the password, and the Unix socket does not."""

    def __init__(self, tls=None, access=None):
        """`tls` is an identity from certificates.py, and `access` replaces pg_hba.conf."""
        self.files = {"pg_hba.conf": access} if access else {}
        if tls:
            paths = {"server.crt": tls.cert, "server.key": tls.key, "root.crt": tls.ca}
            self.files |= {name: pathlib.Path(path).read_text() for name, path in paths.items()}
            self.files["postgresql.auto.conf"] = "ssl = on\nssl_ca_file = 'root.crt'\n"

    def __enter__(self):
        with contextlib.ExitStack() as cleanup:
            # Another user may be unable to enter pytest's directories or TMPDIR.
            self.directory = cleanup.enter_context(tempfile.TemporaryDirectory(dir="/tmp"))
            self.options = {"cwd": self.directory, "env": ENVIRONMENT}
            # PostgreSQL refuses to run as root.
            if os.geteuid() == 0:
                user = pwd.getpwnam("nobody")
                os.chown(self.directory, user.pw_uid, user.pw_gid)
                self.options |= {"user": user.pw_uid, "group": user.pw_gid, "extra_groups": []}
            arguments = "-D data -U cache -E UTF8 --no-sync --auth-local=trust --auth-host=scram-sha-256"
            subprocess.run(
                [program("initdb"), *arguments.split()], check=True, stdout=subprocess.DEVNULL, **self.options
            )
            for name, text in self.files.items():
                path = pathlib.Path(self.directory, "data", name)
                path.write_text(text)
                path.chmod(0o600)
                os.chown(path, self.options.get("user", -1), -1)
            self.port = free_port()
            self.url = f"postgres://cache:{PASSWORD}@127.0.0.1:{self.port}/postgres"
            self.address = ["-h", self.directory, "-p", str(self.port), "-U", "cache", "-d", "postgres"]
            cleanup.callback(self.stop)
            self.start()
            self.sql(f"SET password_encryption = 'scram-sha-256'; ALTER ROLE cache PASSWORD '{PASSWORD}'")
            self.cleanup = cleanup.pop_all()
        return self

    def __exit__(self, *_):
        self.cleanup.close()

    def start(self):
        arguments = f"-D data -F -h 127.0.0.1 -p {self.port} -k {self.directory} -c shared_buffers=16MB"
        self.process = subprocess.Popen([program("postgres"), *arguments.split()], **self.options)
        until(self.is_ready)

    def is_ready(self):
        assert self.process.poll() is None, "PostgreSQL did not start"
        return subprocess.run([program("pg_isready"), "-q", *self.address], env=ENVIRONMENT).returncode == 0

    def stop(self):
        self.process.send_signal(signal.SIGINT)
        self.process.wait(PATIENCE_SECONDS)

    def sql(self, text):
        """Returns a line for each row, with `|` between the columns."""
        command = [program("psql"), "-XqAt", *self.address, "-c", text]
        return subprocess.check_output(command, env=ENVIRONMENT, text=True).splitlines()


class PgBouncer:
    """Runs in transaction mode in front of a `Postgres`. Use it in a `with`."""

    def __init__(self, postgres, **settings):
        self.postgres, self.port = postgres, free_port()
        self.url = f"postgres://cache:{PASSWORD}@127.0.0.1:{self.port}/postgres"
        self.settings = {"listen_addr": "127.0.0.1", "listen_port": self.port, "unix_socket_dir": ""}
        self.settings |= {"auth_file": "users.txt", "pool_mode": "transaction"} | settings

    def __enter__(self):
        binary = shutil.which("pgbouncer", path=f"/usr/sbin:{os.environ['PATH']}")
        assert binary, "PgBouncer is not installed; scripts/test installs it"
        lines = ["[databases]", f"postgres = host=127.0.0.1 port={self.postgres.port}", "[pgbouncer]"]
        lines += [f"{name} = {value}" for name, value in self.settings.items()]
        for name, text in {"pgbouncer.ini": "\n".join(lines), "users.txt": f'"cache" "{PASSWORD}"'}.items():
            path = pathlib.Path(self.postgres.directory, name)
            path.write_text(text + "\n")
            path.chmod(0o644)
        self.process = subprocess.Popen([binary, "pgbouncer.ini"], **self.postgres.options)
        until(lambda: self.process.poll() is not None or is_listening(self.port))
        return self

    def __exit__(self, *_):
        self.process.kill()
        self.process.wait()

    def sql(self, text):
        """Runs a statement as another program behind the pooler."""
        command = [program("psql"), "-XqAt", self.url, "-c", text]
        return subprocess.check_output(command, env=ENVIRONMENT, text=True).splitlines()
