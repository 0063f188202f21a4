"""The steps of a differential test script, with their encoding and their readable form.

Steps use labels, so that a script means the same on every server and in every run. `~` in a path is the run's own
znode, `a` is a connection, `s1` is a session, and zxids count from the start of the run.
"""

from typing import Any, NamedTuple

from zkstore.protocol.multi import MultiRequest
from zkstore.protocol.opcodes import Opcode

type Body = Any
"""A request record from `zkstore.protocol`, or raw bytes."""


class Connect(NamedTuple):
    """Opens connection `link`. It creates a session labelled `session`, or resumes it if `is_new` is False.

    `is_ahead` claims a zxid that no server has reached. A `read_only` of None omits that byte. `is_pipelined` sends the
    next step's request without waiting for the reply.
    """

    link: str
    session: str
    is_new: bool
    password_is_right: bool = True
    is_ahead: bool = False
    timeout_ms: int = 30_000
    read_only: bool | None = False
    is_pipelined: bool = False


class SendRequest(NamedTuple):
    """Sends one request on `link`.

    `cut` bytes are removed from its end, and `tail` is appended. `is_pipelined` sends it together with the next step's
    request. `hangs_up` closes the connection from the client's side after the reply.
    """

    link: str
    xid: int
    opcode: int
    body: Body = b""
    cut: int = 0
    tail: bytes = b""
    is_pipelined: bool = False
    hangs_up: bool = False


class Frame(NamedTuple):
    """Sends a frame that is not a request. `length` need not match the payload."""

    link: str
    payload: bytes
    length: int


class CloseLink(NamedTuple):
    """Closes `link` from the client's side. The session stays open."""

    link: str


type Step = Connect | SendRequest | Frame | CloseLink


def rooted(value: Any, root: bytes, base_zxid: int) -> Any:
    """Return `value` with `~` replaced by the run's znode, and relative zxids made absolute, recursively."""
    if isinstance(value, bytes):
        return value.replace(b"~", root)
    if isinstance(value, tuple):
        items = [rooted(item, root, base_zxid) for item in value]
        fields = getattr(value, "_fields", None)
        if fields is None:
            return tuple(items)
        if "relative_zxid" in fields:
            items[0] += base_zxid
        return type(value)(*items)
    return value


def encode(step: SendRequest, root: bytes, base_zxid: int) -> bytes:
    """Return the request's body as it is sent."""
    body = rooted(step.body, root, base_zxid)
    encoded: bytes = body if isinstance(body, bytes) else body.encode()
    return encoded[: len(encoded) - step.cut] + step.tail


def describe(step: Step) -> str:
    """Describe a step in one line, or in several for a multi."""
    if isinstance(step, Connect):
        return f"{step.link}: connect " + _words(
            f"new session {step.session}" if step.is_new else f"session {step.session}",
            "" if step.password_is_right else "wrong password",
            "ahead of the server's zxid" if step.is_ahead else "",
            f"timeout {step.timeout_ms} ms",
            {None: "no read-only byte", True: "read-only", False: ""}[step.read_only],
            "together with the next" if step.is_pipelined else "",
        )
    if isinstance(step, Frame):
        return f"{step.link}: frame of length {step.length}: {step.payload.hex() or 'nothing'}"
    if isinstance(step, CloseLink):
        return f"{step.link}: hang up"
    return f"{step.link}: {name_of(step.opcode)} " + _words(
        _describe_body(step.body),
        f"cut by {step.cut} bytes" if step.cut else "",
        f"followed by {step.tail.hex()}" if step.tail else "",
        f"xid {step.xid}",
        "together with the next" if step.is_pipelined else "",
        "then hang up" if step.hangs_up else "",
    )


def name_of(opcode: int) -> str:
    """Return an opcode's name, or its number if it is unknown."""
    return Opcode(opcode).name.lower() if opcode in Opcode.__members__.values() else f"opcode {opcode}"


def _words(*words: str) -> str:
    return ", ".join(filter(None, words))


def _describe_body(body: Body) -> str:
    if isinstance(body, bytes):
        return f"body {body.hex()}" if body else ""
    if isinstance(body, MultiRequest):
        operations = [f"\n     {name_of(op.opcode)} {_describe_body(op.request)}" for op in body.ops]
        return "of" + "".join(operations) + "\n     end"
    return _fields(body)


def _fields(record: Any) -> str:
    return " ".join(f"{name}={_value(value)}" for name, value in zip(record._fields, record, strict=True))


def _value(value: Any) -> str:
    if isinstance(value, bytes):
        return repr(value)[1:]
    if isinstance(value, tuple):
        return "(" + ", ".join(map(_value, value)) + ")"
    return repr(value)
