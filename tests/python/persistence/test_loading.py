"""Tests which files a start loads, and that no file is lost which it does not load."""

import os
import pathlib
import shlex
import shutil
import socket
import subprocess
import tempfile

import pytest

from support.cluster import until
from support.nodes import PASSWORD, Cluster, connect
from support.peers import PEERS
from support.persistence import Instance, check_file, corrupt, peer, refused, wait_until_idle
from support.redis_files import COUNT, VALUE, encoded, fill, rdb
from support.server import BINARY, ROOT, Server, peak_bytes

NOBODY = 65532
CACHE = {"maxmemory": "16mb", "maxmemory_policy": "allkeys-lru"}
YEAR_2100 = 4_102_444_800_000


def write_log(directory, *commands, name="appendonly.aof"):
    """Writes a log as Redis 7 does, and returns its file of commands."""
    (files := directory / "appendonlydir").mkdir(exist_ok=True)
    (files / f"{name}.manifest").write_text(f"file {name}.1.incr.aof seq 1 type i\n")
    (log := files / f"{name}.1.incr.aof").write_bytes(encoded(*commands))
    return log


def kept(directory, name="dump.rdb"):
    return sorted(directory.glob(f"{name}.*"))


def problem(instance):
    text = instance.client.info("persistence").get("persistence_error", "")
    # The client splits a text at its commas.
    return text if isinstance(text, str) else ",".join(text)


@pytest.fixture
def unprivileged(tmp_path_factory):
    """An instance that permissions apply to. Pytest's directories admit only their owner."""
    if os.getuid() != 0:
        with Instance(tmp_path_factory.mktemp("data")) as instance:
            yield instance
        return
    directory = pathlib.Path(tempfile.mkdtemp())
    os.chown(directory, NOBODY, NOBODY)
    with Instance(directory) as instance:
        # The user may not be able to reach the program by its path.
        instance.binary = shutil.copy(BINARY, directory / "ringlane")
        instance.prepare = lambda: (os.setgroups([]), os.setgid(NOBODY), os.setuid(NOBODY))
        yield instance
    shutil.rmtree(directory)


@pytest.mark.parametrize(
    ("content", "cause"),
    [
        (rdb(version=9999), "version 9999"),
        (rdb(b"\x63\x01k\x011"), "unknown type 99"),
        (rdb(b"\xfe\x20"), "`databases`"),
    ],
    ids=["newer", "unknown-type", "database"],
)
def test_a_sound_snapshot_that_cannot_be_loaded_stays_until_a_save_keeps_it(instance, content, cause):
    instance.rdb.write_bytes(content)
    instance.rdb.chmod(0o640)
    assert "status: damaged" not in check_file(instance.rdb).stdout
    assert cause in instance.refusal(damaged_files="stop")
    assert instance.start(damaged_files="auto").dbsize() == 0
    assert cause in problem(instance)
    assert instance.files() == {"dump.rdb": content}
    instance.call.pipeline("SET k 1", "SAVE", "SAVE")
    instance.restart().save()
    assert [(it.name.split("-")[0], it.read_bytes()) for it in kept(instance.directory)] == [
        ("dump.rdb.unloaded", content)
    ]
    assert instance.rdb.stat().st_mode & 0o777 == 0o640


def test_the_target_of_a_linked_snapshot_is_kept(instance):
    (volume := instance.directory / "volume").mkdir()
    (volume / "real.rdb").write_bytes(rdb(version=9999))
    instance.rdb.symlink_to("volume/real.rdb")
    instance.start().save()
    assert [it.read_bytes() for it in kept(volume, "real.rdb")] == [rdb(version=9999)]
    assert instance.rdb.is_symlink() and check_file(instance.rdb).returncode == 0


def test_an_unreadable_snapshot_is_kept(unprivileged):
    instance = unprivileged
    instance.rdb.write_bytes(rdb())
    instance.rdb.chmod(0o200)
    assert "Permission denied" in instance.refusal(damaged_files="stop")
    assert instance.start(damaged_files="auto").dbsize() == 0
    instance.rdb.chmod(0o644)
    assert instance.restart().dbsize() == 2
    instance.rdb.chmod(0o200)
    instance.restart().save()
    (copy,) = kept(instance.directory)
    copy.chmod(0o600)
    assert copy.read_bytes() == rdb() and "unloaded" in copy.name


@pytest.mark.parametrize("pattern", ["journal", "journal/*.journal"])
def test_an_unreadable_journal_is_not_called_damaged(unprivileged, pattern):
    instance = unprivileged
    instance.start(appendonly="yes").set("k", "precious")
    instance.stop()
    (file,), (closed,) = instance.directory.glob("journal/*.journal"), instance.directory.glob(pattern)
    content = file.read_bytes()
    if os.getuid() == 0:
        os.chown(closed, 0, 0)
    closed.chmod(0)
    log = instance.refusal()
    assert "Permission denied" in log and "truncate" not in log
    assert instance.start(damaged_files="set-aside").dbsize() == 0
    assert "Permission denied" in instance.stop()
    for path in [*instance.directory.glob("journal*"), *instance.directory.glob("journal*/*")]:
        path.chmod(0o700)
    assert content in instance.files().values()
    assert not list(instance.directory.glob("*damaged*"))


def test_a_newer_journal_is_not_called_damaged(instance):
    instance.start(appendonly="yes").set("k", 1)
    instance.stop()
    (file,) = instance.directory.glob("journal/*.journal")
    file.write_bytes(newer := b"RLJOURNL\x63" + file.read_bytes()[9:])
    assert "truncate" not in instance.refusal()
    checked = check_file(file)
    assert (checked.returncode, checked.stdout) == (1, "") and "newer release" in checked.stderr
    assert instance.start(damaged_files="set-aside").dbsize() == 0
    assert [it.read_bytes() for it in instance.directory.glob("journal.unloaded-*/*")] == [newer]


def test_an_unreadable_log_is_loaded_once_it_can_be_read(unprivileged):
    instance = unprivileged
    files = write_log(instance.directory, "SET k 1").parent
    files.chmod(0)
    log = instance.refusal(appendonly="yes", damaged_files="stop")
    assert "appendonlydir" in log and "Permission denied" in log
    for _ in range(2):
        assert instance.start(damaged_files="auto").dbsize() == 0
        assert "Permission denied" in problem(instance)
        instance.stop()
    files.chmod(0o755)
    assert instance.start().incr("k") == 2
    assert instance.restart().get("k") == b"2"
    assert not problem(instance)


@pytest.mark.parametrize("tail", [encoded("NOTHING k"), b"?damage"], ids=["unknown", "damaged"])
def test_a_journal_does_not_hide_a_log_that_was_never_loaded(instance, tail):
    log = write_log(instance.directory)
    log.write_bytes(encoded("SET old 1") + tail)
    files = instance.files()
    assert instance.start(appendonly="yes").dbsize() == 0
    assert log.name in problem(instance)
    instance.client.set("new", 1)
    assert instance.restart().keys() == [b"new"]
    assert "never loaded" in problem(instance)
    instance.stop()
    assert "never loaded" in instance.refusal(damaged_files="stop")
    assert files.items() <= instance.files().items()


@pytest.mark.parametrize("program", PEERS)
def test_a_second_move_notices_that_redis_has_written_since(instance, program):
    def run_peer(*keys):
        with peer(program, instance.directory, "--appendonly", "yes") as theirs:
            for key in keys:
                theirs.set(key, 1)

    run_peer("first")
    instance.start(appendonly="yes").set("ours", 1)
    instance.stop()
    run_peer()
    assert (instance.start().dbsize(), problem(instance)) == (2, "")
    instance.stop()
    run_peer("second")
    assert set(instance.start().keys()) == {b"first", b"ours"}
    assert "appendonly.aof.manifest has changes that were never loaded" in problem(instance)
    instance.stop()
    (instance.directory / "journal").rename(instance.directory / "before")
    assert (set(instance.start().keys()), problem(instance)) == ({b"first", b"second"}, "")


@pytest.mark.parametrize(
    ("marker", "age", "loads"),
    [
        ("", 100, False),
        ("", -100, True),
        ("version 1\n27 appendonly.aof.1.incr.aof\n", -100, False),
        ("version 1\n26 appendonly.aof.1.incr.aof\n", 100, True),
    ],
)
def test_a_stored_marker_says_which_log_was_replaced(instance, marker, age, loads):
    log = write_log(instance.directory, "SET k 1")
    (instance.directory / "journal").mkdir()
    (instance.directory / "journal/replaces-redis-log").write_text(marker)
    os.utime(log, (log.stat().st_mtime - age,) * 2)
    assert instance.start(appendonly="yes").exists("k") == loads


def test_a_log_that_exceeds_maxmemory_leaves_only_whole_values(instance):
    numbers = range(COUNT // 2)
    commands = [
        *(it for n in numbers for it in (f"SET count:{n} 1", ["SET", f"text:{n}", VALUE])),
        *(it for n in numbers for it in (["HSET", f"hash:{n}", "a", VALUE], f"RPUSH list:{n} a b")),
        *(f"SET count:{n} 1" for n in numbers[::100]),
        *(it for n in numbers for it in (f"INCR count:{n}", f"APPEND text:{n} !", f"HSET hash:{n} b 1")),
        *(it for n in numbers for it in (f"LSET list:{n} 0 c", f"RENAME count:{n} renamed:{n}")),
        *(it for n in numbers for it in (f"RPUSH to:{n} d", f"LMOVE list:{n} to:{n} LEFT LEFT")),
        *(it for n in range(20) for it in (f"SET text:{n} new", f"APPEND text:{n} !")),
        # The policy may evict all the earlier counters.
        *("SET count:last 1", "INCR count:last", "RENAME count:last renamed:last"),
    ]
    instance.start(**CACHE)
    idle_bytes = peak_bytes(instance.server)
    instance.stop()
    write_log(instance.directory, *commands)
    files = instance.files()
    client = instance.start(appendonly="yes", **CACHE)
    assert peak_bytes(instance.server) < idle_bytes + (32 << 20)
    assert not problem(instance) and instance.info("rdb_last_load_keys_skipped") > COUNT // 2
    assert instance.info("used_memory_dataset") > 8 << 20
    assert client.mget(f"text:{n}" for n in range(20)) == [b"new!"] * 20
    checks = {
        b"text": (client.get, [VALUE + b"!", b"new!"]),
        b"renamed": (client.get, [b"2"]),
        b"hash": (client.hgetall, [{b"a": VALUE, b"b": b"1"}]),
        b"list": (lambda key: client.lrange(key, 0, -1), [[b"b"]]),
        b"to": (lambda key: client.lrange(key, 0, -1), [[b"c", b"d"]]),
    }
    client.config_set("maxmemory", "256mb")
    keys = client.keys()
    assert {key.split(b":")[0] for key in keys} == checks.keys()
    for key in keys:
        read, expected = checks[key.split(b":")[0]]
        assert read(key) in expected, key
    assert files.items() <= instance.files().items()


def test_keys_that_are_left_out_of_a_preamble_do_not_come_back_partial(instance):
    fill(instance.start(maxmemory="256mb"))
    instance.client.save()
    instance.stop()
    appends = encoded(*(f"APPEND {n} !" for n in range(COUNT)))
    (instance.directory / "appendonly.aof").write_bytes(instance.rdb.read_bytes() + appends)
    client = instance.start(appendonly="yes", **CACHE)
    assert instance.info("rdb_last_load_keys_skipped") > COUNT // 2 and client.dbsize() > COUNT // 6
    assert {client.get(key) for key in client.keys()} - {None} == {VALUE + b"!"}


@pytest.mark.parametrize("policy", ["noeviction", "volatile-lru"])
def test_a_log_that_exceeds_maxmemory_loses_no_key_that_may_not_be_evicted(instance, policy):
    sets = (["SET", n, VALUE, "PXAT", YEAR_2100] for n in range(COUNT))
    write_log(instance.directory, *sets, *(f"PERSIST {n}" for n in range(500)))
    client = instance.start(appendonly="yes", maxmemory="16mb", maxmemory_policy=policy)
    assert client.exists(*range(500)) == 500
    until(lambda: (client.dbsize() == COUNT) == (policy == "noeviction"))


def test_commands_of_modules_in_a_log_are_skipped_on_request(instance):
    write_log(instance.directory, "JSON.SET document $ 1", "SET k 1")
    assert "skip-unsupported" in instance.refusal(appendonly="yes", damaged_files="stop")
    assert instance.start(skip_unsupported="yes").keys() == [b"k"]
    assert "skipped" in instance.stop()


@pytest.mark.parametrize(
    ("settings", "name"), [({"save": "3600 1"}, "dump.rdb"), ({"appendonly": "yes"}, "journal")]
)
def test_a_file_that_exceeds_maxmemory_is_kept_but_not_that_of_a_full_cache(instance, settings, name):
    fill(instance.start(**settings))
    for _ in range(2):
        instance.stop()
        fill(instance.start(**CACHE), COUNT // 2)
    instance.stop()
    instance.start()
    instance.stop()
    (copy,) = kept(instance.directory, name)
    (instance.directory / name).rename(instance.directory / "small")
    copy.rename(instance.directory / name)
    assert instance.start(maxmemory="256mb").dbsize() == COUNT


@pytest.mark.long
def test_a_log_that_exceeds_memory_and_cold_file_leaves_only_whole_values(instance):
    sets = (["SET", n, VALUE] for n in range(2 * COUNT))
    write_log(instance.directory, *sets, *(f"APPEND {n} !" for n in range(2 * COUNT)))
    client = instance.start(appendonly="yes", cold_size="64mb", **CACHE)
    assert not problem(instance) and COUNT // 2 < client.dbsize() < 2 * COUNT
    assert {client.get(key) for key in client.keys()} - {None} == {VALUE + b"!"}


def test_a_journal_supersedes_only_its_own_snapshots(instance, tmp_path):
    with Instance(tmp_path / "other") as other:
        other.start().set("backup", 1)
        other.client.save()
    for number in range(3):
        instance.start(appendonly="yes", save="3600 1").set(number, 1)
        instance.stop()
    assert not kept(instance.directory)
    shutil.copy(other.rdb, instance.rdb)
    instance.start().save()
    assert [it.read_bytes() for it in kept(instance.directory)] == [other.rdb.read_bytes()]


def test_the_flavour_outlives_a_restart_from_the_journal(instance):
    (instance.directory / "appendonly.aof").write_bytes(b"VALKEY080" + rdb()[9:])
    instance.start(appendonly="yes")
    instance.restart()
    instance.call.pipeline("HSET h f v", f"HPEXPIREAT h {YEAR_2100} FIELDS 1 f", "SAVE")
    assert instance.rdb.read_bytes().startswith(b"VALKEY")
    instance.stop()
    (instance.directory / "journal/properties").write_text(
        "version 1\nlineage stored\nflavour redis\ncapacity 1\n"
    )
    instance.start().save()
    assert (
        instance.rdb.read_bytes().startswith(b"REDIS") and b"lineage\x06stored" in instance.rdb.read_bytes()
    )


@pytest.mark.parametrize("setting", ["appendfilename", "appenddirname", "dbfilename"])
def test_a_server_with_other_file_names_has_its_own_journal(instance, setting):
    instance.start(appendonly="yes").set("owner", "first")
    with Instance(instance.directory) as second:
        assert second.start(appendonly="yes", **{setting: "other"}).set("owner", "second", nx=True)
        instance.stop()
        files = {name: it for name, it in instance.files().items() if name.startswith("journal/")}
        assert second.restart().get("owner") == b"second"
        second.restart(appendonly="no").set("k", 1)
        until(lambda: list(instance.directory.glob("journal+*.outdated-*")))
    assert files.items() <= instance.files().items()
    assert instance.start().get("owner") == b"first"


def test_a_journal_without_an_owner_belongs_to_the_first_server_that_opens_it(instance):
    instance.start(appendonly="yes").set("k", 1)
    instance.stop()
    (owner := instance.directory / "journal/owner").unlink()
    instance.start(appendonly="no", dbfilename="b.rdb").set("k", 2)
    assert instance.restart(appendonly="yes", dbfilename="a.rdb").get("k") == b"1"
    names = "appenddirname appendonlydir\nappendfilename appendonly.aof\ndbfilename a.rdb\n"
    assert owner.read_text() == "version 1\n" + names
    assert instance.restart(dbfilename="dump.rdb").dbsize() == 0
    assert "belongs to a server with another" in instance.stop()


def test_a_journal_that_is_turned_on_later_avoids_that_of_another_server(instance):
    client = instance.start()
    client.set("owner", "first")
    with Instance(instance.directory) as second:
        second.start(appendonly="yes", appendfilename="other.aof").set("owner", "second")
        second.stop()
        client.config_set("appendonly", "yes")
        until(lambda: instance.info("aof_rewrites") > 0)
        wait_until_idle(client)
        assert second.start().get("owner") == b"second"
    assert instance.restart(appendonly="yes").get("owner") == b"first"


def test_each_server_loads_the_log_of_its_own_name(instance):
    for name in "ab":
        write_log(instance.directory, f"SET owner {name}", name=name)
    files = instance.files()
    for name, expected in [("a", b"a"), ("b", b"b"), ("c", None)]:
        assert instance.start(appendonly="yes", appendfilename=name).get("owner") == expected
        assert ("correct appendfilename" in instance.stop()) == (expected is None)
    assert files.items() <= instance.files().items()


@pytest.mark.parametrize("settings", [{}, {"save": "3600 1"}, {"appendonly": "yes"}], ids=str)
def test_a_server_warns_if_it_will_return_to_the_same_snapshot(instance, settings):
    instance.rdb.write_bytes(rdb())
    assert instance.start(**settings).dbsize() == 2
    assert ("no default for `save`" in instance.stop()) == (not settings)


def test_systemd_does_not_restart_a_server_that_refuses_its_files(tmp_path):
    unit = (ROOT / "packaging/ringlane.service").read_text().splitlines()
    (line,) = (it.removeprefix("ExecStopPost=+") for it in unit if it.startswith("ExecStopPost="))
    after_stop = shlex.split(line.replace("%t", str(tmp_path)).replace("%n", "ringlane.service"))
    (tmp_path / "ringlane").mkdir()
    (tmp_path / "systemctl").symlink_to(shutil.which("echo"))
    environment = {"RUNTIME_DIRECTORY": str(tmp_path / "ringlane"), "NOTIFY_SOCKET": str(tmp_path / "none")}
    with (
        Instance(tmp_path / "data", environment) as instance,
        socket.create_server(("127.0.0.1", 0)) as taken,
    ):
        instance.rdb.write_text("not an RDB file")
        for port, expected in [(taken.getsockname()[1], b""), (0, b"--no-block stop ringlane.service\n")]:
            instance.refusal(port=port, damaged_files="stop")
            assert subprocess.check_output(after_stop, env={"PATH": str(tmp_path)}) == expected


def save_node(port):
    """Returns the path of the snapshot, as a backup script finds it."""
    with connect(port, decode_responses=True) as client:
        client.save()
        return pathlib.Path(client.config_get("dir")["dir"], client.config_get("dbfilename")["dbfilename"])


def test_a_script_in_another_directory_finds_the_snapshot_of_a_server_without_dir():
    with Server(requirepass=PASSWORD) as server:
        assert save_node(server.port).samefile(pathlib.Path(server.working_directory.name, "dump.rdb"))


@pytest.mark.long
def test_a_cluster_keeps_its_snapshots_only_if_it_has_lost_their_keys(tmp_path):
    (tmp_path / "dump.rdb").write_bytes(rdb())
    write_log(tmp_path, "SET k 1")
    with Cluster(tmp_path, layout="spread") as cluster:
        cluster.start_all()
        assert f"ignores the files of a standalone server: {tmp_path}/appendonlydir/" in cluster.logs()
        assert f"{tmp_path}/dump.rdb" in cluster.logs()
        port, other = cluster.ports[:2]
        with connect(port) as client:
            for number in range(100):
                client.set(number, 1)
        until(lambda: cluster.keys_of(port, 1))
        snapshot = save_node(port)
        assert snapshot == tmp_path / f"cluster-{port}/dump.rdb"
        checked = check_file(snapshot).stdout
        assert " of 1024 (" in checked and "only one node's part" in checked
        cluster.stop(port)
        cluster.start(port)
        cluster.wait_until_replicated(other)
        until(lambda: cluster.keys_of(port, 1))
        content = save_node(port).read_bytes()
        assert not kept(snapshot.parent)
        cluster.kill_all()
        cluster.start_all()
        until(lambda: cluster.keys_of(port, 1))
        save_node(port)
        assert [it.read_bytes() for it in kept(snapshot.parent)] == [content]
    assert (tmp_path / "dump.rdb").read_bytes() == rdb()


def test_the_directory_that_a_node_shows_does_not_enter_its_configuration(tmp_path):
    cluster = Cluster(tmp_path, count=1)
    (port,), file = cluster.ports, tmp_path / "ringlane.conf"
    file.write_text(f"dir {tmp_path}\n")
    settings = {name: value for name, value in cluster.settings.items() if name != "dir"}
    with Server(file, port=port, **settings), connect(port, decode_responses=True) as client:
        shown = client.config_get("dir")["dir"]
        assert shown == str(tmp_path / f"cluster-{port}")
        with refused("immutable"):
            client.config_set("dir", shown)
        client.config_rewrite()
    assert f"dir {tmp_path}" in file.read_text().replace('"', "").splitlines()


def test_a_truncated_journal_does_not_supersede_the_snapshot(instance):
    client = instance.start(appendonly="yes", save="3600 1")
    client.set("early", "the damage is here")
    client.set("late", "value")
    instance.stop()
    snapshot = instance.rdb.read_bytes()
    corrupt(max((instance.directory / "journal").glob("*.journal")), b"the damage is here")
    assert check_file("--truncate", instance.directory / "journal").returncode == 0
    assert instance.start().dbsize() == 0
    instance.stop()
    assert [it.read_bytes() for it in kept(instance.directory)] == [snapshot]


def test_another_dbfilename_does_not_load_the_log_again(instance):
    write_log(instance.directory, "SET deleted 1")
    assert instance.start(appendonly="yes").delete("deleted") == 1
    assert instance.restart(dbfilename="other.rdb").dbsize() == 0


def test_a_journal_without_an_owner_is_not_claimed_once_it_is_outdated(instance):
    instance.start(appendonly="yes").set("deleted", 1)
    instance.stop()
    (instance.directory / "journal/owner").unlink()
    instance.start(appendonly="no", dbfilename="own.rdb").set("later", 1)
    until(lambda: list(instance.directory.glob("journal+*")))
    assert instance.restart(appendonly="yes").dbsize() == 0


def test_a_journal_that_was_locked_stays_after_its_server_has_ended(instance):
    instance.start(appendonly="yes").set("first", 1)
    with Instance(instance.directory) as second:
        second.start(appendonly="yes")
        instance.stop()
        second.client.set("second", 1)
        second.stop()
    assert instance.start().keys() == [b"first"]


def test_a_snapshot_that_appears_while_the_server_runs_is_kept(instance):
    client = instance.start(save="3600 1")
    client.set("k", "backed up")
    client.save()
    backup = instance.rdb.read_bytes()
    client.delete("k")
    client.save()
    assert kept(instance.directory) == []
    instance.rdb.write_bytes(backup)
    instance.stop()
    assert [it.read_bytes() for it in kept(instance.directory)] == [backup]
