"""What changes, as it happens: each page says which znodes it shows, and hears when one of them has changed.

A page tells the Stats that it knows of. So nothing is missed between its last reading and the first event, nor while it
was cut off: what differs is told at once. Several times a second the records are compared with those of the last look,
which costs some ten nanoseconds a znode, however much is written meanwhile. All pages look at the same moment, so that
many of them disturb a server no more often than one.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Mapping, Sequence
from typing import Any, Final

import trio

from zkstore.model import acl as acls
from zkstore.model import record as records_
from zkstore.net.http.events import Give, ServerSentEvent
from zkstore.page import values
from zkstore.page.reading import PageReader
from zkstore.page.visitors import Visitor

_LOOKS_A_SECOND: Final = 5
WATCHED_MAX: Final = 2000
_WATCHED_BYTES_MAX: Final = 128 << 10  # of their paths, which stay in memory while the page is open

Known = Sequence[Any] | None
"""czxid, mzxid, pzxid and the version of the ACL, as a page has read them; None for a znode that was not there."""


class Stream:
    """One page that listens.

    Attributes:
        visitor: the visitor that has it open; None without a cookie.
    """

    def __init__(self, reader: PageReader, facts: Callable[[], str]) -> None:
        """`facts`, JSON, are sent every second."""
        self.visitor: Visitor | None = None
        self._reader = reader
        self._facts = facts
        self._records: dict[bytes, bytes | None] = {}
        self._late: dict[bytes, str] = {}
        self._turn = 0

    def belong_to(self, visitor: Visitor | None) -> None:
        """Count it among this visitor's pages from now on. Many get their cookie when the page is open already."""
        if self.visitor is not None:
            self.visitor.streams -= 1
        if visitor is not None:
            visitor.streams += 1
        self.visitor = visitor

    def show(self, shown: Mapping[str, Known], turn: int = 0) -> None:
        """These znodes are shown from now on, and no others. What a page says twice at once may arrive in any order:
        `turn` counts up, and what has a lower one than was heard is out of date."""
        if turn < self._turn:
            return
        self._turn = turn
        # One part of a page may have read a change since the last look. Its other parts still have to hear of it.
        self._late = dict(self._changes())
        tree = self._reader.trees.now()
        records: dict[bytes, bytes | None] = {}
        size = 0
        for path_, known in list(shown.items())[:WATCHED_MAX]:
            path = path_.encode("utf-8", "replace")
            if (size := size + len(path)) > _WATCHED_BYTES_MAX:
                break
            records[path] = record = tree.get(path)
            if (now := values.mark(record)) != known:
                self._late[path] = _difference(known, now)
        self._records = records

    async def feed(self, give: Give) -> None:
        """Send changes until the visitor has logged out, or cancelled."""
        now = self._reader.trees.now
        zxid, sent_s = -1, -1
        while self.visitor is None or not self.visitor.has_left:
            tree = now()  # anew each time: a follower that was away for long takes over a whole tree
            if tree.zxid != zxid or self._late:
                zxid = tree.zxid
                for path, what in self._changes():
                    await give(ServerSentEvent(json.dumps({"path": values.text(path), "what": what}), "change"))
            look = int(trio.current_time() * _LOOKS_A_SECOND)
            if look // _LOOKS_A_SECOND != sent_s:
                sent_s = look // _LOOKS_A_SECOND
                await give(ServerSentEvent(self._facts(), "facts"))
            await trio.sleep_until((look + 1) / _LOOKS_A_SECOND)

    def _changes(self) -> list[tuple[bytes, str]]:
        get = self._reader.trees.now().get
        found, self._late = self._late, {}
        for path, known in self._records.items():
            record = get(path)
            if record is not known:
                if record is not None or self._may_read(known):  # a deletion needs READ, too
                    found[path] = _difference(values.mark(known), values.mark(record))
                self._records[path] = record
        return [(path, what) for path, what in found.items() if what and self._may_read(self._records.get(path))]

    def _may_read(self, record: bytes | None) -> bool:
        return record is None or self._reader.asker.may(acls.READ, records_.acl_of(record))


def _difference(before: Known, after: Known) -> str:
    """The difference in a word; "" where there is none."""
    if before is None or after is None:
        return "" if before is after else "created" if before is None else "deleted"
    if before[0] != after[0]:
        return "made anew"
    names = ("", "data", "children", "acl")
    return next((names[at] for at in (1, 2, 3) if before[at] != after[at]), "")
