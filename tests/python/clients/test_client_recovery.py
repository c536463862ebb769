"""Real clients with their default timeouts and retries recover from a fault by themselves, about as fast as with Valkey.

The steady programs of all clients (steady.py) run against Ringlane and against Valkey (deployments.py) at the same time,
and one host of each deployment fails. Each test prints a table of the seconds from the fault until a program worked
again, which `pytest -s` shows. Nothing is required of a program that does not recover with Valkey either.
"""

import contextlib
import math
import os
import re
import shutil
import signal
import statistics
import time

import pytest

from support.cluster import PATIENCE_SECONDS
from support.deployments import SENTINEL, Ringlane, ValkeyCluster, ValkeyWithSentinel, ask
from support.nodes import connect
from support.steady import Program, chosen_clients

pytestmark = [
    pytest.mark.long,
    pytest.mark.skipif(not shutil.which("valkey-server"), reason="valkey is not installed"),
]

# The stage that runs these tests reports a program that it cannot build as skipped.
CLIENTS = {name: command for name, command in chosen_clients().items() if shutil.which(command[0])}
# A program may recover this much later than with Valkey.
MARGIN_SECONDS = 2
# The fault comes once every program has done this many rounds.
WARM_UP_ROUNDS = 5
# A program has recovered once it has worked for this long.
STEADY_SECONDS = 3
# A program that has not recovered this long after a fault is taken never to.
RECOVERY_SECONDS_MAX = 30
# Clients back off at random, and elections take a random time. So if a program is late, medians decide.
TRIALS_MAX = int(os.environ.get("TEST_TRIALS", "3"))
ERROR_REPLIES = re.compile("CLUSTERDOWN|ClusterDown|UNKNOWN|LOADING|BusyLoading|TRYAGAIN|TryAgain|NOREPLICAS")


def addresses(deployment, mode, order):
    """The ports that a program is given. `order` is 1 to list the host that fails first, and -1 to list it last."""
    if mode == "plain":
        return deployment.hosts[-1:]
    return [host + (0 if mode == "cluster" else SENTINEL) for host in deployment.hosts[::order]]


def start_programs(stack, deployment, modes, order=1):
    if "replica" in modes:
        # A reader may start before any writer.
        with connect(deployment.hosts[0]) as client:
            assert client.set("key:0", "value") and client.wait(2, 0) == 2
    return {
        (name, mode): stack.enter_context(Program(command, mode, addresses(deployment, mode, order)))
        for name, command in CLIENTS.items()
        for mode in modes
    }


def wait_until_started(programs):
    end = time.monotonic() + PATIENCE_SECONDS
    while late := [it for it in programs if it.is_supported and len(it.successes) < WARM_UP_ROUNDS]:
        failed = late if time.monotonic() > end else [it for it in late if it.has_ended() and it.is_supported]
        assert not failed, "\n".join(it.describe() for it in failed)
        time.sleep(0.25)


def wait_until_recovered(programs):
    """Returns the programs that have not recovered in time."""
    end = time.monotonic() + RECOVERY_SECONDS_MAX + STEADY_SECONDS
    time.sleep(STEADY_SECONDS)
    while True:
        unsteady = [it for it in programs if it.is_supported and not it.is_steady(STEADY_SECONDS)]
        if time.monotonic() > end or all(it.has_ended() for it in unsteady):
            return unsteady
        time.sleep(0.25)


def check_that_replicas_serve(deployment):
    """Only the programs in the mode `replica` send GET, and a library that finds no replica may turn to the primary."""

    def gets(host):
        return ask(host, "INFO", "commandstats").get("cmdstat_get", {"calls": 0})["calls"]

    before = gets(deployment.hosts[0])
    time.sleep(1)
    assert gets(deployment.hosts[0]) == before, f"a reader uses the primary of {type(deployment).__name__}"


def run_trial(deployments, fault, order):
    """Takes pairs of a deployment and its modes. Returns, for each, the seconds that its programs took to recover."""
    with contextlib.ExitStack() as stack:
        for deployment, _ in deployments:
            stack.enter_context(deployment)
        groups = [start_programs(stack, deployment, modes, order) for deployment, modes in deployments]
        programs = [program for group in groups for program in group.values()]
        wait_until_started(programs)
        for deployment, modes in deployments:
            if "replica" in modes:
                check_that_replicas_serve(deployment)
        began = time.monotonic()
        for deployment, _ in deployments:
            for process in deployment.processes(deployment.hosts[0]):
                process.send_signal(fault)
        for program in wait_until_recovered(programs):
            print(program.describe())
        return [
            {key: it.recovery_seconds(began) for key, it in group.items() if it.is_supported}
            for group in groups
        ]


def show(title, columns, rows):
    def cell(value):
        return f"{value:.1f}".replace("inf", "never") if isinstance(value, float) else str(value)

    print(f"\n{title}")
    for (name, mode), values in [(("client", "mode"), columns), *rows.items()]:
        print(f"| {name:<20} | {mode:<10} | " + "".join(f"{cell(it):>13} | " for it in values).rstrip())


def compare(title, make_deployments, fault, order):
    """`make_deployments` returns what `run_trial` takes, with Ringlane first."""
    trials = []
    for _ in range(TRIALS_MAX):
        ours, *peers = run_trial(make_deployments(), fault, order)
        # Two Sentinels can split their votes, and then try again only after six minutes.
        if not all(
            any(0 < it < math.inf for (_, mode), it in peer.items() if mode != "replica") for peer in peers
        ):
            continue
        theirs = {key: seconds for peer in peers for key, seconds in peer.items()}
        # Valkey has nothing like a main port that follows the primary, so a Sentinel client stands in for that.
        trials.append(
            {
                (name, mode): (it, theirs.get((name, mode.replace("plain", "sentinel")), math.inf))
                for (name, mode), it in ours.items()
            }
        )
        rows = {
            key: [float(statistics.median(it)) for it in zip(*(trial[key] for trial in trials), strict=True)]
            for key in ours
        }
        show(f"{title}, after {len(trials)} of at most {TRIALS_MAX} trials", ["Ringlane", "Valkey"], rows)
        late = {key: row for key, row in rows.items() if row[0] > row[1] + MARGIN_SECONDS}
        # The node of a plain client keeps running, so that client needs no timeout to recover.
        late |= {key: row for key, row in rows.items() if key[1] == "plain" and row[0] == math.inf}
        if not late:
            return
    assert trials, "Valkey did not fail over"
    pytest.fail(f"these programs recovered later than with Valkey: {late}")


# A client stays with the first Sentinel that answers. If that one is frozen, a client without a timeout never hears of
# a failover from any server, so the frozen host is listed last.
@pytest.mark.parametrize(
    ("fault", "order"), [(signal.SIGKILL, 1), (signal.SIGSTOP, -1)], ids=["killed", "frozen"]
)
def test_the_primary_of_single_fails(tmp_path_factory, fault, order):
    modes = ["sentinel", "replica", "subscriber"]

    def deployments():
        return [
            (Ringlane(tmp_path_factory.mktemp("ringlane"), "single"), ["plain", *modes]),
            (ValkeyWithSentinel(tmp_path_factory.mktemp("sentinel")), modes),
        ]

    compare(f"{fault.name} to the primary of single", deployments, fault, order)


def test_a_node_of_spread_is_killed(tmp_path_factory):
    modes = ["sentinel", "subscriber"]

    def deployments():
        return [
            (Ringlane(tmp_path_factory.mktemp("ringlane"), "spread"), ["plain", *modes, "cluster"]),
            (ValkeyWithSentinel(tmp_path_factory.mktemp("sentinel")), modes),
            (ValkeyCluster(tmp_path_factory.mktemp("cluster")), ["cluster"]),
        ]

    compare("SIGKILL to a node of spread", deployments, signal.SIGKILL, 1)


@pytest.mark.parametrize(
    ("layout", "modes"),
    [
        ("single", ["plain", "sentinel", "replica", "subscriber"]),
        ("spread", ["plain", "sentinel", "subscriber", "cluster"]),
    ],
    ids=["single", "spread"],
)
def test_a_rolling_restart_causes_no_error_reply(tmp_path, layout, modes):
    with contextlib.ExitStack() as stack:
        ringlane = stack.enter_context(Ringlane(tmp_path, layout))
        programs = start_programs(stack, ringlane, modes)
        wait_until_started(programs.values())
        began = time.monotonic()
        for host in ringlane.hosts:
            ringlane.restart(host)
        unsteady = wait_until_recovered(programs.values())
        rows = {
            key: [
                max((end - start for start, end in it.interruptions(began)), default=0.0),
                len(it.reasons(began)),
            ]
            for key, it in programs.items()
            if it.is_supported
        }
        show(f"A rolling restart of {layout}", ["longest pause", "failed rounds"], rows)
        assert not unsteady, "\n".join(it.describe() for it in unsteady)
        assert not {
            (key, reason)
            for key, it in programs.items()
            for reason in it.reasons(began)
            if ERROR_REPLIES.search(reason)
        }
