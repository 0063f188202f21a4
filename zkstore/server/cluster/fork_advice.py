"""Tells an operator about a fork: what has happened, and what cures it.

Both sides of a fork log a warning. Only a server that is known to be the odd one, or that a quorum leaves out, prints
the command for its own data.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Mapping
from shlex import quote
from typing import Final

from zkstore.consensus.forks import Fork, ForkKind
from zkstore.consensus.peer import Peer
from zkstore.protocol.messages import LOOKING
from zkstore.server.health.judgement import servers_text
from zkstore.storage.directory import DataDirectory

_CAUSES: Final = {
    ForkKind.RESTORED: "was restored, imported or written standalone, and the ensemble did not begin with it",
    ForkKind.COPIED: "is a copy that has gone on in an ensemble at other addresses",
    ForkKind.FORCED: "has gone on after a forced change of members, but the omitted servers have gone on too",
    ForkKind.OMITTED: "was left behind by a forced change of members, with txns that the remaining servers lack",
}
_STANDALONE: Final = "has gone on standalone, after a start without the server.N lines"
_MANUAL: Final = "`zkstore manual recovery`"


def warnings(peer: Peer, foreign_ids: Mapping[int, bytes], directory: DataDirectory, *, ran_alone: bool) -> list[str]:
    """Return a line for each fork. `foreign_ids` has the ids of the other ensembles that members belong to."""
    sides: dict[Fork | bytes, set[int]] = defaultdict(set)
    for server_id, forked in peer.forked_peers.items():
        sides[forked.fork].add(server_id)
    for server_id, ensemble_id in foreign_ids.items():
        sides[ensemble_id].add(server_id)
    return [". ".join(_sentences(peer, side, ids, directory, ran_alone)) for side, ids in sides.items()]


def _sentences(
    peer: Peer, side: Fork | bytes, ids: set[int], directory: DataDirectory, ran_alone: bool
) -> Iterator[str]:
    others, is_looking = servers_text(ids), peer.role == LOOKING
    is_left_out = is_looking and (peer.local_members or peer.config).has_quorum(ids)
    cause = _CAUSES.get(side.kind) if isinstance(side, Fork) else None
    is_odd = isinstance(side, Fork) and side.is_here and is_looking
    yield f"the history of this server has forked from that of {others}, so they refuse each other"
    if isinstance(side, Fork) and cause is not None:
        yield f"The data of {'this server' if side.is_here else others} {cause}"
    else:
        is_odd = is_left_out
        if ran_alone and is_looking:
            yield f"The data of this server {_STANDALONE}"
        elif isinstance(side, Fork):
            yield "One side lacks txns that the other has committed, as after a copy or an old disk has taken writes"
        else:
            yield "Their ensembles differ, as after a standalone start, or with wrong server.N lines or dataDir"
    if is_odd:
        yield (
            f"To take over the history of {others}, stop this server, run `{_reset_command(directory)}`, and start it"
            " again. That leaves an empty data directory, and keeps the old data aside"
        )
        yield f"If this server has the history that you want, see {_MANUAL} instead"
    elif is_looking:
        yield f"Leave this server's data as it is until you have read the other side's log, and {_MANUAL}"
    else:
        yield f"This server goes on; see the other side's log, and {_MANUAL}"


def _reset_command(directory: DataDirectory) -> str:
    command = f"zkstore reset {quote(str(directory.root))}"
    has_own_log = directory.log_root != directory.root
    return f"{command} --log-directory {quote(str(directory.log_root))}" if has_own_log else command
