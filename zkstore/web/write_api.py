"""The web UI's POST endpoints: login, edits and writes of one znode, and registering znodes for live updates."""

import json
from collections.abc import Callable, Mapping
from functools import partial
from typing import Any, Final

import trio

from zkstore.client import new_acls
from zkstore.client.client import Client
from zkstore.errors import AuthFailedError, NoAuthError, NodeExistsError, NoNodeError
from zkstore.model import zxid as zxids
from zkstore.model.acl import CREATE, OPEN_ACL, Acl, has_super
from zkstore.model.paths import parent_of
from zkstore.model.public import opens
from zkstore.model.record import TTL_MS_MAX, acl_of
from zkstore.net.http import fields, json_text, owner_link
from zkstore.net.http.messages import HttpError, Request, Response
from zkstore.net.http.routes import Route
from zkstore.web import differences, login_form, parameters, server_status, values
from zkstore.web.app import WebApp, json_handler
from zkstore.web.change_stream import ChangeStream
from zkstore.web.users import LogIn, WebUser
from zkstore.web.writing import single

_WRONG_PASSWORD_S: Final = 0.5  # The reply to a failed login waits this long, to slow down guessing.
_CREATE_TRIES_MAX: Final = 3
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
            "poll": self._poll,
            "create": self._create,
            "preview/create": self._preview_create,
            "set": self._set,
            "difference": self._difference,
            "line-ends": self._line_ends,
        }
        value_counts = {"difference": 2, "line-ends": 2}
        bytes_max = self._app.body_bytes_max
        return [
            Route("POST", f"/api/{name}", json_handler(work), bytes_max * value_counts.get(name, 1), changes=True)
            for name, work in handlers.items()
        ]

    # --- login and live updates -------------------------------------------------------------------

    async def _log_in(self, request: Request) -> Response:
        app = self._app
        given = await parameters.body(request)
        log_in = LogIn(*(parameters.text(given, name) for name in LogIn._fields)).unpacked()
        try:
            identities = await login_form.verify(app, request, log_in)
        except AuthFailedError:
            await trio.sleep(_WRONG_PASSWORD_S)
            raise

        user = app.users.of(request)
        if user is not None:
            app.users.remove(user)
        user = app.users.create()
        user.identities = tuple(dict.fromkeys(identities))
        user.sasl_login = log_in if log_in.scheme == "sasl" else None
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
        """Tell a tab's `ChangeStream` which znodes the tab shows. `turn` is the request's sequence number."""
        given = await parameters.body(request)
        stream = self._app.streams.get(parameters.text(given, "id"))
        if stream is None:
            raise HttpError(410, "this page's connection has ended; reload the page")
        if (user := self._app.users.of(request)) is not None:
            stream.belong_to(user)
        stream.show(parameters.shown_znodes(given), parameters.integer(given, "turn", default=0))
        return {}

    async def _poll(self, request: Request) -> Any:
        """Return what a `ChangeStream` would send now: the server's status, and which of the tab's znodes differ."""
        live = self._app.live
        assert live is not None, "files have no such route"
        stream = ChangeStream(self._app.status_reader(request))
        stream.show(parameters.shown_znodes(await parameters.body(request)))
        changes = []
        if live.view.is_serving():
            changes = stream.changes()
        return {
            "facts": server_status.heartbeat(live.view, live.replica),
            "changes": [{"path": values.text(path), "what": what} for path, what in changes],
        }

    # --- editing ----------------------------------------------------------------------------------

    async def _difference(self, request: Request) -> Any:
        """Tell how `data` differs from `was`."""
        return await self._compare(request, differences.rows)

    async def _line_ends(self, request: Request) -> Any:
        """Return the edited text `data` with the line ends of `was`."""
        restore = differences.with_original_line_ends
        return await self._compare(request, lambda was, data: restore(was.decode(), data.decode()))

    async def _compare[T](self, request: Request, work: Callable[[bytes, bytes], T]) -> T:
        if not self._app.may_write(request):
            raise NoAuthError
        given = await parameters.body(request)
        was, data = (parameters.data_of({"data": given.get(name)}) or b"" for name in ("was", "data"))
        return await self._app.read(self._app.status_reader(request), partial(work, was, data), is_past=False)

    # --- writing ----------------------------------------------------------------------------------

    async def _create(self, request: Request) -> Any:
        given = await parameters.body_of_write(request, ("path", "data", "acl", "mode", "ttl_ms", "sequential"))
        client, user = await self._app.client(request)
        mode = parameters.choice(given, "mode", _MODES, "persistent")
        wanted = parameters.text_path(given)
        bytes_max = self._app.frame_bytes_max
        single.check_path_size(wanted, bytes_max)
        create = partial(
            single.create,
            client,
            wanted,
            parameters.data_of(given),
            bytes_max=bytes_max,
            ephemeral=mode == "ephemeral",
            container=mode == "container",
            ttl_ms=parameters.integer(given, "ttl_ms", 1, TTL_MS_MAX) if mode == "ttl" else None,
            sequential=fields.flag(given, "sequential"),
        )
        for _ in range(_CREATE_TRIES_MAX):
            await client.sync()  # The parent's ACL must be current too, because another server may just have closed it.
            parents = single.missing_parents(self._app.current_record, wanted, bytes_max)
            topmost = parents[0] if parents else wanted
            try:
                acl = await self._acl_for_create(request, given, client, topmost)
                return self._done(request, user, {"path": await create(acl=acl, parents=parents)})
            except (NoNodeError, NodeExistsError) as error:  # Somebody may have created or deleted a parent meanwhile.
                if isinstance(error, NodeExistsError) and error.path not in parents:
                    raise
        raise single.ConflictError(f"{wanted} was not created, because others keep changing its parents; try again")

    async def _acl_for_create(
        self, request: Request, given: Mapping[str, Any], client: Client, path: str
    ) -> tuple[Acl, ...]:
        """Return the ACL for all new znodes, of which `path` is the topmost."""
        parent = parent_of(path.encode())
        if given.get("acl"):
            return new_acls.exactly(self._app.entered_acl(request, given, path, shown_at=parent))
        if self._app.inherits_acl:
            return OPEN_ACL
        try:
            return await new_acls.acl_below(client, parent.decode())
        except new_acls.AclNeededError as error:
            record = self._app.current_record(parent)
            if record and not self._app.reader(request).access.has_permission(CREATE, acl_of(record)):
                raise NoAuthError(path) from None
            raise single.ConflictError(f"{path} needs an ACL of its own, because {error.reason}") from None

    async def _preview_create(self, request: Request) -> Any:
        """Tell which ACL a child of `path` gets by default, and whether the open ACL, or `acl`, would open more.

        `parent` is `path` or its nearest existing ancestor. `needs_acl` says why there is no default, or is empty.
        """
        client, user = await self._app.client(request)
        given = await parameters.body(request)
        path = parameters.text_path(given)
        parent = single.nearest_existing(self._app.current_record, path, self._app.frame_bytes_max)
        acl, needs_acl = await self._default_acl_below(client, parent)
        preview = {
            "parent": parent,
            "acl": values.acl_value(acl),
            "needs_acl": needs_acl,
            "is_protected": bool(opens(OPEN_ACL, acl)),
            "is_more_open": "acl" in given and bool(opens(parameters.acl_of(given), acl)),
        }
        return self._done(request, user, preview)

    async def _default_acl_below(self, client: Client, parent: str) -> tuple[tuple[Acl, ...], str]:
        """Return the ACL to offer for a child of `parent`, and why it is no default, or "" if it is one."""
        try:
            return await new_acls.acl_below(client, parent), ""
        except new_acls.AclNeededError as error:
            if self._app.inherits_acl:
                return error.advised, ""
            return error.advised, error.reason

    async def _set(self, request: Request) -> Any:
        given = await parameters.body_of_write(request, ("path", "data", "version", "czxid"))
        client, user = await self._app.client(request)
        path = parameters.text_path(given)
        data = parameters.data_of(given)
        version = parameters.version_of(given)
        single.check_path_size(path, self._app.frame_bytes_max)
        await single.require_same_znode(client, path, parameters.czxid_of(given))
        stat = await single.set_data(client, path, data, version, bytes_max=self._app.frame_bytes_max)
        return self._done(request, user, {"version": stat.version, "zxid": zxids.text(stat.mzxid)})

    def _done(self, request: Request, user: WebUser | None, value: dict[str, Any]) -> Response:
        headers = {} if user is None else self._app.users.headers(request, user)
        return Response(content=json.dumps(value).encode(), content_type=json_text.JSON, headers=headers)
