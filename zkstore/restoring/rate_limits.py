"""Warns if a plan's writes would use up a rate limit that other clients share.

A limit applies to a subtree, an identity or an address. Each write in a transaction counts as one request. So after a
large transaction, the other clients under the same limit have to wait.
"""

from contextlib import suppress
from typing import Final

from zkstore import errors
from zkstore.client import internals
from zkstore.client.client import Client
from zkstore.client.operations import Operations
from zkstore.model import client_limits
from zkstore.model.client_limits import LIMITS, ClientLimit, Kind
from zkstore.model.paths import is_at_or_below
from zkstore.restoring import subtrees
from zkstore.restoring.planner import Plan, SubtreeWrite

_HARMLESS_REQUESTS_MAX: Final = 100


async def with_cautions(client: Client, plan: Plan) -> Plan:
    """Add a caution for each rate limit that the plan would use up for more than a second."""
    if sum(map(_requests_of, plan.steps)) <= _HARMLESS_REQUESTS_MAX:
        return plan
    try:
        limits = await _read(internals.without_chroot(client))
    except errors.NoAuthError:
        unknown = "there are limits that only super may read. If a rate covers these writes, its clients then wait"
        return plan._replace(cautions=[*plan.cautions, unknown])
    cautions = []
    for limit in limits:
        if limit.rate is None or limit.target.kind is Kind.SESSION:  # Other clients do not share a session's limit.
            continue
        is_subtree = limit.target.kind is Kind.SUBTREE
        duration_s = _requests_below(client, plan, limit.target.text.encode() if is_subtree else b"/") / limit.rate
        if duration_s > 1:
            condition = "" if is_subtree else "if it applies to you, "
            cautions.append(
                f"{condition}these writes use up the rate limit of the {limit.target} for up to {duration_s:,.0f} s."
                " Its other clients then wait; raise that limit first"
            )
    return plan._replace(cautions=[*plan.cautions, *cautions])


def _requests_below(client: Client, plan: Plan, top: bytes) -> int:
    """Count the requests below a server path. This is an estimate, and may be too high."""
    prefix = internals.chroot_of(client).to_server("/").rstrip(b"/")
    return sum(_requests_of(step) for step in plan.steps if is_at_or_below(prefix + step.path.encode(), top))


def _requests_of(step: SubtreeWrite) -> int:
    """A step is one request. Restoring its sequence counter takes up to `step.counter` creates, and as many deletes."""
    return 1 + 2 * step.counter


async def _read(without_chroot: Operations) -> list[ClientLimit]:
    limits = []
    async for path, record in subtrees.read(without_chroot, LIMITS.decode(), with_zookeepers=True):
        with suppress(ValueError):  # This znode is the parent of the limits, or is not a valid limit.
            limits.append(client_limits.decode(path.encode(), record))
    return limits
