"""One update of a setting: notes the stored value's unknown keys, and stores them again with the new value.

A key is unknown if the setting's type does not declare it; a newer program may have written it. `unknown_keys` decides
which object of the new value, the heir, gets each key. A key "undoes" the update if a validator reads it anyway, so
that the stored JSON no longer decodes to the new value.

`plain_of` turns a value into JSON. Each object in that JSON is a `Dump`, whose `source` is the Python object that it
came from. `Mend` says which parts of pydantic's own output to correct, such as aliases and masked secrets.
"""

import json
from collections.abc import Iterator
from typing import Any, Final

from zkstore.client.recipes.setting import codec, unknown_keys
from zkstore.client.recipes.setting.dumps import Dump, Mend, layout_of, plain_of
from zkstore.client.recipes.setting.pairs import has_other_keys, pairs

_SUSPECTS_MAX: Final = 20
"""The most keys to test for undoing an update. Each test decodes the whole value."""


class Update:
    """The unknown keys of one update. `value` is what `stored` decodes to.

    Create this before the user's function gets `value`, because that function may change the value in place.

    Attributes:
        dropped: after `encode`, the unknown keys that are lost, except those whose object was simply removed.
        passed_on: after `encode`, the unknown keys that an object with another `id`, `name` or the like has inherited.
    """

    def __init__(self, kind: Any, stored: bytes, value: Any) -> None:
        self.dropped: set[str] = set()
        self.passed_on: set[str] = set()
        self._kind = kind
        self._unknown: dict[int, dict[str, Any]] = {}  # the unknown keys of each old `Dump`, by its `id()`
        self._has_aliases = False  # whether the stored JSON has a key that a model reads, but writes by another name
        raw = codec.json_in(kind, stored)
        if not has_other_keys(raw, plain_of(value)):
            return
        self._old = plain_of(value, Mend.ALL)
        for pair in pairs(raw, self._old):
            if pair.dump is None:
                self.dropped.update(pair.unknown)
            else:
                self._unknown[id(pair.dump)] = pair.unknown
                self._has_aliases |= not pair.raw.keys().isdisjoint(layout_of(pair.dump.kind).renamed.values())

    def encode(self, value: Any) -> codec.Encoded:
        """Encode the new value with the unknown keys that it inherits. Raises ValueError."""
        # A stored alias must stay even if its value is the default, because another program's default may differ.
        encoded = codec.round_trip(self._kind, value, prefers_aliases=self._has_aliases)
        if not any(self._unknown.values()):
            return encoded
        # An unknown key stays with its Python object, but `new` is dumped from a decoded copy of `value`. So set the
        # `source` of each dump in `new` to the user's own object.
        new = plain_of(encoded.value, Mend.ALL)
        for given, dump, _ in pairs(plain_of(value, Mend.ALL), new):
            if dump is not None and isinstance(given, Dump):
                dump.source = given.source
        inheritance = unknown_keys.inherit(self._old, new, self._unknown)
        self.dropped |= inheritance.dropped
        self.passed_on = inheritance.passed_on
        # `new` is mended like the old value, so that the two compare. What is stored may need less mending.
        to_store = plain_of(encoded.value, encoded.mend or Mend.NOTHING)
        twins = dict(_twins(new, to_store))
        kept = {
            key: [(twins[id(heir)], part) for heir, part in heirs if id(heir) in twins]
            for key, heirs in inheritance.kept.items()
        }
        return encoded._replace(data=self._with_harmless(kept, to_store, encoded))

    def _with_harmless(self, kept: dict[str, list[tuple[Dump, Any]]], new: Any, encoded: codec.Encoded) -> bytes:
        """Encode `new` with each kept key that does not undo the update."""
        if not kept:
            return encoded.data
        if data := self._add(kept, new, encoded.value):
            return data

        # A validator reads one of the keys, such as a field's former name.
        if len(kept) > _SUSPECTS_MAX:
            raise ValueError(
                f"one of {len(kept)} stored keys that your type does not declare would undo the change; remove the key"
                " that your validator reads from the znode, or declare it as an alias of its field"
            )
        data = encoded.data
        for key, heirs in kept.items():
            if with_key := self._add({key: heirs}, new, encoded.value):
                data = with_key
            else:
                self.dropped.add(key)
        return data

    def _add(self, keys: dict[str, list[tuple[Dump, Any]]], new: Any, meant: Any) -> bytes | None:
        """Add the keys to their objects in `new`, and return the encoding of `new`.

        If that encoding does not decode to `meant`, remove the keys again and return None.
        """
        for key, heirs in keys.items():
            for heir, value in heirs:
                heir[key] = value
        data = json.dumps(new, ensure_ascii=False).encode()
        if self._reads_as(data, meant):
            return data
        for key, heirs in keys.items():
            for heir, _ in heirs:
                del heir[key]
        return None

    def _reads_as(self, data: bytes, meant: Any) -> bool:
        try:
            read = codec.decode(self._kind, data)
        except Exception:  # noqa: BLE001 - A user's validator may raise anything.
            return False
        # Compare the dumps too: a model with a private attribute, such as a lock, may never equal another instance.
        return bool(read == meant or plain_of(read, Mend.ALL) == plain_of(meant, Mend.ALL))


def _twins(dump: Any, other: Any) -> Iterator[tuple[int, Dump]]:
    """Walk two dumps of one value. Yield the id of each object in the first, with that object in the second."""
    if isinstance(dump, Dump) and isinstance(other, Dump):
        yield id(dump), other
        dump, other = list(dump.values()), list(other.values())
    if isinstance(dump, list) and isinstance(other, list):
        for part, twin in zip(dump, other, strict=False):
            if isinstance(part, dict | list):
                yield from _twins(part, twin)
