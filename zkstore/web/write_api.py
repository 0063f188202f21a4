"""The web UI's POST endpoints: login, writes, and registering znodes for live updates."""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from typing import Any, Final

import trio

from zkstore.errors import AuthFailedError
from zkstore.model import zxid as zxids
from zkstore.model.acl import OPEN_ACL, Acl, has_super
from zkstore.model.record import TTL_MS_MAX
from zkstore.net.http import json_text, memory, owner_link
from zkstore.net.http.messages import HttpError, Request, Response
from zkstore.net.http.routes import Route
from zkstore.web import parameters, undo_review, writing
from zkstore.web.app import WebApp, json_handler
from zkstore.web.users import LogIn
from zkstore.web.writing import ConflictError

_BYTES_MAX: Final = {"import": writing.IMPORTED_BYTES_MAX}
_WRONG_PASSWORD_S: Final = 0.5
_MODES: Final = ("persistent", "ephemeral", "container", "ttl")


class WriteApi:
    """The POST handlers of one `WebApp`. They exist only for a running server."""

    def __init__(self, app: WebApp) -> None:
        self._app = app

    def routes(self) -> list[Route]:
        """Return a route for each endpoint."""
        handlers = {
            "login": self._log_in,
            "logout": self._log_out,
            "show": self._show,
            "create": self._create,
            "set": self._set,
            "count": self._count,
            "delete": self._delete,
            "acl": self._acl,
            "copy": self._copy,
            "import": self._import,
            "take-back": self._undo,
        }
        return [
            Route("POST", f"/api/{name}", json_handler(work), _BYTES_MAX.get(name, self._app.body_bytes_max), True)
            for name, work in handlers.items()
        ]

    # --- login and live updates -------------------------------------------------------------------

    async def _log_in(self, request: Request) -> Response:
        app, given = self._app, await parameters.body(request)
        log_in = LogIn(*(parameters.text(given, name) for name in LogIn._fields))
        try:
            identities = app.users.authenticate(request, log_in)
            app.require_sufficient_identities(request, identities)
        except AuthFailedError:
            await trio.sleep(_WRONG_PASSWORD_S)
            raise
        user = app.users.of(request)
        if user is not None:
            app.users.remove(user)
        user = app.users.create()
        user.identities = tuple(dict.fromkeys(identities))
        headers = app.users.headers(request, user)
        return Response(content=b"{}", content_type=json_text.JSON, headers=headers)

    async def _log_out(self, request: Request) -> Response:
        user = self._app.users.of(request)
        if user is not None:
            self._app.users.remove(user)
            if self._app.live is not None:
                self._app.live.sessions.close(user)
        # An owner that has logged in as another user goes back to being the owner.
        is_owner_leaving = user is not None and request.is_from_owner and has_super(user.identities)
        headers = owner_link.clear_cookie(request) if is_owner_leaving else {}
        return Response(content=b"{}", content_type=json_text.JSON, headers=headers)

    async def _show(self, request: Request) -> Any:
        given = await parameters.body(request)
        stream = self._app.streams.get(parameters.text(given, "id"))
        if stream is None:
            raise HttpError(410, "this page's connection has ended; reload the page")
        if (user := self._app.users.of(request)) is not None:
            stream.belong_to(user)
        stream.show(parameters.shown_znodes(given), parameters.integer(given, "turn", default=0))
        return {}

    # --- writing ----------------------------------------------------------------------------------

    async def _create(self, request: Request) -> Any:
        given = await parameters.body(request)
        client, user = await self._app.client(request)
        mode = parameters.choice(given, "mode", _MODES, "persistent")
        wanted = parameters.text_path(given)
        with writing.explain_missing_parent(wanted):
            path = await writing.create(
                client,
                wanted,
                parameters.data_of(given),
                bytes_max=self._app.frame_bytes_max,
                acl=self._acl_of(given) if given.get("acl") else OPEN_ACL,
                ephemeral=mode == "ephemeral",
                container=mode == "container",
                ttl_ms=parameters.integer(given, "ttl_ms", 1, TTL_MS_MAX) if mode == "ttl" else None,
                sequential=parameters.flag(given, "sequential"),
            )
        return self._done(request, user, {"path": path})

    async def _set(self, request: Request) -> Any:
        given = await parameters.body(request)
        client, user = await self._app.client(request)
        path, data, version = self._path_of(given), parameters.data_of(given), parameters.version_of(given)
        await writing.require_same_znode(client, path, parameters.czxid_of(given))
        stat = await writing.set_data(client, path, data, version, bytes_max=self._app.frame_bytes_max)
        return self._done(request, user, {"version": stat.version, "zxid": zxids.text(stat.mzxid)})

    async def _delete(self, request: Request) -> Any:
        given = await parameters.body(request)
        client, user = await self._app.client(request)
        path, version, count = self._path_of(given), parameters.version_of(given), parameters.integer(given, "count")
        await writing.require_same_znode(client, path, parameters.czxid_of(given))
        with self._app.keep_session_open(client):
            count = await writing.delete(client, self._app.trees.current(), path, version, count)
        return self._done(request, user, {"count": count})

    async def _acl(self, request: Request) -> Any:
        given = await parameters.body(request)
        client, user = await self._app.client(request)
        path, acl, version = self._path_of(given), self._acl_of(given), parameters.version_of(given)
        with_subtree, bytes_max = parameters.flag(given, "with_subtree"), self._app.frame_bytes_max
        await writing.require_same_znode(client, path, parameters.czxid_of(given))
        with self._app.keep_session_open(client):
            count = await writing.set_acl(
                client, self._app.trees.current(), path, acl, version, with_subtree=with_subtree, bytes_max=bytes_max
            )
        return self._done(request, user, {"count": count})

    async def _copy(self, request: Request) -> Any:
        given = await parameters.body(request)
        client, user = await self._app.client(request)
        target = self._path_of(given, "target")
        with self._app.keep_session_open(client):
            count, warnings = await writing.copy(
                client,
                self._app.trees.current(),
                self._path_of(given),
                target,
                moves=parameters.flag(given, "moves"),
                bytes_max=self._app.frame_bytes_max,
            )
        return self._done(request, user, {"count": count, "path": target}, warnings)

    async def _import(self, request: Request) -> Any:
        """Import an export file.

        The body is the raw file, because parsing it as one JSON string would block the server.
        """
        target = self._path_of({"path": parameters.required(request, "path")})
        client, user = await self._app.client(request)  # authorise first, so that only a permitted user can upload
        with self._app.keep_session_open(client):
            file = await request.read()
            memory.borrow((writing.PLANNED_ZNODE_BYTES + 2 * len(target)) * file.count(b"\n"))
            count, warnings = await writing.import_subtree(
                client, self._app.trees.current(), file, target, self._app.frame_bytes_max
            )
        return self._done(request, user, {"count": count}, warnings)

    def _path_of(self, given: Mapping[str, Any], name: str = "path") -> str:
        path = parameters.text_path(given, name)
        writing.check_path_size(path, self._app.frame_bytes_max)
        return path

    def _acl_of(self, given: Mapping[str, Any]) -> tuple[Acl, ...]:
        return self._app.users.with_hashes(parameters.acl_of(given))

    def _done(self, request: Request, user: Any, value: dict[str, Any], warnings: Sequence[str] = ()) -> Response:
        value |= {"warnings": warnings} if warnings else {}
        headers = {} if user is None else self._app.users.headers(request, user)
        return Response(content=json.dumps(value).encode(), content_type=json_text.JSON, headers=headers)

    async def _undo(self, request: Request) -> Any:
        given = await parameters.body(request)
        client, user = await self._app.client(request)
        undo = await self._app.plan_undo(request, given)
        if undo_review.mark(undo) != given.get("mark"):
            raise ConflictError("somebody has changed these znodes meanwhile. Open the undo again to review it")
        with self._app.keep_session_open(client):
            warnings = await undo_review.carry_out(client, undo, self._app.frame_bytes_max)
        return self._done(request, user, {"count": len(undo.plan.steps)}, warnings)

    async def _count(self, request: Request) -> Any:
        path = self._path_of(await parameters.body(request))
        client, user = await self._app.client(request)
        return self._done(
            request, user, {"count": len(await writing.subtree_paths(client, self._app.trees.current(), path))}
        )
