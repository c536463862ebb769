"""A cluster whose journals are on a disk that can fail."""

from support.cluster import until
from support.deployment import HOUR, KEYS, Caller, busiest_port
from support.nodes import Cluster
from support.origins import attempt

DELETED, KEPT = KEYS[::2], KEYS[1::2]


class DurableCluster(Cluster):
    """Three nodes with journals on a faulty disk."""

    def __init__(self, disk, layout):
        super().__init__(
            disk.data, layout=layout, appendonly="yes", appendfsync="always", environment=disk.environment
        )
        self.disk, self.layout = disk, layout

    def start_all(self):
        """In the layout `spread`, both `primary` and `replicas` have shards in either role."""
        self.primary = busiest_port(super().start_all())
        self.replicas = [port for port in self.ports if port != self.primary]

    def kill(self, *ports):
        for port in ports:
            print(f"log of the node at port {port}:\n{self.servers[port].logged()}")
        super().kill(*ports)

    def directory(self, port):
        return self.disk.data / f"cluster-{port}"

    def power_cycle(self, **settings):
        self.kill_all()
        self.disk.lose_power()
        self.settings |= settings
        self.start_all()

    def write(self, line, keys=KEYS):
        """Repeats an idempotent command for each key until a quorum has acknowledged them all."""

        def write_all():
            with Caller(self.primary) as call:
                return call.each(f"WITH quorum {line}", keys)

        until(lambda: attempt(write_all))

    def update(self):
        self.write("DEL @", DELETED)
        self.write("SET @ new", KEPT)

    def check_update(self):
        """Checks the primaries, and then each node's own replicas."""
        for port in self.servers:
            with Caller(port) as call:
                assert call.each("GET @") == [None, "new"] * len(KEPT)
                call("CLIENT READS replica MAXLAG", HOUR)
                until(lambda call=call: call.each("GET @") == [None, "new"] * len(KEPT))
