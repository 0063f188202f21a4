"""An independent model of who may read history. It checks the reply to every history request.

`today` is the tree at the reply's zxid, and `then` is the tree at the requested zxid. A client may see a past version
of a znode if the znode still exists and the client may read it in both trees. Everything else is for the super user
only. This module uses nothing from `zkstore.history.access`.
"""

from collections.abc import Iterable
from typing import Any, Final

import msgpack

from tools.harness.checkers import reconfig as members_
from tools.harness.checkers.expected_replies import NO_AUTH, NO_NODE
from tools.harness.checkers.history import Call, RunHistory
from tools.harness.checkers.tree_states import TreeState, TreeStates
from zkstore.history.walk import EVENT_TYPES, touched
from zkstore.model import acl as acls
from zkstore.model import record as records
from zkstore.model.acl import OPEN_ACL, Acl, Identity
from zkstore.model.paths import ROOT, is_at_or_below, join, parent_of
from zkstore.model.tree import Tree
from zkstore.model.watches import EventType
from zkstore.protocol.history import HistoryRequest, Kind

_UNUSED_KINDS: Final = (Kind.FACTS, Kind.RESOLVE)


class HistoryReadChecker:
    """Checks the replies to history requests, in zxid order."""

    def __init__(self, history: RunHistory) -> None:
        self._txns = history.txns
        self._states = TreeStates(history.base)
        for zxid, txn in history.txns:
            self._states.learn(zxid, txn)

    def problem(self, call: Call, today: Tree) -> str | None:
        """Describe what is wrong with a reply that was sent when the tree was `today`, or return None."""
        request = call.request
        assert isinstance(request, HistoryRequest) and request.kind not in _UNUSED_KINDS, f"no workload sends {call!r}"
        return _RequestCheck(self._states, self._txns, request, call.connection.identities, today).problem(call)


class _RequestCheck:
    """The check of one request."""

    def __init__(
        self,
        states: TreeStates,
        txns: list[tuple[int, Any]],
        request: HistoryRequest,
        identities: tuple[Identity, ...],
        today: Tree,
    ) -> None:
        self._states = states
        self._txns = txns
        self._request = request
        self._path = request.path or ROOT
        self._identities = identities
        self._is_super = members_.IDENTITY in identities
        self._today = today

    def problem(self, call: Call) -> str | None:
        """See `HistoryReadChecker.problem`."""
        code = self._code()
        if self._request.kind == Kind.SLICE and call.code == 0 and code == NO_AUTH and self._was_open_during(call):
            code = 0
        if call.code != code:
            return f"the code is {call.code}, expected is {code}"
        found = msgpack.unpackb(call.body, use_list=False, strict_map_key=False)
        if code:
            told = self._path if self._request.kind not in (Kind.SLICE, Kind.SEGMENTS) else ROOT
            return None if found == told.decode() else f"the refusal names {found!r}"
        if self._request.kind == Kind.GET:
            return None if found == self._image() else f"{found[:200]!r} is not what was there"
        if self._request.kind == Kind.CHILDREN:
            return self._of_children(found)
        if self._request.kind == Kind.SLICE:
            return self._of_slice(found)
        return self._of_events(found) if self._request.kind == Kind.EVENTS else None

    def _code(self) -> int:
        kind = self._request.kind
        if kind == Kind.SEGMENTS:
            return 0 if self._is_super else NO_AUTH
        if kind == Kind.EVENTS:
            record = self._today.records.get(self._path)
            return 0 if self._is_super or record is None or self._may(acls.READ, record) else NO_AUTH
        if kind == Kind.SLICE:
            return 0 if self._may_copy_today(self._then().znodes()) else NO_AUTH
        return self._code_of(self._path, self._request.zxid)

    def _then(self) -> TreeState:
        return self._states.at(self._request.zxid)

    def _may(self, permission: int, record: bytes) -> bool:
        return acls.allows(_acl_of(record), permission, self._identities)

    def _code_of(self, path: bytes, zxid: int) -> int:
        """Return the expected error code for reading `path` at a past zxid."""
        then, now = self._states.get(path, zxid), self._today.records.get(path)
        if self._is_super:
            return NO_NODE if then is None else 0
        if now is not None and not self._may(acls.READ, now):
            return NO_AUTH
        if now is None or then is None or _czxid(then) != _czxid(now):
            return NO_NODE
        return 0 if self._may(acls.READ, then) else NO_AUTH

    def _may_copy(self, then: bytes, now: bytes | None) -> bool:
        """Return whether the client's copy of the tree may include a znode and its ACL, given its two records."""
        if self._is_super:
            return True
        if now is None or _czxid(then) != _czxid(now):
            return False
        has_digest = any(entry.scheme == "digest" for entry in _acl_of(then))
        permissions = (acls.READ, acls.ADMIN) if has_digest else (acls.READ,)
        return all(self._may(permission, then) and self._may(permission, now) for permission in permissions)

    def _may_copy_today(self, znodes: Iterable[tuple[bytes, bytes]]) -> bool:
        return all(self._may_copy(then, self._today.records.get(path)) for path, then in znodes)

    def _was_open_during(self, call: Call) -> bool:
        """Return whether the client could copy each znode at some moment between the request and its reply.

        The tree changes while a server builds a slice. A znode that is closed meanwhile must not be in that slice, but
        if it lies elsewhere, only the next slice has to be refused.
        """
        calls = call.connection.calls
        seen_zxids = [each.zxid for each in calls[: calls.index(call)] if 0 <= each.returned_us <= call.called_us]
        earliest_zxid = max([self._request.zxid, *seen_zxids])
        zxids = [earliest_zxid, *(zxid for zxid, _ in self._txns if earliest_zxid < zxid <= call.zxid)]
        return all(
            any(self._may_copy(then, self._states.get(path, zxid)) for zxid in zxids)
            for path, then in self._then().znodes()
        )

    def _image(self) -> bytes:
        record = self._then().get(self._path) or b""
        return record[: records.image_end(record)]

    def _of_children(self, found: Any) -> str | None:
        image, names, has_more = found
        expected = []
        for name, record in self._then().children(self._path, self._request.after):
            now = self._today.records.get(join(self._path, name))
            if self._is_super or (now is not None and _czxid(now) == _czxid(record)):
                expected.append(name)
        if image != self._image():
            return "the image is not what was there"
        is_right = list(names) == expected[: len(names)] and has_more == (len(names) < len(expected))
        return None if is_right else f"the names are {names}, more follow: {has_more}; expected are {expected}"

    def _of_slice(self, found: Any) -> str | None:
        expected = list(self._then().znodes(after=self._request.after))
        rows = [(path, record) for path, record in found["rows"]]
        if rows != expected[: len(rows)] or found["is_last"] != (len(rows) == len(expected)):
            return f"{len(rows)} znodes, last: {found['is_last']}; expected are {len(expected)}, and as they were"
        if not self._may_copy_today(rows):
            return "there are znodes in it that are closed or gone today"
        sessions = found.get("sessions", {})
        if not self._is_super and any(password for _, password in sessions.values()):
            return "there are passwords in it"
        is_known = self._is_super or sessions.keys() <= self._today.sessions.keys()
        return None if is_known else "there are sessions in it that are gone today"

    def _of_events(self, found: Any) -> str | None:
        events, looked_to, _ = found
        expected = []
        for zxid, txn in self._txns:
            if self._request.zxid < zxid <= looked_to:
                told = [(kind, path) for part, path in touched(txn, b"/") if (kind := EVENT_TYPES.get(type(part)))]
                for index, (event_type, path) in enumerate(told):
                    is_over = (EventType.NODE_CREATED, path) in told[index + 1 :]
                    if is_at_or_below(path, self._path) and (
                        self._is_super or (not is_over and self._may_see_event(zxid, path))
                    ):
                        expected.append((zxid, txn.time_ms, int(event_type), path))
        if list(events) == expected:
            return None
        odd = sorted(set(events) ^ set(expected))
        return f"unexpected or missing events: {odd[:5]} of {len(odd)}"

    def _may_see_event(self, zxid: int, path: bytes) -> bool:
        while self._code_of(path, zxid) == 0:
            if path in (self._path, ROOT):
                return True
            path = parent_of(path)
        return False


def _acl_of(record: bytes) -> tuple[Acl, ...]:
    extras = records.extras_of(record)
    return OPEN_ACL if extras is None else extras.acl


def _czxid(record: bytes) -> int:
    return records.stat_of(record).czxid
