"""`scripts/release` and `scripts/test`, with stand-ins for the stages and for `scripts/package`."""

from __future__ import annotations

import os
import pathlib
import re
import shutil
import signal
import subprocess
from collections.abc import Iterator

import pytest

from machines import PATIENCE_SECONDS, ROOT, run, until

PERSON = {"user.name": "Tests", "user.email": "tests@localhost"}
CHANGES = "# Changelog\n\n## 7.0.0 (not yet released)\n\n- It does more.\n\n## 0.1.0\n\n- It works.\n"
PACKAGE = """#!/bin/sh
[ -z "$RINGLANE_BINARY$CARGO_TARGET_DIR$SOURCE_COMMIT$PACKAGE_FAILS" ] || exit 1
mkdir -p target/packages && git rev-parse HEAD >target/packages/commit
tar -czf target/packages/ringlane-7-linux-any.tar.gz scripts
"""
# A stage records where it runs, and then runs the commands in the variable IN_ and its name.
STAGES = """
prepare() { :; }
act() { local commands=IN_$1 && echo "$1 $(git rev-parse HEAD) $PWD ${TEST_TURN:-}" >>"$RECORD" && eval "${!commands:-}"; }
need_space() { :; }
basic_stages=(build smoke) ci_stages=(fmt python) long_stages=(build upgrade-build fuzz-build upgrade fuzz loom)
schedule_ci() { run "${selected[@]}"; }
for name in build upgrade_build fuzz_build; do eval "stage_$name() { :; }"; done
for name in smoke fmt python upgrade fuzz loom; do eval "stage_$name() { act $name; }"; done
"""
SEPARATE = ["fuzz", "loom"]
# The second `smoke` tries the packaged program.
FINAL = ["smoke", "fmt", "python", "upgrade", "smoke"]
RECORD = "packaging/release-candidate"


class Checkout:
    """A repository with the real scripts, whose tiers have only the stages above."""

    def __init__(self, directory: pathlib.Path) -> None:
        self.path, self.record, self.temporary = (directory / name for name in ["checkout", "record", "tmp"])
        self.packages = directory / "target/packages"
        self.temporary.mkdir(parents=True)

    def prepare(self) -> None:
        """Commits the scripts and a changelog on top of the files in the directory."""
        for name in ["scripts", ".ci"]:
            shutil.copytree(ROOT / name, self.path / name, dirs_exist_ok=True)
        (self.path / "packaging").mkdir(exist_ok=True)
        test = (ROOT / "scripts/test").read_text().replace("\ncase $* in", f"{STAGES}\ncase $* in")
        for name, text in {"scripts/test": test, "scripts/package": PACKAGE, "CHANGELOG.md": CHANGES}.items():
            (self.path / name).write_text(text)
        self.git("init", "--quiet")
        for key, value in PERSON.items():
            self.git("config", key, value)
        self.git("add", "--all")
        self.commit()

    def git(self, *words: str) -> str:
        return run("git", "-C", self.path, *words).strip()

    def commit(self) -> None:
        self.git("commit", "--quiet", "--allow-empty", "--all", "--message=Change")

    def fix(self) -> str:
        (self.path / "Cargo.toml").write_text((self.path / "Cargo.toml").read_text() + "\n")
        self.commit()
        return self.git("rev-parse", "HEAD")

    def start(self, version: str = "7.0.0", **variables: str) -> subprocess.Popen[str]:
        self.record.write_text("")
        paths = {"CARGO_TARGET_DIR": self.packages.parent, "TMPDIR": self.temporary, "RECORD": self.record}
        return subprocess.Popen(
            ["scripts/release", *version.split()],
            cwd=self.path,
            env=os.environ | paths | {"RINGLANE_BINARY": "/another/build"} | variables,
            stderr=subprocess.PIPE,
            text=True,
            start_new_session=True,
        )

    def release(self, version: str = "7.0.0", code: int = 0, **variables: str) -> str:
        """What the script says. If it fails, it must have changed only its record."""
        before = self.state()
        process = self.start(version, **variables)
        said = process.communicate(timeout=4 * PATIENCE_SECONDS)[1]
        assert process.returncode == code, said
        assert code == 0 or self.state() == before
        return said

    def state(self) -> tuple[str, ...]:
        files = self.git("ls-files", "--stage", "--", ".", f":!{RECORD}")
        return self.git("status", "--porcelain"), self.git("tag"), files

    def message(self) -> str:
        return self.git("log", "-1", "--format=%B", self.tagged())

    def recorded(self, column: int = 0) -> list[str]:
        """The names of the stages that the last attempt has run, or their commits, directories or turns."""
        return [line.split()[column] for line in self.record.read_text().splitlines()]

    def tagged(self, version: str = "7.0.0") -> str:
        return self.git("rev-parse", f"v{version}^{{commit}}")


@pytest.fixture
def checkout(tmp_path: pathlib.Path) -> Checkout:
    checkout = Checkout(tmp_path)
    checkout.path.mkdir()
    (checkout.path / "Cargo.toml").write_text('version = "7.0.0"\n')
    (checkout.path / ".gitignore").write_text("/target\n")
    checkout.prepare()
    return checkout


@pytest.fixture
def waiting(checkout: Checkout) -> Iterator[subprocess.Popen[str]]:
    """A release that waits in the stage `python`."""
    with checkout.start(IN_python=f"sleep {4 * PATIENCE_SECONDS}") as process:
        try:
            until(lambda: "python" in checkout.recorded())
            yield process
        finally:
            if process.poll() is None:
                os.killpg(process.pid, signal.SIGKILL)


def test_the_current_version_is_tested_packaged_and_tagged(checkout: Checkout) -> None:
    (checkout.path / "untracked").touch()
    candidate = checkout.git("rev-parse", "HEAD")
    # CI may skip some tests of a stage.
    said = checkout.release(IN_fmt="[ ! -e untracked ] && [ $CI = true ]", IN_python="pass one; skip another")
    assert said.endswith("git push origin HEAD v7.0.0\n")
    commit = checkout.tagged()
    assert checkout.recorded() == SEPARATE + FINAL
    assert checkout.recorded(1) == [candidate] * len(SEPARATE) + [commit] * len(FINAL)
    assert f"fuzz passed on {candidate[:8]}.\nloom passed on {candidate[:8]}." in checkout.message()
    assert not (checkout.path / RECORD).exists()
    assert {pathlib.Path(it).parents[1] for it in checkout.recorded(2)} == {checkout.temporary}
    assert (checkout.packages / "commit").read_text().strip() == commit == checkout.git("rev-parse", "HEAD")
    assert (checkout.packages / "ringlane-7.0.0-changes.md").read_text() == "- It does more.\n\n"
    assert "- It does more." in checkout.git("tag", "--list", "--format=%(contents)", "v7.0.0")
    changes = (checkout.path / "CHANGELOG.md").read_text()
    assert re.search(r"\n## 7\.0\.0 \(\d{4}-\d\d-\d\d\)\n\n- It does more\.", changes)
    assert checkout.git("status", "--porcelain") == "?? untracked"
    assert list(checkout.temporary.iterdir()) == []
    assert "already exists" in checkout.release(code=1)
    assert "has no section" in checkout.release("7.1.0", code=1)


def test_a_wrong_version_and_uncommitted_changes_are_refused(checkout: Checkout) -> None:
    assert "usage:" in checkout.release("", code=1)
    assert "6.10.0 is older than 7.0.0" in checkout.release("6.10.0", code=1)
    (checkout.path / "CHANGELOG.md").write_text(CHANGES + "- It is fast.\n")
    assert "commit or undo" in checkout.release(code=1)
    assert checkout.recorded() == []


def test_each_attempt_runs_only_what_has_not_passed(checkout: Checkout) -> None:
    said = checkout.release(code=1, IN_fuzz="pass one; skip another", IN_loom="false")
    assert "these stages did not pass: 'long fuzz' 'long loom'" in said
    assert said.endswith("to resume: scripts/release 7.0.0\n")
    (turn,) = set(checkout.recorded(3))

    said = checkout.release(code=1, IN_fuzz="echo >>Cargo.toml")
    assert "the clone changed during 'scripts/test long fuzz'" in said
    assert checkout.recorded() == SEPARATE

    assert "to resume" in checkout.release(code=1, PACKAGE_FAILS="yes")
    assert (checkout.recorded(), set(checkout.recorded(3))) == (["fuzz", *FINAL[:-1]], {turn})
    commit = checkout.recorded(1)[-1]

    checkout.release(IN_smoke="[[ $RINGLANE_BINARY == */unpacked/bin/ringlane ]]")
    assert (checkout.recorded(), checkout.tagged()) == (["smoke"], commit)


def test_the_final_commit_has_to_pass_ci_and_upgrade(checkout: Checkout) -> None:
    assert "did not pass 'ci'" in checkout.release(code=1, IN_smoke="false")
    assert "did not pass 'ci'" in checkout.release(code=1, IN_python="false")
    assert "the clone changed during '.ci/run'" in checkout.release(code=1, IN_python="echo >>Cargo.toml")
    said = checkout.release(code=1, IN_fmt="skip all")
    assert "these stages ran no test: fmt\nfmt skipped 1: all" in said
    assert "did not pass 'upgrade'" in checkout.release(code=1, IN_upgrade="unavailable no tool")
    checkout.fix()
    checkout.release("7.0.0 --fixes")
    assert (checkout.recorded(), set(checkout.recorded(1))) == (FINAL, {checkout.tagged()})


def test_named_stages_run_first(checkout: Checkout) -> None:
    assert "there is no stage 'fuz'" in checkout.release("7.0.0 fuz", code=1)
    checkout.release("7.0.0 loom python", code=1, IN_fuzz="false")
    assert checkout.recorded() == ["loom", "python", "fuzz"]
    checkout.release("7.0.0 loom", code=1, IN_loom="false")
    assert "did not pass: 'long loom'" in checkout.release(code=1, IN_loom="false")


def test_variables_can_only_lengthen_the_stages(checkout: Checkout) -> None:
    check = "[[ $kills = 60 && $RINGLANE_BINARY = $PWD/* && -z ${RINGLANE_SEED:-} ]]"
    checkout.release(IN_fuzz=check, TEST_SOAK="2", TEST_KILLS="1", TEST_BINARY="/bin/true", RINGLANE_SEED="1")


def test_a_listed_line_is_one_stage_also_as_one_argument(checkout: Checkout) -> None:
    run("env", f"RECORD={checkout.record}", checkout.path / "scripts/test", "long loom")
    assert checkout.recorded() == ["loom"]


def test_another_clone_continues_after_a_fix(checkout: Checkout, tmp_path: pathlib.Path) -> None:
    candidate = checkout.git("rev-parse", "HEAD")
    checkout.release(code=1, IN_fuzz="false")
    fix = checkout.fix()
    other = Checkout(tmp_path / "other")
    run("git", "clone", *(f"--config={key}={it}" for key, it in PERSON.items()), checkout.path, other.path)
    said = other.release(code=1)
    assert fix[:7] in said and "add --fixes" in said and other.recorded() == []

    other.release("7.0.0 --fixes")
    assert (other.recorded(), other.recorded(1)[0]) == (["fuzz", *FINAL], fix)
    assert f"loom passed on {candidate[:8]}.\nfuzz passed on {fix[:8]}." in other.message()
    assert f"Fix after the candidate: {fix[:8]} Change" in other.message()


def test_a_new_candidate_has_to_pass_every_stage_again(checkout: Checkout) -> None:
    checkout.release(code=1, IN_fuzz="false")
    candidate = checkout.fix()
    checkout.release("7.0.0 --restart")
    assert checkout.recorded() == SEPARATE + FINAL
    assert checkout.recorded(1) == [candidate] * len(SEPARATE) + [checkout.tagged()] * len(FINAL)
    assert checkout.git("merge-base", candidate, "v7.0.0") == candidate
    assert checkout.git("diff", "--name-only", candidate, "v7.0.0").split() == ["CHANGELOG.md", RECORD]
    assert list(checkout.temporary.iterdir()) == []


def test_a_stage_without_its_tool_is_named_as_not_run(checkout: Checkout) -> None:
    checkout.release(code=1, IN_fuzz="unavailable no nightly toolchain; false")
    said = checkout.release(IN_fuzz="unavailable no nightly toolchain")
    line = "fuzz was not run, or only in part: no nightly toolchain"
    assert line in said and line in checkout.message() and "fuzz passed" not in checkout.message()


def test_an_interrupted_release_resumes(checkout: Checkout, waiting: subprocess.Popen[str]) -> None:
    commit = checkout.recorded(1)[-1]
    assert "another scripts/release is running" in checkout.release(code=1)
    os.killpg(waiting.pid, signal.SIGTERM)
    assert waiting.communicate(timeout=PATIENCE_SECONDS)[1].endswith("to resume: scripts/release 7.0.0\n")
    assert (waiting.returncode, checkout.git("status", "--porcelain"), checkout.git("tag")) == (1, "", "")
    checkout.release()
    assert (checkout.recorded(), checkout.tagged()) == (FINAL, commit)


def test_a_commit_that_is_made_meanwhile_is_not_released(checkout: Checkout) -> None:
    commit = f"cd {checkout.path} && echo >>Cargo.toml && git commit --all --message=Later"
    with checkout.start(IN_fuzz=commit) as process:
        assert "add --fixes" in process.communicate(timeout=PATIENCE_SECONDS)[1]
    assert (process.returncode, checkout.recorded()) == (1, SEPARATE)

    assert "git merge v7.0.0" in checkout.release("7.0.0 --fixes", IN_python=commit)
    assert set(checkout.recorded(1)) == {checkout.tagged()}
    assert checkout.git("log", "-1", "--format=%s") == "Later"


@pytest.mark.skipif(not (ROOT / ".git").exists(), reason="these sources are no clone")
def test_a_newer_version_is_set_everywhere(tmp_path: pathlib.Path) -> None:
    checkout = Checkout(tmp_path)
    run("git", "clone", "--quiet", ROOT, checkout.path)
    checkout.prepare()
    (old,) = re.findall(r'^version = "(.*)"$', (checkout.path / "Cargo.toml").read_text(), re.M)
    carriers = ["Cargo.toml", "net/http/openapi.json", "packaging/helm/*/Chart.yaml", "packaging/kubernetes"]
    carriers += ["clients/python/pyproject.toml", "clients/typescript/package*.json"]
    lines = checkout.git("grep", "--fixed-strings", old, "--", *carriers)

    checkout.release("99.0.0")
    assert checkout.git("grep", "--fixed-strings", "99.0.0", "--", *carriers) == lines.replace(old, "99.0.0")
    assert 'appVersion: "99.0.0"' in lines.replace(old, "99.0.0")
    assert checkout.recorded(1)[len(SEPARATE) :] == [checkout.tagged("99.0.0")] * len(FINAL)
    assert "\n## 99.0.0 (" in (checkout.path / "CHANGELOG.md").read_text()
    assert checkout.git("status", "--porcelain") == ""
    run("cargo", "metadata", "--locked", "--format-version=1", f"--manifest-path={checkout.path}/Cargo.toml")
    assert checkout.git("show", checkout.recorded(1)[0], "--stat").count("Cargo.lock") >= 2


def test_every_stage_of_all_tiers_is_listed() -> None:
    listed = run(ROOT / "scripts/test", "--list").splitlines()
    sources = "".join(file.read_text() for file in (ROOT / "scripts/testing").iterdir())
    defined = set(re.findall(r"^stage_(\w+)\(\)", sources, re.M)) - {"quick"}
    assert {line.removeprefix("long ").replace("-", "_") for line in listed} == defined
    assert len(listed) == len(defined)
    assert {"build", "long install"} <= set(listed)
