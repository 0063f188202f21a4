"""Parses and validates reconfig requests, and computes the resulting membership.

Only the request's text is checked here. The leader checks what depends on its state: a pending change, a synced quorum
of the new configuration, and the version that the request names.
"""

from dataclasses import replace

from zkstore import limits
from zkstore.consensus.membership import Membership, ServerLine, checked, parse_lines, parse_member
from zkstore.errors import ConfigError, MemberIdError

_BULK = "new members"
_JOINING = "joining servers"
_LEAVING = "leaving servers"
_DIGITS_MAX = 99  # Python refuses to convert very long digit strings.


def apply_incremental(
    current: Membership, joining: str | None, leaving: str | None, *, version: int, voters_min: int = 2
) -> Membership:
    """Apply an incremental change: remove the ids in `leaving`, then add or replace the lines in `joining`.

    Both lists are comma-separated. As in ZooKeeper, a leaving id that is not a member is ignored.

    Raises:
        ConfigError: The request or the resulting membership is invalid.
        MemberIdError: An id is not a number.
    """
    if current.groups:
        raise ConfigError(
            "servers can join or leave one by one only where the majority decides; "
            "this ensemble has groups: give all new members with their groups and weights"
        )
    members = dict(current.by_id)
    for server_id in _leaving_ids(leaving):
        members.pop(server_id, None)
    for member in _joining_members(joining):
        members[member.server_id] = member
    changed = replace(current, members=tuple(members[server_id] for server_id in sorted(members)), version=version)
    return _validated(changed, "the change", voters_min)


def apply_bulk(new_members: str, *, version: int, voters_min: int = 2) -> Membership:
    """Apply a bulk change: a whole configuration, separated by commas or newlines. A version line is ignored.

    Raises:
        ConfigError: A line or the resulting membership is invalid.
    """
    parts = [part for line in new_members.split("\n") for part in line.split(",")]
    return _validated(replace(parse_lines(parts, _BULK), version=version), _BULK, voters_min)


def _leaving_ids(leaving: str | None) -> list[int]:
    ids = []
    for part in _parts(leaving):
        if not _is_id(part):
            raise MemberIdError(f"{_LEAVING}: {part!r:.60} is not a server id; give numbers such as 3,4")
        ids.append(int(part))
    return ids


def _joining_members(joining: str | None) -> list[ServerLine]:
    members: dict[int, ServerLine] = {}
    for part in _parts(joining):
        key, is_setting, spec = (piece.strip() for piece in part.partition("="))
        if not is_setting:
            raise ConfigError(
                f"{_JOINING}: {part!r} is not a server line; give server.N=host:peerPort:electionPort;clientPort"
            )
        # ZooKeeper's clients write `server.N`, but its server also accepts the bare number.
        number = key.rpartition(".")[2]
        if not _is_id(number):
            raise MemberIdError(f"{_JOINING}: {key!r:.60} does not end in a server id; give server.N=...")
        member = parse_member(int(number), spec, f"{_JOINING}: {key}")
        if member.server_id in members:
            raise ConfigError(f"{_JOINING}: server.{member.server_id} is named twice; remove one")
        if member.client is None and member.secure_client is None:
            raise ConfigError(f"{_JOINING}: {key}={spec} has no client port; add ;clientPort at the end")
        members[member.server_id] = member
    return list(members.values())


def _is_id(text: str) -> bool:
    """Return whether the text is a decimal number that is short enough for Python to convert."""
    return text.isascii() and text.isdigit() and len(text) <= _DIGITS_MAX


def _parts(text: str | None) -> list[str]:
    return [part.strip() for part in (text or "").split(",") if part.strip()]


def _validated(membership: Membership, where: str, voters_min: int) -> Membership:
    """Validate and return a membership. It needs enough voters, and hosts that fit into the peer handshake."""
    for member in membership.members:
        longest = max(len(address.host.encode()) for address in member.addresses)
        if longest > limits.PEER_HOST_BYTES_MAX:
            raise ConfigError(
                f"{where}: a host of server.{member.server_id} has {longest} bytes; "
                f"give a name or an address of at most {limits.PEER_HOST_BYTES_MAX}"
            )
    if len(membership.voters) < voters_min:
        raise ConfigError(
            f"{where}: {len(membership.voters)} participants would be left, at least {voters_min} must be; "
            "keep or add some, or set standaloneEnabled=false to allow a single one"
        )
    return checked(membership, where)
