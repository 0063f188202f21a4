"""Carries the stored keys that a setting's type does not declare through an update.

1. An unknown key stays with its Python object, wherever you move that object and however you edit it.
2. A new or copied object inherits the keys of a removed object of its class that has the same unique name.
   If there is none, it inherits from the object that it replaces under the same field or dict key, but a list item
   only from an equal one. An update that removes a list item with keys and no unique name, and adds one, is refused.
3. A warning names each key that goes to an object with a different name, or to a likely copy of some other object.
   Another warning names each key that is dropped, unless its object was removed without a replacement.

All values here are JSON. `old` is the dump of what the type has read from the znode, and `new` is the dump of the
update's result. Their objects are `Dump`s, which know their Python object (`source`) and its class (`kind`).
An heir is a new object that inherits keys.
"""

import json
from collections import Counter, defaultdict
from collections.abc import Callable, Hashable
from typing import Any, Final, NamedTuple

from zkstore.client.recipes.setting.dumps import Dump
from zkstore.client.recipes.setting.pairs import key_in, objects_of

NAME_KEYS: Final = ("id", "name", "host", "url", "address")
"""An object's name is the value of its first field whose key is one of these."""


class Inheritance(NamedTuple):
    """What becomes of the unknown keys.

    Attributes:
        kept: for each key, the new objects that get it, with its value there.
        dropped: the keys that no object gets, although a new object may have been meant as their heir.
        passed_on: the keys whose heir has a different name than their old object, or looks like a copy of another one.
    """

    kept: dict[str, list[tuple[Dump, Any]]]
    dropped: set[str]
    passed_on: set[str]


def inherit(old: Any, new: Any, unknown: dict[int, dict[str, Any]]) -> Inheritance:
    """Apply the three rules above. `unknown` maps the `id()` of each stored object in `old` to its unknown keys.

    Raises ValueError if it is unclear whether a new list item owns a key.
    """
    olds = [each for each in objects_of(old) if id(each) in unknown]
    news = objects_of(new)
    origins = _Origins(unknown)
    origins.find_by_identity(olds, news)
    origins.find_by_name(olds, news)
    origins.find_by_place(old, new)
    origins.find_in_other_lists()
    origins.check_removed_items()

    with_moved_values = _with_moved_values(olds, news, origins)
    result = Inheritance(defaultdict(list), set(), set())
    for heir in news:
        origin = origins.of.get(id(heir))
        if origin is not None and (keys := unknown.get(id(origin))):
            for key, value in keys.items():
                if key in heir:
                    continue  # The update has given this key a value itself.
                result.kept[key].append((heir, value))
            is_doubtful = name_of(heir) != name_of(origin) or id(heir) in with_moved_values
            if heir.source is not origin.source and is_doubtful:
                result.passed_on.update(keys)
    if len(origins.of) < len(news):  # A new object has no origin, so it may have been meant to replace an old one.
        result.dropped.update(key for each in olds if id(each) not in origins.taken for key in unknown[id(each)])
    return result


class _Origins:
    """Finds the old object from which each new one comes. An earlier finding is never replaced.

    Attributes:
        of: the old object, by the id of the new one.
        taken: the ids of the old objects that have been found.
    """

    def __init__(self, unknown: dict[int, dict[str, Any]]) -> None:
        self.of: dict[int, Dump] = {}
        self.taken: set[int] = set()
        self._unknown = unknown
        self._leftovers: list[tuple[list[Dump], list[Dump]]] = []  # each list's old and new items that found no partner

    def find_by_identity(self, olds: list[Dump], news: list[Dump]) -> None:
        by_source = _unique(olds, lambda each: None if each.source is None else id(each.source))
        for new in news:
            if (old := by_source.get(id(new.source))) is not None:
                self.of[id(new)] = old
                self.taken.add(id(old))

    def find_by_name(self, olds: list[Dump], news: list[Dump]) -> None:
        for old, new in namesakes(olds, news):
            self._offer(old, new)

    def find_by_place(self, old: Any, new: Any) -> None:
        if isinstance(new, Dump):
            self._offer(old, new)
            origin: dict[str, Any] = self.of.get(id(new), {})
            for key, part in new.items():
                if isinstance(part, dict | list):
                    self.find_by_place(origin.get(key_in(origin, key, new)), part)
        elif isinstance(new, list):
            self._find_in_list(items_of(old), items_of(new))

    def _find_in_list(self, olds: list[Dump], news: list[Dump]) -> None:
        self.find_by_name(olds, news)
        self._find_equal(olds, news)
        added = [item for item in news if id(item) not in self.of]
        # An item whose unique name is gone was plainly removed. Any other may live on as an edited copy.
        gone_names = _unique(olds, name_of).keys() - set(map(name_of, added))
        removed = [item for item in olds if id(item) not in self.taken and name_of(item) not in gone_names]
        self._leftovers.append((removed, added))
        for item in news:
            self.find_by_place(None, item)

    def find_in_other_lists(self) -> None:
        """Find the equal copies that have moved from one list to another."""
        removed = [item for items, _ in self._leftovers for item in items]
        added = [item for _, items in self._leftovers for item in items]
        for item in self._find_equal(removed, added):
            self.find_by_place(None, item)

    def _find_equal(self, olds: list[Dump], news: list[Dump]) -> list[Dump]:
        """Pair equal items in their order, and return the new ones among them."""
        news = [item for item in news if id(item) not in self.of]
        if not news:
            return []
        originals = _by_content([item for item in olds if id(item) not in self.taken])
        found = []
        for content, copies in _by_content(news).items():
            equals = originals.get(content, [])
            # If only some of several equal items remain, nothing tells which. That matters only if their keys differ.
            if len(copies) >= len(equals) or all(self._keys_in(each) == self._keys_in(equals[0]) for each in equals):
                found += [new for old, new in zip(equals, copies, strict=False) if self._offer(old, new)]
        return found

    def check_removed_items(self) -> None:
        """Raise ValueError if an added item may be the edited copy of a removed one, whose keys it would lose."""
        added_kinds = {item.kind for _, added in self._leftovers for item in added if id(item) not in self.of}
        keys: set[str] = set()
        for removed, added in self._leftovers:
            has_grown = any(id(item) not in self.of for item in added)
            for item in removed:
                if id(item) not in self.taken and (has_grown or item.kind in added_kinds):
                    keys.update(*self._keys_in(item))
        if keys:
            raise ValueError(
                f"it is unclear which list item owns the unknown keys {sorted(keys)}, so nothing was written: an item"
                " that has them is gone, and a new one may be its copy. To change an item, edit it in place"
                " (`item.field = value`, in a class that is not frozen), or give the items a unique field called `name`"
                " or `id`. To replace an item, remove it in an update of its own. Or declare the keys in your type"
            )

    def _keys_in(self, item: Dump) -> list[dict[str, Any]]:
        """Return the unknown keys of an old item and of the objects within it, unless they have an heir already."""
        return [self._unknown.get(id(part), {}) for part in objects_of(item) if id(part) not in self.taken]

    def _offer(self, old: Any, new: Dump) -> bool:
        """Pair `old` with `new`, if both have the same class and neither is paired yet. Return whether they were."""
        if isinstance(old, Dump) and old.kind is new.kind and id(old) not in self.taken and id(new) not in self.of:
            self.of[id(new)] = old
            self.taken.add(id(old))
            return True
        return False


def name_of(dump: Dump) -> Hashable:
    """Return an object's class and name, or None if it has no name."""
    for key, value in dump.items():
        if key in NAME_KEYS and isinstance(value, str | int):
            return dump.kind, value
    return None


def namesakes(olds: list[Dump], news: list[Dump]) -> list[tuple[Dump, Dump]]:
    """Pair the objects whose name is unique on both sides."""
    by_name = _unique(olds, name_of)
    return [(by_name[name], new) for name, new in _unique(news, name_of).items() if name in by_name]


def items_of(value: Any) -> list[Dump]:
    """Return the objects of a list, and of the lists directly within it. Any other value has none."""
    if not isinstance(value, list):
        return []
    return [item for part in value for item in ([part] if isinstance(part, Dump) else items_of(part))]


def _by_content(items: list[Dump]) -> dict[Hashable, list[Dump]]:
    groups = defaultdict[Hashable, list[Dump]](list)
    for item in items:
        groups[item.kind, json.dumps(item, sort_keys=True)].append(item)
    return groups


def _with_moved_values(olds: list[Dump], news: list[Dump], origins: _Origins) -> set[int]:
    """Return the ids of the new objects that have taken a field's value from another object, or given one to it.

    They may be copies that have changed places, as when two values of a dict are swapped.
    """
    edits: list[tuple[Dump | None, Dump | None]] = [(origins.of.get(id(new)), new) for new in news]
    edits += [(old, None) for old in olds if id(old) not in origins.taken]
    changed = [(id(new), _later_fields(old), _later_fields(new)) for old, new in edits if old != new]
    lost = {field for _, before, after in changed for field in before - after}
    moved = {field for _, before, after in changed for field in after - before if field in lost}
    return {new_id for new_id, before, after in changed if not moved.isdisjoint(before ^ after)}


def _later_fields(dump: Dump | None) -> set[Hashable]:
    """Return the fields after the first one, each with its value and with the object's class and name."""
    if dump is None:
        return set()
    name = name_of(dump)
    return {(dump.kind, name, key, repr(value)) for key, value in list(dump.items())[1:]}


def _unique(dumps: list[Dump], label_of: Callable[[Dump], Hashable]) -> dict[Hashable, Dump]:
    """Return the objects by their labels, without those that share a label or have none."""
    labels = list(map(label_of, dumps))
    counts = Counter(labels)
    return {label: dump for label, dump in zip(labels, dumps, strict=True) if label is not None and counts[label] == 1}
