"""Live updates: each browser tab registers the znodes that it shows, and is notified when one changes.

A tab sends the Stat fields that it last read, and any difference is reported immediately. So no change is missed before
the first event, or during a disconnection. After that, the records are polled several times a second. A poll costs one
`is` comparison per znode, however many writes occurred. The polls for all tabs happen at the same instant, so opening
more tabs does not interrupt the server more often.

A tab whose stream is missing or quiet asks /api/poll instead, which compares the Stat fields once.
"""

import json
from collections.abc import Callable, Mapping, Sequence
from typing import Any, Final

import trio

from zkstore.model import acl as acls
from zkstore.model import record as records_
from zkstore.net.http.events import Emit, ServerSentEvent
from zkstore.web import values
from zkstore.web.reading import UserView
from zkstore.web.users import WebUser

_POLLS_PER_SECOND: Final = 5
WATCHED_MAX: Final = 2000
_WATCHED_BYTES_MAX: Final = 128 << 10  # the total size of the paths, which stay in memory while the tab is open
_CLOSED: Final = "closed"  # The user may no longer read the znode. This is the last event about it.

KnownStat = Sequence[Any] | None
"""A znode's czxid, mzxid, pzxid and ACL version as a tab last read them, or None if the znode did not exist."""


class ChangeStream:
    """The change notifications for one browser tab.

    Attributes:
        user: the user who has the tab open, or None without a cookie.
    """

    def __init__(self, reader: UserView) -> None:
        self.user: WebUser | None = None
        self._reader = reader
        self._records: dict[bytes, bytes | None] = {}
        self._pending: dict[bytes, str] = {}  # the kind of each change that is not sent yet, by path
        self._turn = 0

    def belong_to(self, user: WebUser | None) -> None:
        """Assign the stream to a user. Many users get their cookie only after the tab is open."""
        if self.user is not None:
            self.user.streams -= 1
        if user is not None:
            user.streams += 1
        self.user = user

    def show(self, shown: Mapping[str, KnownStat], turn: int = 0) -> None:
        """Replace the set of watched znodes.

        Concurrent requests may arrive out of order, so `turn` is a sequence number, and a call with an older one is
        ignored.
        """
        if turn < self._turn:
            return
        self._turn = turn
        # `shown` may already reflect a change since the last poll, because one component of the page has read the znode
        # again. Queue such changes now, so that the page's other components are still notified.
        self._pending = dict(self.changes())

        tree = self._reader.trees.current()
        records: dict[bytes, bytes | None] = {}
        size = 0
        for path_, known in list(shown.items())[:WATCHED_MAX]:
            path = path_.encode("utf-8", "replace")
            size += len(path)
            if size > _WATCHED_BYTES_MAX:
                break
            records[path] = record = tree.get(path)
            if known is not None and not self._may_read(record):  # Comparing would reveal its Stat.
                self._pending[path] = _CLOSED
            elif (now := values.mark(record)) != known:  # `values.mark` returns a record's `KnownStat`.
                self._pending[path] = _difference(known, now)
        self._records = records

    async def feed(
        self, emit: Emit, facts: Callable[[], str], is_allowed: Callable[[], bool], is_serving: Callable[[], bool]
    ) -> None:
        """Send changes until the user logs out or loses the login, or until cancelled.

        `facts` returns the server's status as JSON, which is sent every second.
        """
        now = self._reader.trees.current
        zxid = -1
        sent_s = -1
        while self.user is None or not self.user.has_left:
            events = []
            tree = now()  # fetched each time, because a follower that syncs by snapshot replaces its tree
            if is_serving() and (tree.zxid != zxid or self._pending):
                zxid = tree.zxid
                for path, what in self.changes():
                    events.append(ServerSentEvent(json.dumps({"path": values.text(path), "what": what}), "change"))

            poll = int(trio.current_time() * _POLLS_PER_SECOND)
            if poll // _POLLS_PER_SECOND != sent_s:
                sent_s = poll // _POLLS_PER_SECOND
                events.append(ServerSentEvent(facts(), "facts"))

            if events and not is_allowed():
                return
            for event in events:
                await emit(event)
            await trio.sleep_until((poll + 1) / _POLLS_PER_SECOND)

    def changes(self) -> list[tuple[bytes, str]]:
        """Return (path, kind of change) for each change since the last call that the user may see."""
        get = self._reader.trees.current().get
        found, self._pending = self._pending, {}
        for path, known in self._records.items():
            record = get(path)
            if record is not known:
                if known is not None and self._may_read(known) and not self._may_read(record):
                    found[path] = _CLOSED
                elif record is not None or self._may_read(known):  # Seeing a deletion needs READ permission too.
                    found[path] = _difference(values.mark(known), values.mark(record))
                self._records[path] = record
        return [
            (path, what)
            for path, what in found.items()
            if what == _CLOSED or (what and self._may_read(self._records.get(path)))
        ]

    def _may_read(self, record: bytes | None) -> bool:
        return record is None or self._reader.access.has_permission(acls.READ, records_.acl_of(record))


def _difference(before: KnownStat, after: KnownStat) -> str:
    """Name the kind of change, or return "" if there is none."""
    if before is None:
        return "" if after is None else "created"
    if after is None:
        return "deleted"

    kinds = ("made anew", "data", "children", "acl")  # for a new czxid, mzxid, pzxid and ACL version
    for kind, old, new in zip(kinds, before, after, strict=True):
        if old != new:
            return kind
    return ""
