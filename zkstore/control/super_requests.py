"""Asks an ensemble to erase data from its history (to "forget" it), or to downgrade.

The user super writes each request as a znode. The servers answer in that znode or in its children.
"""

from __future__ import annotations

import secrets
from collections.abc import Collection, Mapping
from typing import Final, NamedTuple

import trio

from zkstore.client import Client
from zkstore.consensus import membership
from zkstore.errors import ClientError, InvalidAclError, NoAuthError, NodeExistsError, NoNodeError, UnimplementedError
from zkstore.model import downgrade_request, forget_requests
from zkstore.model.client_limits import LIMITS
from zkstore.model.downgrade_request import DOWNGRADE, ORDER, DowngradeRequest
from zkstore.model.forget_requests import FORGOTTEN, SUPER_ACL, ForgetReport
from zkstore.model.forgetting import SCRATCH_BYTES, ForgetTarget

_POLL_INTERVAL_S: Final = 0.1
_CONFIG: Final = "/zookeeper/config"


class ForgetResult(NamedTuple):
    """The reports by server id (0 for an offline directory), and the ids of servers that have not reported yet."""

    reports: Mapping[int, ForgetReport]
    missing: Collection[int] = ()


async def forget(client: Client, wanted: ForgetTarget, who: str, wait_s: float) -> ForgetResult:
    """Return the reports by server id, and the servers that did not report within `wait_s`. Raises ZkStoreError."""
    async with client:
        await _require_super(client, "erase data from history")
        name = secrets.token_hex(8)
        await _request_forgetting(client, name, wanted, who)
        config, _ = await client.get(_CONFIG)
        members = set(membership.parse(config).by_id) if config else set()
        reports: dict[int, ForgetReport] = {}
        with trio.move_on_after(wait_s):
            while not reports or not members <= reports.keys():
                await trio.sleep(_POLL_INTERVAL_S)
                znodes = await client.children_with_data(forget_requests.path_of(name).decode())
                reports |= {int(key): forget_requests.decode_report(data) for key, (data, _) in znodes.items()}
                if any(report.is_alone for report in reports.values()):
                    return ForgetResult(reports)  # A standalone server's config znode may still list former members.
        return ForgetResult(reports, sorted(members - reports.keys()))


async def _require_super(client: Client, what: str) -> None:
    """Raise ClientError unless the client is the user super. `what` names the operation for the message."""
    try:
        identities = await client.who_am_i()
    except UnimplementedError:
        return  # An older server lacks whoAmI. It will reject the operation itself.
    if not any(identity.scheme == "super" for identity in identities):
        raise ClientError(
            f"only the user super may {what}; log in with --auth-file or ZKSTORE_AUTH (see `zkstore manual security`)"
        )


async def _make_parent(client: Client, path: str) -> None:
    """Create the parent znode for requests, with an ACL that lets only the user super add or remove one.

    Raises InvalidAclError if the leader runs release 0.1.0.
    """
    try:
        await client.create(path, acl=SUPER_ACL)
    except NodeExistsError:
        acl, _ = await client.get_acl(path)
        if acl != SUPER_ACL:
            await client.set_acl(path, SUPER_ACL)


async def _request_forgetting(client: Client, name: str, wanted: ForgetTarget, who: str) -> None:
    """Write the request, and create and delete a scratch znode with random data in the same transaction.

    The servers erase that data too, so that the log's checksums cannot confirm a guess of the forgotten data.
    """
    path = forget_requests.path_of(name).decode()
    scratch = forget_requests.scratch_of(name).decode()
    try:
        await _make_parent(client, FORGOTTEN.decode())
        transaction = client.transaction()
        transaction.create(path, forget_requests.encode(wanted, who), acl=SUPER_ACL)
        transaction.create(scratch, secrets.token_bytes(SCRATCH_BYTES), acl=SUPER_ACL).delete(scratch)
        await transaction.commit()
    except InvalidAclError:
        raise ClientError(
            "the leader cannot forget. If it runs an older release, upgrade it. If it is Apache ZooKeeper, stop"
            " the observer and run this command with --data-dir on its directory"
        ) from None
    except NoAuthError:
        raise ClientError(
            "the servers accept this command from the user super only; see `zkstore manual security`"
        ) from None


async def downgrade(client: Client, who: str, wait_s: float | None) -> tuple[str, tuple[str, ...]]:
    """Request the downgrade and wait up to `wait_s` for it, or cancel it if `wait_s` is None. Raises ZkStoreError.

    Return a line for the user, and the obstacles to the downgrade. Without obstacles, the request has succeeded.
    """
    async with client:
        await _require_super(client, "downgrade the ensemble")
        return await _cancel_downgrade(client) if wait_s is None else await _request_downgrade(client, who, wait_s)


async def _request_downgrade(client: Client, who: str, wait_s: float) -> tuple[str, tuple[str, ...]]:
    """Request the downgrade. Return the outcome and any obstacles; if there are obstacles, withdraw a new request.

    The request is the znode `ORDER`, a child of `DOWNGRADE`.
    """
    was_requested = False
    try:
        await _make_parent(client, DOWNGRADE.decode())
        await client.create(ORDER.decode(), downgrade_request.encode(DowngradeRequest(who)), acl=SUPER_ACL)
    except NodeExistsError:
        was_requested = True
    except InvalidAclError:
        raise ClientError(
            "the leader already runs release 0.1.0, or Apache ZooKeeper; continue with the other servers"
        ) from None

    # The leader writes the obstacles into the request. They are None until it has done so, and () if there are none.
    hindrances: tuple[str, ...] | None = None
    with trio.move_on_after(wait_s):
        while hindrances != ():
            await trio.sleep(_POLL_INTERVAL_S)
            data, _ = await client.get(ORDER.decode())
            hindrances = downgrade_request.decode(data).hindrances
    if hindrances == ():
        outcome = "servers can now go back to release 0.1.0, one at a time; --cancel reverses this"
        if (limits := await client.exists(LIMITS.decode())) and limits.num_children:
            outcome += ". That release ignores what `zkstore limits` lists, so it lets refused addresses in"
        return outcome, ()

    hindrances = hindrances or ("no leader has accepted the downgrade in time",)
    if was_requested:  # A rollback may be under way, which relies on that request.
        return "nothing was changed; the earlier request stays until you run --cancel", hindrances
    await _cancel_downgrade(client)
    return "nothing was changed", hindrances


async def _cancel_downgrade(client: Client) -> tuple[str, tuple[str, ...]]:
    try:
        await client.transaction().delete(ORDER.decode()).delete(DOWNGRADE.decode()).commit()
    except NoNodeError:
        return "there is no downgrade to cancel", ()
    return "cancelled: the ensemble returns to the newest version once all its servers support it", ()
