"""The ACL subcommands and the settings for users and certificates, on a standalone server."""

import os
import shutil
from concurrent.futures import ThreadPoolExecutor

import pytest
import redis

from support.acl_session import Session, accepts
from support.cluster import until
from support.importing import NO_VALKEY, port_of, source
from support.server import Server

COMPARED = """
ACL WHOAMI
ACL LIST
ACL GETUSER default
ACL GETUSER nobody
ACL SETUSER new
ACL SETUSER app on >one >two ~app:* %R~all:* &news +@read +set -keys (+del ~tmp:* db=1)
ACL GETUSER app
ACL SETUSER app off +nope
ACL SETUSER app (+get
ACL SETUSER app <two
CONFIG SET acl-pubsub-default allchannels
ACL SETUSER open
ACL LIST
ACL USERS
ACL DRYRUN app GET app:1
ACL DRYRUN app SET all:1 x
ACL DRYRUN app FLUSHALL
ACL DRYRUN app CONFIG GET x
ACL DRYRUN app CONFIG GET
ACL DRYRUN app CONFIG nope
ACL DRYRUN app CONFIG
ACL DRYRUN app nope
ACL DRYRUN nobody PING
ACL DRYRUN app
ACL DELUSER new default
ACL DELUSER new new open nobody
ACL DELUSER
ACL GENPASS 0
ACL GENPASS 4097
ACL GENPASS x
ACL GENPASS 1 2
ACL LOG
ACL LOG x
ACL LOG -1
ACL LOG 1 2
ACL LOAD
ACL SAVE
MULTI
ACL SETUSER brief on
ACL GETUSER brief
ACL SETUSER brief %nope
ACL DELUSER brief
ACL USERS
ACL SAVE
EXEC
ACL SETUSER default >first
CONFIG GET requirepass
CONFIG SET requirepass second
ACL GETUSER default
AUTH app wrong
AUTH app one
GET other
GET other
FLUSHALL
AUTH second
"""


@NO_VALKEY
@pytest.mark.parametrize("protocol", [2, 3])
def test_replies_and_the_log_are_those_of_valkey(tmp_path, protocol):
    def log(session):
        entries = [list(zip(it[::2], it[1::2], strict=True)) for it in session("ACL LOG")]
        varying = ("age", "client", "timestamp")
        return [[name if name.startswith(varying) else (name, value) for name, value in it] for it in entries]

    def counters(session):
        return [line for line in session("INFO stats").split() if line.startswith("acl_")]

    with (
        source(tmp_path, program="valkey-server") as valkey,
        Server() as server,
        Session(port_of(valkey)) as theirs,
        Session(server.port) as ours,
    ):
        ours(f"HELLO {protocol}")
        theirs(f"HELLO {protocol}")
        for line in COMPARED.strip().splitlines():
            assert (ours(line), ours.types) == (theirs(line), theirs.types), line
        for line in ("PING", "CONFIG SET acllog-max-len 2", "AUTH a b", "ACL LOG RESET"):
            assert ours(line) == theirs(line)
            assert (log(ours), ours.types) == (log(theirs), theirs.types), line
            assert counters(ours) == counters(theirs), line
        # Valkey keeps these counters.
        assert ours("CONFIG RESETSTAT") == "OK" and all(it.endswith(":0") for it in counters(ours))


@pytest.fixture(scope="module")
def server():
    with Server("--user", "a", "on", ">b c", "--user", "d on >e", lanes=4) as server:
        yield server


@pytest.mark.parametrize(
    ("line", "named"),
    [
        ("ACL SETUSER z on hunter2", "modifier at position 2"),
        ("CLASS SET users user: origin postgres://app:hunter2@db/app", "defined in the settings file"),
        ("CLASS SET users user: https://app:hunter2@api/users", "defined in the settings file"),
    ],
)
def test_a_misplaced_password_is_not_shown(line, named):
    with Server(slowlog_log_slower_than=0) as server, Session(server.port) as admin:
        error = admin(line)
        log = str(admin("SLOWLOG GET"))
        assert named in error and "(redacted)" in log
        assert "hunter2" not in error + log + server.logged()


def test_the_count_limits_the_keys_of_a_slot_that_are_examined_for_a_restricted_user():
    with Server("--user", "app on >pw ~own* +@all") as server, Session(server.port) as admin:
        admin("MSET", *(word for it in range(4096) for word in (f"own{{a}}{it}", 1, f"other{{a}}{it}", 1)))
        with Session(server.port, "app", "pw") as app:
            keys = app("CLUSTER GETKEYSINSLOT", redis.crc.key_slot(b"a"), 4096)
            every = app("CLUSTER GETKEYSINSLOT", redis.crc.key_slot(b"a"), 10000)
        assert 0 < len(keys) < 4096 and all(key.startswith("own") for key in keys)
        assert sorted(every) == sorted(f"own{{a}}{it}" for it in range(4096))


def test_users_come_from_the_command_line(server):
    assert accepts(server.port, "a", "b c") and accepts(server.port, "d", "e")


def test_generated_passwords_have_the_requested_length(server):
    with Session(server.port) as admin:
        assert [len(admin(f"ACL GENPASS {bits}")) for bits in ("", 1, 5, 4096)] == [64, 1, 2, 1024]
        assert int(admin("ACL GENPASS"), 16) != int(admin("ACL GENPASS"), 16)


def test_an_acknowledged_change_applies_on_every_lane(server):
    with Session(server.port) as admin:
        for number in range(20):
            assert admin(f"ACL SETUSER app on resetpass >{number}") == "OK"
            assert all(accepts(port, "app", number) for port in server.lane_ports)


def test_concurrent_changes_of_one_user_are_all_kept(server):
    def add(port):
        with Session(port) as admin:
            assert all(admin(f"ACL SETUSER shared ~{port}:{number}") == "OK" for number in range(10))

    with ThreadPoolExecutor(4) as pool, Session(server.port) as admin:
        list(pool.map(add, server.lane_ports))
        assert len(admin.user("shared")["keys"].split()) == 40


def test_large_changes_keep_their_order_and_have_a_limit(server):
    patterns = " ".join(f"~{number:0100}" for number in range(50))
    with Session(server.port) as admin:
        assert admin.transaction(f"ACL SETUSER large on {patterns}", "ACL SETUSER large off") == ["OK"] * 2
        assert admin.user("large")["keys"] == patterns and "off" in admin.user("large")["flags"]
        assert "at most 2097152 bytes" in admin("ACL SETUSER large", ">" * (2 << 20))


def test_a_user_that_deletes_itself_gets_the_reply(server):
    with Session(server.port) as session:
        assert session("ACL SETUSER brief on nopass +@all") == session("AUTH brief x") == "OK"
        assert session("ACL DELUSER brief") == 1
        assert session.is_closed()


def test_the_acl_file_is_loaded_whole_and_saved_privately(tmp_path):
    path = tmp_path / "users.acl"
    path.write_text("user app on >one +@all\nuser old on nopass\n")
    settings = {"dir": tmp_path, "aclfile": path.name, "requirepass": "secret"}
    with Server(**settings) as server, Session(server.port, "app", "one") as admin:
        before = admin("ACL LIST")
        path.write_text("user new on\nuser app on >hunter2 +nope\n")
        error = admin("ACL LOAD")
        assert "users.acl:2" in error and "hunter2" not in error + server.logged()
        path.unlink()
        assert "No such file" in admin("ACL LOAD")
        path.mkdir()
        assert "error trying to save" in admin("ACL SAVE")
        path.rmdir()
        assert admin("ACL LIST") == before

        path.write_text("user app on >two +@all\n")
        with Session(server.port, "old", "x") as deleted:
            assert admin.transaction("ACL LOAD", "ACL SETUSER new on", "ACL SAVE") == ["OK"] * 3
            assert deleted.is_closed()
        assert admin("ACL USERS") == ["app", "default", "new"]
        assert not accepts(server.port, "default", "wrong")
        saved = admin("ACL LIST")
    assert path.read_text().splitlines() == saved
    assert not list(tmp_path.glob("*.new"))
    with Server(**settings) as server, Session(server.port, "app", "two") as admin:
        assert admin("ACL LIST") == saved


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
def test_an_acl_file_from_windows_is_read(tmp_path, encoding):
    (tmp_path / "users.acl").write_bytes("user app on >sécret +@all\r\n".encode(encoding))
    with Server(dir=tmp_path, aclfile="users.acl") as server:
        assert redis.Redis(port=server.port, username="app", password="sécret").ping()


def test_a_stalled_disk_refuses_further_jobs_but_stops_no_lane(tmp_path):
    path = tmp_path / "ringlane.conf"
    path.touch()
    with Server(path) as server, Session(server.port) as stalled, Session(server.port) as admin:
        path.unlink()
        os.mkfifo(path)
        with ThreadPoolExecutor(1) as pool:
            replies = pool.submit(stalled.transaction, "ACL SAVE", "CONFIG REWRITE", *["ACL SAVE"] * 300)
            with path.open("w"):
                until(lambda: "disk_jobs_refused:0" not in admin("INFO everything"))
                assert admin("ACL SETUSER app") == "OK"
            assert any("too many commands" in reply for reply in replies.result())


@pytest.mark.parametrize("text", ["user old on\n", "[user]\nold = 'on'\n"], ids=["redis", "toml"])
def test_rewritten_users_survive_a_restart(tmp_path, text):
    path = tmp_path / "settings"
    path.write_text(text)
    with Server(path) as server, Session(server.port) as admin:
        changes = ["ACL DELUSER old", "ACL SETUSER app on >hunter2 +@all", "ACL SETUSER default off"]
        assert admin.transaction(*changes, "CONFIG REWRITE") == [1, "OK", "OK", "OK"]
        users = admin("ACL LIST")
    assert "hunter2" not in path.read_text()
    with Server(path) as server, Session(server.port, "app", "hunter2") as admin:
        assert admin("ACL LIST") == users


def test_a_bad_certificate_setting_changes_nothing(tmp_path, identity):
    with (
        Server(tls=identity) as server,
        redis.Redis(port=server.tls_port, **identity.redis_options()) as client,
    ):
        before = client.config_get("*")
        for name, value in [
            ("tls-cert-file", "missing"),
            ("tls-auth-clients-user", "x"),
            ("tls-protocols", "x"),
        ]:
            with pytest.raises(redis.ResponseError, match=f"'{name}'.*Unable to update TLS"):
                client.config_set("timeout", 99, name, value)
        assert client.config_get("*") == before
        copy = str(shutil.copy(identity.cert, tmp_path))
        assert client.config_set("timeout", 99, "tls-cert-file", copy)
        assert client.config_get("timeout", "tls-cert-file") == {"timeout": "99", "tls-cert-file": copy}
