"""Decides which requests and events to look at, and finds the operations and paths in a request.

Think of all work as a line, with marks at random distances. A request is sampled if a mark falls on it, so the request
path needs only one comparison, and heavy requests are rarely missed. A sample stands for 1/p requests, where p is its
chance of being sampled. Under light load there is no distance between the marks, and all counts are exact.
"""

from math import ceil, expm1, log
from typing import Final, NamedTuple, final

from zkstore.errors import TruncatedRecordError
from zkstore.native import compiled, i64, use_compiled
from zkstore.protocol.history import HISTORY
from zkstore.protocol.jute import Reader
from zkstore.protocol.mirror import MIRROR
from zkstore.protocol.opcodes import CREATES, MULTIS, SEQUENTIAL_MODES, Opcode
from zkstore.protocol.records import CreateRequest, CreateTtlRequest, decode_operation
from zkstore.replica.load.patterns import PATH_BYTES_MAX, shortened

SAMPLES_PER_S: Final = 50

_BURST_DIVISOR: Final = 16  # In a burst, the mean distance between marks grows to 1/16 of the work so far.
_PARTS_MAX: Final = 12  # Decoding all of a long multi would cost as much again as executing it.
_NAMES: Final[dict[int, str]] = {
    # GET_CHILDREN and GET_CHILDREN2 both become getChildren.
    **{each: each.name[0].lower() + each.name.title().replace("_", "")[1:].removesuffix("2") for each in Opcode},
    Opcode.NOTIFICATION: "event",
    HISTORY: "history",
    MIRROR: "mirror",
}


@compiled
@final
class Sampler:
    """Samples items that lie on a line. Call `weigh` for each item that ends at or after `due`."""

    __slots__ = ("_distance", "_distance_max", "_items", "_length", "_samples_left", "_state", "due")

    def __init__(self, distance_max: int) -> None:
        """`distance_max` is a mean distance between marks at which sampling costs next to nothing."""
        self.due: i64 = 0
        self._distance_max = distance_max
        self._state = 1
        self._distance = self._items = self._length = 0.0
        # Start with extra samples, so that somebody who briefly tries out a new server sees exact counts.
        self._samples_left = 4 * SAMPLES_PER_S

    def weigh(self, begin: int, end: int) -> float:
        """Return how many items this one stands for, or 0 if it is not sampled."""
        if self.due <= begin:  # The mark fell on other work.
            self.due = begin + self._next_distance()
            if self.due > end:
                return 0.0
        # This is 1/p, where p = 1 - exp(-length / distance) is the chance that a mark falls on the item.
        weight = -1 / expm1((begin - end) / self._distance) if self._distance else 1.0
        self._items += weight
        self._length += weight * (end - begin)
        self._samples_left -= 1
        if self._samples_left < 0:
            # A burst has used up the samples before `adapt` could react. The distance grows only with the work so far,
            # so that no single sample outweighs all earlier ones.
            self._distance = min(self._distance_max, max(self._distance, self._length / _BURST_DIVISOR))
        self.due = end + self._next_distance()
        return weight

    def thin(self, parts: list[Part], weight: float) -> list[Part]:
        """Return some consecutive parts of a sampled request, chosen at random and weighted to stand for all parts.

        Accounting for a part costs more than executing it. So the more requests a sample stands for, the fewer of its
        parts are kept.
        """
        count = ceil(len(parts) / weight)
        if count >= len(parts):
            return parts
        start = int(self._next_random() * len(parts))
        chosen = (parts + parts)[start : start + count]  # The run may wrap around.
        return [part._replace(times=part.times * len(parts) / count) for part in chosen]

    def adapt(self, elapsed_s: float) -> None:
        """Set the distance between marks from the load since the last call."""
        wanted = SAMPLES_PER_S * elapsed_s
        self._distance = min(self._distance_max, self._length / wanted) if self._items > wanted else 0.0
        self._items = self._length = 0.0
        self._samples_left = max(SAMPLES_PER_S, round(1.5 * wanted))
        self.due = 0

    def _next_distance(self) -> int:
        """Return an exponentially distributed distance, so that no periodic load can stay between the marks."""
        return round(-log(self._next_random()) * self._distance)

    def _next_random(self) -> float:
        self._state = self._state * 48_271 % 0x7FFFFFFF  # Lehmer's generator keeps the simulator deterministic.
        return self._state / 0x7FFFFFFF


class Part(NamedTuple):
    """An operation of a request, which stands for `times` operations.

    `path` is shortened. It is empty if the operation has no path.
    """

    operation: str
    path: bytes
    times: float = 1.0


def operation_name(opcode: int) -> str:
    """Return an operation's name as clients' libraries spell it, such as getData."""
    return _NAMES.get(opcode, "unknown")


def parts_of(opcode: int, body: Reader) -> list[Part]:
    """Return the operations of a request, which may be malformed or cut off. There is always at least one."""
    if opcode in MULTIS:
        return _parts_of_multi(body) or [Part(operation_name(opcode), b"")]
    start = body.offset
    if opcode in CREATES:
        try:
            return [_decode(opcode, body)]
        except TruncatedRecordError:
            pass
    length = int.from_bytes(body.data[start : start + 4])
    # Take one byte more than is kept, so that `shortened` marks a longer path as cut.
    path = body.data[start + 4 : min(body.end, start + 4 + min(length, PATH_BYTES_MAX + 1))]
    # Only a path starts with a slash. A login's first field is a number, and a SASL token must not be kept.
    return [Part(operation_name(opcode), shortened(path) if path[:1] == b"/" and opcode != Opcode.SASL else b"")]


def _parts_of_multi(body: Reader) -> list[Part]:
    """Decode the first operations of a multi.

    The second half of them is weighted to stand for the undecoded rest too. The first half is less typical, because
    checks tend to come first.
    """
    parts: list[Part] = []
    middle = body.offset
    try:
        while len(parts) < _PARTS_MAX:
            if len(parts) == _PARTS_MAX // 2:
                middle = body.offset
            opcode, is_done, _ = body.int32(), body.boolean(), body.int32()
            if is_done:
                return parts
            parts.append(_decode(opcode, body))
    except TruncatedRecordError:
        return parts
    times = (body.end - middle) / (body.offset - middle)
    return [*parts[: _PARTS_MAX // 2], *(part._replace(times=times) for part in parts[_PARTS_MAX // 2 :])]


def _decode(opcode: int, body: Reader) -> Part:
    request = decode_operation(opcode, body)
    is_sequential = isinstance(request, CreateRequest | CreateTtlRequest) and request.flags in SEQUENTIAL_MODES
    path = request.path or b""
    if not path.startswith(b"/"):
        return Part(operation_name(opcode), b"")
    return Part(operation_name(opcode), shortened(path + b"*" if is_sequential else path))


use_compiled(__name__)
