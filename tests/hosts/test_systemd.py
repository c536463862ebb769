"""The Debian package under real systemd, with the sandbox of its unit."""

import pytest

from guest import GUESTS, Guest
from support.recipes import PLAIN, QUEUES, SHARDED
from support.server import TARGET

SETTINGS = "/etc/ringlane/ringlane.toml"
INSTALL = "dpkg --install /usr/local/bin/new.deb"
LOGIN = "--no-auth-warning -a secret"
FEATURES = """
tls-port = 6390
tls-cert-file = "/etc/ringlane/tls.crt"
tls-key-file = "/etc/ringlane/tls.key"
tls-auth-clients = "no"
maxmemory = "64mb"
cold-size = "256mb"
[origin.files]
url = "http://localhost:8000/{key}"
timeout = "30s"
[class.files]
prefix = "file:"
origin = "files"
"""
NEW_CERTIFICATE = """cd /etc/ringlane
openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -noenc -subj /CN=localhost -keyout tls.key -out tls.crt
chown ringlane tls.*"""


def new_package():
    (package,) = TARGET.glob("packages/*.deb")
    return {"new.deb": package}


def assert_never_failed(guest):
    assert guest.run("systemctl show --value -p NRestarts -p ActiveState ringlane").split() == ["0", "active"]


def restart_with(guest, settings):
    guest.run("systemctl stop 'ringlane*'; rm -rf /var/lib/ringlane*/*")
    guest.write(SETTINGS, settings)
    guest.run("systemctl start ringlane || ! journalctl -n 20 -u ringlane")


def check_features(guest):
    guest.run(NEW_CERTIFICATE)
    restart_with(guest, FEATURES)
    ping = "redis-cli --tls --cacert /etc/ringlane/tls.crt -p 6390 ping"
    assert guest.run(ping) == "PONG"
    guest.run(f"{NEW_CERTIFICATE}; systemctl reload ringlane")
    guest.until(ping)
    assert guest.run("""redis-cli eval 'return redis.call("INCRBY", "count", 7)' 0""") == "7"
    guest.run("echo page | tee /srv/1 /srv/file:1; busybox httpd -p 127.0.0.1:8000 -h /srv")
    assert guest.run("redis-cli get file:1") == "page"
    guest.run("redis-benchmark --csv -t set -r 1000000 -c 2 -d 50000 -n 2000")
    guest.until("redis-cli info cold | grep '^cold_keys:[1-9]'")
    assert guest.run("redis-cli config rewrite") == "OK"
    assert_never_failed(guest)


def add_units_of_other_nodes(guest):
    """Each is the package's unit with directories of its own."""
    guest.run("for n in 1 2 3; do echo 127.0.1.$n cache$n; done >>/etc/hosts")
    for number in 2, 3:
        edits = f"/^[A-Za-z]*Directory=/s/ringlane/&{number}/; s/ringlane.toml/ringlane{number}.toml/"
        guest.run(
            f"sed '{edits}' /usr/lib/systemd/system/ringlane.service >/etc/systemd/system/ringlane{number}.service"
        )
    guest.run("systemctl daemon-reload")


def check_cluster(guest, recipe):
    recipe += 'requirepass = "secret"\ncluster-password = "another secret"\n'
    restart_with(guest, recipe + 'bind = "127.0.1.1"\n')
    for number in 2, 3:
        settings = recipe.replace("/ringlane", f"/ringlane{number}") + f'bind = "127.0.1.{number}"\n'
        guest.write(f"/etc/ringlane/ringlane{number}.toml", settings)
    guest.run("systemctl start ringlane2 ringlane3; ringlane cluster status -h cache1 -a secret --wait=120")
    assert guest.run(f"redis-cli {LOGIN} -h cache2 set greeting hello") == "OK"
    assert guest.run(f"redis-cli {LOGIN} -h cache3 get greeting") == "hello"
    assert_never_failed(guest)


def test_the_recipes_and_features_run_under_the_unit(tmp_path):
    with Guest(tmp_path, new_package()).booted(systemd=True) as guest:
        guest.run(INSTALL)
        assert guest.info()["multiplexing_api"] == "io_uring"
        log = guest.run("journalctl -u ringlane")
        assert "Ready to accept" in log and "WARN" not in log, log
        restart_with(guest, PLAIN + 'requirepass = "secret"\n')
        assert guest.run(f"redis-cli {LOGIN} incr count") == "1"
        check_features(guest)
        add_units_of_other_nodes(guest)
        check_cluster(guest, QUEUES)
        check_cluster(guest, SHARDED)


@pytest.mark.skipif(not (GUESTS / "released.deb").exists(), reason="the last release is not in this clone")
def test_the_keys_survive_an_upgrade_and_a_reboot(tmp_path):
    guest = Guest(tmp_path, new_package() | {"old.deb": GUESTS / "released.deb"})
    repair = "/etc/systemd/system/ringlane.service.d"
    with guest.booted(systemd=True):
        # The unit of 0.2.0 kills its server without this.
        guest.run(f"mkdir {repair}")
        guest.write(f"{repair}/calls.conf", "[Service]\nSystemCallFilter=mincore\n")
        guest.run("dpkg --install /usr/local/bin/old.deb; redis-cli set old 1")
        old = guest.info()["ringlane_version"]
        guest.run(f"rm -r {repair}; {INSTALL}; redis-cli set new 2")
        assert guest.info()["ringlane_version"] != old
        assert_never_failed(guest)
        guest.shut_down()
    with guest.booted(systemd=True):
        guest.until("systemctl is-active ringlane")
        assert guest.run("redis-cli mget old new").split() == ["1", "2"]
        assert_never_failed(guest)
