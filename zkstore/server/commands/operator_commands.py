"""Shared code of the operator's HTTP commands: checks rights, parses the JSON body, and writes the audit line."""

import logging
from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from typing import Any, Final, NamedTuple

import trio

from zkstore.errors import ConnectionLossError, NoAuthError, ZkStoreError
from zkstore.model.escaping import quoted
from zkstore.net.http import fields, json_text
from zkstore.net.http.messages import Request
from zkstore.server import http_audit
from zkstore.server.http_rights import HttpRights
from zkstore.server.view import ServerView

logger = logging.getLogger(__name__)

Fields = dict[str, Any]

BODY_BYTES_MAX: Final = 16 << 10
TIMEOUT_S: Final = 20


class CommandError(ZkStoreError):
    """A command has failed, with this HTTP status."""

    def __init__(self, status: int, text: str) -> None:
        super().__init__(text)
        self.status = status


def reason_of(error: Exception) -> str:
    """Describe an error of a client that the server has connected to itself.

    The message of a lost connection would name a placeholder address, and advise to check it.
    """
    if isinstance(error, ConnectionLossError):
        return "no confirmation has come, as when this server loses its quorum"
    return str(error)


class Call:
    """One call of a command. `subject` describes the call for the audit log, and is None until its body is parsed."""

    def __init__(self, view: ServerView, request: Request, rights: HttpRights) -> None:
        self._view = view
        self._request = request
        self._rights = rights
        self._replica = view.member.replica
        self.user = rights.user
        self.who = f"{self.user} at {request.address}"
        self.subject: str | None = None

    def explain(self, error: Exception) -> str:
        """Return what the caller is told about an error that has interrupted the command."""
        reason = reason_of(error) or f"no result within {TIMEOUT_S} s"
        return f"this may not have taken effect ({reason}); try again"


class Command(NamedTuple):
    """One command.

    Attributes:
        kind: the class that represents a call of this command.
        perform: the method of that class which runs the command.
        fields: the field names that the JSON body may have.
        operation: the command's name in the audit log. If it is empty, the command changes nothing, and uses GET.
        needs_leader: whether the command can make its change only while the server has a leader.
    """

    name: str
    kind: type[Call]
    perform: Callable[[Any, Fields], Awaitable[Fields]]
    fields: tuple[str, ...] = ()
    operation: str = ""
    needs_leader: bool = True

    @property
    def method(self) -> str:
        """Its HTTP method."""
        return "POST" if self.operation else "GET"

    async def run(self, view: ServerView, request: Request, rights: HttpRights) -> Mapping[str, object]:
        """Return the fields of the response. Raises NoAuthError, CommandError and HttpError."""
        call = self.kind(view, request, rights)
        has_failed = True
        try:
            if not rights.is_super:
                raise NoAuthError
            if not self.operation:
                return await self.perform(call, {})
            await rights.check_host_name()
            response = await self._change(call, view, request)
            has_failed = False
            logger.warning("%s: %s, by %s", self.name, call.subject, call.who)
            return response
        finally:
            if self.operation:
                http_audit.record(view, request, self.operation, call.user, has_failed=has_failed, target=call.subject)

    async def _change(self, call: Call, view: ServerView, request: Request) -> Fields:
        body = await request.read()
        try:
            fields.refuse_unknown(request.query, (), dict.fromkeys(self.fields, "put it into the JSON body"))
            given = self._parse(body)
            if self.needs_leader and (not view.is_serving() or view.is_read_only()):
                raise CommandError(503, "this server has no leader, so it cannot change anything")
            with trio.fail_after(TIMEOUT_S):
                return await self.perform(call, given)
        except CommandError:
            raise
        except ValueError as error:
            raise CommandError(400, str(error)) from None
        except (ZkStoreError, OSError, trio.TooSlowError) as error:
            raise CommandError(503, call.explain(error)) from None

    def _parse(self, body: bytes) -> Fields:
        if not self.fields:
            if body.strip() not in (b"", b"{}"):
                raise ValueError("this command takes no body")
            return {}

        given = None
        with suppress(ValueError):
            given = json_text.parsed(body)
        if not isinstance(given, dict):
            raise ValueError(f"the body has to be a JSON object with the fields {', '.join(self.fields)}")
        if unknown := [name for name in given if name not in self.fields]:
            raise ValueError(f"there is no field {quoted(unknown[0])}; the fields are {', '.join(self.fields)}")
        return given
