"""What an ACL lets the public do. The public is every client without a login, from any address."""

from collections.abc import Sequence

from zkstore.model.acl import ALL, READ, WRITE, Acl


def public_perms(acl: Sequence[Acl]) -> int:
    """Return the permissions that `acl` grants to the public. An empty ACL grants all."""
    perms = 0 if acl else ALL
    for entry in acl:
        if _names_the_public(entry):
            perms |= entry.perms
    return perms & ALL


def is_public(acl: Sequence[Acl]) -> bool:
    """Return whether the public may read a znode with `acl`."""
    return bool(public_perms(acl) & READ)


def opens(acl: Sequence[Acl], former: Sequence[Acl]) -> int:
    """Return which of READ and WRITE the public has under `acl`, but not under `former`."""
    return public_perms(acl) & ~public_perms(former) & (READ | WRITE)


def narrowed(acl: Sequence[Acl], limit: Sequence[Acl]) -> tuple[Acl, ...]:
    """Return `acl` without what it `opens` beyond `limit`."""
    excess = opens(acl, limit)
    return tuple(entry._replace(perms=entry.perms & ~excess) if _names_the_public(entry) else entry for entry in acl)


def _names_the_public(entry: Acl) -> bool:
    _, slash, bits = entry.id.partition("/")
    # Java also reads `/00` and `/+0` as the network of all addresses.
    return entry.scheme == "world" or (entry.scheme == "ip" and bool(slash) and not bits.lstrip("+0"))
