"""Pairs the objects of a JSON value with those that a setting's type has read from it.

`raw` is the JSON as it was stored. `dump` is what the type has read from it, turned back into JSON. A key of `raw` is
unknown if the type does not declare it. Usually `raw` and `dump` have the same shape. But a type may know a key by an
alias, convert a dict's keys, or reorder a list.

A `Dump` is an object within `dump`. Its `kind` is the Python class from which it was dumped.
"""

import json
from collections import Counter, defaultdict, deque
from collections.abc import Iterator
from contextlib import suppress
from typing import Any, NamedTuple

from zkstore.client.recipes.setting.dumps import MAPPINGS, Dump, Mend, is_model, layout_of, plain_of


class Pair(NamedTuple):
    """A JSON object, the dump of what was read from it (None if that cannot be found), and its unknown keys."""

    raw: dict[str, Any]
    dump: Dump | None
    unknown: dict[str, Any]


def has_other_keys(raw: Any, dump: Any) -> bool:
    """Return whether `raw` has a key that `dump` lacks at the same place. If not, it has no unknown key."""
    if not isinstance(raw, dict | list) or raw == dump:
        return False
    if isinstance(raw, dict) and isinstance(dump, dict):
        return any(key not in dump or has_other_keys(part, dump[key]) for key, part in raw.items())
    if isinstance(raw, list) and isinstance(dump, list) and len(raw) == len(dump):
        return any(map(has_other_keys, raw, dump, strict=False))
    return bool(objects_of(raw))


def pairs(raw: Any, dump: Any) -> Iterator[Pair]:
    """Yield a pair for each object of `raw` that is not itself below an unknown key."""
    if isinstance(raw, dict) and isinstance(dump, Dump):
        fields = raw
        if issubclass(dump.kind, MAPPINGS) and len(raw) == len(dump) and raw.keys() != dump.keys():
            # The type has converted the keys, for example to lower case.
            fields = dict(zip(dump, raw.values(), strict=True))
        declared = layout_of(dump.kind).spellings  # For a pydantic class, this includes aliases and computed fields.
        yield Pair(raw, dump, {key: part for key, part in fields.items() if key not in dump and key not in declared})
        for key, part in dump.items():
            if isinstance(stored := fields.get(key_in(fields, key, dump)), dict | list):
                yield from pairs(stored, part)
    elif isinstance(raw, list) and isinstance(dump, list):
        lost = []
        for item, read in zip(raw, _in_stored_order(raw, dump), strict=True):
            if read is None:
                lost.append(item)
            else:
                yield from pairs(item, read)
        yield from _unpaired(lost, dump)
    else:
        yield from _unpaired(raw, dump)


def _unpaired(raw: Any, dump: Any) -> list[Pair]:
    """Return pairs without a dump for the objects of `raw`. A key counts as unknown if no object of `dump` has it."""
    if not (objects := objects_of(raw)):
        return []
    known = {key for each in objects_of(dump) for key in each}
    return [Pair(each, None, {key: each[key] for key in each if key not in known}) for each in objects]


def key_in(other: dict[str, Any], key: str, dump: Dump) -> str:
    """Return how `other` spells a key of `dump`."""
    for spelling in layout_of(dump.kind).spellings.get(key, ()):
        if spelling in other:
            return spelling
    return key


def objects_of(top: Any) -> list[Any]:
    """Return the objects of a JSON value, outermost first."""
    values = [top]
    for value in values:
        if isinstance(value, dict):
            values.extend(value.values())
        elif isinstance(value, list):
            values.extend(value)
    return [value for value in values if isinstance(value, dict)]


def _in_stored_order(raws: list[Any], dumps: list[Any]) -> list[Any]:
    """Return the dump of each stored item, or None. A set or a validator may have reordered or removed items."""
    if _agrees(raws, dumps):
        return dumps
    kinds = {getattr(dump, "kind", None) for dump in dumps}
    if len(kinds) == 1 and is_model(kind := kinds.pop()):
        raws = [_normalised(kind, raw) for raw in raws]
    before = list(map(_fields, raws))
    after = list(map(_fields, dumps))
    # Validation may change or generate fields. Only the fields that it left intact can identify an item.
    intact = {field for field, _ in _counts(before).items() & _counts(after).items()}
    waiting = defaultdict[frozenset[str], deque[Any]](deque)
    for fields, dump in zip(after, dumps, strict=True):
        waiting[fields & intact].append(dump)
    # An item's label is the set of its intact fields. Items with the same label are paired in order, provided that
    # `raws` and `dumps` have equally many of them.
    labels = [fields & intact for fields in before]
    complete = {label for label, count in Counter(labels).items() if count == len(waiting[label])}
    return [waiting[label].popleft() if label in complete else None for label in labels]


def _agrees(raw: Any, dump: Any) -> bool:
    """Return whether `raw` and `dump` have equal values in all the fields that they share."""
    if raw == dump:
        return True
    if isinstance(raw, dict) and isinstance(dump, Dump):
        return all(_agrees(raw.get(key_in(raw, key, dump), part), part) for key, part in dump.items())
    return (
        isinstance(raw, list)
        and isinstance(dump, list)
        and len(raw) == len(dump)
        and all(map(_agrees, raw, dump, strict=False))
    )


def _normalised(model: Any, raw: Any) -> Any:
    """Return a stored item as its model writes it, for example with a slash at the end of a URL."""
    with suppress(Exception):  # Its validators may rely on those of the model around it.
        return plain_of(model.model_validate_json(json.dumps(raw)), Mend.ALL)
    return raw


def _fields(item: Any) -> frozenset[str]:
    """Return an object's (key, value) pairs as text, which is hashable. Any other item counts as one field."""
    return frozenset(map(repr, item.items() if isinstance(item, dict) else [item]))


def _counts(items: list[frozenset[str]]) -> Counter[str]:
    return Counter(field for fields in items for field in fields)
