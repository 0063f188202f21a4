"""Parses a workload's script into templates of request frames.

A script has up to three parts, with one request a line:

    setup:    the znodes to create first, for every worker; those that exist are left unchanged
    session:  `login USER:PASSWORD` and `addwatch PATH`, which every new session sends
    cycle:    what every worker repeats, waiting for each reply before it sends the next request

    create|create2 PATH [BYTES] [ephemeral] [sequential] [secured|role]
                                      `secured` admits only the login, and `role` only the existing role `bench`
    set PATH [BYTES] [cas]            `cas` expects the version that the worker's last `get` returned
    delete|check PATH                 `check` is for a multi
    get|exists|children2 PATH [watch]
    multi|multiread, requests, end    one request
    wait PATH                         wait as a lock does, until `$` is the child with the lowest sequence number
    reconnect                         close the session, and open another on a new connection

In `setup:` and in a multi, `xN` repeats a line N times. In `cycle:`, `?` allows an error. A path may hold:

    $       the znode that the worker created last; of a multi, its first request's
    {w}     the worker's number
    {g10}   the number of its group of ten workers
    {i}     the number of the repetition
    {r100}  a random number below 100, which changes with each cycle and each repetition
    {u}     a name that is unique to the cycle

Each of these has a fixed width. So all lengths in a frame are known in advance, and one `%` operation builds it.
"""

import re
import struct
from collections.abc import Iterator
from dataclasses import dataclass, field
from enum import Enum, auto
from pathlib import Path

from tools.harness import load_requests as requests

FOLDER = Path(__file__).parent
NAMES = tuple(sorted(path.stem for path in FOLDER.glob("*.txt")))

ROLE = "bench"

DIGITS = 5
UNIQUE_BYTES = 36  # as long as the UUID that Curator puts into a lock's name
REQUEST_HEADER_BYTES = 12

_AUTH, _AUTH_XID, _ADD_WATCH, _PERSISTENT_RECURSIVE = 100, -4, 106, 1
_MULTIS = {"multi": 14, "multiread": 22}
_MULTI_HEADER = struct.Struct(">i?i")
_CREATE_OPTIONS = ("BYTES", "ephemeral", "sequential", "secured", "role")
_REQUESTS = {
    "create": (requests.CREATE, _CREATE_OPTIONS),
    "create2": (15, _CREATE_OPTIONS),
    "set": (requests.SET_DATA, ("BYTES", "cas")),
    "delete": (requests.DELETE, ()),
    "check": (13, ()),
    "get": (requests.GET_DATA, ("watch",)),
    "exists": (requests.EXISTS, ("watch",)),
    "children2": (requests.GET_CHILDREN2, ("watch",)),
    "wait": (requests.GET_CHILDREN2, ()),
}
"""The opcode of each request, and the options that may follow its path."""

_ALLOWED = {
    "setup:": ("create",),
    "session:": ("login", "addwatch"),
    "cycle:": ("create", "create2", "set", "delete", "get", "exists", "children2", *_MULTIS, "wait", "reconnect"),
    "multi": ("create", "set", "delete", "check", "end"),
    "multiread": ("get", "end"),
}
_PLACEHOLDER = re.compile(r"(\$|\{[^}]*\}?)")
_NUMBER = rf"[1-9]\d{{0,{DIGITS - 1}}}"

Values = dict[bytes, bytes | int]
"""What a worker fills into templates."""


class ScriptError(Exception):
    """A script is malformed. The message names the file and the line."""


class Kind(Enum):
    """What a worker does with the reply to a step, beyond checking its error code."""

    PLAIN = auto()
    GET = auto()
    MULTI = auto()
    WAIT = auto()
    RECONNECT = auto()


@dataclass(frozen=True, slots=True)
class Step:
    """One request of the cycle. `template % values` is its frame, and `created` is where its reply holds `$`."""

    where: str
    kind: Kind
    template: bytes
    may_fail: bool = False
    created: slice | None = None


@dataclass(slots=True)
class Script:
    """A parsed script.

    Attributes:
        setup: for each line, the templates of its repetitions.
        logins, watches: the frames that a new session sends.
        groups: for each value that numbers a group of workers, the group's size.
        randoms: for each random value, its offset from the cycle's random number, and its bound.
    """

    setup: list[list[bytes]] = field(default_factory=list)
    logins: list[bytes] = field(default_factory=list)
    watches: list[bytes] = field(default_factory=list)
    cycle: list[Step] = field(default_factory=list)
    groups: dict[bytes, int] = field(default_factory=dict)
    randoms: dict[bytes, tuple[int, int]] = field(default_factory=dict)

    @property
    def reconnects(self) -> bool:
        """Whether a worker closes its session, which it therefore cannot share."""
        return any(step.kind is Kind.RECONNECT for step in self.cycle)

    def values_of(self, worker: int) -> Values:
        """Return the values that a worker starts with."""
        return {b"version": b"\xff" * 4, **{name: worker // size for name, size in self.groups.items()}}

    def setup_frames(self, workers: int) -> Iterator[bytes]:
        """Yield the creates for this many workers. A znode that several of them need is created once."""
        everyone = [self.values_of(worker) for worker in range(workers)]
        for templates in self.setup:
            for values in {templates[0] % values: values for values in everyone}.values():
                yield from (template % values for template in templates)


def read(name: str) -> Script:
    """Read the workload of this name, or else the script in this file. Raise ScriptError or OSError."""
    path = FOLDER / f"{name}.txt" if name in NAMES else Path(name)
    return parse(path.read_text(), str(path))


def parse(source: str, file_name: str) -> Script:
    """Parse a script. Raise ScriptError if it is malformed."""
    return _Parser(source, file_name).parse()


@dataclass(frozen=True, slots=True)
class _Body:
    """A request without its header. `size` is that of the filled template."""

    opcode: int
    template: bytes
    size: int


def _escape(data: bytes) -> bytes:
    return data.replace(b"%", b"%%")


def _frame(body: _Body) -> bytes:
    return _escape(requests.request(1, body.opcode, bytes(body.size))[:REQUEST_HEADER_BYTES]) + body.template


def _sample_frame(verb: str, path: bytes, options: list[str]) -> bytes:
    """Build a frame that has the request's body. Requests with the same fields share a builder."""
    data = b"v" * next((int(option) for option in options if option.isdecimal()), 0)
    if verb.startswith("create"):
        flags = ("ephemeral" in options) + requests.SEQUENTIAL * ("sequential" in options)
        role = ROLE if "role" in options else ""
        return requests.create_request(1, path, data, flags, is_secured="secured" in options, role=role)
    if verb == "set":
        return requests.set_request(1, path, data)
    if verb in {"delete", "check"}:
        return requests.delete_request(1, path)
    return requests.read_request(1, requests.GET_DATA, path, watch="watch" in options)


class _Parser:
    def __init__(self, source: str, file_name: str) -> None:
        self._script = Script()
        self._where = f"{file_name}:1"
        self._lines = self._split(source, file_name)
        self._part = ""
        self._created_bytes = 0  # the length of `$`
        self._path_bytes = 0  # the length of the last line's path, with its sequence number

    def _split(self, source: str, file_name: str) -> Iterator[list[str]]:
        for number, line in enumerate(source.splitlines(), 1):
            if words := line.partition("#")[0].split():
                self._where = f"{file_name}:{number}"
                yield words

    def _error(self, message: str) -> ScriptError:
        return ScriptError(f"{self._where}: {message}")

    def parse(self) -> Script:
        for verb, *words in self._lines:
            if verb.endswith(":") and verb in _ALLOWED and not words:
                self._part = verb
                continue
            if not self._part:
                raise self._error("a script begins with setup:, session: or cycle:")
            self._check_verb(verb, self._part)
            if self._part == "setup:":
                self._script.setup.append([_frame(body) for body in self._repeated(verb, words)])
            elif self._part == "session:":
                self._add_to_session(verb, words)
            else:
                self._script.cycle.append(self._step(verb, words))
        if not self._script.cycle:
            raise self._error("the script has no requests in cycle:")
        return self._script

    def _check_verb(self, verb: str, place: str) -> None:
        if verb not in _ALLOWED[place]:
            raise self._error(f"{place} takes {', '.join(_ALLOWED[place])}, but not {verb!r}")

    def _add_to_session(self, verb: str, words: list[str]) -> None:
        if len(words) != 1:
            raise self._error(f"{verb} takes one argument")
        argument = requests.text(words[0].encode())
        if verb == "login":
            body = bytes(4) + requests.text(b"digest") + argument
            self._script.logins.append(requests.request(_AUTH_XID, _AUTH, body))
        else:
            self._script.watches.append(requests.request(1, _ADD_WATCH, argument + _PERSISTENT_RECURSIVE.to_bytes(4)))

    def _step(self, verb: str, words: list[str]) -> Step:
        if verb not in _REQUESTS and words:
            raise self._error(f"{verb} takes no arguments")
        if verb == "reconnect":
            return Step(self._where, Kind.RECONNECT, requests.request(1, requests.CLOSE_SESSION))
        if verb in _MULTIS:
            return self._multi(verb)
        if verb == "wait" and not self._created_bytes:
            raise self._error("wait needs an earlier create in the cycle")
        template = _frame(self._body(verb, [word for word in words if word != "?"], 0))
        if verb.startswith("create"):
            return Step(self._where, Kind.PLAIN, template, "?" in words, self._note_created(self._path_bytes, 0))
        return Step(self._where, {"get": Kind.GET, "wait": Kind.WAIT}.get(verb, Kind.PLAIN), template, "?" in words)

    def _note_created(self, size: int, offset: int) -> slice:
        """Set the length of `$`, and return its place in a reply whose body has the path's length at `offset`."""
        self._created_bytes = size
        start = requests.REPLY_HEADER_BYTES + offset + 4
        return slice(start, start + size)

    def _multi(self, name: str) -> Step:
        where, created_bytes = self._where, 0
        bodies: list[_Body] = []
        for verb, *words in self._lines:
            self._check_verb(verb, name)
            if verb == "end":
                break
            is_first = not bodies
            bodies += self._repeated(verb, words)
            if is_first and verb == "create":
                created_bytes = self._path_bytes
        else:
            raise ScriptError(f"{where}: {name} has no end")
        parts = [_escape(_MULTI_HEADER.pack(body.opcode, False, -1)) + body.template for body in bodies]
        size = sum(body.size for body in bodies) + _MULTI_HEADER.size * (len(bodies) + 1)
        template = _frame(_Body(_MULTIS[name], b"".join(parts) + _MULTI_HEADER.pack(-1, True, -1), size))
        created = self._note_created(created_bytes, _MULTI_HEADER.size) if created_bytes else None
        return Step(where, Kind.MULTI, template, created=created)

    def _repeated(self, verb: str, words: list[str]) -> list[_Body]:
        if words and re.fullmatch(f"x{_NUMBER}", words[-1]):
            return [self._body(verb, words[:-1], repetition) for repetition in range(int(words[-1][1:]))]
        return [self._body(verb, words, 0)]

    def _body(self, verb: str, words: list[str], repetition: int) -> _Body:
        if not words or words[0][0] not in "/$":
            raise self._error(f"{verb} needs a path")
        (path, *options), (opcode, known) = words, _REQUESTS[verb]
        for option in options:
            if ("BYTES" if option.isdecimal() else option) not in known:
                raise self._error(f"{verb} does not take {option!r} here")
        pieces = [self._piece(piece, repetition) for piece in _PLACEHOLDER.split(path)]
        size = sum(width for _, width in pieces)
        self._path_bytes = size + requests.SEQUENCE_DIGITS * ("sequential" in options)
        sample = _sample_frame(verb, bytes(size), options)[REQUEST_HEADER_BYTES:]  # Every body begins with the path.
        rest = _escape(sample[4 + size : -4]) + b"%(version)s" if "cas" in options else _escape(sample[4 + size :])
        return _Body(opcode, _escape(sample[:4]) + b"".join(template for template, _ in pieces) + rest, len(sample))

    def _piece(self, piece: str, repetition: int) -> tuple[bytes, int]:
        """Return the template and the width of a placeholder, or of the text between two."""
        in_cycle = self._part == "cycle:"
        if not _PLACEHOLDER.match(piece):
            return _escape(piece.encode()), len(piece.encode())
        if piece == "$" and in_cycle:
            if not self._created_bytes:
                raise self._error("$ needs an earlier create in the cycle")
            return b"%(created)s", self._created_bytes
        if piece == "{u}" and in_cycle:
            return b"%(unique)s", UNIQUE_BYTES
        if piece == "{i}":
            return b"%0*d" % (DIGITS, repetition), DIGITS
        name = piece[1:-1].encode()
        if re.fullmatch(rf"\{{(w|g{_NUMBER})\}}", piece):
            self._script.groups[name] = int(name[1:] or 1)
        elif re.fullmatch(rf"\{{r{_NUMBER}\}}", piece) and in_cycle:
            name += b"+%d" % repetition
            self._script.randoms[name] = (repetition, int(piece[2:-1]))
        else:
            raise self._error(f"{piece} is not a placeholder of {self._part}")
        return b"%%(%s)0%dd" % (name, DIGITS), DIGITS
