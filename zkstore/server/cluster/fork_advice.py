"""Tells an operator about a fork: what has happened, which writes only one side has, and how to resolve it.

Servers have *forked* if their histories have diverged. They find that out from each other's *lineage*, a summary of
a log's epochs (`consensus.forks`). In a `ForkedPeer`, `theirs` counts the writes that only that peer holds, and `ours`
counts those that only this server holds.

A *side* is a group of servers that have forked from this one in the same way. Both sides log a warning. A server
advises `zkstore reset` only if no write can be lost by that: the server cannot serve, and a side with a leader has all
of that server's writes. In any other case, the warning tells the operator how to compare the sides and choose one.
"""

from collections import defaultdict
from collections.abc import Iterator, Mapping
from datetime import UTC, datetime, timedelta
from shlex import quote
from typing import Final

from zkstore.consensus.forks import MEMORY_MS, NO_WRITES, Fork, ForkedPeer, ForkKind
from zkstore.consensus.membership import WILDCARDS, host_and_port
from zkstore.consensus.state import PeerState
from zkstore.protocol.messages import LOOKING, Writes
from zkstore.server.config.config import Config
from zkstore.server.health.judgement import servers_text
from zkstore.storage.directory import DataDirectory

_CAUSES: Final = {
    ForkKind.RESTORED: "The data of {} was restored, imported or written standalone, and the ensemble did not begin"
    " with it",
    ForkKind.COPIED: "The data of {} is a copy that has gone on in an ensemble at other addresses",
    ForkKind.FORCED: "The data of {} has gone on after a forced change of members",
    ForkKind.DIVERGED: "One side lacks txns that the other has committed, as after a copy or an old disk has gone on",
    ForkKind.FOREIGN: "Their ensembles differ, as after a standalone start, or with wrong server.N lines or dataDir",
}
_STANDALONE: Final = "The data of {} has gone on standalone, after a start without the server.N lines"
_MANUAL: Final = '"Choose a side" in `zkstore manual recovery`'
_SOURCE_BYTES_MAX: Final = 512
_TIME_MS_MAX: Final = 1 << 47  # A datetime ends with the year 9999.


def warnings(
    state: PeerState,
    foreign_ids: Mapping[int, bytes],
    directory: DataDirectory,
    *,
    ran_alone: bool,
    is_by_id: bool = False,
) -> dict[str, str]:
    """Map a line for each fork to that line without its counts of writes, which grow while a side serves.

    `foreign_ids` maps each member of another ensemble to that ensemble's id. `ran_alone` means that this server's
    newest epoch is from a standalone start. `is_by_id` names this server by its id, for readers on other machines.
    """
    me = servers_text([state.settings.server_id]) if is_by_id else "this server"
    lines = {}
    for side in _sides(state, foreign_ids):
        what, cause, *advice = _sentences(state, side, directory, ran_alone, me)
        lines[". ".join([what, cause, *_count(state, side, me), *advice])] = ". ".join([what, cause, *advice])
    return lines


def counts(state: PeerState, foreign_ids: Mapping[int, bytes]) -> list[str]:
    """Return only the sentences about each side's writes. They name no host and no file."""
    me = servers_text([state.settings.server_id])
    return [text for side in _sides(state, foreign_ids) for text in _count(state, side, me)]


def diff_source(state: PeerState, config: Config, directory: DataDirectory) -> tuple[str, ...]:
    """Return the arguments with which `zkstore diff` finds this server's tree: its address, or its directories.

    The result is empty if they cannot be sent in a handshake.
    """
    host, port = config.client_host, config.client_port
    if port is None:
        host, port = config.secure_client_host, config.secure_client_port
    if host in WILDCARDS and (line := state.own_line) is not None:
        host = line.addresses[0].host

    if state.role == LOOKING or not port or host in WILDCARDS:
        # The log's directory is listed only if it is a separate one.
        source = tuple(map(str, dict.fromkeys((directory.root, directory.log_root))))
    else:
        source = (host_and_port(host, port),)

    text = "".join(source)
    return source if text.isprintable() and len(text.encode()) <= _SOURCE_BYTES_MAX else ()


def _sides(state: PeerState, foreign_ids: Mapping[int, bytes]) -> list[dict[int, ForkedPeer]]:
    """Group the forked servers into sides. Each side is keyed by server id."""
    # A member of another ensemble counts as forked even if it has sent no lineage.
    unheard = dict.fromkeys(foreign_ids, ForkedPeer(Fork(ForkKind.FOREIGN), None, state.running_ms))
    sides: dict[tuple[Fork, bytes | None], dict[int, ForkedPeer]] = defaultdict(dict)
    for server_id, forked in sorted({**unheard, **state.forked.by_id}.items()):
        sides[forked.fork, foreign_ids.get(server_id)][server_id] = forked
    return list(sides.values())


def _best_id(state: PeerState, side: dict[int, ForkedPeer]) -> int:
    """Return the server that represents a side.

    Prefer a server that is serving, and then the one with the most writes that this server lacks.
    """
    return max(side, key=lambda each: (_serves(state, side[each]), side[each].theirs or ()))


def _count(state: PeerState, side: dict[int, ForkedPeer], me: str) -> Iterator[str]:
    """Yield a sentence about the writes that only one of the two sides has, if the other side has sent its lineage."""
    other = side[_best_id(state, side)]
    if other.lineage is not None:
        since = f"After zxid {other.shared_zxid:#x}" if other.shared_zxid else "With no txn known to be shared"
        theirs = f"{servers_text(side)} alone {'holds' if len(side) == 1 else 'hold'} {_text(other.theirs)}"
        yield f"{since}, {me} alone holds {_text(other.ours)}, and {theirs}"


def _sentences(
    state: PeerState, side: dict[int, ForkedPeer], directory: DataDirectory, ran_alone: bool, me: str
) -> Iterator[str]:
    """Yield a sentence on what has happened, one on its cause, and then the advice."""
    other_id = _best_id(state, side)
    other = side[other_id]
    others = servers_text(side)
    is_looking = state.role == LOOKING
    yield f"the history of {me} has forked from that of {others}, so they refuse each other"
    # `is_here` means that this server's side is the one that was restored, copied or forced.
    if ran_alone and is_looking and not other.fork.is_here:
        yield _STANDALONE.format(me)
    else:
        yield _CAUSES[other.fork.kind].format(me if other.fork.is_here else others)

    # The other side has forced a change of members, and its log contains all of this server's log.
    is_prefix = other.fork == Fork(ForkKind.FORCED) and state.logged_zxid == other.shared_zxid
    if is_prefix and is_looking:
        yield f"{me.capitalize()} has no txn of its own, and follows the side that goes on"
        return
    if is_looking and other.ours == NO_WRITES and _serves(state, other) and _is_left_out(state, side):
        yield (
            f"To take over the history of {others}, stop {me} while it still waits, run"
            f" `{directory.command('reset')}`, and start it again with all server.N lines."
            " That leaves an empty data directory, and keeps the old data aside"
        )
        return
    if not is_looking and other.theirs == NO_WRITES:
        yield f"{me.capitalize()} goes on; the other side's log names the cure"
        return

    yield f"{me.capitalize()} waits with its data" if is_looking else f"{me.capitalize()} goes on"
    if other.lineage is not None:
        yield from _diff({state.settings.server_id: state.forked.source, other_id: other.lineage.source})
    yield f"Change no data before you have read {_MANUAL}"


def _diff(sources: dict[int, tuple[str, ...]]) -> Iterator[str]:
    """Yield the command that compares two servers' trees, given the `diff_source` of each."""
    # A source with a log directory goes first. Otherwise the order is alphabetical, so both sides print the same
    # command.
    first, second = sorted(sources.values(), key=lambda source: (-len(source), source))
    # `zkstore diff` takes a log directory only for its first argument. The manual covers the other cases.
    if len(second) != 1 or first == second:
        return

    place, *log_directories = first
    words = [place, *second]
    if log_directories:
        words += ["--log-directory", log_directories[0]]
    directories = [server_id for server_id, source in sources.items() if source[0].startswith("/")]
    where = f" on a machine that has the data of {servers_text(directories)}" if directories else ""
    yield f"To compare the two, run `zkstore diff {' '.join(map(quote, words))}`{where}"


def _serves(state: PeerState, other: ForkedPeer) -> bool:
    """Return whether the forked peer has said lately that it has a leader, and does not wait because of a fork."""
    lineage = other.lineage
    is_heard = state.running_ms - other.heard_ms < MEMORY_MS
    return is_heard and lineage is not None and bool(lineage.has_leader) and not lineage.is_waiting


def _is_left_out(state: PeerState, side: dict[int, ForkedPeer]) -> bool:
    """Return whether this server will stay unable to accept writes, so that the advice to reset it stays safe."""
    # After a forced change of members, each side may have its own quorum. This server is then left out only if it waits
    # for a peer of the other side. After any other fork, it is left out if the other side holds a quorum of this
    # server's members.
    if any(other.fork.kind is ForkKind.FORCED for other in side.values()):
        return any(other.theirs is not None and state.forked.waits_for(other) for other in side.values())
    return (state.local_members or state.config).has_quorum(set(side))


def _text(writes: Writes | None) -> str:
    if writes is None:
        return "writes that are not counted yet"
    if not writes.found:
        return f"{_amount(writes.unread, 'txn')} that may be writes" if writes.unread else "no write"
    since = datetime.fromtimestamp(0, UTC) + timedelta(milliseconds=min(max(writes.since_ms, 0), _TIME_MS_MAX))
    text = f"{_amount(writes.found, 'write')} from {since:%Y-%m-%d %H:%M:%S} UTC on"
    return f"{text} (and {_amount(writes.unread, 'txn')} not read)" if writes.unread else text


def _amount(count: int, noun: str) -> str:
    return f"{count:,} {noun}{'' if count == 1 else 's'}"
