"""Runs `zkstore forget` on live servers. The request is a znode, and each server adds its report as a child."""

from __future__ import annotations

import secrets
import ssl
from collections.abc import Iterable
from typing import Final

import trio

from zkstore.cli.common import connect_errors
from zkstore.client import Client, connect, connect_string, dial_tcp, dial_tls
from zkstore.consensus import membership
from zkstore.errors import ClientError, InvalidAclError, NoAuthError, NodeExistsError, UnimplementedError
from zkstore.model import forget_requests
from zkstore.model.forget_requests import FORGOTTEN, SUPER_ACL, ForgetReport
from zkstore.model.forgetting import SCRATCH_BYTES, ForgetTarget

_POLL_INTERVAL_S: Final = 0.2
_CONNECT_TIMEOUT_MS: Final = 10_000
_CONFIG: Final = "/zookeeper/config"


def forget(
    servers: str,
    auth: Iterable[tuple[str, bytes]],
    tls: ssl.SSLContext | None,
    wanted: ForgetTarget,
    who: str,
    wait_s: float,
) -> tuple[dict[int, ForgetReport], list[int]]:
    """Return the reports by server id, and the servers that did not report within `wait_s`. Raises ZkStoreError."""
    return trio.run(_forget, servers, list(auth), tls, wanted, who, wait_s)


async def _forget(
    servers: str,
    auth: list[tuple[str, bytes]],
    tls: ssl.SSLContext | None,
    wanted: ForgetTarget,
    who: str,
    wait_s: float,
) -> tuple[dict[int, ForgetReport], list[int]]:
    named = connect_string.parse(servers)
    if named.chroot:
        path = wanted.path if wanted.path != b"/" else b""
        wanted = wanted._replace(path=named.chroot.encode() + path)
    addresses = ",".join(map(str, named.addresses))
    dial = dial_tcp if tls is None else dial_tls(tls)
    connect_errors.warn_if_nothing_listens(addresses)
    async with connect(addresses, auth=auth, dial=dial, connect_timeout_ms=_CONNECT_TIMEOUT_MS) as client:
        await require_super(client, "erase data from history")
        name = secrets.token_hex(8)
        await _request(client, name, wanted, who)
        config, _ = await client.get(_CONFIG)
        members = set(membership.parse(config).by_id) if config else set()
        reports: dict[int, ForgetReport] = {}
        with trio.move_on_after(wait_s):
            while not reports or not members <= reports.keys():
                await trio.sleep(_POLL_INTERVAL_S)
                reports |= await _reports(client, name, reports)
                if any(report.is_alone for report in reports.values()):
                    return reports, []  # A standalone server's config znode may still list former members.
        return reports, sorted(members - reports.keys())


async def require_super(client: Client, what: str) -> None:
    """Raise ClientError unless the client is the user super. `what` names the operation for the message."""
    try:
        identities = await client.who_am_i()
    except UnimplementedError:
        return  # An older server lacks whoAmI. It will reject the operation itself.
    if not any(identity.scheme == "super" for identity in identities):
        raise ClientError(
            f"only the user super may {what}; log in with --auth-file or ZKSTORE_AUTH (see `zkstore manual security`)"
        )


async def make_parent(client: Client, path: str) -> None:
    """Create the parent znode for requests, with an ACL that lets only the user super add or remove one.

    Raises InvalidAclError if the leader runs release 0.1.0.
    """
    try:
        await client.create(path, acl=SUPER_ACL)
    except NodeExistsError:
        if (await client.get_acl(path))[0] != SUPER_ACL:
            await client.set_acl(path, SUPER_ACL)


async def _request(client: Client, name: str, wanted: ForgetTarget, who: str) -> None:
    """Write the request, in one transaction with the random scratch data that belongs to it."""
    path, scratch = forget_requests.path_of(name).decode(), forget_requests.scratch_of(name).decode()
    try:
        await make_parent(client, FORGOTTEN.decode())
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


async def _reports(client: Client, name: str, known: dict[int, ForgetReport]) -> dict[int, ForgetReport]:
    """Fetch the reports that are not in `known` yet."""
    path = forget_requests.path_of(name).decode()
    znodes = await client.children_with_data(path)
    return {int(n): forget_requests.decode_report(data) for n, (data, _) in znodes.items() if int(n) not in known}
