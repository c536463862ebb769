"""What Java, Go and .NET clients say with their default settings, and what they require of each answer.

Each function is one client. It connects, yields while the primary's host is killed, and then recovers as the client
does. They follow the sources of Jedis 5.2.0, Lettuce 6.5.5, Redisson 3.27.2, rueidis 1.0.76 and StackExchange.Redis
2.8.58.
"""

import contextlib

from support.cluster import until
from support.nodes import PASSWORD
from support.sentinels import HOST, NAME, Error, Wire, fields, logged_in

LOCK = """if redis.call('exists', KEYS[1]) == 0 or redis.call('hexists', KEYS[1], ARGV[2]) == 1 then
redis.call('hincrby', KEYS[1], ARGV[2], 1) redis.call('pexpire', KEYS[1], ARGV[1]) return nil end
return redis.call('pttl', KEYS[1])"""


def eventually(attempt):
    """Repeats an attempt that fails or loses its connection, as these clients do."""

    def succeeds():
        with contextlib.suppress(ConnectionError):
            return attempt()

    until(succeeds)


def name_library(wire, name):
    wire("CLIENT", "SETINFO", "LIB-NAME", name)
    wire("CLIENT", "SETINFO", "LIB-VER", "1")
    return wire


def new_primary_in(event, deployment):
    name, *before, host, port = event[1].split(" ")
    assert (name, before, host) == (NAME, [HOST, str(deployment.old)], HOST)
    assert int(port) in deployment.replicas
    return int(port)


def jedis_listeners(sentinels):
    """A thread for each Sentinel asks it once, and then only listens. The pool follows every answer and event."""
    wires = [name_library(Wire(port), "jedis") for port in sentinels]
    named = [wire.primary() for wire in wires]
    return named, [wire.listen("SUBSCRIBE", "+switch-master") for wire in wires]


def jedis(deployment):
    named, listeners = jedis_listeners(deployment.sentinels)
    assert named == [deployment.old] * 3
    assert name_library(logged_in(deployment.old), "jedis")("SET", "jedis", 1) == "OK"
    yield
    # It never checks the role, so all Sentinels must name the same server, and that must take writes.
    (new,) = {new_primary_in(wire.event(), deployment) for wire in listeners[1:]}
    eventually(lambda: logged_in(new).reply_to("SET", "jedis", 2) == "OK")


def lettuce_connect(port, *credentials):
    wire = Wire(port)
    hello = wire("HELLO", 3, *credentials)
    # It casts these.
    assert [type(hello[it]) for it in ("id", "mode", "version")] == [int, str, str]
    return name_library(wire, "Lettuce")


def lettuce_topology(sentinel):
    """It drops replicas by their flags alone."""
    wire = lettuce_connect(sentinel)
    primary = int(wire("SENTINEL", "MASTER", NAME)["port"])
    flags = {port: set(it["flags"].split(",")) for port, it in wire.listed("REPLICAS").items()}
    return primary, {port for port in flags if not flags[port] & {"s_down", "o_down", "disconnected"}}


def lettuce_use(primary, replicas, value):
    writer, *readers = (lettuce_connect(port, "AUTH", "default", PASSWORD) for port in (primary, *replicas))
    assert [wire("PING") for wire in (writer, *readers)] == ["PONG"] * (1 + len(replicas))
    if writer.reply_to("SET", "lettuce", value) != "OK":
        return False
    until(lambda: all(wire.reply_to("GET", "lettuce") == value for wire in readers))
    return True


def lettuce(deployment):
    """MasterReplica with ReadFrom.REPLICA. A plain connection only asks for the address when it reconnects."""
    assert lettuce_topology(deployment.sentinels[0]) == (deployment.old, deployment.replicas)
    listener = lettuce_connect(deployment.witness).listen("PSUBSCRIBE", "*")
    assert lettuce_use(deployment.old, deployment.replicas, "1")
    yield
    # It asks again after this event, if its text begins with the name, and then not until the next one.
    new = new_primary_in(listener.events_until("+switch-master", f"{NAME} ")[-1], deployment)
    assert lettuce_topology(deployment.witness)[0] == lettuce_connect(deployment.witness).primary() == new
    until(lambda: lettuce_topology(deployment.witness) == (new, deployment.replicas - {new}))
    eventually(lambda: lettuce_use(new, deployment.replicas - {new}, "2"))


def redisson_connect(port):
    wire = logged_in(port)
    assert wire("PING") == "PONG"
    return wire


def redisson_locks(port, key):
    """A lock fails unless WAIT counts a replica, if INFO has counted any."""
    wire = redisson_connect(port)
    if isinstance(wire.reply_to("WAIT", 0, 0), Error):
        return False
    replicas = int(wire.info("replication")["connected_slaves"])
    is_taken = wire.reply_to("EVAL", LOCK, 1, key, 30000, "owner") is None
    return is_taken and replicas > 0 and wire("WAIT", replicas, 1000) > 0


def redisson_scan(wire):
    """It subscribes to nothing, and asks one Sentinel each second. It reads from the replicas of the named primary."""
    primary = wire.primary()

    def is_usable(it):
        is_up = "s_down" not in it["flags"] and "disconnected" not in it["flags"]
        follows = (it["master-host"], it["master-port"]) == (HOST, str(primary))
        return is_up and follows and "err" not in it["master-link-status"]

    return primary, {port for port, it in wire.listed("SLAVES").items() if is_usable(it)}


def redisson_sentinel(deployment):
    first, witness = Wire(deployment.sentinels[0]), Wire(deployment.witness)
    # It sends a password only if PING demands one, and refuses to start with fewer than two Sentinels.
    assert [Wire(port)("PING") for port in first.listed("SENTINELS")] == ["PONG"] * 2
    assert redisson_scan(first) == (deployment.old, deployment.replicas)
    until(lambda: redisson_locks(deployment.old, "redisson:1"))
    yield
    until(lambda: (scan := redisson_scan(witness))[1] and scan[1] | {scan[0]} == deployment.replicas)
    new, (replica,) = redisson_scan(witness)
    eventually(lambda: redisson_locks(new, "redisson:2"))
    eventually(lambda: redisson_connect(replica).reply_to("HEXISTS", "redisson:2", "owner") == 1)
    until(lambda: witness.up("SENTINELS") == {deployment.sentinels[2]})


def redisson_replicated(deployment):
    def roles(ports):
        """It asks each address each second, and writes to any that says `master`. Other words raise an exception."""
        found = {port: redisson_connect(port).info("replication")["role"] for port in ports}
        assert set(found.values()) <= {"master", "slave"}
        primaries = [port for port, role in found.items() if role == "master"]
        assert len(primaries) <= 1
        return primaries

    assert roles([deployment.old, *deployment.replicas]) == [deployment.old]
    yield
    eventually(lambda: any(redisson_locks(port, "replicated") for port in roles(deployment.replicas)))


def redisson_cluster_map(port):
    """The ranges of slots with their ports, or None. It drops the nodes that an answer lacks, but ignores an error."""
    nodes = redisson_connect(port).reply_to("CLUSTER", "NODES")
    if isinstance(nodes, Error):
        return None
    ranges = []
    for _, address, flags, _, _, _, _, _, *slots in map(str.split, nodes.splitlines()):
        assert "master" in flags
        lane_port = int(address.split("@")[0].rsplit(":", 1)[1])
        ranges += [(int(it.split("-")[0]), int(it.split("-")[-1]), lane_port) for it in slots]
    assert sum(last - first + 1 for first, last, _ in ranges) == 16384
    return ranges


RUEIDIS_CHANNELS = ["+sentinel", "+slave", "-sdown", "+sdown", "+switch-master", "+reboot"]


def rueidis_connect(port, *credentials):
    """Any error in the first two commands is fatal, at a Sentinel too."""
    wire = Wire(port)
    assert wire("HELLO", 3, *credentials)["proto"] == 3
    wire("CLIENT", "TRACKING", "ON", "OPTIN")
    return name_library(wire, "rueidis")


def rueidis_role(port):
    return rueidis_connect(port, "AUTH", "default", PASSWORD)("ROLE")[0]


def rueidis_replicas(wire):
    """It ignores the flags, and looks for this field."""
    return {port for port, it in wire.listed("REPLICAS").items() if "s-down-time" not in it}


def rueidis(deployment):
    # One connection carries the subscription and the questions.
    wire = rueidis_connect(deployment.witness)
    wire.listen("UNSUBSCRIBE", *RUEIDIS_CHANNELS).listen("SUBSCRIBE", *RUEIDIS_CHANNELS)
    assert {it["ip"] for it in wire.listed("SENTINELS").values()} == {HOST}
    assert (wire.primary(), rueidis_replicas(wire)) == (deployment.old, deployment.replicas)
    assert [rueidis_role(port) for port in (deployment.old, *deployment.replicas)] == [
        "master",
        *["slave"] * 2,
    ]
    yield
    events = wire.events_until("+switch-master")
    new = new_primary_in(events[-1], deployment)
    # It indexes the words of these events without checking their number.
    for _, text in events[:-1] + wire.events_until("+slave"):
        words = text.split(" ")
        assert words[0] == "master" or words[5] == NAME
    eventually(lambda: rueidis_role(new) == "master")
    until(lambda: rueidis_replicas(rueidis_connect(deployment.witness)) == deployment.replicas - {new})


def stackexchange_sentinel(port):
    wire = Wire(port)
    # An array as the answer makes the server a Sentinel, and a `role` would make it something else.
    assert [fields(it)["name"] for it in wire("SENTINEL", "MASTERS")] == [NAME]
    assert "role" not in wire.info("replication")
    assert wire.info("server")["run_id"] and wire("PING") == "PONG"
    return wire


def stackexchange_server(port):
    """Returns the connection and the role. It asks for the role only here, and then once a minute."""
    wire = name_library(logged_in(port), "SE.Redis")
    wire("CLIENT", "SETNAME", "host(SE.Redis-v2.8.58)")
    assert isinstance(wire("CLIENT", "ID"), int)
    assert wire("CONFIG", "GET", "replica-read-only")[1] == "yes"
    assert wire("CONFIG", "GET", "databases")[1] == "16"
    assert isinstance(wire.reply_to("SENTINEL", "MASTERS"), Error)
    role, server = wire.info("replication")["role"], wire.info("server")
    assert server.get("redis_mode", server.get("server_mode")) == "standalone"
    wire.reply_to("CLUSTER", "NODES")
    assert wire("GET", "__Booksleeve_TieBreak") is None
    assert wire("ECHO", "unique") == "unique"
    return wire, role


def stackexchange_follows(deployment):
    """It writes to the first server that says `master`, and never to one that it has seen as a second primary."""
    servers = {port: stackexchange_server(port) for port in (deployment.old, *deployment.replicas)}
    assert [role for _, role in servers.values()] == ["master", "slave", "slave"]
    for port in servers:
        logged_in(port).listen("SUBSCRIBE", "__Booksleeve_MasterChanged")
    assert servers[deployment.old][0]("ROLE")[0] == "master"
    yield
    until(lambda: Wire(deployment.witness).primary() in deployment.replicas)
    new = Wire(deployment.witness).primary()
    # Nothing but the end of this idle connection makes it ask the new primary for its role.
    servers[new][0].wait_until_closed()
    eventually(lambda: stackexchange_server(new)[1] == "master")
    assert stackexchange_server(new)[0]("SET", "stackexchange", 1) == "OK"


def stackexchange(deployment):
    sentinels = [stackexchange_sentinel(port) for port in deployment.sentinels]
    assert [wire.primary() for wire in sentinels] == [deployment.old] * 3
    # It connects to all replicas. Each question waits five seconds for a dead Sentinel, and it asks two more after
    # a failover if it has no connection to the new primary.
    assert set(sentinels[0].listed("REPLICAS")) == deployment.replicas
    listener = Wire(deployment.witness).listen("SUBSCRIBE", "+switch-master", "+sentinel")
    yield from stackexchange_follows(deployment)
    # It takes the address from the first answer to a new question, and not from the event.
    assert new_primary_in(listener.event(), deployment) == sentinels[1].primary()


CONVERSATIONS = {
    "jedis": jedis,
    "lettuce": lettuce,
    "redisson-sentinel": redisson_sentinel,
    "redisson-replicated": redisson_replicated,
    "rueidis": rueidis,
    "stackexchange-sentinel": stackexchange,
    "stackexchange-addresses": stackexchange_follows,
}
