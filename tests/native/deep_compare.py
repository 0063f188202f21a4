"""Deep comparison of two object graphs. It is generic over classes, so a new slot is compared too."""

from __future__ import annotations

import marshal
from collections import deque
from collections.abc import Callable, Iterator, Mapping, Sequence
from copy import copy
from functools import cache, partial
from types import BuiltinMethodType, FunctionType, MethodType
from typing import Any

Normalisers = Mapping[str, Callable[[Any], object]]
"""Maps "Class.slot" to what is compared instead of its value."""

_ATOMS = frozenset({int, bool, float, bytes, str, type(None), bytearray})
_CONTAINERS = frozenset({tuple, list, dict})
_UNSET = object()


class DifferenceError(AssertionError):
    """The graphs differ. The exception's notes give the path to the difference, innermost first."""


def assert_deep_equal(one: object, other: object, normalisers: Normalisers) -> None:
    """Assert equal types, values and orders, and the same sharing of mutable objects."""
    partners: dict[int, tuple[object, object]] = {}

    def walk(one: Any, other: Any) -> None:
        kind = type(one)
        if kind is not type(other) or (kind in _ATOMS and one != other):
            raise DifferenceError(f"{one!r:.300} is not {other!r:.300}")
        if kind in _ATOMS or (kind in _CONTAINERS and _are_equal_data(one, other)):
            return
        if not isinstance(one, tuple):
            if id(one) in partners:
                if partners[id(one)][1] is not other:
                    raise DifferenceError(f"{one!r:.300} is shared on one side only")
                return
            partners[id(one)] = one, other
        (names, ours), (_, theirs) = _parts(one), _parts(other)
        if len(ours) != len(theirs):
            raise DifferenceError(f"{one!r:.300} is not as long as {other!r:.300}")
        if _are_equal_data(ours, theirs):
            return
        for name, part, counterpart in zip(names, ours, theirs, strict=True):
            if part is not counterpart:
                try:
                    normalise = normalisers.get(name) if type(name) is str else None
                    walk(*((part, counterpart) if normalise is None else (normalise(part), normalise(counterpart))))
                except DifferenceError as error:
                    error.add_note(f"in {kind.__name__}: {name!r}")
                    raise

    walk(one, other)


def _are_equal_data(one: Any, other: Any) -> bool:
    """The fast path for plain data. Marshal format 2 distinguishes True from 1, and ignores sharing."""
    try:
        return marshal.dumps(one, 2) == marshal.dumps(other, 2)
    except ValueError:
        return False


def _parts(whole: Any) -> tuple[Sequence[object], Sequence[object]]:
    """Return the names of an object's parts, and the parts."""
    titles, slots = _slots(type(whole))
    if slots:
        more = getattr(whole, "__dict__", {})
        return [*titles, *more], [*(getattr(whole, slot, _UNSET) for slot in slots), *more.values()]
    if isinstance(whole, dict):
        return [*whole, *whole], [*whole, *whole.values()]
    if isinstance(whole, tuple | list | deque):
        parts = list(whole)
    elif isinstance(whole, set | frozenset):
        parts = sorted(whole, key=repr)
    elif isinstance(whole, MethodType | BuiltinMethodType):
        parts = [whole.__name__, whole.__self__]
    elif isinstance(whole, FunctionType):
        parts = [whole.__qualname__, *(cell.cell_contents for cell in whole.__closure__ or ())]
    elif isinstance(whole, partial):
        parts = [whole.func, whole.args, whole.keywords]
    elif isinstance(whole, Iterator):
        parts = list(copy(whole))
    else:
        parts = [vars(whole) if hasattr(whole, "__dict__") else repr(whole)]
    return range(len(parts)), parts


@cache
def _slots(kind: type) -> tuple[list[str], list[str]]:
    """Return the slots of a class, both as "Class.slot" and as "slot"."""
    found = [(base.__name__, slot) for base in kind.__mro__ for slot in vars(base).get("__slots__", ())]
    return [f"{owner}.{slot}" for owner, slot in found], [slot for _, slot in found]
