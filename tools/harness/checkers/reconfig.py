"""The identity that may reconfigure an ensemble, and the check that a reconfig did what was requested."""

from typing import Final

from zkstore.consensus.membership import Membership
from zkstore.model.acl import Identity, digest_id
from zkstore.protocol.records import ReconfigRequest

CREDENTIAL: Final = b"super:secret"
"""The servers are configured with this as the super user's credential."""

IDENTITY: Final = Identity("digest", digest_id(CREDENTIAL))
"""The identity of a connection that has sent that credential."""


def mismatch(members: Membership, request: object) -> str:
    """Describe how `members` differs from what a successful reconfig requested. Return "" if it matches."""
    assert isinstance(request, ReconfigRequest), "nothing else changes members"
    lines = set(members.lines())
    if request.new_members is not None:
        wanted = set(request.new_members.split(","))
        # A request may omit a weight of 1, but a membership with groups lists it.
        odd = {line for line in wanted ^ lines if not (line.startswith("weight.") and line.endswith("=1"))}
        return ", ".join(sorted(odd))
    joining = set(request.joining.split(",")) if request.joining else set()
    left = {int(server_id) for server_id in request.leaving.split(",")} if request.leaving else set()
    return ", ".join(sorted(joining - lines) + [f"server.{server_id}" for server_id in left & members.by_id.keys()])
