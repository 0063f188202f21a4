"""What an ACL lets the public do. The public is every client without a login, from any address."""

from collections.abc import Sequence

from zkstore.model.acl import ALL, READ, WRITE, Acl


def public_perms(acl: Sequence[Acl]) -> int:
    """Return the permissions that `acl` grants to the public. An empty ACL grants all."""
    perms = 0 if acl else ALL
    for entry in acl:
        if entry.scheme == "world" or (entry.scheme == "ip" and _is_every_address(entry.id)):
            perms |= entry.perms
    return perms & ALL


def is_public(acl: Sequence[Acl]) -> bool:
    """Return whether the public may read a znode with `acl`."""
    return bool(public_perms(acl) & READ)


def opens(acl: Sequence[Acl], former: Sequence[Acl]) -> int:
    """Return which of READ and WRITE the public has under `acl`, but not under `former`."""
    return public_perms(acl) & ~public_perms(former) & (READ | WRITE)


def _is_every_address(network: str) -> bool:
    _, slash, bits = network.partition("/")
    return bool(slash) and not bits.lstrip("+0")  # Java also reads `/00` and `/+0` as 0.
