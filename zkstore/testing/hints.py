"""What to tell a user who guesses a method that `Server`, `Ensemble` or `Proxy` lacks."""

import re
from collections.abc import Mapping
from difflib import get_close_matches
from typing import Final

_SNAPSHOT: Final = (
    "run `zkstore backup DIR FILE` on a server's data_dir, and start a new Server or Ensemble with restore=FILE"
)
_SILENCE: Final = "to cut clients off while the server runs, connect them through zk_proxy: `with zk_proxy.silent():`"

_FOR_ALL: Final = {
    "snapshot backup restore rollback save load seed": _SNAPSHOT,
    "client connect host url uri dsn addr endpoint string kazoo": "give its `address` to your client",
    "create get put set delete exists": "connect a client for that: zkstore.client.connect_blocking({name}.address)",
    "latency delay lag slow throttle jitter": (
        "delay replies with `with zk_proxy.delay(200):`, or a server's syncs with `with server.disk_slow(200):`"
    ),
    "pause freeze suspend hang stall sigstop resume unpause unfreeze thaw": (
        "`with server.freeze():` holds one server still, such as zk_server or ensemble.leader(); server.thaw() ends it"
    ),
    "blackhole timeout": _SILENCE,
    "disk enospc": "use `with server.disk_full():` or `with server.disk_slow(200):`",
    "fault failpoint fail inject corrupt": (
        "use server.failpoint(TEXT), whose names `zkstore failpoints` lists, or zk_proxy.lose_reply(KIND, PATH)"
    ),
    "time clock advance tick": "its clock is real; to end a session at once, use {name}.expire(client)",
    "reset clear wipe flush clean": "each test gets new, empty servers; restart() keeps a server's data",
    "log": "a server writes to Python's logging; read that with pytest's caplog",
}

_WAYS: Final[Mapping[str, Mapping[str, str]]] = {
    "Server": {
        "session": "server.sessions lists their ids, and server.expire(client) ends one",
        "connection drop sever reconnect": "server.disconnect() closes all connections, and keeps the sessions",
        "partition isolate split heal network": f"{_SILENCE}. zk_ensemble has partition() for servers",
        "leader follower": "server.mode is its role; zk_ensemble has leader() and followers()",
        "shutdown terminate halt down": "server.stop() shuts it down, and server.crash() is like kill -9",
        "reboot bounce recover revive up": "use server.restart(), or server.crash() and then server.start()",
        "wait ready": "use server.wait_until_serving()",
        "alive running healthy": "use server.is_running or server.is_serving",
        "pid process": "it is a thread of this process; server.crash() is like kill -9",
        "dir directory path": "use server.data_dir",
        "id": "use server.server_id",
    },
    "Ensemble": {
        "session": "ensemble.leader().sessions lists their ids, and ensemble.expire(client) ends one",
        "heal reconnect rejoin unpartition": "ensemble.heal() removes a partition",
        "isolate split netsplit partition cut network": (
            "use ensemble.partition([ensemble.leader()], ensemble.followers()), and then ensemble.heal()"
        ),
        "quorum majority": "to lose the quorum, use `for server in ensemble.followers(): server.crash()`",
        "elect election failover transfer move promote step": "use ensemble.lead(ensemble.followers()[0])",
        "kill crash stop shutdown terminate": (
            "these act on one server, as in ensemble.leader().crash(), ensemble.followers()[0].stop() or"
            " ensemble[1].crash(); ensemble.start() starts all that are down"
        ),
        "restart rolling reboot bounce": "use `for server in ensemble.servers.values(): server.restart()`",
        "leader": "ensemble.leader() waits for a leader, and returns it",
        "follower": "use ensemble.followers()",
        "wait ready": "use ensemble.wait_until_serving()",
        "connection disconnect": "clients connect to ensemble.address; ensemble[1].disconnect() closes one server's",
        "add remove reconfig scale": "the number of servers is fixed; choose it with Ensemble(5)",
        "node member server peer size count port": "ensemble.servers has the servers by id, and ensemble[1] is one",
    },
    "Proxy": {
        "session": "use proxy.expire(client), or proxy.expire_at(KIND, PATH)",
        "request reply response packet lose": "use proxy.lose_request(KIND, PATH) or proxy.lose_reply(KIND, PATH)",
        "connection drop cut reset sever": "proxy.disconnect() breaks all connections, and keeps the sessions",
        "partition isolate block heal": "`with proxy.silent():` holds all traffic back until the block ends",
        "down up disable enable refuse stop": "while proxy.is_down is True, new connections are closed at once",
        "crash kill": "use proxy.crash_at(KIND, PATH), or zk_server.crash()",
    },
}
"""For each class, the words of a guessed name, and the nearest way. The first row with one of the words wins."""

_ADDRESS: Final = re.compile(r"(connect|conn).*(str|url|uri)")  # `connection_string` is not about connections.
_TYPO_SIMILARITY_MIN: Final = 0.85


def explain_missing(owner: object, name: str) -> object:
    """Serve as `__getattr__`: raise an AttributeError that names the nearest way, or else what `owner` offers."""
    kind = type(owner)
    if name.startswith("_") or hasattr(kind, name):  # A property's own AttributeError must not be hidden.
        return object.__getattribute__(owner, name)
    raise AttributeError(f"{kind.__name__!r} object has no attribute {name!r}; {_way(owner, name)}")


def _way(owner: object, name: str) -> str:
    offered = [each for each in dir(owner) if not each.startswith("_")]
    if near := get_close_matches(name, offered, n=1, cutoff=_TYPO_SIMILARITY_MIN):
        return f"did you mean {near[0]}?"

    kind = next(each.__name__ for each in type(owner).__mro__ if each.__name__ in _WAYS)
    words = {"url"} if _ADDRESS.search(name.lower()) else _words_of(name)
    for row, way in (*_WAYS[kind].items(), *_FOR_ALL.items()):
        if words.intersection(row.split()):
            return way.format(name=kind.lower())
    return f"it has {', '.join(offered)}"


def _words_of(name: str) -> set[str]:
    """Return the words of a name such as `kill_nodes` or `killNodes`, also in the singular."""
    words = {word.lower() for word in re.findall(r"[A-Z]?[a-z]+", name)}
    return words | {word.removesuffix("s") for word in words}
