"""The POST endpoints that write many znodes.

/api/preview/NAME takes the same request as /api/NAME, and writes nothing. Its reply has a `mark`, which identifies the
changes that it shows. If you pass that `mark` to /api/NAME, the server refuses to do anything that the preview did not
show. The first preview of an undo is also GET /api/plan, because the read-only web UI for files offers it too.

A preview has only some `steps`. `first_step` asks for those from that index on.

The preview of one znode's ACL has only `stay_open`: how many znodes below it the public could still read or write; and
`new_stay_open`: whether the same goes for those that programs will create with the open ACL.

With `record`, an undo replies with the records that `zkstore undo` prints: `history.undo_preview`'s, and its `Outcome`.

A preview may have `openings` or `far_counters`. The writes then need an answer; see `writing.answers`.
"""

import json
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from contextlib import AsyncExitStack, asynccontextmanager
from functools import partial
from typing import Any, Final

from zkstore.model.acl import OPEN_ACL
from zkstore.model.escaping import MESSAGE_CHARACTERS_MAX, shorten
from zkstore.model.public import opens
from zkstore.net.http import fields, json_text
from zkstore.net.http.messages import Request, Response
from zkstore.net.http.routes import Route
from zkstore.restoring import choices, preview, rate_limits
from zkstore.restoring.executor import Outcome
from zkstore.server.runtime import report_thread
from zkstore.web import parameters, undo_review
from zkstore.web.app import WebApp, json_handler
from zkstore.web.writing import answers, copying, importing, previews, single, whole_subtrees
from zkstore.web.writing.actions import Action, Writer
from zkstore.web.writing.single import ANY_VERSION, ConflictError

_PREVIEW: Final = "/api/preview/"
_CHANGED: Final = "somebody has changed these znodes since the preview, so nothing was written"

type _Endpoint = tuple[Callable[[_Call], Awaitable[Response]], tuple[str, ...]]  # its handler, and the fields it takes


def routes(app: WebApp) -> list[Route]:
    """Return a route for each endpoint."""
    endpoints: dict[str, _Endpoint] = {"/api/count": (_Call.count, ("path",))}
    with_preview = {
        "delete": (_Call.delete, ("version", "czxid", "count")),
        "acl": (_Call.set_acl, ("version", "czxid", "acl", "with_subtree")),
        "copy": (_Call.copy, ("target", "moves")),
        "import": (_Call.import_, ("file_acls",)),
        "take-back": (_Call.undo, ("what", "at", "until", "record")),
    }
    for name, (work, own_fields) in with_preview.items():
        known = ("path", *own_fields, "mark", "first_step", *answers.FIELDS)
        endpoints[f"/api/{name}"] = endpoints[_PREVIEW + name] = work, known

    async def handle(path: str, request: Request) -> Response:
        work, known = endpoints[path]
        # An import's body is the raw file, because parsing it as one JSON string would block the server.
        if path.endswith("/import"):
            given = request.query
            fields.refuse_unknown(given, known)
        else:
            given = await parameters.body_of_write(request, known)
        return await work(_Call(app, request, given, is_preview=path.startswith(_PREVIEW)))

    def bytes_max(path: str) -> int:
        return importing.IMPORTED_BYTES_MAX if path.endswith("/import") else app.body_bytes_max

    return [
        Route("POST", path, json_handler(partial(handle, path)), bytes_max(path), changes=True) for path in endpoints
    ]


class _Call:
    """One request. `given` has its parameters."""

    def __init__(self, app: WebApp, request: Request, given: Mapping[str, Any], *, is_preview: bool) -> None:
        self._app = app
        self._request = request
        self._given = given
        self._is_preview = is_preview
        self._mark = parameters.text(given, "mark")
        self._wants_record = fields.flag(given, "record")
        self._headers: Mapping[str, str] = {}

    async def count(self) -> Response:
        async with self._writer() as writer:
            return self._reply({"count": await whole_subtrees.count(writer, self._path())})

    async def delete(self) -> Response:
        async with self._writer() as writer:
            path, version = await self._seen_znode(writer)
            action = await whole_subtrees.plan_delete(writer, path, version)
            # A caller that has seen no preview must confirm the number of znodes instead.
            if not (self._is_preview or self._mark):
                count = len(action.plan.steps)
                confirmed = parameters.integer(self._given, "count")
                if count != confirmed:
                    raise ConflictError(f"there are {count} znodes at and below {path} now, not {confirmed}")
            return await self._show_or_execute(writer, action, kind="NotEmpty")

    async def set_acl(self) -> Response:
        async with self._writer() as writer:
            path, version = await self._seen_znode(writer)
            with_subtree = fields.flag(self._given, "with_subtree")
            if self._is_preview and not with_subtree:
                # The user is still typing, so the ACL need not be valid yet.
                typed = parameters.acl_of(self._given)
                count = await report_thread.run(whole_subtrees.count_open, writer, path, typed)
                new_stay_open = bool(opens(OPEN_ACL, typed)) and not writer.inherits_acl
                return self._reply({"stay_open": count, "new_stay_open": new_stay_open})
            acl = self._app.entered_acl(self._request, self._given, path, shown_at=path.encode())
            if with_subtree:
                action = await whole_subtrees.plan_set_acl(writer, path, acl, version)
                return await self._show_or_execute(writer, action, kind="NoAuth", status=403)
            single.check_acl_size(path, acl, writer.bytes_max)
            await writer.client.set_acl(path, acl, version=version)
            return self._reply({"count": 1})

    async def copy(self) -> Response:
        async with self._writer(may_get_login=True) as writer:
            target = self._path("target")
            action = await copying.plan(writer, self._path(), target, moves=fields.flag(self._given, "moves"))
            return await self._show_or_execute(writer, action, path=target)

    async def import_(self) -> Response:
        parameters.required(self._request, "path")
        target = self._path()
        file_acls = fields.flag(self._given, "file_acls")
        async with self._writer(may_get_login=True) as writer:  # Only a permitted user may upload.
            action = await importing.plan(writer, await self._request.read(), target, file_acls=file_acls)
            return await self._show_or_execute(writer, action)

    async def undo(self) -> Response:
        async with self._writer(may_get_login=True) as writer:
            undo = await self._app.plan_undo(self._request, self._given)
            if not (self._is_preview or self._mark):
                raise ConflictError("an undo needs the `mark` of its preview, which /api/plan returns")
            action = await report_thread.run(
                undo_review.action, undo, writer.tree, writer.access, writer.bytes_max, writer.answers
            )
            if self._is_preview and self._wants_record:
                action = await self._with_cautions(writer, action)
                return await report_thread.run(lambda: self._reply(undo_review.record(undo, action, writer)))
            if self._is_preview:
                return await self._show(writer, action, await report_thread.run(undo_review.scope, undo, action.plan))
            return await self._show_or_execute(writer, action, if_stale=undo_review.ADVICE)

    @asynccontextmanager
    async def _writer(self, *, may_get_login: bool = False) -> AsyncIterator[Writer]:
        """Yield a `Writer` with the caller's rights.

        With `may_get_login`, the action may log its client in (see `restoring.logins`). An anonymous caller
        then gets a temporary session, so that it does not keep that login.
        """
        app = self._app
        request = self._request
        assert app.live is not None, "files have no such routes"
        async with AsyncExitStack() as stack:
            if may_get_login and not app.rights(request).authenticated:
                client = await stack.enter_async_context(app.temporary_client(request))
            else:
                client, new_user = await app.client(request)
                self._headers = {} if new_user is None else app.users.headers(request, new_user)
            stack.enter_context(app.keep_session_open(client))
            await client.sync()
            reader = app.reader(request)
            schemes = app.live.replica.settings.acl_schemes
            chosen = answers.of(self._given)
            tree = reader.trees.current()
            yield Writer(client, reader.access, tree, app.frame_bytes_max, schemes, app.inherits_acl, chosen)

    def _path(self, name: str = "path") -> str:
        path = parameters.text_path(self._given, name)
        single.check_path_size(path, self._app.frame_bytes_max)
        return path

    async def _seen_znode(self, writer: Writer) -> tuple[str, int]:
        """Return the path and the expected version. The version is optional for a preview, or if `mark` is given."""
        path = self._path()
        version = parameters.version_of(self._given, ANY_VERSION if self._is_preview or self._mark else None)
        await single.require_same_znode(writer.client, path, parameters.czxid_of(self._given))
        return path, version

    async def _with_cautions(self, writer: Writer, action: Action) -> Action:
        if writer.access.is_super:  # No rate limit applies to the super user over HTTP.
            return action
        return action._replace(plan=await rate_limits.with_cautions(writer.client, action.plan))

    async def _show(self, writer: Writer, action: Action, fields: dict[str, Any]) -> Response:
        """Reply with the preview and `fields`."""
        action = await self._with_cautions(writer, action)
        first_step = parameters.integer(self._given, "first_step", default=0)
        shown = await report_thread.run(previews.value, action, writer.bytes_max, writer.answers.allowance, first_step)
        return await report_thread.run(self._reply, shown | fields)

    async def _show_or_execute(
        self,
        writer: Writer,
        action: Action,
        *,
        if_stale: str = "Review the new preview",
        kind: str = "Conflict",
        status: int = 409,
        **fields: str,
    ) -> Response:
        """Reply with the preview, or with the outcome and `fields`.

        The reply is an error of this `kind` and `status` if the action skips a znode, unless the user has seen a
        preview that listed that znode as skipped.
        """
        if self._is_preview:
            return await self._show(writer, action, {})

        ephemerals = await report_thread.run(preview.of_ephemerals, action.plan)
        if self._mark and not previews.is_covered(await report_thread.run(previews.mark, action), self._mark):
            raise previews.StalePreviewError(f"{_CHANGED}. {if_stale}")

        try:
            outcome = await action.execute(writer.client)
        except choices.UndecidedError as error:
            raise ConflictError(str(error)) from error
        if self._wants_record:
            return await report_thread.run(self._reply, {"record": outcome})
        value: dict[str, Any] = {"count": outcome.written, **fields}
        # Without a mark the caller has seen no preview, so the reply carries the preview's warnings.
        unseen = [] if self._mark else [*ephemerals, *action.cautions]
        warnings = [*previews.first(outcome.omissions), *previews.first([*outcome.warnings, *unseen])]
        if warnings:
            value["warnings"] = warnings
        if outcome.omissions:
            value["omitted"] = len(outcome.omissions)

        accepted = {omission.path for omission in action.plan.omissions} if self._mark else set()
        if all(omission.path in accepted for omission in outcome.omissions):
            return self._reply(value)
        return self._reply(value | {"error": _shortfall(outcome), "kind": kind}, status)

    def _reply(self, value: Mapping[str, Any], status: int = 200) -> Response:
        return Response(
            content=json.dumps(value).encode(), content_type=json_text.JSON, status=status, headers=self._headers
        )


def _shortfall(outcome: Outcome) -> str:
    counts = f"{outcome.written:,} done, but {len(outcome.omissions):,} left out, such as {outcome.omissions[0]}"
    return shorten("; ".join([counts, *outcome.warnings]), MESSAGE_CHARACTERS_MAX)
