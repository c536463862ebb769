"""Runs the test suites that others wrote for memcached: libmemcached's `memccapable`, and memcached's Perl tests."""

import os
import re
import shutil
import subprocess

import pytest

from support.memcached import (
    KINDS,
    MEMCCAPABLE,
    REFERENCE_MEMCACHED,
    REFERENCE_SOURCE,
    Wire,
    running_memcached,
    serving,
)
from support.server import PATIENCE_SECONDS

WITHOUT_E = "A CAS value is the key's stamp, so the flag `E` cannot set it."
# The failures of each Perl file, by name, with their reasons.
FAILURES = {
    "getset": {},
    "flags": {},
    "incrdecr": {},
    "noreply": {},
    "touch": {},
    "getandtouch": {},
    "multiversioning": {},
    "bogus-commands": {},
    "binary-get": {},
    "cas": {},
    "metaget": {
        "mset with E CAS override": WITHOUT_E,
        "mget vivify with CAS override": WITHOUT_E,
        "mdelete with CAS override": WITHOUT_E,
        "marith with CAS override": WITHOUT_E,
        "been over a second since most recently accessed": "`l` is an estimate, which is 0 for a new item.",
    },
}
# A stamp is unique only within its lane. These fail if two lanes write `foo1` and `foo2` in the same millisecond.
UNLESS_ONE_LANE = {"foo1 != foo2 single-gets success", "foo1 != foo2 multi-gets success"}
# Runs a file so that a subtest which dies fails without ending the file.
PERL_RUNNER = """
require Test::More;
my $subtest = \\&Test::More::subtest;
*Test::More::subtest = sub {
    my ($name, $body) = @_;
    $subtest->($name, sub { eval { $body->(); 1 } or Test::More::fail($@) });
};
do($0 = shift);
die $@ if $@;
"""


@pytest.mark.parametrize("kind", KINDS)
def test_memccapable(tmp_path, kind):
    with serving(kind, tmp_path) as ports:
        for port in ports:
            command = [MEMCCAPABLE, "-h", "127.0.0.1", "-p", str(port), "-t", str(PATIENCE_SECONDS)]
            done = subprocess.run(command, capture_output=True, text=True)
            passed = re.findall(r"^(ascii|binary) .*\[pass\]$", done.stdout, re.MULTILINE)
            assert (done.returncode, passed) == (0, ["ascii"] * 27 + ["binary"] * 27), (
                done.stdout + done.stderr
            )


@pytest.fixture(scope="module", params=["memcached", "one lane", "standalone", "single", "spread"])
def target(request, tmp_path_factory):
    """Yields the kind of server and a port."""
    if request.param == "memcached":
        with running_memcached(program=REFERENCE_MEMCACHED) as port:
            yield request.param, port
    elif request.param == "one lane":
        with serving("standalone", None, lanes=1) as ports:
            yield request.param, ports[0]
    else:
        with serving(request.param, tmp_path_factory.mktemp("nodes")) as ports:
            yield request.param, ports[-1]


@pytest.mark.long
@pytest.mark.parametrize("name", FAILURES)
def test_a_perl_test(target, tmp_path, name):
    kind, port = target
    with Wire(port) as wire:
        assert wire.ask(b"flush_all\r\n") == b"OK\r\n"
    # The tests read this program's help to find optional features, such as extstore. The server has none of them.
    (tmp_path / "memcached-debug").symlink_to(shutil.which("true"))
    done = subprocess.run(
        ["perl", "-e", PERL_RUNNER, REFERENCE_SOURCE / f"t/{name}.t"],
        cwd=tmp_path,
        env=os.environ | {"T_MEMD_USE_DAEMON": f"127.0.0.1:{port}"},
        capture_output=True,
        encoding="latin-1",
        timeout=5 * PATIENCE_SECONDS,
    )
    print(done.stderr[-20_000:])
    results = re.findall(r"^(ok|not ok) \d+(?: - (.*))?", done.stdout, re.MULTILINE)
    print(f"{len(results)} tests ran")
    assert re.findall(r"^1\.\.(\d+)$", done.stdout, re.MULTILINE) == [str(len(results))]
    failed = [title for result, title in results if result != "ok"]
    assert done.returncode == len(failed)
    if kind not in ("memcached", "one lane"):
        failed = [title for title in failed if title not in UNLESS_ONE_LANE]
    assert failed == ([] if kind == "memcached" else list(FAILURES[name]))
