"""Checks the promise of roles: once a login has left, it writes nothing, and learns of nothing newer.

The workload has one role, which alone admits to the znodes at and below `TOP`, and all their values contain `SECRET`.
The members are read from the role's ACL in the replayed tree, and not from the index that the servers use.

Each check is about the tree at one zxid. The rule "real time" adds that a write is ordered after every removal that was
acknowledged before it was sent.
"""

from collections.abc import Sequence
from typing import Final

from tools.harness.checkers import reconfig
from tools.harness.checkers.history import Call, RecordedConnection, SeenNotification
from tools.harness.checkers.verdict import Verdict
from zkstore.model.acl import READ, SUPER, Acl, Identity
from zkstore.model.paths import is_at_or_below
from zkstore.model.tree import Tree
from zkstore.model.txns import Change

NAME: Final = "team"
ROLE: Final = b"/zookeeper/roles/team"
TOP: Final = b"/team"
SECRET: Final = b"only for the team"


def with_roles(tree: Tree, identities: tuple[Identity, ...]) -> tuple[Identity, ...]:
    """Return a connection's identities, with what the servers add to them when they check an ACL in this tree."""
    if reconfig.IDENTITY in identities:
        return (*identities, SUPER)
    if ROLE in tree.records and any(_is_listed(each, tree.acl(ROLE)) for each in identities):
        return (*identities, Identity("role", NAME))
    return identities


def _is_listed(identity: Identity, acl: tuple[Acl, ...]) -> bool:
    return any(perms & READ and (scheme, name) == identity for perms, scheme, name in acl)


def _is_outside(tree: Tree, connection: RecordedConnection) -> bool:
    return TOP in tree.records and with_roles(tree, connection.identities) == connection.identities


def check_write(tree: Tree, zxid: int, call: Call, changes: Sequence[Change], verdict: Verdict) -> None:
    """Check the changes that a request has made. `tree` has all earlier txns."""
    if _is_outside(tree, call.connection):
        verdict.counts["leavers"] += 1
        if any(is_at_or_below(change.path, TOP) for change in changes):
            verdict.violate("leavers", zxid, f"{call!r} was applied, though its client is no member")


def check_received(tree: Tree, connection: RecordedConnection, item: Call | SeenNotification, verdict: Verdict) -> None:
    """Check a reply or an event. `tree` is at its zxid. `watches` checks the events that have none."""
    if item.zxid == -1 or not _is_outside(tree, connection):
        return
    verdict.counts["leavers"] += 1
    if isinstance(item, Call):
        is_leaked = SECRET in item.body
    else:
        is_leaked = is_at_or_below(item.path, TOP)
    if is_leaked:
        verdict.violate("leavers", item.zxid, f"{connection!r} is no member, and has received {item!r}")
