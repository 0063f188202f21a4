"""Carries the stored keys that a setting's type does not declare through an update.

1. An unknown key stays with its Python object, wherever you move that object and however you edit it.
2. A new or copied object inherits the keys of a removed object of its class that has the same unique name.
   If there is none, it inherits from the object that it replaces under the same field or dict key. In a list, an item
   replaces the old item that has the same first field. If that decides who gets a key, and a later field's value has
   moved between such items, the update is refused.
3. A warning names each key that goes to an object with a different name, or to a likely copy of some other object.
   Another warning names each key that is dropped, unless its object was removed without a replacement.

All values here are JSON. `old` is the dump of what the type has read from the znode, and `new` is the dump of the
update's result. Their objects are `Dump`s, which know their Python object (`source`) and its class (`kind`).
An heir is a new object that inherits keys.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Callable, Hashable, Iterator
from typing import Any, Final, NamedTuple

from zkstore.client.recipes.setting_dumps import Dump
from zkstore.client.recipes.setting_pairs import key_in, objects_of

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

    Raises ValueError if it is unclear which copy owns a key.
    """
    olds = [each for each in objects_of(old) if id(each) in unknown]
    news = objects_of(new)
    origins = _Origins()
    origins.find_by_identity(olds, news)
    origins.find_by_name(olds, news)
    origins.find_by_place(old, new)

    with_moved_values: set[int] = set()
    for move in _moves(olds, news, origins):
        _check_owners(move, origins, unknown)
        with_moved_values.update(id(edit.new) for edit in move.losers + move.gainers)
    result = Inheritance(defaultdict(list), set(), set())
    for heir in news:
        origin = origins.of.get(id(heir))
        if origin is not None and (keys := unknown.get(id(origin))):
            for key, value in keys.items():
                if key in heir:
                    continue  # The update has given this key a value itself.
                result.kept[key].append((heir, value))
            is_doubtful = _name_of(heir) != _name_of(origin) or id(heir) in with_moved_values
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
        guessed: the ids of the old list items that were found only by their first fields.
        certain: the ids of the old objects that were found by identity, or by a name that is unique in the whole value.
    """

    def __init__(self) -> None:
        self.of: dict[int, Dump] = {}
        self.taken: set[int] = set()
        self.guessed: set[int] = set()
        self.certain: set[int] = set()

    def find_by_identity(self, olds: list[Dump], news: list[Dump]) -> None:
        by_source = _unique(olds, lambda each: None if each.source is None else id(each.source))
        for new in news:
            if (old := by_source.get(id(new.source))) is not None:
                self.of[id(new)] = old
                self.taken.add(id(old))

    def find_by_name(self, olds: list[Dump], news: list[Dump]) -> None:
        by_name = _unique(olds, _name_of)
        for name, new in _unique(news, _name_of).items():
            self._offer(by_name.get(name), new)
        self.certain = set(self.taken)

    def find_by_place(self, old: Any, new: Any) -> None:
        if isinstance(new, Dump):
            self._offer(old, new)
            origin: dict[str, Any] = self.of.get(id(new), {})
            for key, part in new.items():
                if isinstance(part, dict | list):
                    self.find_by_place(origin.get(key_in(origin, key, new)), part)
        elif isinstance(new, list):
            replaced = {}
            if isinstance(old, list) and any(id(item) not in self.of for item in new):
                replaced = {id(item): before for before, item in _by_first_fields(old, new)}
            names = _unique_names(old) & _unique_names(new) if replaced else set()
            for item in new:
                before: Any = replaced.get(id(item))
                if isinstance(item, Dump) and self._offer(before, item):
                    is_named = _name_of(item) in names and _name_of(item) == _name_of(before)
                    if not is_named:
                        self.guessed.add(id(before))
                self.find_by_place(before, item)

    def _offer(self, old: Any, new: Dump) -> bool:
        """Pair `old` with `new`, if both have the same class and neither is paired yet. Return whether they were."""
        if isinstance(old, Dump) and old.kind is new.kind and id(old) not in self.taken and id(new) not in self.of:
            self.of[id(new)] = old
            self.taken.add(id(old))
            return True
        return False


def _name_of(dump: Dump) -> Hashable:
    for key, value in dump.items():
        if key in NAME_KEYS and isinstance(value, str | int):
            return dump.kind, value
    return None


def _unique_names(items: list[Any]) -> set[Hashable]:
    return set(_unique([item for item in items if isinstance(item, Dump)], _name_of))


class _Edit(NamedTuple):
    """An object before and after the update. One side is None if the object seems to be added or removed."""

    old: Dump | None
    new: Dump | None


class _Move(NamedTuple):
    """The objects that have lost one value of a field, and those that have gained it."""

    losers: list[_Edit]
    gainers: list[_Edit]


def _moves(olds: list[Dump], news: list[Dump], origins: _Origins) -> list[_Move]:
    """Return a move for each value that has gone from one object to another with the same name, or without a name.

    Their origins are doubtful. Two rules that exchange their priorities look like two that exchange their patterns.
    """
    edits = [_Edit(origins.of.get(id(new)), new) for new in news]
    edits += [_Edit(old, None) for old in olds if id(old) not in origins.taken]
    moves = defaultdict[Hashable, _Move](lambda: _Move([], []))
    for edit in edits:
        if edit.old != edit.new:
            before, after = map(_later_fields, edit)
            for field in before - after:
                moves[field].losers.append(edit)
            for field in after - before:
                moves[field].gainers.append(edit)
    return [move for move in moves.values() if move.losers and move.gainers]


def _later_fields(dump: Dump | None) -> set[Hashable]:
    """Return the fields after the first one, each with its value and with the object's class and name."""
    if dump is None:
        return set()
    name = _name_of(dump)
    return {(dump.kind, name, key, repr(value)) for key, value in list(dump.items())[1:]}


def _check_owners(move: _Move, origins: _Origins, unknown: dict[int, dict[str, Any]]) -> None:
    """Raise ValueError if a gainer may be the copy of a loser, and would then get other keys than by the guess."""
    losers, gainers = ([edit for edit in edits if None in edit or id(edit.old) in origins.guessed] for edits in move)
    rivals = [edit.old for edit in losers + gainers]
    if not losers or not gainers or origins.guessed.isdisjoint(map(id, rivals)):
        return
    # The objects within a rival go where it goes, so their keys are at stake too.
    stakes = [
        [keys for part in objects_of(rival) if id(part) not in origins.certain and (keys := unknown.get(id(part)))]
        for rival in rivals
    ]
    if any(stake != stakes[0] for stake in stakes):
        names = sorted({key for stake in stakes for keys in stake for key in keys})
        raise ValueError(
            f"it is unclear which copied list item owns the unknown keys {names}, so nothing was written. Edit the"
            " items in place: assign to their fields (`item.field = value`, in a class that is not frozen), and return"
            " those same items, in any order. Or declare the keys in your type"
        )


def _unique(dumps: list[Dump], label_of: Callable[[Dump], Hashable]) -> dict[Hashable, Dump]:
    """Return the objects by their labels, without those that share a label or have none."""
    labels = list(map(label_of, dumps))
    counts = Counter(labels)
    return {label: dump for label, dump in zip(labels, dumps, strict=True) if label is not None and counts[label] == 1}


class _Item(NamedTuple):
    value: Any
    fields_left: Iterator[Any]


def _by_first_fields(olds: list[Any], news: list[Any]) -> Iterator[tuple[Any, Any]]:
    """Pair the items of two lists by their first field. Where items share that, the next field decides, and so on."""
    ties = [(_items(olds), _items(news))]
    while ties:
        before, after = map(_by_next_field, ties.pop())
        for field in before.keys() & after.keys():
            is_decided = field is None or len(before[field]) == len(after[field]) == 1
            if not is_decided:
                ties.append((before[field], after[field]))
            elif len(before[field]) == len(after[field]):  # Equal items keep their order.
                yield from ((old.value, new.value) for old, new in zip(before[field], after[field], strict=True))


def _items(values: list[Any]) -> list[_Item]:
    objects = [_Item(each, iter(each.items())) for each in values if isinstance(each, dict)]
    # A nested list gets the dummy first field `list`, so that it can match only another list. Its contents are compared
    # only if there are several nested lists to choose from.
    return objects + [_Item(each, iter([list, *each])) for each in values if isinstance(each, list)]


def _by_next_field(items: list[_Item]) -> dict[str | None, list[_Item]]:
    groups = defaultdict(list)
    for item in items:
        groups[next(map(repr, item.fields_left), None)].append(item)
    return groups
