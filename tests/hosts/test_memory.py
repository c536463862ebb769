"""The server keeps to its memory on a kernel that gives huge pages to every mapping."""

import pytest

HUGE_PAGES = "/sys/kernel/mm/transparent_hugepage/enabled"
GROUP = "/sys/fs/cgroup/cache"


def megabytes_of(guest, field):
    return int(guest.run(f"grep ^{field}: /proc/$(pidof ringlane)/smaps_rollup").split()[1]) >> 10


@pytest.mark.parametrize(
    ("megabytes", "quota", "journal"), [(1024, 4, "yes"), (256, 16, "no"), (256, 8, "yes")]
)
def test_five_times_the_limit_of_a_control_group(guest, megabytes, quota, journal):
    with guest.booted(cpus=16):
        assert "[always]" in guest.run(f"cat {HUGE_PAGES}")
        guest.run(f"echo +memory +cpu +cpuset >/sys/fs/cgroup/cgroup.subtree_control; mkdir {GROUP}")
        guest.write(f"{GROUP}/memory.max", f"{megabytes}M")
        guest.write(f"{GROUP}/cpu.max", f"{quota * 100_000} 100000")
        guest.serve(f"--appendonly {journal}", prepare=f"echo $$ >{GROUP}/cgroup.procs")
        assert megabytes_of(guest, "AnonHugePages") == 0
        assert megabytes_of(guest, "Rss") < 50
        # The server has chosen its lanes. Emulated CPUs that share a real core would mostly spin, waiting for each other.
        guest.write(f"{GROUP}/cpuset.cpus", "0")

        def write(times, value_bytes, pipeline):
            count = int(times * (megabytes << 20)) // value_bytes
            options = f"-t set -r 1000000000 -c 8 -P {pipeline} -d {value_bytes} -n {count}"
            guest.run(f"taskset 1 redis-benchmark --csv {options}")

        write(0.25, 3000, 100)
        if megabytes // quota > 100:
            assert megabytes_of(guest, "AnonHugePages") > 0, "large lanes still get huge pages"
        write(0.75, 30_000, 16)
        write(4, 200_000, 4)
        info = guest.info()
        print("peak:", guest.run("grep VmHWM /proc/$(pidof ringlane)/status; cat /run/log"))
        assert int(info["evicted_keys"]) > 0 and info["total_error_replies"] == "0"
        assert "oom_kill 0" in guest.run(f"cat {GROUP}/memory.events")
        assert megabytes_of(guest, "Rss") << 20 <= int(info["maxmemory"]) * 1.05
