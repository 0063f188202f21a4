"""Measures the CPU time of the request path alone: workloads go through one Replica, without sockets or disk.

    python -m tools.bench.request_path
    ZKSTORE_COMPILED=false python -m tools.bench.request_path lock insert --connections 6 --workers 16
    python -m tools.bench.request_path secured role
    python -m tools.bench.request_path --growth

A script is played once to record its requests. These bytes are then replayed on new replicas. Each batch takes the next
requests of every connection, commits them and collects the replies. Only a batch's quickest run counts, so the result
is usable on a busy machine. The CRC covers all replies, all segments and the tree's digest: two builds that print the
same one have done the same.

`role` is the workload `secured`, except that its ACLs name a role of 1,000 members, beside 999 other roles.

With --growth, each kind of request is served at a usual size and at ten times that. It should take ten times as long.
"""

import argparse
import gc
import sys
import time
import zlib
from collections.abc import Sequence
from dataclasses import dataclass, replace

from tools.bench import growth
from tools.bench.workloads import script as scripts
from tools.bench.workloads.script import Script, ScriptError
from tools.bench.workloads.session import Counts, ScriptSession
from tools.harness.load import LoadError, positive
from tools.harness.load_requests import connect_request, request
from tools.harness.turns import NO_PEERS, take_output
from zkstore.model import roles
from zkstore.model.acl import READ, Acl, digest_id
from zkstore.model.tree import Tree
from zkstore.protocol.jute import Reader
from zkstore.protocol.opcodes import XID_AUTH, Opcode
from zkstore.protocol.records import AuthPacket, CreateRequest, ReplyHeader
from zkstore.replica.connection import ClientConnection
from zkstore.replica.flow.loop import TurnLoop
from zkstore.replica.replica import Replica
from zkstore.replica.settings import ReplicaSettings

_PLAIN_SETUP = "setup:\ncreate /plain\ncreate /plain/key-{i} 100 x1000\ncycle:\n"
PLAIN = {"get": _PLAIN_SETUP + "get /plain/key-{r1000}", "set": _PLAIN_SETUP + "set /plain/key-{r1000} 100"}

THROUGH_ROLE = "role"
"""It is not among `scripts.NAMES`, because those workloads also run on Apache ZooKeeper."""
_ROLES = _MEMBERS = 1_000
_SUPER_CREDENTIAL = b"super:secret"

STAGGER_BATCHES = 11
"""Connections start over this many batches, so that a batch has a mix of the cycle's requests."""

WARM_UP_BATCHES = 16
GC_THRESHOLDS = (50_000, 20, 100)
"""As rare as a server's collections."""

GROWTH = 10
GROWTH_RATIO_MAX = 25
"""A linear cost grows tenfold, or somewhat more as it outgrows the processor's caches. A square one nears a hundred."""

_ENDLESS_NS = 10**12  # If the clock ended a turn, a replay could differ from its recording.

Batch = dict[int, bytes]
"""The bytes of each connection, by its number."""


class Server:
    """A standalone replica that commits at once. It opens a connection when it first sees its number."""

    def __init__(self, *, enforce_quota: bool = False) -> None:
        settings = ReplicaSettings(turn_ns=_ENDLESS_NS, window_ns=_ENDLESS_NS, enforce_quota=enforce_quota)
        self.replica = Replica(
            Tree.new(),
            replace(settings, super_digest=digest_id(_SUPER_CREDENTIAL)),
            now_ms=10**6,
            time_ms=17 * 10**11,
            last_crc=0,
            clock=time.perf_counter_ns,
            make_password=lambda: bytes(16),
        )
        self._leader = self.replica.lead(0, NO_PEERS)
        self._loop = TurnLoop(self.replica, self._commit, lambda connections: None)
        self._connections: dict[int, ClientConnection] = {}
        self.segments: list[bytes] = []
        self.cpu_s = 0.0

    def serve(self, batch: Batch) -> dict[int, list[bytes]]:
        """Return the frames for each connection. `segments` and `cpu_s` then hold the batch's log and its cost."""
        replica, connections = self.replica, self._connections
        for number in sorted(batch.keys() - connections.keys()):
            connections[number] = replica.open_connection(("127.0.0.1", 1024 + number))
        replica.now_ms += 1
        replica.time_ms += 1
        self.segments, self.cpu_s = [], 0.0
        replies: dict[int, list[bytes]] = {}
        arrivals = [(connections[number], data) for number, data in batch.items()]
        while arrivals or replica.turns.is_busy:
            began_s = time.thread_time()
            self._loop.turn([arrivals])
            self.cpu_s += time.thread_time() - began_s
            for number, connection in connections.items():
                if connection.out:
                    replies.setdefault(number, []).append(take_output(replica, connection))
            arrivals = []
        return replies

    def _commit(self) -> None:
        while (segment := self._leader.next_segment()) is not None:
            self.segments.append(segment.data)
            self.replica.commit_to(segment.last_zxid)


@dataclass(frozen=True, slots=True)
class Recording:
    """All batches of a run, of which the last `measured` count and hold `requests`, and the CRC of the outcome."""

    batches: list[Batch]
    measured: int
    requests: int
    crc: int


class Recorder:
    """Plays a script against a `Server`, and keeps every batch."""

    def __init__(self, script: Script, connections: int, workers: int) -> None:
        self._server, self._counts = Server(), Counts()
        self._batches: list[Batch] = []
        self._crc = 0
        for frames in (connect_request(), b"".join([*script.logins, *script.setup_frames(connections * workers)])):
            self._serve({0: frames})
        self._sessions = {
            1 + index: ScriptSession(script, range(index * workers, (index + 1) * workers), self._counts)
            for index in range(connections)
        }

    def record(self, measured: int) -> Recording:
        """Open the sessions, warm up, and play `measured` more batches."""
        batch = {number: session.open() for number, session in self._sessions.items()}
        while batch:
            batch = self._exchange(batch)
        unstarted = list(self._sessions.items())
        for index in range(WARM_UP_BATCHES):
            if index < STAGGER_BATCHES:
                batch |= {number: session.start() for number, session in unstarted[index::STAGGER_BATCHES]}
            batch = self._exchange(batch)
        self._counts.latencies_us.clear()
        for _ in range(measured):
            batch = self._exchange(batch)
        crc = zlib.crc32(self._server.replica.tree.digest.to_bytes(8), self._crc)
        return Recording(self._batches, measured, sum(self._counts.latencies_us.values()), crc)

    def _serve(self, batch: Batch) -> Batch:
        self._batches.append(batch)
        replies = {number: b"".join(frames) for number, frames in sorted(self._server.serve(batch).items())}
        for data in (*self._server.segments, *replies.values()):
            self._crc = zlib.crc32(data, self._crc)
        return replies

    def _exchange(self, batch: Batch) -> Batch:
        """Serve a batch, and return the next one."""
        following, sessions = {}, self._sessions
        for number, data in self._serve(batch).items():
            session, next_number = sessions[number], number
            frames = session.receive(data, 0.0)
            if session.needs_connection:
                session.needs_connection, next_number = False, len(sessions) + 1
                sessions[next_number] = session
            if frames:
                following[next_number] = frames
        return following


def _through_role() -> Script:
    """Return the workload `secured` with a role in place of its login, and with the requests that make the roles."""
    source = (scripts.FOLDER / "secured.txt").read_text()
    script = scripts.parse(source.replace(" secured", " role"), THROUGH_ROLE)
    logins = [b"app:secret", *(b"user%d:secret" % number for number in range(1, _MEMBERS))]
    members = tuple(Acl(READ, "digest", digest_id(login)) for login in logins)
    acls = {roles.ROLES: roles.ROLES_ACL, roles.path_of(scripts.ROLE): members}
    acls |= {roles.path_of(f"other-{number}"): members[:2] for number in range(1, _ROLES)}

    frames = [request(XID_AUTH, Opcode.AUTH, AuthPacket(0, "digest", _SUPER_CREDENTIAL).encode())]
    frames += [request(1, Opcode.CREATE, CreateRequest(path, b"", acl, 0).encode()) for path, acl in acls.items()]
    script.setup.insert(0, [frame.replace(b"%", b"%%") for frame in frames])  # The setup holds templates.
    return script


def _script_of(name: str) -> Script:
    if name == THROUGH_ROLE:
        return _through_role()
    if name in PLAIN:
        return scripts.parse(PLAIN[name], name)
    return scripts.read(name)


def replay(recording: Recording) -> list[float]:
    """Serve the recorded batches on a new replica, and return the CPU seconds of each measured one."""
    server, spent_s = Server(), []
    for batch in recording.batches[: -recording.measured - WARM_UP_BATCHES]:
        server.serve(batch)
    gc.collect()
    for index, batch in enumerate(recording.batches[-recording.measured - WARM_UP_BATCHES :]):
        if index == WARM_UP_BATCHES:  # Sample the load as a server does that has been busy for some seconds.
            server.replica.load.adapt(server.replica.turns.work_ns / 1e9)
        server.serve(batch)
        spent_s.append(server.cpu_s)
    return spent_s[WARM_UP_BATCHES:]


def request_us(recording: Recording, runs: int) -> float:
    """Return the CPU time of a request, from the quickest run of each batch."""
    each_batch = zip(*(replay(recording) for _ in range(runs)), strict=True)
    return sum(map(min, each_batch)) * 1e6 / recording.requests


def case_s(case: growth.Case, size: int) -> float:
    """Return the CPU seconds of a case's last request. Raises LoadError if the server refuses any of them."""
    server = Server(enforce_quota=True)
    server.serve({0: connect_request(), 1: connect_request()})
    *setup, measured = case(size)
    for batch in ({0: b"".join(growth.surroundings())}, {1: b"".join(setup)}, {1: measured}):
        gc.collect()
        for number, pieces in server.serve(batch).items():
            frames = Reader(b"".join(pieces))
            while frames.remaining:
                if code := ReplyHeader.decode(Reader(frames.buffer() or b"")).code:
                    raise LoadError(f"connection {number} got the error {code}")
    return server.cpu_s


def print_growth(runs: int) -> int:
    """Print one line for each kind of request. Return 1 if a cost grows too fast."""
    print(f"{'ms of CPU':44}{'usual':>8}{f'{GROWTH} times':>10}{'ratio':>7}")
    steep = []
    for name, case in growth.CASES.items():
        usual_s, large_s = (min(case_s(case, size) for _ in range(runs)) for size in (1, GROWTH))
        print(f"{name:44}{usual_s * 1e3:8.2f}{large_s * 1e3:10.2f}{large_s / usual_s:7.1f}", flush=True)
        if large_s > GROWTH_RATIO_MAX * usual_s:
            steep.append(name)
    print(f"grows more than {GROWTH_RATIO_MAX} times: {'; '.join(steep) or 'nothing'}")
    return int(bool(steep))


def parser() -> argparse.ArgumentParser:
    """Build the argument parser."""
    names = [*PLAIN, *scripts.NAMES, THROUGH_ROLE]
    arguments = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    arguments.add_argument(
        "scripts", nargs="*", default=names, help=f"files, or any of {' '.join(names)} (default all)"
    )
    arguments.add_argument("--connections", type=positive, default=50, help="default 50")
    arguments.add_argument("--workers", type=positive, default=1, help="workers on each connection (default 1)")
    arguments.add_argument("--batches", type=positive, default=42, help="batches to measure (default 42)")
    arguments.add_argument("--runs", type=positive, default=7, help="how often to replay them (default 7)")
    arguments.add_argument("--growth", action="store_true", help="try each kind of request at ten times its size")
    return arguments


def main(arguments: Sequence[str]) -> int:
    """Print one line for each script. Return 1 if one is malformed or gets an error."""
    options = parser().parse_args(arguments)
    if options.growth:
        return print_growth(options.runs)
    for name in options.scripts:
        try:
            script = _script_of(name)
            workers = 1 if script.reconnects else options.workers
            recording = Recorder(script, options.connections, workers).record(options.batches)
        except (ScriptError, LoadError, OSError) as error:
            print(f"request_path: {error}", file=sys.stderr)
            return 1
        print(f"{name:10} {request_us(recording, options.runs):7.2f} µs a request  crc={recording.crc:08x}", flush=True)
    return 0


if __name__ == "__main__":
    gc.set_threshold(*GC_THRESHOLDS)
    sys.exit(main(sys.argv[1:]))
