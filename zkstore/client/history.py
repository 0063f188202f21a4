"""Questions about the past, for a server that has them enabled (`zkstore serve --history-enabled`).

Moments are zxids; `resolve` makes one of a time. A znode is shown as it was to a client that may read it both by its
ACL of then and by today's. Of what is gone today, or was made anew since, only the user super sees that it was there.
"""

from __future__ import annotations

from collections.abc import AsyncGenerator, Callable, Mapping
from struct import error as StructError
from typing import Any, Final, NamedTuple, TypeVar

import msgpack

from zkstore.client.chroot import Chroot
from zkstore.client.refusals import error_for
from zkstore.client.session.frames import Carrier
from zkstore.errors import BadArgumentsError, HistoryError, ProtocolError, SystemFailureError, UnimplementedError
from zkstore.model.stat import Stat
from zkstore.model.watches import EventType
from zkstore.wire.history import HISTORY, NEWEST, HistoryRequest, Kind
from zkstore.wire.jute import Reader
from zkstore.wire.responses import DataResponse

_NOT_SHOWN: Final = (
    "this server shows no history. A zkstore server does when it is started with --history-enabled true"
    " (zkstore.historyEnabled=true)"
)
_ODD: Final = "the server's answer about its history cannot be read; it may run another version of zkstore"
_WITH_TEXT: Final = (BadArgumentsError.code, SystemFailureError.code)

T = TypeVar("T")


class HistoryFacts(NamedTuple):
    """What can be seen.

    Attributes:
        end_zxid: the newest that is committed there.
        first_zxid: the oldest from which on the tree can be seen.
        log_zxid: events and segments are known after it.
        first_time_ms, last_time_ms: of the log's txns; None where there are none.
        sees_all: this client is the user super there; no other is shown everything.
    """

    end_zxid: int
    first_zxid: int
    log_zxid: int
    first_time_ms: int | None
    last_time_ms: int | None
    store_id: str
    ensemble_id: str
    epochs: tuple[int, int]
    sees_all: bool


class PastEvent(NamedTuple):
    """The event that a watch would have got, and when.

    async for events, complete_to in client.history.events("/jobs", after_zxid):
        print([(event.time_ms, event.path) for event in events])
    """

    type: EventType
    path: str
    zxid: int
    time_ms: int


class Slice(NamedTuple):
    """Part of a tree as of `zxid`, in the order of paths, which are whole, whatever the chroot.

    The first one also has `digest`, of the znodes alone; `crc`, of the segment that ends there; and `sessions`, as id
    to (timeout in ms, password). Only super gets the passwords; others get empty ones.
    """

    zxid: int
    rows: tuple[tuple[bytes, bytes], ...]
    is_last: bool
    digest: int | None = None
    crc: int | None = None
    sessions: Mapping[int, tuple[int, bytes]] | None = None


class History:
    """One client's questions about the past; `Client.history`.

        facts = await client.history.facts()

    Every method raises HistoryError where the server shows no history, or none that reaches back so far; NoNodeError
    where no znode was there at that time, or only one that is gone today and that this client may not see; NoAuthError
    where it was closed to this client then, or is today; and what every request of a client may raise.
    """

    def __init__(self, session: Carrier, chroot: Chroot) -> None:
        self._session = session
        self._chroot = chroot

    async def facts(self) -> HistoryFacts:
        """How far the server's history reaches."""
        return await self._ask(
            Kind.FACTS, lambda answer: HistoryFacts(*[answer[name] for name in HistoryFacts._fields])
        )

    async def resolve(self, text: str) -> int:
        """The zxid that a text means: "0x10000002a", "2026-03-01T14:00", "2h ago"; times by the server's clock."""
        return await self._ask(Kind.RESOLVE, int, text=text)

    async def get_at(self, path: str, zxid: int) -> tuple[bytes | None, Stat]:
        """A znode's data and Stat as of `zxid`."""
        return await self._ask(Kind.GET, _opened, zxid, path=path)

    async def children_at(self, path: str, zxid: int) -> tuple[list[str], Stat]:
        """The names of a znode's children as of `zxid`, sorted, and its own Stat.

        The Stat is as it was, its count of children included; the names are those of children that are there today.
        """

        def listed(answer: Any) -> tuple[list[bytes], Stat, bool]:
            image, more, has_more = answer
            return [bytes(name) for name in more], _opened(image)[1], bool(has_more and more)

        names: list[bytes] = []
        has_more = True
        while has_more:
            after = names[-1] if names else None
            more, stat, has_more = await self._ask(Kind.CHILDREN, listed, zxid, path=path, after=after)
            names += more
        return sorted(name.decode("utf-8", "replace") for name in names), stat

    async def events(self, path: str, after_zxid: int) -> AsyncGenerator[tuple[list[PastEvent], int], None]:
        """The events that a recursive watch of `path` would have got after `after_zxid`, in portions, up to the
        server's newest.

        With each portion comes the zxid up to which the events are complete. What happened to znodes that are
        gone today is shown to the user super only.
        """

        def told(answer: Any) -> tuple[list[PastEvent], int, int]:
            """A portion, the zxid that it reaches to, and the server's newest."""
            portion, looked_to, end = answer
            events = [
                PastEvent(EventType(kind), self._chroot.to_user(where), zxid, time_ms)
                for zxid, time_ms, kind, where in portion
            ]
            return events, int(looked_to), int(end)

        is_done = False
        while not is_done:
            events, looked_to, end = await self._ask(Kind.EVENTS, told, after_zxid, path=path)
            is_done, after_zxid = looked_to >= end, looked_to
            yield events, looked_to

    async def slices(self, zxid: int = NEWEST) -> AsyncGenerator[Slice, None]:
        """The whole tree as of `zxid`, or of now.

        Raises NoAuthError, before the first slice or later, where there is anything in it that this client may not
        read.
        """
        after: bytes | None = None
        is_last = False
        while not is_last:
            piece = await self._ask(Kind.SLICE, _slice, zxid, after=after)
            zxid, is_last = piece.zxid, piece.is_last
            after = piece.rows[-1][0] if piece.rows else after
            yield piece

    async def segments(self, after_zxid: int) -> tuple[tuple[bytes, ...], bool]:
        """Segments of the log that hold what follows `after_zxid`, byte for byte, and whether those were all.

        For the user super only.
        """
        return await self._ask(
            Kind.SEGMENTS, lambda answer: (tuple(map(bytes, answer[0])), bool(answer[1])), after_zxid
        )

    async def _ask(
        self,
        kind: Kind,
        decode: Callable[[Any], T],
        zxid: int = NEWEST,
        *,
        path: str | None = None,
        after: bytes | None = None,
        text: str = "",
    ) -> T:
        server_path = b"/" if path is None else self._chroot.to_server(path)
        reply = await self._session.request(HISTORY, HistoryRequest(kind, zxid, server_path, after, text).encode())
        if reply.code == UnimplementedError.code:
            raise HistoryError(_NOT_SHOWN)
        body: Reader = reply.body
        try:
            answer = msgpack.unpackb(body.fixed(body.remaining), use_list=False, strict_map_key=False)
            if reply.code == 0:
                return decode(answer)
        except (TypeError, ValueError, LookupError, AttributeError, StructError, ProtocolError) as error:
            if reply.code == 0:
                raise HistoryError(_ODD) from error
            answer = None  # a refusal that was not made where history is read says nothing more than its code
        if reply.code in _WITH_TEXT and isinstance(answer, str) and answer:
            raise HistoryError(answer)
        raise error_for(reply.code, path)


def _opened(image: bytes) -> tuple[bytes | None, Stat]:
    response = DataResponse.decode(Reader(image))
    return response.data, response.stat


def _slice(answer: Any) -> Slice:
    rows = tuple((bytes(path), bytes(record)) for path, record in answer["rows"])
    optional = {name: answer[name] for name in Slice._fields[3:] if name in answer}
    return Slice(int(answer["zxid"]), rows, bool(answer["is_last"] or not rows), **optional)
