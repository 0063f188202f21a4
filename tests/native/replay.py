"""Replicas that run a script of steps and record their output, in either build or in the last release.

As a program, it reads a list of scripts and prints their transcripts, both in marshal's format. It imports only what
that release has too.
"""

import marshal
import sys
from collections import deque
from functools import partial
from typing import Any

from tools.harness.turns import NoPeers
from zkstore.model import apply, record
from zkstore.model.acl import OPEN_ACL
from zkstore.model.tree import Tree
from zkstore.model.txns import CREATE, CreateTxn
from zkstore.replica.replica import Replica
from zkstore.replica.settings import ReplicaSettings

TOP = 2**31 - 1
ZNODES: dict[bytes, tuple[bytes | None, dict[str, int]]] = {
    b"/a": (b"a", {}),
    b"/b": (None, {}),
    b"/a/b": (b"", {}),
    b"/leaf": (b"", {}),
    b"/leaf/x": (b"x", {}),
    b"/long": (b"l" * 4_100, {}),
    b"/large": (b"L" * 8_200, {}),
    b"/old": (b"", {"version": TOP - 3, "cversion": TOP - 3, "aversion": TOP}),
    b"/full": (b"", {"version": -4, "cversion": -6, "aversion": -2}),  # Its sequence counter is just below 2**31.
}
"""The first tree: each znode's data, and the fields of its Stat that are not as after a create."""

_LINK = 7


def _tree() -> Tree:
    tree = Tree.new()
    for zxid, (path, (data, counts)) in enumerate(ZNODES.items(), 1):
        apply.apply(tree, zxid, CreateTxn(CREATE, 0, 0, 0, path, data, None, 0))
        tree.put(path, record.make(data, tree.stat(path)._replace(**counts), OPEN_ACL))
    tree.seal()
    return tree


class _Alone(NoPeers):
    def set_standalone_version(self, version: int) -> bool:
        """Release 0.10.0 asks for this before a counter overflows."""
        return True


class _Link(_Alone):
    """The messages from one server to the other, in order. A zxid stands for a commit, and a list for a segment."""

    def __init__(self) -> None:
        self.sent: deque[Any] = deque()

    def relay(self, link: int, message: object) -> None:
        self.sent.append(message)


class Replicas:
    """A standalone server, or a leader and its learner. Each step is a method whose name begins with `_do_`.

    Attributes:
        script: the options, and then each step with its arguments.
        transcript: what each step has put out.
    """

    def __init__(self, options: dict[str, Any]) -> None:
        self.script: list[Any] = [options]
        self.transcript: list[Any] = []
        self.servers: list[Replica] = []
        self.connections: list[Any] = []
        self.sealed: deque[Any] = deque()
        self._homes: list[Replica] = []
        self._history_reads: deque[Any] = deque()
        self._up, self._down = _Link(), _Link()
        self._start(**options)

    def _start(
        self, has_learner: bool, leader_id: int = 1, epoch: int = 1, time_ms: int = 1 << 40, **more: Any
    ) -> None:
        more = {"turn_ns": 1 << 50, "window_ns": 1 << 50, **more}
        has_history = more.pop("has_history", False)
        for server_id in range(leader_id, leader_id + 1 + has_learner):
            settings = ReplicaSettings(server_id=server_id, **more)
            server = Replica(
                _tree(), settings, now_ms=1, time_ms=time_ms, last_crc=0, make_password=partial(bytes, 16), clock=int
            )
            if has_history:
                server.read_history = self._history_reads.append
            self.servers.append(server)
        self._leading = self.servers[0].lead(epoch, self._down) if has_learner else self.servers[0].lead(0, _Alone())
        self._learning = self.servers[1].follow(self._up, _LINK, epoch) if has_learner else None

    def do(self, step: str, *arguments: Any) -> None:
        self.script.append((step, *arguments))
        self.transcript.append(getattr(self, f"_do_{step}")(*arguments))
        for server in self.servers:
            while server.turns.is_busy:
                server.serve_queue()

    def _do_connect(self, server: int, host: str, port: int) -> None:
        self._homes.append(self.servers[server])
        self.connections.append(self.servers[server].open_connection((host, port)))

    def _do_receive(self, server: int, arrivals: list[tuple[int, bytes]]) -> None:
        self.servers[server].receive_all([(self.connections[number], data) for number, data in arrivals])

    def _do_read(self, number: int) -> object:
        """Do what the client port does once all output is sent."""
        while self._history_reads:
            self._history_reads.popleft().reply(0, b"the past")
        connection, server = self.connections[number], self._homes[number]
        output = b"".join(connection.out)
        assert connection.out_bytes == len(output)
        connection.out.clear()
        connection.out_bytes = 0
        server.ready.pop(connection, None)
        has_ended = connection.state.name == "ENDED"  # Then nothing shows its stats any more.
        stats = connection.stats
        seen = output, None if has_ended else (stats.sent, stats.last_zxid)
        server.gate.on_sent(connection)
        return seen

    def _do_seal(self) -> bytes | None:
        if (segment := self._leading.next_segment()) is None:
            return None
        self.sealed.append(segment)
        self._down.sent.append([segment, self._leading.queue.claims.get(_LINK, ())])
        return segment.data

    def _do_commit(self) -> int:
        if self.sealed:
            self.servers[0].commit_to(zxid := self.sealed.popleft().last_zxid)
            self._down.sent.append(zxid)
        return self.servers[0].tree.digest

    def _do_forward(self) -> None:
        if self._learning is not None:
            self._learning.send()
        while self._up.sent:
            self._leading.on_message(_LINK, self.servers[1].settings.server_id, self._up.sent.popleft())

    def _do_learn(self) -> int:
        while self._down.sent and self._learning is not None:
            message = self._down.sent.popleft()
            if isinstance(message, int):
                self.servers[1].commit_to(message)
            elif isinstance(message, list):
                self.servers[1].learn(*message)
            else:
                self._learning.on_message(message)
        return self.servers[-1].tree.digest

    def _do_wait(self, by_ms: int) -> None:
        for server in self.servers:
            server.now_ms += by_ms
            server.time_ms += by_ms
            server.tick()

    def _do_drop(self, number: int) -> None:
        self.connections[number].on_socket_closed()

    def _do_extend_sessions(self, by_ms: int) -> None:
        self.servers[0].on_paused(by_ms, is_long=True)

    def _do_fill_disk(self) -> None:
        self.sealed.clear()
        self._leading.abort_proposals()


def replay(script: list[Any]) -> list[Any]:
    """Run a script, and return its transcript."""
    replicas = Replicas(script[0])
    for step in script[1:]:
        replicas.do(*step)
    return replicas.transcript


if __name__ == "__main__":
    transcripts = list(map(replay, marshal.load(sys.stdin.buffer)))
    is_compiled = any(name.startswith("zkstore.native._unit") for name in sys.modules)
    marshal.dump((sys.modules["zkstore"].__file__, is_compiled, transcripts), sys.stdout.buffer)
