"""The C body and the Python body of each primitive give the same result, or the same error."""

import errno
import os
import socket
import struct
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, suppress
from inspect import getmembers, isfunction
from pathlib import Path
from random import Random
from types import MappingProxyType, ModuleType
from typing import Any

import msgpack
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from tests.trials import trials
from zkstore.common import system
from zkstore.common.system import sync_data
from zkstore.model.stat import STAT_BYTES
from zkstore.model.txns import CreateTxn, DeleteTxn
from zkstore.native import primitives
from zkstore.protocol.opcodes import Opcode

EDGES = [sign * (1 << bits) + by for bits in (0, 31, 32, 62) for sign in (1, -1) for by in (-1, 0, 1)]
WORDS = st.sampled_from([*EDGES, -(1 << 63), (1 << 63) - 1]) | st.integers(-(1 << 63), (1 << 63) - 1)
COUNTS = st.sampled_from(EDGES) | st.integers(-3, 3)
OFFSETS = st.integers(-20, 20) | WORDS
BYTES = st.binary(max_size=20) | st.lists(st.sampled_from(b"/.\0\x1f a~\x7f\x80\xff"), max_size=9).map(bytes)
DATA = st.none() | BYTES
TABLES = st.dictionaries(st.sampled_from([b"", b"a"]), DATA)
FIELDS = st.sampled_from([struct.pack(">I", word % (1 << 32)) for word in EDGES]) | st.binary(min_size=4, max_size=4)
RECORDS = st.lists(FIELDS, min_size=16, max_size=21).map(b"".join)
ENDS = st.sampled_from([68, 72, 76]) | st.integers(STAT_BYTES, 90) | st.just((1 << 63) - 1)  # An image has a Stat.
VALUES = st.recursive(DATA | WORDS | st.booleans() | st.text(), lambda each: st.lists(each) | st.tuples(each, each))


@st.composite
def siblings(draw: st.DrawFn) -> tuple[dict[bytes, None], int]:
    prefix = draw(BYTES)
    return dict.fromkeys(prefix + name for name in draw(st.lists(BYTES, max_size=5))), len(prefix)


ARGUMENTS: dict[str, st.SearchStrategy[tuple[Any, ...]]] = {
    "int32_at": st.tuples(BYTES, OFFSETS),
    "int64_at": st.tuples(BYTES, OFFSETS),
    "parent_of": st.tuples(BYTES),
    "has_at": st.tuples(BYTES, BYTES.map(lambda part: part[:2]), OFFSETS),
    "is_plain_path": st.tuples(BYTES | (BYTES | st.text("/.a ~").map(str.encode)).map(b"/".__add__)),
    "numbered": st.tuples(BYTES, WORDS | st.integers(-20, 20)),
    "sized": st.tuples(BYTES),
    "reply_frame": st.tuples(COUNTS, WORDS, COUNTS, BYTES),
    "names_bytes": siblings(),
    "names": siblings().map(lambda each: (*each, primitives.names_bytes(*each))),
    "new_image": st.tuples(DATA, WORDS, WORDS, WORDS),
    "with_data": st.tuples(RECORDS, ENDS, DATA, WORDS, WORDS, COUNTS),
    "with_children": st.tuples(RECORDS, ENDS, COUNTS, COUNTS, WORDS),
    "packed": st.tuples(VALUES, st.just(msgpack.packb)),
    "new_tuple": st.tuples(st.sampled_from([tuple, CreateTxn, DeleteTxn, list]), st.lists(DATA).map(tuple)),
    "value_of": st.tuples(TABLES | TABLES.map(MappingProxyType), st.sampled_from([b"", b"a"])),
    "item_at": st.tuples(st.none() | st.lists(DATA) | st.lists(DATA).map(tuple), st.integers(0, 3)),
}
WITH_IO = {"wake_and_wait", "receive_each", "send_each", "write_and_sync"}


def outcome(function: Callable[..., object], arguments: tuple[Any, ...]) -> tuple[object, ...]:
    try:
        result = function(*arguments)
    except (struct.error, TypeError, IndexError) as error:
        return (type(error),)
    return type(result), result, hash(result)  # C must leave a cached hash unset.


def test_there_is_only_one_empty_tuple(extension: ModuleType) -> None:
    empty = ()
    assert extension.new_tuple(tuple, empty) is empty


def test_c_packs_like_msgpack_on_both_sides_of_every_change_of_width(extension: ModuleType) -> None:
    numbers = [sign * (1 << bits) + by for bits in range(63) for sign in (1, -1) for by in (-1, 0, 1)]
    lengths = (0, 15, 16, 31, 32, 255, 256, 65_535, 65_536)
    sequences = [each for length in lengths for each in (b"b" * length, "s" * length, [-1 << 63] * length)]
    for value in (*numbers, *sequences, Opcode.CHECK_STAT, DeleteTxn(4, 0, 0, 0, b"/a")):
        assert extension.packed(value, None) == msgpack.packb(value)


def test_c_leaves_other_values_to_msgpack(extension: ModuleType) -> None:
    endless: list[object] = []
    endless.append(endless)
    for value in (1 << 63, "é", 0.5, {1: 2}, memoryview(b"a"), endless):
        assert extension.packed((1, [value], 2), lambda _: b"left") == b"left"


def test_every_primitive_is_compared() -> None:
    defined = {name for name, each in getmembers(primitives, isfunction) if each.__module__ == primitives.__name__}
    assert defined == ARGUMENTS.keys() | WITH_IO


@pytest.mark.parametrize("name", ARGUMENTS)
@settings(max_examples=trials(400))
@given(data=st.data())
def test_both_bodies_agree(extension: ModuleType, name: str, data: st.DataObject) -> None:
    arguments = data.draw(ARGUMENTS[name])
    assert outcome(getattr(extension, name), arguments) == outcome(getattr(primitives, name), arguments)


@pytest.mark.parametrize(
    ("name", "arguments"),
    [
        ("int32_at", (None, 0)),
        ("parent_of", (None,)),
        ("has_at", (None, b"", 0)),
        ("numbered", (None, 0)),
        ("reply_frame", (0, 0, 0, None)),
        ("names_bytes", ({"text": None}, 0)),
        ("names", ({b"/a": None}, 3, 9)),
        ("names", ({b"/a": None}, -1, 99)),
        ("names", ({b"/a": None}, 1, 8)),
        ("names", ({}, 0, 3)),
        ("with_data", (bytes(80), 67, b"", 0, 0, 0)),
        ("with_children", (bytes(80), 31, 0, 0, 0)),
        ("receive_each", ([], 0)),
        ("receive_each", ([None], 1)),
        ("send_each", ([0], [])),
        ("send_each", ([-1], ["text"])),
    ],
)
def test_c_refuses_what_no_caller_may_pass(extension: ModuleType, name: str, arguments: tuple[Any, ...]) -> None:
    with pytest.raises((struct.error, TypeError, ValueError)):
        getattr(extension, name)(*arguments)


# --- sockets --------------------------------------------------------------------------------------

Pairs = tuple[list[socket.socket], list[socket.socket]]


@pytest.fixture(params=["C", "Python"])
def body(request: pytest.FixtureRequest) -> ModuleType:
    return request.getfixturevalue("extension") if request.param == "C" else primitives


@pytest.fixture
def pairs() -> Iterator[Pairs]:
    """The two ends of more connections than C serves in one batch."""
    with ExitStack() as stack:
        ends = [stack.enter_context(end) for _ in range(70) for end in socket.socketpair()]
        for end in ends:
            end.setblocking(False)
        yield ends[::2], ends[1::2]


def test_each_socket_gives_its_bytes_its_end_or_its_errno(body: ModuleType, pairs: Pairs) -> None:
    ours, theirs = pairs
    sent = [Random(number).randbytes((1, 600, 1_000, 1_001)[number % 4] if number < 20 else 5) for number in range(67)]
    for end, data in zip(theirs[3:], sent, strict=True):
        end.sendall(data)
    ours[2].send(b"unread")
    theirs[1].close()
    theirs[2].close()
    assert body.receive_each(ours, 1_000) == [errno.EAGAIN, b"", errno.ECONNRESET, *(data[:1_000] for data in sent)]


def test_each_socket_takes_all_a_part_or_nothing(body: ModuleType, pairs: Pairs) -> None:
    ours, theirs = pairs
    with suppress(BlockingIOError):
        while True:
            ours[0].send(bytes(1 << 16))
    theirs[1].close()
    ours[2].setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 4_096)
    outputs = [b"full", b"closed", bytes(1 << 20), *(b"%d" % number for number in range(67))]
    full, closed, part, *counts = body.send_each(ours, outputs)
    assert (full, closed, counts) == (-errno.EAGAIN, -errno.EPIPE, list(map(len, outputs[3:])))
    assert [end.recv(1 << 20) for end in theirs[2:]] == [bytes(part), *outputs[3:]]
    assert 0 < part < 1 << 20


def test_a_write_with_its_sync_gives_the_errno_of_the_step_that_fails(body: ModuleType, tmp_path: Path) -> None:
    path, other = tmp_path / "written", tmp_path / "other"
    other.touch()
    with path.open("wb") as file, other.open("rb") as linked, Path(os.devnull).open("wb") as without_sync:
        assert body.write_and_sync(file.fileno(), memoryview(b"cd"), 2, linked.fileno(), sync_data) == 0
        assert body.write_and_sync(file.fileno(), memoryview(b"ab"), 0, -1, sync_data) == 0
        assert body.write_and_sync(linked.fileno(), memoryview(b"x"), 0, -1, sync_data) == errno.EBADF
        assert body.write_and_sync(without_sync.fileno(), memoryview(b"x"), 0, -1, sync_data) == errno.EINVAL
        other.unlink()
        assert body.write_and_sync(file.fileno(), memoryview(b"x"), 0, linked.fileno(), sync_data) == errno.ENOENT
    assert path.read_bytes() == b"abcd"


def test_a_thread_wakes_another_and_waits_for_it(body: ModuleType) -> None:
    with closing(system.Wakeup()) as there, closing(system.Wakeup()) as back:
        assert not body.wake_and_wait(there.sink, back.descriptor, 0)
        assert body.wake_and_wait(back.sink, there.descriptor, -1)
        assert body.wake_and_wait(-1, back.descriptor, -1)
        assert not system.readable([there.descriptor, back.descriptor])
