"""The HTTP commands that end a session, and that set, lift and list limits.

Only the super user and the server's owner may call them.

A command only writes znodes (`model.client_limits`), so it may be sent to any server, and all servers act on those
znodes.

A limit is *in force* once this server's limiter has a `Bucket` for it, which counts the delayed requests or the refused
connections.
"""

from __future__ import annotations

import secrets
from collections.abc import AsyncIterator, Callable, Mapping
from contextlib import asynccontextmanager, suppress
from typing import Final

import trio

from zkstore.errors import InvalidAclError, NoAuthError, NoChildrenForEphemeralsError, NodeExistsError, NoNodeError
from zkstore.model import acl as acls
from zkstore.model import client_limits
from zkstore.model.client_limits import LIMITS, Action, ClientLimit, Kind, Target
from zkstore.model.escaping import quoted
from zkstore.model.forget_requests import SUPER_ACL
from zkstore.model.integers import parse_long
from zkstore.server.commands.operator_commands import TIMEOUT_S, Call, Command, CommandError, Fields
from zkstore.server.http_rights import HttpRights, inner_caller
from zkstore.server.reports import ensemble_reports
from zkstore.server.runtime import late_imports
from zkstore.server.view import ServerView
lazy from zkstore.client.client import Client, connect

REPORT: Final = "limits"
REFUSAL_S: Final = 3_600
"""How long a refusal lasts, unless the caller says otherwise."""
_LIMITS_MAX: Final = 1_000
_CONFIRMATION_S: Final = 3  # How long to wait for a server to confirm that it has ended a session.
_POLL_S: Final = 0.02
_ATTEMPTS_MAX: Final = 3
_PARENT: Final = LIMITS.decode()
_SERVER: Final = "limits:1"  # A placeholder address: the socket is already connected.


class _Call(Call):
    """One call of a command on limits."""

    def explain(self, error: Exception) -> str:
        if isinstance(error, InvalidAclError):
            return "the leader keeps no limits: it is Apache ZooKeeper"
        return super().explain(error)

    # --- the commands -----------------------------------------------------------------------------

    async def limits(self, _: Fields) -> Fields:
        """List the rates and refusals in force. With `servers=all`, add each member's counts for them."""
        fields: Fields = {"limits": [self._row(bucket.limit) for bucket in self._replica.limiter.buckets.values()]}
        if self._request.query.get("servers") == "all":
            fields["servers"] = await ensemble_reports.listed(self._view, REPORT, self._rights, {})
        return fields

    async def limit(self, given: Fields) -> Fields:
        """Set a target's rate. A target that does not exist is accepted, but the reply flags it as a possible typo."""
        limit = client_limits.parse(Action.LIMIT, given, self.who)
        fields = await self._set(limit)
        is_missing = limit.target.kind is Kind.SUBTREE and limit.target.text.encode() not in self._replica.tree.records
        return {**fields, "is_missing": is_missing, "is_unmatched": self._is_unmatched(limit.target)}

    async def refuse(self, given: Fields) -> Fields:
        """Refuse an address. An existing refusal that lasts longer is kept, because only `lift` may end one early."""
        return await self._set(client_limits.parse(Action.REFUSE, {"duration_s": REFUSAL_S, **given}, self.who))

    async def lift(self, given: Fields) -> Fields:
        """Remove a target's rate and its refusal, or one of them."""
        target = client_limits.parse_target(given.get("target"))
        actions = [Action.LIMIT, Action.REFUSE]
        if (action := given.get("action")) is not None:
            if action not in actions:
                raise ValueError(f"action is {quoted(action)}; it has to be limit or refuse")
            actions = [Action(action)]
        self.subject = str(target)

        async with self._client() as client:
            lifted = [limit for limit in self._stored() if limit.target == target and limit.action in actions]
            if not lifted:
                raise CommandError(404, f"the {target} has no limit of its own; `zkstore limits` lists all")
            rows = list(map(self._row, lifted))
            await _delete_all(client, lifted)
            await _until(lambda: not any(map(self._is_in_force, lifted)))
        return {"lifted": rows, "others": self._others(target)}

    async def end_session(self, given: Fields) -> Fields:
        """End a session, and wait until its ephemerals are gone."""
        fields = {"target": given.get("session"), "duration_s": TIMEOUT_S}
        if fields["target"] is None:
            raise ValueError("session is missing; give its id, such as 0x100003a2b4c0007")
        order = client_limits.parse(Action.END, fields, self.who)
        self.subject = str(order.target)

        replica = self._replica
        session_id = parse_long(order.target.text)
        async with self._client() as client:
            self._require_session(order, client)
            is_global = session_id in replica.tree.sessions
            ephemerals = len(replica.tree.ephemerals.get(session_id, ()))

            # The request to end the session is stored as a znode. The server that ends the session deletes that znode.
            order = await self._store(client, order)
            with trio.move_on_after(_CONFIRMATION_S):
                await _until(lambda: order.path not in replica.tree.records)

            is_ignored = False
            if order.path in replica.tree.records:  # Deleting a missing znode would put a failure into the audit log.
                is_ignored = await _delete_all(client, [order]) > 0
            if is_ignored and not is_global:
                raise CommandError(404, f"no server that answers has the {order.target}; it may have ended already")
            if is_ignored and session_id in replica.tree.sessions:
                raise CommandError(503, "the session has not ended in time; try again")
            await _until(lambda: session_id not in replica.tree.sessions)
        return {"session": order.target.text, "ephemerals": ephemerals}

    # --- the steps of the commands ----------------------------------------------------------------

    async def _set(self, limit: ClientLimit) -> Fields:
        self.subject = limit.terms
        async with self._client() as client:
            if limit.target.kind is Kind.SESSION:
                self._require_session(limit, client)

            stored = self._stored()
            replaced = [each for each in stored if (each.action, each.target) == (limit.action, limit.target)]
            for earlier in replaced:
                if limit.action is Action.REFUSE and self._outlasts(earlier, limit):
                    return {**self._result(earlier, []), "is_unchanged": True}
            if len(stored) - len(replaced) >= _LIMITS_MAX:
                raise ValueError(f"there are {_LIMITS_MAX:,} limits already; lift some, or name a whole network")

            limit = await self._store(client, limit)
            await _delete_all(client, replaced)
            await _until(lambda: self._is_in_force(limit) or limit not in self._stored())
        return {**self._result(limit, replaced), "is_unchanged": False}

    def _outlasts(self, stored: ClientLimit, new: ClientLimit) -> bool:
        """Return whether the stored limit would still be in force when the new one ends."""
        return new.duration_s is not None and not stored.has_expired(self._replica.time_ms + 1000 * new.duration_s)

    def _result(self, limit: ClientLimit, replaced: list[ClientLimit]) -> Fields:
        return {
            "limit": self._row(limit),
            "replaced": [self._row(each) for each in replaced],
            "others": self._others(limit.target, besides=limit),
        }

    def _others(self, target: Target, besides: ClientLimit | None = None) -> list[Fields]:
        """List the rates and refusals that apply to the whole target, such as those of a wider network."""
        in_force = [bucket.limit for bucket in self._replica.limiter.buckets.values()]
        return [self._row(each) for each in in_force if each != besides and each.target.contains(target)]

    def _is_unmatched(self, target: Target) -> bool:
        """Return whether the target is an identity or an address that no client of this server has."""
        # A preauthenticated connection is one that the server's own HTTP port has opened.
        clients = [each for each in self._replica.by_session.values() if not each.is_preauthenticated]
        if target.kind is Kind.IDENTITY:
            identities = {identity for client in clients for identity in client.identities}
            return all(f"{each.scheme}:{acls.user_name(each)}" != target.text for each in identities)
        if target.kind is Kind.ADDRESS:
            peers = (client.peer for client in clients)
            networks = map(client_limits.network_of, {host for host, _ in peers})
            return not any(target.contains(Target(Kind.ADDRESS, str(each))) for each in networks if each)
        return False

    def _require_session(self, limit: ClientLimit, client: Client) -> None:
        """Raise CommandError if the limit's session cannot exist.

        With local sessions, an unknown id is accepted, because the session may be on another server.
        """
        replica = self._replica
        session_id = parse_long(limit.target.text)
        is_known = session_id in replica.tree.sessions or session_id in replica.local_sessions
        # The command's own session is new, so the caller cannot have meant it.
        if session_id == client.session_id or not (is_known or replica.settings.local_sessions):
            raise CommandError(404, f"there is no {limit.target}; it may have ended already")

    @asynccontextmanager
    async def _client(self) -> AsyncIterator[Client]:
        """Open a session on the caller's behalf, and sync, so that this server's tree has all earlier limits."""
        await late_imports.load("zkstore.client.client")
        dial = self._view.port.inner.dialler(inner_caller(self._request, self._rights.authenticated))
        async with connect(_SERVER, dial=dial) as client:
            await client.sync("/")
            yield client

    async def _store(self, client: Client, limit: ClientLimit) -> ClientLimit:
        """Create a limit's znode, and return the limit as it is stored.

        This may take several attempts: any client may have created the parent znode, or replace it while it is empty.
        """
        for _ in range(_ATTEMPTS_MAX):
            path = f"{_PARENT}/{limit.action}-{secrets.token_hex(8)}".encode()
            with suppress(NoNodeError):
                try:
                    await _make_parent(client)
                    await client.create(path.decode(), client_limits.encode(limit), acl=SUPER_ACL)
                except NoChildrenForEphemeralsError:
                    await client.delete(_PARENT)
                    continue
                tree = self._replica.tree
                if client_limits.is_protected(tree):  # The parent still has the ACL that admits only super.
                    if path in tree.records:
                        return client_limits.decode(path, tree.records[path])
                    # The znode is already gone, because the session that it targets has ended.
                    return limit._replace(path=path, since_ms=self._replica.time_ms)
        raise CommandError(503, f"somebody keeps replacing {_PARENT}; close the ACL of /zookeeper")

    def _stored(self) -> list[ClientLimit]:
        tree = self._replica.tree
        found = []
        for path in client_limits.stored_paths(tree):
            with suppress(ValueError):
                found.append(client_limits.decode(path, tree.records[path]))
        return found

    def _is_in_force(self, limit: ClientLimit) -> bool:
        bucket = self._replica.limiter.buckets.get((limit.action, limit.target))
        return bucket is not None and bucket.limit == limit

    def _row(self, limit: ClientLimit) -> Fields:
        bucket = self._replica.limiter.buckets[limit.action, limit.target] if self._is_in_force(limit) else None
        return {
            "action": limit.action,
            "kind": limit.target.kind,
            "target": limit.target.text,
            "rate": limit.rate,
            "who": limit.who,
            "since_ms": limit.since_ms,
            "until_ms": limit.until_ms,
            "count": 0 if bucket is None else bucket.count,
            "waiting": 0 if bucket is None else len(bucket.waiting),
        }


async def report(view: ServerView, rights: HttpRights, _: Mapping[str, str]) -> Fields:
    """Return the counts of each limit on this server. Raises NoAuthError."""
    if not rights.is_super:
        raise NoAuthError
    return {
        "limits": [
            {"action": action, "target": target.text, "count": bucket.count, "waiting": len(bucket.waiting)}
            for (action, target), bucket in view.member.replica.limiter.buckets.items()
        ]
    }


async def _make_parent(client: Client) -> None:
    if await client.exists(_PARENT) is None:
        with suppress(NodeExistsError):
            await client.create(_PARENT, acl=SUPER_ACL)
    acl, _ = await client.get_acl(_PARENT)
    if acl != SUPER_ACL:
        await client.set_acl(_PARENT, SUPER_ACL)


async def _delete_all(client: Client, limits: list[ClientLimit]) -> int:
    """Delete the limits' znodes, and return how many were still there."""
    count = 0
    for limit in limits:
        with suppress(NoNodeError):
            await client.delete(limit.path.decode())
            count += 1
    return count


async def _until(is_done: Callable[[], bool]) -> None:
    while not is_done():
        await trio.sleep(_POLL_S)


COMMANDS: Final = (
    Command("end_session", _Call, _Call.end_session, ("session",), "endSession"),
    Command("lift", _Call, _Call.lift, ("target", "action"), "liftLimit"),
    Command("limit", _Call, _Call.limit, ("target", "rate", "duration_s"), "limitRate"),
    Command("limits", _Call, _Call.limits),
    Command("refuse", _Call, _Call.refuse, ("target", "duration_s"), "refuseAddress"),
)
