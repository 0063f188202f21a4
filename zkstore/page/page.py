"""The page of one server, or of files: who asks, and in which thread the answer is read."""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, nullcontext
from typing import Any, Final, NamedTuple, TypeVar

import trio

from zkstore.client.client import Client
from zkstore.client.restoring.executor import ChangedSinceError
from zkstore.errors import (
    AuthFailedError,
    BadVersionError,
    ClientError,
    IdentityLimitError,
    InvalidAclError,
    NoAuthError,
    NoChildrenForEphemeralsError,
    NodeExistsError,
    NoNodeError,
    NotEmptyError,
    QuotaExceededError,
    RequestError,
    RequestTooLargeError,
    ZkStoreError,
)
from zkstore.limits import FRAME_BYTES_MAX
from zkstore.model.acl import SUPER, Identity
from zkstore.model.escaping import MESSAGE_CHARACTERS_MAX, cut
from zkstore.net.http import json_text
from zkstore.net.http.messages import Handler, Request, Response
from zkstore.net.locality import HOW_TO_PROVE
from zkstore.page import parameters
from zkstore.page.live import Stream
from zkstore.page.reading import PageReader
from zkstore.page.visitors import Visitor, Visitors
from zkstore.page.writing import ConflictError, Sessions
from zkstore.past.asker import HistoryAsker
from zkstore.past.trees import Trees
from zkstore.past.undo import LiveUndo, Undo
from zkstore.replica.replica import Replica
from zkstore.server.http_rights import Rights
from zkstore.server.view import ServerView

T = TypeVar("T")

_READERS_MAX: Final = 4
_BODY_BYTES_MAX: Final = 2 << 20
_PAST: Final = frozenset(f"/api/{name}" for name in ("reach", "versions", "txns", "changes", "gone", "plan"))
_STATUS: Final[tuple[tuple[type[ZkStoreError], int], ...]] = (
    (NoNodeError, 404),
    (NoAuthError, 403),
    (IdentityLimitError, 400),
    (AuthFailedError, 403),
    (BadVersionError, 409),
    (NodeExistsError, 409),
    (NotEmptyError, 409),
    (ChangedSinceError, 409),
    (ConflictError, 409),
    (RequestTooLargeError, 413),
    (ClientError, 503),
)


_WORDS: Final[dict[type[RequestError], str]] = {
    NoNodeError: "there is no {}",
    NodeExistsError: "{} is there already",
    NotEmptyError: "{} has children; delete them first",
    NoChildrenForEphemeralsError: "{} cannot be created: its parent is ephemeral, and ephemerals have no children",
    BadVersionError: "somebody has changed {} meanwhile",
    NoAuthError: "you have no permission for this at {}; log in as a user that the ACL allows",
    AuthFailedError: "the server did not accept this log-in",
    InvalidAclError: (
        "the ACL for {} has an invalid entry: digest needs user:password, ip needs an address or a network, and "
        "auth needs you to be logged in"
    ),
    QuotaExceededError: "this write to {} would exceed a quota",
}
_NOT_ALLOWED: Final = "You are not logged in as a user who may do this."
AS_OWNER: Final = f"To act as the owner {HOW_TO_PROVE}."


class Live(NamedTuple):
    """What only a running server has.

    Attributes:
        replica: tells who watches what.
        tells_history: clients see the past of what they may read, so strangers may do so here.
    """

    view: ServerView
    replica: Replica
    sessions: Sessions
    tells_history: bool = False


class Page:
    """The state that all routes share. `name` is shown on top: an address, or a path."""

    def __init__(self, name: str, trees: Trees, visitors: Visitors, live: Live | None) -> None:
        self.name = name
        self.trees = trees
        self.visitors = visitors
        self.live = live
        self.streams: dict[str, Stream] = {}
        self._readers = trio.CapacityLimiter(_READERS_MAX)

    @property
    def frame_bytes_max(self) -> int:
        """The limit for one request to the server."""
        return FRAME_BYTES_MAX if self.live is None else self.live.replica.frame_bytes_max

    @property
    def body_bytes_max(self) -> int:
        """The limit for a request with a znode's data: what the client port takes has to fit in as base64."""
        return max(_BODY_BYTES_MAX, self.frame_bytes_max * 3 // 2)

    # --- who --------------------------------------------------------------------------------------

    def rights(self, request: Request) -> Rights:
        """What the caller may do at a running server."""
        assert self.live is not None, "files are for their owner alone"
        visitor = self.visitors.of(request)
        return Rights(self.live.view, request, () if visitor is None else visitor.identities)

    def reader(self, request: Request) -> PageReader:
        """The caller as a reader. Files are shown whole, but only to their owner. Raises NoAuthError."""
        if self.live is None:
            if not request.is_owners:
                raise NoAuthError
            return PageReader(self.trees, HistoryAsker((SUPER,)), sees_people=True)
        rights = self.rights(request)
        is_trusted = rights.is_trusted
        looks_back = request.path in _PAST or bool(request.query.get("at"))
        if not rights.is_let_in or (looks_back and not is_trusted and not self.live.tells_history):
            raise NoAuthError
        return PageReader(self.trees, rights.asker, sees_people=is_trusted)

    def sees_past(self, request: Request) -> bool:
        """Whether `reader` lets this caller look back."""
        try:
            return self.reader(request).sees_people or (self.live is not None and self.live.tells_history)
        except NoAuthError:
            return False

    def may_write(self, request: Request) -> bool:
        """Whether the caller's writes are tried at all."""
        return self.live is not None and self.rights(request).may_write

    def demands_log_in(self, request: Request) -> bool:
        """Whether the caller has to prove more before the server serves it."""
        return self.live is not None and not self.rights(request).is_let_in

    def demand_enough(self, request: Request, identities: Sequence[Identity]) -> None:
        """Raises AuthFailedError where these identities are not enough for the server."""
        if self.live is not None and not Rights(self.live.view, request, identities).is_let_in:
            schemes = " or ".join(sorted(self.live.replica.settings.demanded_schemes)) or "sasl or with a certificate"
            error = AuthFailedError(identities[0].scheme)
            error.add_note(f"everybody has to log in by {schemes}")
            raise error

    async def client(self, request: Request, *, sets_cookie: bool = True) -> tuple[Client, Visitor | None]:
        """The caller's client, and its `Visitor` if the browser still needs the cookie. Raises NoAuthError, HttpError.

        Callers that get no cookie share a session with their like, so that a script does not open one for each write.
        """
        if self.live is None or not (rights := self.rights(request)).may_write:
            raise NoAuthError
        await rights.demand_known_name()
        visitor, new = self.visitors.of(request), None
        if visitor is None and sets_cookie and not rights.proved:
            visitor = new = self.visitors.welcome()
        elif visitor is None or (rights.proved and not visitor.identities):
            visitor = self.visitors.shared(request.acl_address, rights.proved)
        return await self.live.sessions.client(visitor, (request.acl_address, request.port or 1)), new

    def at_work(self, client: Client) -> AbstractContextManager[None]:
        """Held while a visitor's client does something long."""
        assert self.live is not None, "there is a client"
        return self.live.sessions.at_work(client)

    # --- reading ----------------------------------------------------------------------------------

    async def read(self, work: Callable[[], T], *, is_past: bool) -> T:
        """Run `work` in a thread. Only one thread at a time reads files."""
        return await trio.to_thread.run_sync(self._locked, work, is_past or self.live is None, limiter=self._readers)

    def _locked(self, work: Callable[[], T], reads_files: bool) -> T:
        with self.trees.reading_files if reads_files else nullcontext():
            if reads_files:
                self.trees.renew()
            return work()

    async def planned(self, request: Request, given: Mapping[str, Any]) -> Undo:
        """The undo that a question or an order names."""
        reader, moment = self.reader(request), parameters.text(given, "at")
        undo = LiveUndo(self.trees, reader.asker, parameters.checked(parameters.text(given, "path", "/")))
        plans = {"txn": undo.of_txn, "since": undo.since, "gone": undo.of_deletion}
        plan = plans[parameters.choice(given, "what", plans)]
        return await self.read(lambda: plan(moment), is_past=True)

    async def pieces(self, made: Iterator[T], *, is_past: bool) -> AsyncIterator[T]:
        """What an iterator has, each made in a thread, with as long a pause after it as it took."""
        end = object()
        while True:
            begin_s = trio.current_time()
            piece: Any = await self.read(lambda: next(made, end), is_past=is_past)
            if piece is end:
                return
            yield piece
            await trio.sleep(min(0.05, trio.current_time() - begin_s))


def answering(work: Callable[[Request], Awaitable[Any]]) -> Handler:
    """A handler that answers with a value, or with an error that the page understands."""

    async def handle(request: Request) -> Response:
        try:
            value = await work(request)
        except (ZkStoreError, ValueError) as error:
            if isinstance(error, NoAuthError) and error.path is None and not request.is_owners:
                return json_text.response({"error": f"{_NOT_ALLOWED} {AS_OWNER}", "kind": error.name}, 403)
            return failed(error)
        return value if isinstance(value, Response) else json_text.response(value)

    return handle


def failed(error: Exception) -> Response:
    """An error in words and by name."""
    status = next((status for kind, status in _STATUS if isinstance(error, kind)), 400)
    name = error.name if isinstance(error, RequestError) else type(error).__name__.removesuffix("Error")
    text = "; ".join([_in_words(error), *getattr(error, "__notes__", ())])
    return json_text.response({"error": cut(text, MESSAGE_CHARACTERS_MAX), "kind": name}, status)


def _in_words(error: Exception) -> str:
    """What people understand without knowing ZooKeeper's codes."""
    if isinstance(error, IdentityLimitError):
        return f"the server did not accept this log-in: {error.reason}"
    words = _WORDS.get(type(error)) if isinstance(error, RequestError) else None
    path = getattr(error, "path", None)
    if isinstance(error, NoAuthError) and path is None:  # it is about the caller, not about a znode
        return _NOT_ALLOWED
    return str(error) if words is None else words.format(cut(path or "the znode"))
