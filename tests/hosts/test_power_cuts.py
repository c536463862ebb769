"""A power cut loses every page that the guest's ext4 has not written to its disk."""

import json

import pytest


def lost_writes(guest, layout, cuts):
    """Returns the number of promised writes that are missing from before each cut."""
    promised = []
    for policy, moment in [*cuts, ("always", "none")]:
        # By the host's clock, emulated nodes are too slow to keep a Raft leader.
        with guest.booted(cpus=1, own_clock=layout != "standalone"):
            command = f"python3 /usr/local/bin/power.py {layout} {policy} {moment} {' '.join(promised)}"
            result = json.loads(guest.run(f"{command} || ! tail -n 30 /run/log-*"))
        print(policy, moment, result)
        promised.append(str(result["promised"]))
    return result["lost"]


@pytest.mark.parametrize("layout", ["spread", "single", "standalone"])
def test_nothing_is_lost_that_appendfsync_has_promised(guest, layout):
    other = "writing" if layout == "standalone" else "election"
    cuts = [("always", other), ("everysec", "writing"), ("always", "rewrite")]
    assert lost_writes(guest, layout, cuts) == [0] * len(cuts)


def test_writes_without_syncs_are_lost(guest):
    (lost,) = lost_writes(guest, "standalone", [("no", "writing")])
    assert lost > 0
