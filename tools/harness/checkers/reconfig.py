"""The identity that may change the members of an ensemble, and the check that a change did what was asked."""

from __future__ import annotations

from typing import Final

from zkstore.consensus.membership import Membership
from zkstore.model.acl import Identity, digest_id
from zkstore.protocol.records import ReconfigRequest

CREDENTIAL: Final = b"super:secret"
"""The servers take it for the super user's."""

IDENTITY: Final = Identity("digest", digest_id(CREDENTIAL))
"""The identity of a connection that has sent that credential."""


def unlike(members: Membership, request: object) -> str:
    """What in `members` is not as the request, which has just been granted, would have it; empty if all of it is."""
    assert isinstance(request, ReconfigRequest), "nothing else changes members"
    lines = set(members.lines())
    if request.new_members is not None:
        wanted = set(request.new_members.split(","))
        # A weight of 1 need not be named in a request; the members name it where there are groups.
        odd = {line for line in wanted ^ lines if not (line.startswith("weight.") and line.endswith("=1"))}
        return ", ".join(sorted(odd))
    joining = set(request.joining.split(",")) if request.joining else set()
    left = {int(server_id) for server_id in request.leaving.split(",")} if request.leaving else set()
    return ", ".join(sorted(joining - lines) + [f"server.{server_id}" for server_id in left & members.by_id.keys()])
