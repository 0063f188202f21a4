"""Marked code for each rule of the translator. `results` must be the same in Python and compiled."""

from collections.abc import Callable
from dataclasses import dataclass
from struct import Struct
from typing import Any, Final, cast, final

from zkstore import limits
from zkstore.model.txns import Change, DeleteTxn
from zkstore.native import compiled, i64, use_compiled
from zkstore.native.primitives import numbered

BIG: Final = 1 << 40
HUGE: Final = 1 << 63
NAME: Final = b"name"
LAYOUT: Final = Struct(">4xiq")
LITTLE: Final = Struct("<i")


@compiled
@final
class Box:
    __slots__ = ("count", "limit", "records")

    @compiled
    def __init__(self, records: dict[bytes, bytes], limit: i64 | None = None) -> None:
        self.records = records
        self.count: i64 = len(records)
        self.limit = limit

    @property
    @compiled
    def is_full(self) -> bool:
        return self.count == self.limit

    @compiled
    def _limit(self) -> object:
        return self.limit

    def unmarked(self) -> int:
        return self.count + 1


@compiled
def boxes(path: bytes, *, limit: int = 1) -> object:
    box = Box({NAME: numbered(path, 7)}, limit)
    return "ä", box.records.get(path), box.is_full, Box({}).is_full, box.unmarked(), limits.RECEIVE_BYTES


@compiled
@dataclass(slots=True, unsafe_hash=True)
class Point:
    x: int

    @compiled
    def moved(self) -> int:
        return self.x + 1


@compiled
def points(far: FarPoint) -> object:
    return far.x, far.distance, far.moved(), Point(1).moved(), len({Point(1), Point(1), Point(2)})


@compiled
def called_on(box: Box, point: Point, way: i64) -> object:
    try:
        return box._limit() if way == 0 else box.is_full if way == 1 else point.moved() if way == 2 else Box._limit(box)
    except AttributeError, TypeError:
        return "refused"


@compiled
def doubled(times: i64) -> object:
    annotated: int = 1
    plain = 1
    first, second = BIG, -1
    for _ in range(times):
        annotated *= 2
        plain *= 2
        first, second = first * 2, second * 2
    return annotated, plain, first, second, HUGE * HUGE


@compiled
def mixed(count: i64) -> object:
    value = 1
    share = count
    if count > 1:
        value = 0.5  # type: ignore[assignment]
        share = count / 2  # type: ignore[assignment]
    chosen = 1 if count else 0.5
    return value, share, chosen, count or 0.5, count > 0 and count


@compiled
def divided(one: i64, other: i64) -> object:
    return one // other, one % other, one / other, one >> 1


@compiled
def unpacked(data: bytes, offset: i64) -> object:
    return LAYOUT.unpack_from(data, offset), LAYOUT.unpack_from(data, 0)[0], LITTLE.unpack_from(data, offset)


@compiled
def fields(path: object) -> object:
    change: Change = _txn(cast("bytes", path))
    return change, change.path, change.time_ms


@compiled
def _txn(path: bytes) -> DeleteTxn:
    return DeleteTxn(4, 1, 2, 3, path)


@compiled
def squared(word: i64) -> i64:
    return word * word


@compiled
def caught(kind: type[Exception]) -> object:
    try:
        raise kind(1)
    except KeyError, ValueError:
        return "either"
    except TypeError as NAME:  # The handler's name hides the module's.
        return NAME.args


@compiled
def starred(word: i64) -> object:
    pair = (1, word)
    return (
        (*pair, 3),
        {(1, word, 3): 4}[*pair, 3],
        (*divmod(word, 2), *cast("bytes", Box({NAME: NAME}).records.get(NAME))),
        [*DeleteTxn(4, 1, 2, 3, NAME)],
    )


@compiled
def formatted[Value](values: dict[str, Value]) -> object:
    return f"name={NAME!r} {values['key']!s:{'>'}{len(values) + 4}} {'\n'.join(values)}", frozendict(values)


def outcome(function: Callable[..., object], *arguments: Any) -> str:
    try:
        return repr(function(*arguments))
    except ArithmeticError as error:
        return type(error).__name__


def results() -> list[str]:
    return [
        *(outcome(boxes, path) for path in (NAME, b"other")),
        *(outcome(doubled, times) for times in (0, 70)),
        *(outcome(mixed, count) for count in range(3)),
        *(outcome(divided, one, other) for one in (-7, 7) for other in (-2, 0, 2)),
        *(outcome(unpacked, bytes(range(120, 140)), offset) for offset in (0, 4)),
        *(outcome(called_on, None, None, way) for way in range(4)),
        *(outcome(caught, kind) for kind in (KeyError, ValueError, TypeError, ZeroDivisionError)),
        outcome(starred, 7),
        outcome(formatted, {"key": 1, "other": 2}),
        outcome(fields, b"/a"),
        outcome(points, FarPoint(1)),
        outcome(squared, -1 << 31),
    ]


use_compiled(__name__)


class FarPoint(Point):
    distance = 100

    def moved(self) -> int:
        return self.x + self.distance
