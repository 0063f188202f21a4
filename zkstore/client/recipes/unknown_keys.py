"""Carries the keys that a setting's type ignores from the stored JSON to the JSON that replaces it.

Each such key stays with its object, and goes only if that object goes. If that cannot be ensured, ValueError is raised.
An object is followed in two steps: from the `stored` value to the `known` one that the type reads, and on to the `new`.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Callable, Iterator
from contextlib import suppress
from typing import Any, Final

_Object = dict[str, Any]
_Key = tuple[_Object, str, int, _Object | None]  # a stored object, its key, its depth, and the known object if certain
_UNCLEAR: Final = object()
PROBE: Final = "avaluethatnobodystores"  # One word survives more validators.
_CONFLICTS_MAX: Final = 20  # To find each takes a few readings of the whole value.
_RENAMED_MAX: Final = 100  # An object with more is a dict whose keys the type converts. To probe each takes too long.


class Dump(dict[str, Any]):
    """An object that a model has dumped. Its `computed` keys are left out, but known: a kept one would go stale."""

    def __init__(self, computed: set[str]) -> None:
        self.computed = computed


def carry_over(stored: Any, known: Any, new: Any, read: Callable[[Any], Any], check: Callable[[], None]) -> None:
    """Add the unknown keys of `stored` to `new`.

    `read` returns what the type makes of a JSON value, as JSON. `check` raises ValueError if `new` has changed its
    meaning.
    """
    if known == stored:
        return
    successors, unknown = _successors(known, new), []
    doubts, alike = list[_Key](), defaultdict[tuple[str, int], list[tuple[_Object, _Object, _Object]]](list)
    for raw, key, depth, item in _unknown_keys(stored, known, 0):
        if item is None or (home := successors.get(id(item))) is _UNCLEAR:
            if key not in _computed(item):
                doubts.append((raw, key, depth, None))
        elif home is not None:
            alike[key, hash(tuple(item))].append((raw, item, home))  # Another class may treat the key differently.
    are_read = _which_are_read(stored, [[(raw, key) for raw, _, _ in found] for (key, _), found in alike.items()], read)
    for ((key, _), found), is_read in zip(alike.items(), are_read, strict=True):
        if not is_read:
            unknown += [(home, key, raw[key]) for raw, item, home in found if key not in _computed(item)]
        else:  # It is a former name, and goes. Nothing shows which field an object below it has become.
            doubts += [each for raw, item, _ in found for each in _strange_keys([raw[key]], list(item.values()), 0)]
    for dropped in _add_harmless(unknown, check):  # The model reads a part of it. No other part may go with it.
        for raw, depth in _objects(dropped, 0):
            doubts += [(raw, name, depth, None) for name, part in raw.items() if not isinstance(part, dict)]
    groups = defaultdict[tuple[str, int], list[tuple[_Object, str]]](list)
    for raw, key, depth, _ in doubts:
        groups[key, depth].append((raw, key))
    for (key, _), places in groups.items():
        if not _is_read(stored, places, read):
            raise ValueError(
                f"an object has the unknown key {key!r}, and may have been changed, moved or replaced; add that key"
                " to your type, or change or remove one object in each update. `set` drops all unknown keys"
            )


def keys_in(value: Any) -> set[str]:
    """Return the keys of a JSON value's objects, at any depth."""
    return {key for item, _ in _objects(value, 0) for key in item}


def _computed(item: _Object | None) -> set[str]:
    return item.computed if isinstance(item, Dump) else set()


def _add_harmless(unknown: list[tuple[_Object, str, Any]], check: Callable[[], None]) -> list[Any]:
    """Add each key to its object unless `check` then fails. Return the values left out.

    A model may read a key only if another one is empty. That must not override the new value.
    """
    if unknown:
        check()  # If it fails already, no key is to blame.
    batches, dropped = [unknown], list[Any]()
    while batches:
        keys = [(home, key, value) for home, key, value in batches.pop() if key not in home]
        for home, key, value in keys:
            home[key] = value
        with suppress(ValueError):
            if keys:
                check()
            continue
        for home, key, _ in keys:
            del home[key]
        if half := len(keys) // 2:
            batches += [keys[half:], keys[:half]]
        elif len(dropped) < _CONFLICTS_MAX:
            dropped.append(keys[0][2])
        else:
            raise ValueError(
                f"more than {_CONFLICTS_MAX} stored keys, such as {keys[0][1]!r}, would override the change;"
                " change fewer objects in each update. `set` drops all unknown keys"
            )
    return dropped


def _which_are_read(stored: Any, groups: list[list[tuple[_Object, str]]], read: Callable[[Any], Any]) -> list[bool]:
    """Return `_is_read` for each group. Bisection saves readings, because most are not."""
    is_any_read = bool(groups) and _is_read(stored, [place for places in groups for place in places], read)
    if is_any_read and (half := len(groups) // 2):
        return _which_are_read(stored, groups[:half], read) + _which_are_read(stored, groups[half:], read)
    return [is_any_read] * len(groups)


def _is_read(stored: Any, places: list[tuple[_Object, str]], read: Callable[[Any], Any]) -> bool:
    """Return whether the type looks at one of these objects' keys, by giving them another value for a moment."""
    values = [raw[key] for raw, key in places]
    for raw, key in places:
        raw[key] = PROBE
    try:
        return PROBE in repr(read(stored)).lower()
    except Exception:  # noqa: BLE001 - A user's validator may raise anything.
        return True
    finally:
        for (raw, key), value in zip(places, values, strict=True):
            raw[key] = value


def _objects(value: Any, depth: int) -> Iterator[tuple[_Object, int]]:
    if isinstance(value, dict):
        yield value, depth
    for part in value.values() if isinstance(value, dict) else value if isinstance(value, list) else ():
        yield from _objects(part, depth + 1)


def _unknown_keys(stored: Any, known: Any, depth: int) -> Iterator[_Key]:
    if isinstance(stored, dict) and isinstance(known, dict):
        if len(stored) == len(known) and len(stored.keys() - known.keys()) > _RENAMED_MAX:
            yield from _strange_keys(list(stored.values()), list(known.values()), depth)
            return
        for key, value in stored.items():
            yield from _unknown_keys(value, known[key], depth + 1) if key in known else [(stored, key, depth, known)]
    elif isinstance(stored, list) and isinstance(known, list) and (raws := _in_order_of(known, stored)) is not None:
        for raw, item in zip(raws, known, strict=True):
            yield from _unknown_keys(raw, item, depth + 1)
    else:
        yield from _strange_keys(stored, known, depth)


def _strange_keys(stored: Any, known: Any, top: int) -> list[_Key]:
    """Return the keys that no known object has at their depth, for values whose objects cannot be paired."""
    names = {(key, depth) for item, depth in _objects(known, top) for key in (*item, *_computed(item))}
    return [(raw, key, at, None) for raw, at in _objects(stored, top) for key in raw if (key, at) not in names]


def _leaves(value: Any, path: tuple[Any, ...] = ()) -> set[tuple[Any, ...]]:
    if not isinstance(value, dict | list):
        return {(*path, value)}
    parts = value.items() if isinstance(value, dict) else enumerate(value)
    return {leaf for key, part in parts for leaf in _leaves(part, (*path, key))}


def _in_order_of(known: list[Any], stored: list[Any]) -> list[Any] | None:
    """Return the stored items in the order of reading, which a set or validator may change; or None if unclear."""
    before, after = list(map(_leaves, stored)), list(map(_leaves, known))
    counts = Counter(leaf for each in before for leaf in each)
    intact = {leaf for leaf, count in Counter(leaf for each in after for leaf in each).items() if counts[leaf] == count}
    raws, ordered, seen = defaultdict[frozenset[Any], list[Any]](list), [], dict[frozenset[Any], Any]()
    for raw, leaves in zip(reversed(stored), reversed(before), strict=True):
        raws[frozenset(leaves & intact)].append(raw)
    for item, leaves in zip(known, after, strict=True):
        if not raws[sign := frozenset(leaves & intact)] or seen.setdefault(sign, item) != item:
            return None
        ordered.append(raws[sign].pop())
    return None if any(raws[sign] for sign in seen) else ordered  # Other items were filtered out.


def _successors(known: Any, new: Any) -> dict[int, Any]:
    """Return what each known object has become, by its id: an object of `new`, None, or _UNCLEAR."""
    pairs = list(_pairs(known, new))
    arrived = Counter(content_of(each) for each, _ in _objects(new, 0))
    arrived -= Counter(content_of(item) for item, home in pairs if content_of(item) == content_of(home))
    # An object that has left its place and is found in another may have moved, as when a spare becomes the primary.
    return {
        id(item): _UNCLEAR if content_of(item) != content_of(home) and arrived[content_of(item)] else home
        for item, home in pairs
    }


def content_of(value: Any) -> str:
    """Return a text for comparisons that ignores order, since each reading may reorder a set."""
    if isinstance(value, dict):
        return "{" + ",".join(sorted(f"{key!r}:{content_of(part)}" for key, part in value.items())) + "}"
    return "[" + ",".join(sorted(map(content_of, value))) + "]" if isinstance(value, list) else repr(value)


def _pairs(known: Any, new: Any) -> Iterator[tuple[_Object, Any]]:
    if isinstance(known, dict) and isinstance(new, dict):
        yield known, new
        for key, value in known.items():
            yield from _pairs(value, new.get(key))
    elif isinstance(known, list) and isinstance(new, list):
        for item, successor in _item_pairs(known, new):
            yield from _pairs(item, successor)
    else:
        yield from ((item, new if new is _UNCLEAR else None) for item, _ in _objects(known, 0))


def _item_pairs(known: list[Any], new: list[Any]) -> Iterator[tuple[Any, Any]]:
    """Pair items, which may have moved. A changed one keeps its first field, and no other field points elsewhere."""
    twins, equals = Counter(map(repr, known)), defaultdict[str, list[Any]](list)
    for item in reversed(new):
        equals[repr(item)].append(item)
    same, changed = {text for text, count in twins.items() if len(equals[text]) == count}, []
    for item in known:
        if repr(item) in same:
            yield item, equals[repr(item)].pop()
        else:
            changed.append(item)
    left = [item for items in equals.values() for item in items]
    before, after = _owners(changed), _owners(left)
    links = {(at, after[field]) for field, at in before.items() if field in after}
    sources, targets = Counter(at for at, _ in links), Counter(to for _, to in links)
    counts = Counter(map(_first_field, known)) | Counter(map(_first_field, new))
    found = {
        at: left[to]
        for at, to in links
        if sources[at] == targets[to] == counts[name := _first_field(changed[at])] == 1
        and name == _first_field(left[to])
    }
    for at, item in enumerate(changed):
        yield item, found.get(at, _UNCLEAR if len(found) < len(left) else None)


def _fields(item: Any) -> list[str]:
    return list(map(repr, item.items())) if isinstance(item, dict) else [""]


def _first_field(item: Any) -> str:
    return next(iter(_fields(item)), "")


def _owners(items: list[Any]) -> dict[str, int]:
    """Return the index of the item that has a field's value, for the values that only one item has."""
    counts = Counter(field for item in items for field in _fields(item))
    return {field: at for at, item in enumerate(items) for field in _fields(item) if counts[field] == 1}
