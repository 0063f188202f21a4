"""What the proxy knows of a request, and the names by which a test or a sweep chooses one.

A pattern is a request's kind and path, such as `create /jobs/job-*`. A point is a pattern and a number:
`create /jobs/job-* #2` is the second request with that pattern. A case is a list of faults, each at a point. A sweep
runs a test once for each case.
"""

import re
import zlib
from contextlib import suppress
from dataclasses import dataclass, field
from enum import StrEnum
from typing import Final, NamedTuple

from zkstore.errors import NoNodeError, ProtocolError, RequestError
from zkstore.model.paths import CONFIG
from zkstore.protocol.history import HISTORY
from zkstore.protocol.jute import Reader
from zkstore.protocol.mirror import MIRROR
from zkstore.protocol.multi import MultiRequest, MultiResponse, Op
from zkstore.protocol.opcodes import CHECKS, EPHEMERAL_MODES, SEQUENTIAL_MODES, WITHOUT_PATH, WRITES, Opcode
from zkstore.protocol.records import CreateRequest, CreateTtlRequest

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
_ALL_WITHOUT_PATH: Final = WITHOUT_PATH | {MIRROR, HISTORY}
_GENERATED: Final = re.compile(r"[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}|[0-9a-f]{8,}|[0-9]{4,}|;", re.IGNORECASE)
"""The parts of a path that become `*` in a point: a GUID, 8 or more hex digits, 4 or more digits, or a semicolon.

GUIDs, sequence numbers, pids and ports differ between runs. A semicolon would be mistaken for the separator between the
faults of a case.
"""

RANDOM: Final = "<random>"
"""Stands for any one name in the path of a point."""

WRITE_KINDS: Final = frozenset(_KINDS[opcode] for opcode in WRITES)


class Fault(StrEnum):
    """A fault that the proxy can inject. [Crash testing](crash-testing.md#the-faults) explains each."""

    REQUEST_LOST = "request-lost"
    REPLY_LOST = "reply-lost"
    EXPIRED_BEFORE = "expired-before"
    EXPIRED_AFTER = "expired-after"
    SERVER_CRASH = "server-crash"
    DISCONNECTED_IDLE = "disconnected-idle"
    EXPIRED_IDLE = "expired-idle"
    OUTAGE = "outage"
    SILENCE = "silence"
    CLIENT_KILLED = "client-killed"
    CLIENT_PAUSED = "client-paused"


IDLE_FAULTS: Final = (Fault.DISCONNECTED_IDLE, Fault.EXPIRED_IDLE)
"""The faults that strike after the client has got its reply."""
PROGRAM_FAULTS: Final = (Fault.CLIENT_KILLED, Fault.CLIENT_PAUSED)
"""The faults that strike the client's process, and not its connection."""
LASTING_FAULTS: Final = (Fault.OUTAGE, Fault.SILENCE, *PROGRAM_FAULTS)
"""The faults that last for at least a session timeout."""


class Created(NamedTuple):
    """A znode that a request has created."""

    path: str
    is_ephemeral: bool
    is_sequential: bool
    data_crc: int


class Note(NamedTuple):
    """Something that has happened between the requests: a connection, a watch event, or a step of a fault."""

    client: str
    text: str

    def __str__(self) -> str:
        return f"({self.text})"


@dataclass
class Request:
    """A request that has reached the proxy.

    Attributes:
        kind: create, delete, set, get, exists, children, multi, sync and so on.
        paths: the request's path, or all paths of a multi. If you created the proxy with a `Chroot` (a test's temporary
            subtree), the paths are relative to that subtree. Otherwise they are absolute, and include any chroot of the
            client.
        point: the name that `zkstore sweep` gives to the request. For example, `create /jobs/job-* #2` is the second
            create of a path that matches this pattern.
        code: the error code in the server's reply. It is 0 for success, and None if there was no reply.
        fault: the fault that was injected here, if any.
        client: a letter for the sender: "A" for the first client that connected, "B" for the second, and so on.
        created: the znodes that the request created, each as an object with a `path`.
        deleted: the paths that the request deleted.
        relies_on_session: whether the request's outcome is valid only while the session lasts. That is the case if the
            request created an ephemeral znode or set a watch. It is also the case if the request listed a znode's
            children after the session had created an ephemeral child there. A lock does this to find out who holds it.
    """

    session_id: int
    opcode: int
    kind: str
    paths: tuple[str, ...]
    point: str
    code: int | None = None
    fault: Fault | None = None
    client: str = "A"
    created: list[Created] = field(default_factory=list)
    deleted: list[str] = field(default_factory=list)
    relies_on_session: bool = False

    def __str__(self) -> str:
        if self.code is None:
            reply = "no reply"
        elif self.code == 0:
            reply = "ok"
        else:
            reply = getattr(RequestError.by_code.get(self.code), "__name__", str(self.code)).removesuffix("Error")
        return f"{self.point}: {reply}" + (f"   <-- {self.fault}" if self.fault else "")


def kind_of(opcode: int) -> str:
    return _KINDS.get(opcode, str(opcode))


def kind_named(name: str) -> str:
    """Return the kind for a name such as `set` or `setData`. Raises ValueError."""
    if (kind := _SPELLINGS.get(str(name).replace("_", "").lower())) is None:
        raise ValueError(f"{name!r} is no kind of request; choose from {', '.join(dict.fromkeys(_KINDS.values()))}")
    return kind


class Operations:
    """The operations in a request's body. A malformed request has none, and is left for the server to refuse.

    Attributes:
        paths: the request's paths, without `chroot`.
        stray_write: a path outside of `chroot` that the request would change, or "".
    """

    def __init__(self, opcode: int, body: bytes, chroot: str = "") -> None:
        self.body = body
        self._chroot = chroot
        self._steps: list[tuple[str, bytes | None, object]] = []  # each operation's kind, path and decoded request
        self._sets_watch = opcode in (Opcode.ADD_WATCH, Opcode.SET_WATCHES, Opcode.SET_WATCHES2, MIRROR)
        kind = kind_of(opcode)
        reader = Reader(body)
        with suppress(ProtocolError, RequestError):
            if opcode in (Opcode.MULTI, Opcode.MULTI_READ):
                ops = MultiRequest.decode(reader, opcode).ops
                self._steps = [(_kind_in_multi(op), op.request.path, op.request) for op in ops]
            elif kind in ("create", "create_if_not_exists"):
                create = CreateRequest.decode(reader)
                self._steps = [("create", create.path, create)]
            elif opcode in _KINDS and opcode not in _ALL_WITHOUT_PATH:
                self._steps = [(kind, reader.buffer(), None)]
                if kind in ("get", "exists", "children", "filtered_list", "list_with_stat_and_data"):
                    self._sets_watch = reader.boolean()

        self.paths = tuple(path_text(path, chroot) for _, path, _ in self._steps if path)
        written = [path_text(path) for kind, path, _ in self._steps if kind in WRITE_KINDS]
        if opcode == Opcode.RECONFIG:  # It names no path, so no chroot confines it.
            written = [path_text(CONFIG)]
        self.stray_write = next((path for path in written if not f"{path}/".startswith(f"{chroot}/")), "")

    def note_reply(self, request: Request, reply: Reader) -> None:
        """Record in `request` what it has done. `reply` must start at the reply's error code. Raises ProtocolError."""
        code = reply.int32()
        names: list[bytes | None] = [None] * len(self._steps)
        if not code and request.opcode == Opcode.MULTI:
            results = MultiResponse.decode(reply).results
            code = next((result.code for result in results if result.code), 0)
            names = [getattr(result.response, "path", None) for result in results]
        elif not code and request.kind == "create":
            names = [reply.buffer()]
        if not code:
            self._note_changes(request, names)

        has_watch = self._sets_watch and (not code or (request.kind, code) == ("exists", NoNodeError.code))
        request.relies_on_session |= has_watch or any(each.is_ephemeral for each in request.created)
        request.code = code

    def _note_changes(self, request: Request, created_paths: list[bytes | None]) -> None:
        for (kind, path, create), created_path in zip(self._steps, created_paths, strict=False):
            if isinstance(create, CreateRequest | CreateTtlRequest):
                znode = Created(
                    path=path_text(created_path or path, self._chroot),
                    is_ephemeral=create.flags in EPHEMERAL_MODES,
                    is_sequential=create.flags in SEQUENTIAL_MODES,
                    data_crc=zlib.crc32(create.data or b""),
                )
                request.created.append(znode)
            elif kind in ("delete", "try_remove"):
                request.deleted.append(path_text(path, self._chroot))


def _kind_in_multi(op: Op) -> str:
    return "check" if op.opcode in CHECKS else kind_of(op.opcode)


def path_text(path: bytes | None, chroot: str = "") -> str:
    """Decode a path, and make it relative to `chroot` if it is inside `chroot`."""
    text = (path or b"").decode("utf-8", "replace")
    if not f"{text}/".startswith(f"{chroot}/"):
        return text
    return text.removeprefix(chroot) or "/"


def pattern_of(kind: str, paths: tuple[str, ...]) -> str:
    """Return a name for a request that is the same in every run.

    A multi is named by its last path, because its first operations are often only checks.
    """
    return f"{kind} {_GENERATED.sub('*', paths[-1])}" if paths else kind


def split_point(point: str) -> tuple[str, int]:
    """Return a point's pattern and its number."""
    pattern, _, number = point.rpartition(" #")
    return pattern, int(number)


def has_pattern(request: Request, pattern: str) -> bool:
    """Return whether the request has this pattern, in which RANDOM matches any name."""
    own_pattern, _ = split_point(request.point)
    names = own_pattern.split("/")
    wanted = pattern.split("/")
    return len(names) == len(wanted) and all(
        each == name or (each == RANDOM and name != "") for name, each in zip(names, wanted, strict=True)
    )
