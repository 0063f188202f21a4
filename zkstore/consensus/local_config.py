"""Decides between a server's local configuration (its `server.N` lines) and the committed membership.

The operator wrote the local lines for this start, so their addresses apply at once. Data that was copied, restored or
moved must not dial the old addresses, where the original ensemble may still be running. The lines do not decide who
votes: a leader proposes that change once a quorum has been started with the same lines. Servers that leave never get
those lines, so the operator can instead declare those servers removed (see `is_agreed`).

The local lines apply until the ensemble has committed exactly these members. After that, later reconfigurations take
precedence.

The lines may omit so many voters that the rest are not a quorum of the committed membership, because hosts were lost or
this is a copy with fewer servers. Without the omitted servers, such a change could never be committed. So if none of
the omitted servers connects to this one or answers it, the lines also decide the voters (see `Peer`). All voters in the
lines must then take part in the first epoch, so that the most recent log is among them.

In this module, `named` is the membership that the local lines name, and `agreed` is the committed membership.
"""

from collections.abc import Set

from zkstore.consensus.membership import WILDCARDS, Membership, ServerLine
from zkstore.consensus.wildcard_hosts import lacks_routable_address, with_addresses

type Addresses = dict[int, list[tuple[str, int]]]
"""The (host, port) pairs to dial for each server id, in the order in which they are tried."""


def is_superseded(
    named: Membership, before: Membership, now: Membership, *, clients_decide: bool, newest_version: int = 0
) -> bool:
    """Return whether the local lines stop applying, now that the membership has changed to `now`.

    With `clients_decide`, clients may reconfigure the ensemble, and their changes are newer than the lines. A server
    that catches up also replays the memberships before `newest_version`, and a match with such an old
    membership does not count: the operator may want to return to it.
    """
    if not now.version:
        return False
    is_news = now.version > before.version
    is_done = now.has_same_members(named) and now.version >= newest_version
    return is_done or (clients_decide and is_news and not all_addresses_differ(named, now))


def is_agreed(named: Membership, committed: Membership, agreeing: Set[int], removed: Set[int]) -> bool:
    """Return whether a leader may propose its local lines. `agreeing` are the servers that have the same lines.

    One server's outdated or incomplete file must not expel the others. So omitted servers count only if the operator
    has named them as `removed`.
    """
    supporters = set(agreeing)
    if named.has_quorum(supporters):
        supporters.update(removed - named.by_id.keys())
    return committed.has_quorum(supporters)


def all_addresses_differ(named: Membership, agreed: Membership) -> bool:
    """Return whether every server's local address differs from its committed one, as after a move or a copy."""
    shared = agreed.by_id.keys() & named.by_id.keys()
    return all(agreed.by_id[one].addresses != named.by_id[one].addresses for one in shared)


def is_moving(named: Membership | None, agreed: Membership) -> bool:
    """Return whether all servers have new addresses that the ensemble has not committed yet."""
    return named is not None and agreed.version > 0 and all_addresses_differ(named, agreed)


def addresses(named: Membership | None, agreed: Membership, pending: Membership | None) -> Addresses:
    """Return the addresses to dial. `named` is the local configuration if it applies, else None.

    While only some servers have moved, both the old and the new address are tried. Wildcards are skipped.
    """
    sources = [source for source in (named, pending, agreed) if source is not None]
    if named is not None and all_addresses_differ(named, agreed):
        sources = [named]
    by_server: Addresses = {}
    for source in sources:
        for server_id, member in source.by_id.items():
            places = by_server.setdefault(server_id, [])
            dialable = [(one.host, one.peer_port) for one in member.addresses if one.host not in WILDCARDS]
            places += [place for place in dialable if place not in places]
    return by_server


def with_own_address(named: Membership, server_id: int, agreed: Membership) -> Membership:
    """Fill in this server's committed address if its local line has no usable one, unless all servers have moved."""
    mine = agreed.by_id.get(server_id)
    if mine is None or not lacks_routable_address(named, server_id) or all_addresses_differ(named, agreed):
        return named
    return with_addresses(named, server_id, mine.addresses)


def line_of(server_id: int, named: Membership | None, agreed: Membership) -> ServerLine | None:
    """Return the line that determines where a server listens, or None if there is none."""
    member = None if named is None else named.by_id.get(server_id)
    return member or agreed.by_id.get(server_id)
