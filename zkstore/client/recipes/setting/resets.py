"""Tells a wrong object, or a wrongly named key, from the change of a program that shares the setting.

Both bring unknown keys, which the setting's type does not declare. But a sharing program's `update` keeps all other
keys, whereas a mistake loses some. So each new value is compared with the last good one. It is rejected if it has a new
unknown key, and also lacks a key whose field would then fall back to its default.

A writer may also drop one key and add another on purpose. So the rejection ends when a later write adds or changes a
declared key, because that shows that its writer means this type.

An object is compared with the one that had its field or dict key. A list item is compared with the one that had its
unique name, or else with the one that had its index, if the two agree in all fields that the new one stores.
"""

from collections.abc import Iterable, Iterator
from typing import Any, Final, NoReturn

from zkstore.client.recipes.setting.codec import json_in
from zkstore.client.recipes.setting.dumps import MAPPINGS, Dump, Mend, field_names, model_fields, plain_of
from zkstore.client.recipes.setting.pairs import Pair, key_in, pairs
from zkstore.client.recipes.setting.unknown_keys import items_of, namesakes

_LISTED_MAX: Final = 10


class StoredValue:
    """The data of a setting's znode as `raw` JSON, and the `value` that it decodes to."""

    def __init__(self, kind: Any, data: bytes, value: Any) -> None:
        self.raw = json_in(kind, data)
        self.value = value


class ResetGuard:
    """Judges the valid values that one setting finds in its znode, in their order."""

    def __init__(self) -> None:
        self._good: StoredValue | None = None
        self._rejected: StoredValue | None = None  # the latest wrong object since then

    def admit(self, new: StoredValue | None) -> list[str]:
        """Raise ValueError if `new` is a wrong object. None stands for the setting's default.

        If `new` looks like one, but ends a rejection, return the fields that fall back to their defaults.
        """
        if self._good is None or new is None:
            self._accept(new)
            return []

        appeared, reset = _differences(self._good, new)
        looks_wrong = bool(appeared and reset)
        if self._rejected is None:
            if looks_wrong:
                self._reject(new, appeared, reset)
            self._accept(new)
            return []

        if looks_wrong and not _edits_declared_key(self._rejected, new):
            self._reject(new, appeared, reset)
        self._accept(new)
        return reset

    def _accept(self, new: StoredValue | None) -> None:
        self._good = new
        self._rejected = None

    def _reject(self, new: StoredValue, appeared: list[str], reset: list[str]) -> NoReturn:
        self._rejected = new
        raise ValueError(
            f"it has the new unknown keys {listed(appeared)}, and lacks {listed(reset)},"
            " which would fall back to their defaults; store those keys too, with their defaults if you want these"
        )


class _IdentityMap[Value]:
    """A map whose keys are JSON objects, compared with `is`.

    A plain dict would not do: JSON objects are not hashable, and equal ones at different places must stay apart.
    """

    def __init__(self, items: Iterable[tuple[object, Value]]) -> None:
        # Each entry holds on to its key, so that no other object can get the same id.
        self._entries = {id(key): (key, value) for key, value in items}

    def __contains__(self, key: object) -> bool:
        return id(key) in self._entries

    def __getitem__(self, key: object) -> Value:
        _, value = self._entries[id(key)]
        return value


def _differences(old: StoredValue, new: StoredValue) -> tuple[list[str], list[str]]:
    """Return the unknown keys that appear in `new`, and the fields that it resets by lacking their keys."""
    if not _may_lose_keys([old.raw], [new.raw]):
        return [], []  # This is the usual case, and spares dumping both values.
    old_dump, new_dump = plain_of(old.value, Mend.ALL), plain_of(new.value, Mend.ALL)
    before, after = list(pairs(old.raw, old_dump)), list(pairs(new.raw, new_dump))
    comparison = _Comparison(before + after)
    comparison.compare(old_dump, new_dump, "")
    # An object that is compared with none may bring a new key too.
    return comparison.appeared or list(_unknown_keys(after) - _unknown_keys(before)), comparison.reset


def _edits_declared_key(old: StoredValue, new: StoredValue) -> bool:
    """Return whether `new` adds or changes the stored key of a declared field, at any depth.

    Decoded values would not do: they hide a key that is added with its default, and change when a key is removed.
    """
    pair_of = _IdentityMap((pair.raw, pair) for pair in pairs(new.raw, plain_of(new.value, Mend.ALL)))

    def differs(before: Any, after: Any) -> bool:
        if isinstance(before, list) and isinstance(after, list):
            return len(before) != len(after) or any(map(differs, before, after, strict=True))
        if isinstance(before, dict) and isinstance(after, dict):
            return object_differs(before, after)
        return before != after and repr(before) != repr(after)  # NaN does not equal itself.

    def object_differs(before: dict[str, Any], after: dict[str, Any]) -> bool:
        declared = set(after)
        if after in pair_of:
            pair = pair_of[after]
            if _is_mapping(pair) and before.keys() != after.keys():
                return True  # A dict's keys are its content, and are no fields.
            declared -= _unknown_keys([pair])
        return any(key not in before or differs(before[key], after[key]) for key in declared)

    return differs(old.raw, new.raw)


def _is_mapping(pair: Pair) -> bool:
    return pair.dump is not None and issubclass(pair.dump.kind, MAPPINGS)


def _may_lose_keys(olds: list[Any], news: list[Any]) -> bool:
    """Return whether some object in `news` lacks a key of some object at the same place in `olds`, ignoring indexes."""
    if olds == news:
        return False
    before, after = _objects(olds), _objects(news)
    if not before or not after:
        return False
    keys = set[str]().union(*before)
    if not all(each.keys() >= keys for each in after):
        return True
    return any(_may_lose_keys([each.get(key) for each in before], [each[key] for each in after]) for key in keys)


def _objects(values: list[Any]) -> list[dict[str, Any]]:
    nested = [each for value in values if isinstance(value, list) for each in _objects(value)]
    return [value for value in values if isinstance(value, dict)] + nested


class _Comparison:
    """Collects the paths of the unknown keys that have `appeared`, and of the fields that are `reset`."""

    def __init__(self, stored: list[Pair]) -> None:
        self.appeared: list[str] = []
        self.reset: list[str] = []
        self._pair_of = _IdentityMap((pair.dump, pair) for pair in stored if pair.dump is not None)

    def compare(self, old: Any, new: Any, prefix: str) -> None:
        if isinstance(new, list):
            for index, before, item in self._paired_items(items_of(old), items_of(new)):
                self.compare(before, item, f"{prefix}{index}.")
        elif self._are_comparable(old, new):
            had = self._pair_of[old].raw
            self.appeared += [prefix + key for key in _unknown_keys([self._pair_of[new]]) if key not in had]
            missing = self._stored_fields(old) - self._stored_fields(new)
            self.reset += [prefix + name for name in missing if _field(old, name) != _field(new, name)]
            for key, part in new.items():
                self.compare(old.get(key), part, f"{prefix}{key}.")

    def _paired_items(self, olds: list[Dump], news: list[Dump]) -> Iterator[tuple[int, Dump, Dump]]:
        named = namesakes(olds, news)
        old_namesake = _IdentityMap((new, old) for old, new in named)
        new_namesake = _IdentityMap(named)
        for index, new in enumerate(news):
            if new in old_namesake:
                yield index, old_namesake[new], new
            elif index < len(olds) and olds[index] not in new_namesake and self._agrees(olds[index], new):
                yield index, olds[index], new

    def _agrees(self, old: Any, new: Any) -> bool:
        """Return whether `old` has the same values as `new` wherever `new` stores one."""
        if not self._are_comparable(old, new):
            return bool(old == new)
        raw = self._pair_of[new].raw
        return all(
            self._agrees(old[key], part) for key, part in new.items() if key in old and key_in(raw, key, new) in raw
        )

    def _are_comparable(self, old: Any, new: Any) -> bool:
        return old in self._pair_of and new in self._pair_of and old.kind is new.kind

    def _stored_fields(self, dump: Dump) -> set[str]:
        """Return the names of the fields that have not taken their defaults."""
        if fields := model_fields(dump.source):  # Only the model knows what its aliases and validators have read.
            return set(dump.source.model_fields_set & fields.keys())
        return self._pair_of[dump].raw.keys() & field_names(dump.kind)


def _unknown_keys(stored: list[Pair]) -> set[str]:
    models = [pair.dump.source for pair in stored if pair.dump is not None and model_fields(pair.dump.source)]
    allowed = {key for model in models for key in model.model_extra or ()}  # With extra="allow", a model keeps them.
    return allowed.union(*(pair.unknown for pair in stored))


def _field(dump: Dump, name: str) -> Any:
    # `getattr` would warn of a model's deprecated field.
    return vars(dump.source).get(name) if model_fields(dump.source) else getattr(dump.source, name)


def listed(paths: list[str]) -> str:
    """Return the paths for a message, which shows only the first few."""
    more = f" and {len(paths) - _LISTED_MAX} more" if len(paths) > _LISTED_MAX else ""
    return f"{sorted(paths)[:_LISTED_MAX]}{more}"
