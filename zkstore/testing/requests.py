"""What the proxy knows of a request, and the names by which a test or a sweep chooses one."""

from __future__ import annotations

import re
from contextlib import suppress
from dataclasses import dataclass
from enum import StrEnum
from typing import Final

from zkstore.errors import ProtocolError, RequestError
from zkstore.protocol.history import HISTORY
from zkstore.protocol.jute import Reader
from zkstore.protocol.mirror import MIRROR
from zkstore.protocol.multi import MultiRequest
from zkstore.protocol.opcodes import Opcode

_KINDS: Final[dict[int, str]] = {
    **{opcode: opcode.name.lower() for opcode in Opcode if opcode > 0 and opcode != Opcode.PING},
    **dict.fromkeys((Opcode.CREATE2, Opcode.CREATE_CONTAINER, Opcode.CREATE_TTL), "create"),
    **dict.fromkeys((Opcode.GET_CHILDREN, Opcode.GET_CHILDREN2), "children"),
    Opcode.GET_DATA: "get",
    Opcode.SET_DATA: "set",
    Opcode.SET_WATCHES2: "set_watches",
    Opcode.CLOSE_SESSION: "close",
    MIRROR: "mirror",
    HISTORY: "history",
}
_SPELLINGS: Final = {
    **{kind.replace("_", ""): kind for kind in _KINDS.values()},
    **{opcode.name.replace("_", "").lower(): _KINDS[opcode] for opcode in Opcode if opcode in _KINDS},
}
_WITHOUT_PATH: Final = ("auth", "sasl", "set_watches", "reconfig", "who_am_i", "close", "mirror", "history")
_GENERATED: Final = re.compile(r"[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}|[0-9a-f]{8,}|[0-9]{4,}|;", re.IGNORECASE)
"""GUIDs, sequence numbers, pids and ports differ between runs. A semicolon separates the faults of a case."""


class Fault(StrEnum):
    """What happens at a request. Each fault breaks the connection, so that the client gets no reply."""

    REQUEST_LOST = "request-lost"
    REPLY_LOST = "reply-lost"
    EXPIRED_BEFORE = "expired-before"
    EXPIRED_AFTER = "expired-after"
    SERVER_CRASH = "server-crash"


@dataclass
class Request:
    """A request that has reached the proxy.

    Attributes:
        kind: create, delete, set, get, exists, children, multi, sync and so on.
        paths: its path, or those of a multi, with the client's chroot.
        point: its name in a sweep, such as `create /jobs/job-* #2` for the second such request.
        code: the error code of the server's reply, which is 0 for success; None without a reply.
        fault: the fault that was injected here, if any.
    """

    session_id: int
    opcode: int
    kind: str
    paths: tuple[str, ...]
    point: str
    code: int | None = None
    fault: Fault | None = None

    def __str__(self) -> str:
        reply = "no reply" if self.code is None else "ok"
        if self.code:
            reply = getattr(RequestError.by_code.get(self.code), "__name__", str(self.code)).removesuffix("Error")
        return f"{self.point}: {reply}" + (f"   <-- {self.fault}" if self.fault else "")


def kind_of(opcode: int) -> str:
    return _KINDS.get(opcode, str(opcode))


def kind_named(name: str) -> str:
    """Return the kind for a name such as `set` or `setData`. Raises ValueError."""
    if (kind := _SPELLINGS.get(str(name).replace("_", "").lower())) is None:
        raise ValueError(f"{name!r} is no kind of request; choose from {', '.join(dict.fromkeys(_KINDS.values()))}")
    return kind


def paths_of(opcode: int, body: bytes) -> tuple[str, ...]:
    """Return the paths in a request's body. A malformed one has none, and is left for the server to refuse."""
    paths: list[bytes | None] = []
    with suppress(ProtocolError, RequestError):
        if opcode in (Opcode.MULTI, Opcode.MULTI_READ):
            paths = [op.request.path for op in MultiRequest.decode(Reader(body), opcode).ops]
        elif opcode in _KINDS and _KINDS[opcode] not in _WITHOUT_PATH:
            paths = [Reader(body).buffer()]
    return tuple(path.decode("utf-8", "replace") for path in paths if path)


def pattern_of(kind: str, paths: tuple[str, ...]) -> str:
    """Return a name that the request has in every run. A multi goes by its last path, since guards come first."""
    return f"{kind} {_GENERATED.sub('*', paths[-1])}" if paths else kind
