"""How messages between servers lie in the stream: frames, and the introductions with which a connection begins.

    frame    = word, 4 bytes big-endian: the kind in the highest byte, the length of what follows in the others; body
    kinds    0 a whole message · 1 a part, more follows · 2 the last part · 3 a whole message that may overtake

A message longer than `PEER_PART_BYTES_MAX` travels in parts, one after the other; only messages of kind 3 come
between them. No kind is 0x16, the first byte of TLS, so that the first byte of a connection tells what is spoken.

The first frame of the dialling side is a `Hello`, that of the other side an `Answer`. Both are msgpack arrays that open
with the same two fields whatever the version, so that a version can always be refused by name: it is the least that the
sender speaks, and the most stands in its `fields`. Any further information goes into these fields by name, and a server
skips names that it does not know. The first servers of version 5 know no fields: they take the first four of a Hello's
addresses and no notice of what comes next, so that is where the fields are; and an Answer has some only for a server
that has sent some. What follows, where servers have a secret, are `fields` alone (see `proof`).
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from struct import Struct
from typing import Any, Final, NamedTuple, TypeVar

import msgpack

from zkstore import limits
from zkstore.errors import ProtocolError
from zkstore.net.tls_channel import HELLO
from zkstore.wire.messages import ENSEMBLE_ID_BYTES
from zkstore.wire.versions import SPOKEN, Versions

_WORD: Final = Struct(">I")
_WORD_BYTES: Final = _WORD.size
_LENGTH_BITS: Final = 24
_LENGTH_MASK: Final = (1 << _LENGTH_BITS) - 1

_WHOLE, _PART, _LAST, _URGENT = range(4)

MAGIC: Final = "zkstore peer"
_ID_MAX: Final = (1 << 63) - 1

GOSSIP: Final = "gossip"
LINK: Final = "link"
"""What a connection is for: votes, one of a pair for each direction; or a learner's link to its leader."""

_MOST: Final = "most"
_PURPOSES: Final = (GOSSIP, LINK)
_PORT_MAX: Final = 0xFFFF
ADDRESSES_MAX: Final = 4
"""An introduction has to stay short, so it names at most this many of the server's addresses."""

_NOWHERE: Final = ("nowhere.invalid", 1)
"""Fills up the addresses of a server that has none to name, before its fields."""


def frames_of(body: bytes) -> list[bytes]:
    """The frames of one message; at least one byte long."""
    size = limits.PEER_PART_BYTES_MAX
    if len(body) <= size:
        return [_WORD.pack(len(body)) + body]
    view = memoryview(body)
    frames = [_frame(_PART, view[at : at + size]) for at in range(0, len(body) - size, size)]
    frames.append(_frame(_LAST, view[len(frames) * size :]))
    return frames


def urgent_frame(body: bytes) -> bytes:
    """The frame of a message that may stand between the parts of another; short, for it travels whole."""
    assert len(body) <= limits.PEER_PART_BYTES_MAX, "what overtakes is short"
    return _frame(_URGENT, body)


def _frame(kind: int, body: bytes | memoryview) -> bytes:
    return b"".join((_WORD.pack(kind << _LENGTH_BITS | len(body)), body))


class FrameReader:
    """Makes messages of the bytes that arrive. Holds less than one frame, and the parts of one message.

    `message_bytes_max` may be changed at any time, and then counts from the next message.
    """

    __slots__ = ("_part_bytes", "_parts", "_rest", "message_bytes_max")

    def __init__(self, message_bytes_max: int) -> None:
        self.message_bytes_max = message_bytes_max
        self._rest = b""
        self._parts: list[bytes] = []
        self._part_bytes = 0

    @property
    def held_bytes(self) -> int:
        """What is kept of a message that is not complete."""
        return len(self._rest) + self._part_bytes

    def read(self, data: bytes) -> Iterable[bytes]:
        """Every message that `data` completes, in order. Raises ProtocolError; after that, nothing more is read.

        To be exhausted before the next call, or not at all.
        """
        size = len(data) - _WORD_BYTES
        is_short = 0 < size <= limits.PEER_PART_BYTES_MAX and size <= self.message_bytes_max
        if is_short and not (self._rest or self._parts) and _WORD.unpack_from(data)[0] == size:
            return (data[_WORD_BYTES:],)  # one whole message, as from a server that waits for each answer
        return self._read_all(data)

    def _read_all(self, data: bytes) -> Iterator[bytes]:
        if self._rest:
            data = self._rest + data
        at, end = 0, len(data)
        while end - at >= _WORD_BYTES:
            (word,) = _WORD.unpack_from(data, at)
            kind, size = word >> _LENGTH_BITS, word & _LENGTH_MASK
            self._check(kind, size)
            if end - at - _WORD_BYTES < size:
                break
            at += _WORD_BYTES + size
            body = data[at - size : at]
            if kind in (_PART, _LAST):
                self._parts.append(body)
                self._part_bytes += size
                if kind == _PART:
                    continue
                body = b"".join(self._parts)
                self._parts.clear()
                self._part_bytes = 0
            yield body
        self._rest = data[at:]

    def _check(self, kind: int, size: int) -> None:
        if kind > _URGENT:
            raise ProtocolError(
                "the other side speaks TLS, and here it must not (sslQuorum=true, or portUnification=true to take both)"
                if kind == HELLO
                else f"a frame begins with the byte {kind:#04x}: the other side is not a server of an ensemble"
            )
        if not 0 < size <= limits.PEER_PART_BYTES_MAX:
            raise ProtocolError(f"a frame of {size} bytes; 1 to {limits.PEER_PART_BYTES_MAX} are allowed")
        if kind == _WHOLE and self._parts:
            raise ProtocolError("a message begins within another one")
        before = self._part_bytes if kind != _URGENT else 0
        if before + size > self.message_bytes_max:
            raise ProtocolError(f"a message of more than {self.message_bytes_max} bytes")


# --- introductions --------------------------------------------------------------------------------


class Hello(NamedTuple):
    """The caller, the server that it wants, and the connection's purpose; `ensemble_id` is b"" where none was agreed on
    yet.

    `version`: the least that the sender speaks; `versions_of` has all.
    `addresses`: where the sender can be dialled, for one whose configuration is older and does not know it.
    `fields`: whatever else it says, by name; None from a server that knows of no such thing.
    """

    version: int
    purpose: str
    sender: int
    receiver: int
    ensemble_id: bytes
    addresses: tuple[tuple[str, int], ...] = ()
    fields: Mapping[str, Any] | None = None


class Answer(NamedTuple):
    """The server that was reached; `refusal` is a sentence that says why not, or empty.

    `version` and `fields` as in a `Hello`.
    """

    version: int
    sender: int
    ensemble_id: bytes
    refusal: str
    fields: Mapping[str, Any] | None = None


_Introduction = TypeVar("_Introduction", Hello, Answer)


def encode_hello(hello: Hello) -> bytes:
    """The body of the dialling side's first frame."""
    *others, addresses, fields = hello
    if fields is not None:
        filling = min(addresses, key=lambda address: len(address[0]), default=_NOWHERE)
        addresses = (*addresses, *[filling] * (ADDRESSES_MAX - len(addresses)))
    packed: bytes = msgpack.packb((MAGIC, *others, (*addresses, *_if_any(fields))))
    return packed


def encode_answer(answer: Answer) -> bytes:
    """The body of the accepting side's first frame."""
    packed: bytes = msgpack.packb((MAGIC, *answer[:-1], *_if_any(answer.fields)))
    return packed


def encode_fields(fields: Mapping[str, Any], spoken: Versions = SPOKEN) -> bytes:
    """The body of what follows the first two frames, if that is not all."""
    packed: bytes = msgpack.packb((MAGIC, spoken.least, fields))
    return packed


def with_most(fields: Mapping[str, Any] | None, spoken: Versions) -> dict[str, Any]:
    """The fields, with the highest version that the sender speaks added."""
    return {**(fields or {}), _MOST: spoken.most}


def versions_of(introduction: Hello | Answer) -> Versions:
    """What the sender speaks. The first servers of version 5 say nothing of more."""
    most = (introduction.fields or {}).get(_MOST)
    least = introduction.version
    return Versions(least, most if type(most) is int and most >= least else least)


def _if_any(fields: Mapping[str, Any] | None) -> tuple[Mapping[str, Any], ...]:
    return () if fields is None else (fields,)


def decode_hello(body: bytes, spoken: Versions = SPOKEN) -> Hello:
    """Raises ProtocolError, with what does not fit; also if there is no version that both sides speak."""
    version, fields = _fields(body, spoken)
    match fields:
        case [str(purpose), int(sender), int(receiver), bytes(ensemble_id), list(addresses), *_] if (
            purpose in _PURPOSES
        ):
            _check(ensemble_id, sender, receiver)
            named = _addresses(addresses)
            hello_fields = _named_fields(addresses[ADDRESSES_MAX:])
            if hello_fields is not None:
                named = tuple(address for address in dict.fromkeys(named) if address != _NOWHERE)
            return _understood(Hello(version, purpose, sender, receiver, ensemble_id, named, hello_fields), spoken)
    raise ProtocolError("its introduction has invalid fields")


def decode_answer(body: bytes, spoken: Versions = SPOKEN) -> Answer:
    """Raises ProtocolError, as `decode_hello` does."""
    version, fields = _fields(body, spoken)
    match fields:
        case [int(sender), bytes(ensemble_id), str(refusal), *others]:
            _check(ensemble_id, sender)
            answer = Answer(version, sender, ensemble_id, refusal, _named_fields(others))
            return answer if refusal else _understood(answer, spoken)
    raise ProtocolError("its introduction has invalid fields")


def decode_fields(body: bytes, spoken: Versions = SPOKEN) -> Mapping[str, Any]:
    """Raises ProtocolError, with what does not fit."""
    named = _named_fields(_fields(body, spoken)[1])
    if named is None:
        raise ProtocolError("its introduction has an invalid continuation")
    return named


def _named_fields(rest: list[Any]) -> Mapping[str, Any] | None:
    """The named fields at the end of an introduction; a later version may add more after them."""
    return next((each for each in rest if isinstance(each, dict)), None)


def _addresses(given: list[Any]) -> tuple[tuple[str, int], ...]:
    parsed = []
    for each in given[:ADDRESSES_MAX]:
        match each:
            case [str(host), int(port)] if 0 < len(host) <= limits.PEER_HOST_BYTES_MAX and 0 < port <= _PORT_MAX:
                parsed.append((host, port))
            case _:
                raise ProtocolError("its introduction names an invalid address")
    return tuple(parsed)


def _understood(introduction: _Introduction, spoken: Versions) -> _Introduction:
    """The named fields, if there is a version that both sides speak. Raises ProtocolError."""
    theirs = versions_of(introduction)
    if spoken.common(theirs) is None:
        raise _no_common(theirs, spoken)
    return introduction


def _no_common(theirs: Versions, spoken: Versions) -> ProtocolError:
    return ProtocolError(
        f"it speaks {theirs} of the servers' protocol, this server {spoken}; run compatible releases of zkstore "
        "(`zkstore manual upgrade` says which)"
    )


def _fields(body: bytes, spoken: Versions) -> tuple[int, list[Any]]:
    """The least version that the sender speaks, and what follows. Of a version to come, that may be anything."""
    try:
        fields = msgpack.unpackb(body)
    except (ValueError, TypeError, LookupError, OverflowError, RecursionError, msgpack.UnpackException):
        fields = None
    match fields:
        case [str(magic), int(version), *others] if magic == MAGIC:
            if version > spoken.most:
                raise _no_common(Versions(version, version), spoken)
            return version, others
    raise ProtocolError("it does not introduce itself as a server of an ensemble")


def _check(ensemble_id: bytes, *server_ids: int) -> None:
    if len(ensemble_id) not in (0, ENSEMBLE_ID_BYTES):
        raise ProtocolError(f"an ensemble's id of {len(ensemble_id)} bytes; it has {ENSEMBLE_ID_BYTES}")
    for server_id in server_ids:
        if not 0 <= server_id <= _ID_MAX:
            raise ProtocolError(f"{server_id} is not a valid server id")
