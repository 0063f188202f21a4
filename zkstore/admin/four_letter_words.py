"""The four-letter words: a client sends one to the client port, and the server replies and closes the connection.

The output matches ZooKeeper's byte for byte, because scripts, dashboards and client libraries parse it. The exception
is `hash`: it lists zkstore's own digests, taken at segment boundaries, so it can only compare zkstore servers.

A reply that grows with the connections, sessions or watches is produced in pieces, while the server goes on serving.
Its lines may therefore describe different moments.

Source: ZooKeeper administrator's guide, "The Four Letter Words"; compared with a running Apache 3.8.
"""

from __future__ import annotations

import struct
from collections import defaultdict
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from typing import Final

from zkstore.admin import java_format, server_info
from zkstore.model.escaping import escape_line
from zkstore.model.integers import hex_text
from zkstore.server.stats import ConnectionStats, EnsembleStats, ExpiryBucket
from zkstore.server.view import ServerView
from zkstore.version import ZOOKEEPER_VERSION
lazy from zkstore.server.metrics.reading import for_mntr

_TRACE_MASK_STRUCT: Final = struct.Struct(">q")
_PIECE_BYTES: Final = 32 << 10  # Producing a piece of this size takes about one time slice (`flow.turns`).
_LINE_BYTES: Final = 64  # This is added to each line's length, because even an empty line costs work.


class FourLetterWords:
    """Runs four-letter words against one server.

    `allowed` is the configured whitelist, in which `*` allows all words.
    """

    def __init__(self, view: ServerView, allowed: Iterable[str]) -> None:
        self._view = view
        listed = {word.encode() for word in allowed}
        self._allowed = WORDS if b"*" in listed else WORDS & listed

    def run(self, word: bytes, following: bytes = b"") -> bytes | Iterator[bytes] | None:
        """Return the reply to `word`, which is one of `WORDS`. `following` holds the bytes received after it.

        Returns None if the word's argument is still incomplete.
        """
        if word not in self._allowed:
            return b"%b is not executed because it is not in the whitelist.\n" % word
        if word == b"stmk":
            return self._set_trace_mask(following)
        if word == b"gtmk":
            return b"%d" % self._view.trace_mask
        if word in _ALWAYS_AVAILABLE:
            return _ALWAYS_AVAILABLE[word](self._view).encode()
        if not self._view.is_serving():
            return f"{server_info.NOT_SERVING}\n".encode()
        if word in _IN_TURNS:
            return _pieces(_IN_TURNS[word](self._view))
        return _WHILE_SERVING[word](self._view).encode("utf-8", "replace")

    def _set_trace_mask(self, following: bytes) -> bytes | None:
        if len(following) < _TRACE_MASK_STRUCT.size:
            return None
        (self._view.trace_mask,) = _TRACE_MASK_STRUCT.unpack_from(following)
        return b"%d" % self._view.trace_mask


def _pieces(lines: Iterable[str]) -> Iterator[bytes]:
    """Join lines into pieces. An empty line stands for work that has no output yet."""
    piece: list[str] = []
    size = 0
    for line in lines:
        piece.append(line)
        size += _LINE_BYTES + len(line)
        if size >= _PIECE_BYTES:
            yield "".join(piece).encode("utf-8", "replace")
            piece = []
            size = 0
    yield "".join(piece).encode("utf-8", "replace")


# --- words that work in any server state ----------------------------------------------------------


def _ruok(_: ServerView) -> str:
    return "imok"


def _isro(view: ServerView) -> str:
    if not view.is_serving():
        return "null"
    return "ro" if view.is_read_only() else "rw"


def _envi(_: ServerView) -> str:
    return "Environment:\n" + "".join(f"{key}={value}\n" for key, value in server_info.environment().items())


# --- words that need a serving server -------------------------------------------------------------


def _conf(view: ServerView) -> Iterator[str]:
    values = server_info.settings(view)
    sizes = view.directory_sizes()
    for key, value in values.items():
        yield f"{key}={value}\n"
        if key == "dataDir":
            yield f"dataDirSize={sizes.data_bytes}\n"
        elif key == "dataLogDir":
            yield f"dataLogSize={sizes.log_bytes}\n"
    yield _ensemble_conf(view)


def _ensemble_conf(view: ServerView) -> str:
    """Return the ensemble's part of `conf`: its settings and, if there is a leader, its members (no final newline)."""
    configured = view.config().ensemble
    ensemble = view.ensemble()
    if configured is None:
        return ""
    me = configured.me if ensemble is None else ensemble.members.by_id.get(ensemble.server_id, configured.me)
    values = {
        "initLimit": configured.settings.init_limit,
        "syncLimit": configured.settings.sync_limit,
        "electionAlg": 3,  # FastLeaderElection, the only algorithm that ZooKeeper still has.
        "electionPort": "|".join(str(address.election_port) for address in me.addresses),
        "quorumPort": "|".join(str(address.peer_port) for address in me.addresses),
        "peerType": 0 if me.is_voter else 1,
    }
    lines = "".join(f"{key}={value}\n" for key, value in values.items())
    return lines if ensemble is None else f"{lines}membership: \n{ensemble.members.format()}"


def _dirs(view: ServerView) -> Iterator[str]:
    sizes = view.directory_sizes()
    yield f"datadir_size: {sizes.data_bytes}\nlogdir_size: {sizes.log_bytes}\n"


def _srvr(view: ServerView) -> str:
    return _version_lines(view) + _overview_lines(view)


def _stat(view: ServerView) -> Iterator[str]:
    yield f"{_version_lines(view)}Clients:\n"
    yield from (f" {_connection(stats)})\n" for stats in view.connections())
    yield f"\n{_overview_lines(view)}"


def _version_lines(view: ServerView) -> str:
    read_only = "READ-ONLY mode; serving only read-only clients\n" if view.is_read_only() else ""
    return f"Zookeeper version: {ZOOKEEPER_VERSION}\n{read_only}"


def _overview_lines(view: ServerView) -> str:
    stats = view.overview()
    ensemble = view.ensemble()
    average = java_format.double(stats.latency_avg_ms)
    return (
        f"Latency min/avg/max: {stats.latency_min_ms}/{average}/{stats.latency_max_ms}\n"
        f"Received: {stats.received}\n"
        f"Sent: {stats.sent}\n"
        f"Connections: {stats.connections}\n"
        f"Outstanding: {stats.outstanding}\n"
        f"Zxid: {hex_text(stats.zxid)}\n"
        f"Mode: {stats.mode}\n"
        f"Node count: {stats.node_count}\n" + _proposal_sizes(stats.mode, ensemble)
    )


def _proposal_sizes(mode: str, ensemble: EnsembleStats | None) -> str:
    """Return the line that a leader adds to `srvr` and `stat`. Here a proposal is a segment of one or more txns."""
    if ensemble is None or mode != "leader":
        return ""
    return "Proposal sizes last/min/max: " + "/".join(map(str, ensemble.proposal_bytes)) + "\n"


def _connection(stats: ConnectionStats) -> str:
    """Return the part of a connection's line that `stat` and `cons` share."""
    address = java_format.socket_address(stats.host, stats.port)
    return f"{address}[{stats.interest:x}](queued={stats.queued},recved={stats.received},sent={stats.sent}"


def _cons(view: ServerView) -> Iterator[str]:
    yield from (f" {_connection(stats)}{_session(stats)})\n" for stats in view.connections())
    yield "\n"


def _session(stats: ConnectionStats) -> str:
    session = stats.session
    if session is None:
        return ""
    last_cxid = f",lcxid={hex_text(session.last_cxid)}" if session.last_cxid >= 0 else ""
    return (
        f",sid={hex_text(session.session_id)},lop={session.last_operation}"
        f",est={session.established_ms},to={session.timeout_ms}{last_cxid}"
        f",lzxid={hex_text(session.last_zxid)},lresp={session.last_response_ms}"
        f",llat={session.last_latency_ms},minlat={session.latency_min_ms}"
        f",avglat={int(session.latency_avg_ms)},maxlat={session.latency_max_ms}"
    )


def _crst(view: ServerView) -> str:
    view.reset_connection_statistics()
    return "Connection stats reset.\n"


def _srst(view: ServerView) -> str:
    view.reset_server_statistics()
    return "Server stats reset.\n"


def _dump(view: ServerView) -> Iterator[str]:
    """List sessions by expiry time, ephemerals by session, and connections by expiry time."""
    by_expiry: defaultdict[int, list[ConnectionStats]] = defaultdict(list)
    for stats in view.connections():
        by_expiry[stats.expires_ms].append(stats)
        yield ""

    yield "SessionTracker dump:\n"
    yield from _sessions(view)

    ephemerals = list(view.ephemerals().items())
    yield f"ephemeral nodes dump:\nSessions with Ephemerals ({len(ephemerals)}):\n"
    for session_id, paths in ephemerals:
        yield f"{hex_text(session_id)}:\n"
        yield from map(_path_line, list(paths))

    yield "Connections dump:\n"
    yield from _expiry_sets("Connections", sorted(by_expiry.items()), _connection_line)


def _sessions(view: ServerView) -> Iterator[str]:
    """List the global sessions, preceded by the local ones if local sessions are enabled."""
    local = view.local_expiry_buckets()
    if local is not None:
        yield from _session_sets("Local Session", local)
    if view.overview().mode in ("follower", "observer"):  # A learner leaves the expiry to the leader.
        timeouts = view.session_timeouts()
        yield f"Global Sessions({len(timeouts)}):\n"
        yield from (f"{hex_text(each)}\t{timeouts[each]}ms\n" for each in sorted(timeouts))
    else:
        yield from _session_sets("Session" if local is None else "Global Session", view.expiry_buckets())


def _session_sets(title: str, buckets: Iterable[ExpiryBucket]) -> Iterator[str]:
    return _expiry_sets(title, [(bucket.expires_ms, bucket.session_ids) for bucket in buckets], _session_line)


def _expiry_sets[T](
    title: str, buckets: Sequence[tuple[int, Collection[T]]], line: Callable[[T], str]
) -> Iterator[str]:
    """Format "(buckets)/(entries)", followed by each bucket's time and entries."""
    yield f"{title} Sets ({len(buckets)})/({sum(len(entries) for _, entries in buckets)}):\n"
    for at_ms, entries in buckets:
        yield f"{len(entries)} expire at {java_format.date(at_ms)}:\n"
        yield from map(line, entries)


def _connection_line(stats: ConnectionStats) -> str:
    session_id = hex_text(stats.session.session_id if stats.session is not None else 0)
    return f"\tip: {java_format.socket_address(stats.host, stats.port)} sessionId: {session_id}\n"


def _session_line(session_id: int) -> str:
    return f"\t{hex_text(session_id)}\n"


def _path_line(path: bytes) -> str:
    return f"\t{_path(path)}\n"


def _hash(view: ServerView) -> Iterator[str]:
    yield from (f"{zxid:x}: {digest}\n" for zxid, digest in view.digests())


def _mntr(view: ServerView) -> Iterator[str]:
    for name, value in for_mntr(view).items():
        yield f"zk_{name}\t{java_format.double(value) if isinstance(value, float) else value}\n"


def _wchs(view: ServerView) -> str:
    totals = view.watch_totals()
    return f"{totals.connections} connections watching {totals.paths} paths\nTotal watches:{totals.watches}\n"


def _wchp(view: ServerView) -> Iterator[str]:
    for path, session_ids in view.data_watches():
        yield f"{_path(path)}\n"
        yield from map(_session_line, session_ids)
    yield "\n"


def _wchc(view: ServerView) -> Iterator[str]:
    for session_id, paths in view.watched_paths():
        yield f"{hex_text(session_id)}\n"
        yield from map(_path_line, paths)
    yield "\n"


def _path(path: bytes) -> str:
    r"""Escape a path to one line, so that a watch on /a\n0x1 cannot be mistaken for another session."""
    return escape_line(path.decode("utf-8", "replace"))


_ALWAYS_AVAILABLE: Final[dict[bytes, Callable[[ServerView], str]]] = {b"envi": _envi, b"isro": _isro, b"ruok": _ruok}

_WHILE_SERVING: Final[dict[bytes, Callable[[ServerView], str]]] = {
    b"crst": _crst,
    b"srst": _srst,
    b"srvr": _srvr,
    b"wchs": _wchs,
}

# These words have long replies, or read the disk. So they run in slices, and take turns with other work.
_IN_TURNS: Final[dict[bytes, Callable[[ServerView], Iterator[str]]]] = {
    b"conf": _conf,
    b"cons": _cons,
    b"dirs": _dirs,
    b"dump": _dump,
    b"hash": _hash,
    b"mntr": _mntr,
    b"stat": _stat,
    b"wchc": _wchc,
    b"wchp": _wchp,
}

WORDS: Final = frozenset({b"gtmk", b"stmk", *_ALWAYS_AVAILABLE, *_WHILE_SERVING, *_IN_TURNS})
"""Every word that is recognised in the first four bytes of a connection, whether whitelisted or not."""
