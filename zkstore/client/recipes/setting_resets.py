"""Tells a wrong object, or a wrongly named key, from the change of a program that shares the setting.

Both bring keys that the setting's type does not declare. But a sharing program's `update` keeps all other keys. So a
value is rejected if, against the last good stored value, an unknown key appears and a missing key would reset a field.

An object is compared with the one that had its field or dict key. A list item is compared with the one that had its
unique name, or else with the one that had its index, if the two agree in all fields that the new one stores.
"""

from collections.abc import Iterator
from typing import Any, Final

from zkstore.client.recipes.setting_codec import json_in
from zkstore.client.recipes.setting_dumps import Dump, Mend, field_names, model_fields, plain_of
from zkstore.client.recipes.setting_pairs import Pair, key_in, pairs
from zkstore.client.recipes.unknown_keys import items_of, namesakes

_LISTED_MAX: Final = 10


class StoredValue:
    """The data of a setting's znode, and the `value` that it decodes to."""

    def __init__(self, kind: Any, data: bytes, value: Any) -> None:
        self._raw = json_in(kind, data)
        self._value = value

    def check_successor(self, new: StoredValue) -> None:
        """Raise ValueError if `new` has a new unknown key, and lacks a key whose field it would thereby reset."""
        if not _may_lose_keys([self._raw], [new._raw]):
            return  # This is the usual case, and spares dumping both values.
        old_dump, new_dump = plain_of(self._value, Mend.ALL), plain_of(new._value, Mend.ALL)
        before, after = list(pairs(self._raw, old_dump)), list(pairs(new._raw, new_dump))
        comparison = _Comparison(before + after)
        comparison.compare(old_dump, new_dump, "")
        # An object that is compared with none may bring a new key too.
        appeared = comparison.appeared or list(_unknown_keys(after) - _unknown_keys(before))
        if appeared and comparison.reset:
            raise ValueError(
                f"it has the new unknown keys {_listed(appeared)}, and lacks {_listed(comparison.reset)},"
                " which would fall back to their defaults; store those keys too, with their defaults if you want these"
            )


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
        self._stored = {id(pair.dump): pair for pair in stored if pair.dump is not None}

    def compare(self, old: Any, new: Any, prefix: str) -> None:
        if isinstance(new, list):
            for index, before, item in self._paired_items(items_of(old), items_of(new)):
                self.compare(before, item, f"{prefix}{index}.")
        elif self._are_comparable(old, new):
            had = self._stored[id(old)].raw
            self.appeared += [prefix + key for key in _unknown_keys([self._stored[id(new)]]) if key not in had]
            missing = self._stored_fields(old) - self._stored_fields(new)
            self.reset += [prefix + name for name in missing if _field(old, name) != _field(new, name)]
            for key, part in new.items():
                self.compare(old.get(key), part, f"{prefix}{key}.")

    def _paired_items(self, olds: list[Dump], news: list[Dump]) -> Iterator[tuple[int, Dump, Dump]]:
        named = {id(new): old for old, new in namesakes(olds, news)}
        taken = set(map(id, named.values()))
        for index, new in enumerate(news):
            if id(new) in named:
                yield index, named[id(new)], new
            elif index < len(olds) and id(olds[index]) not in taken and self._agrees(olds[index], new):
                yield index, olds[index], new

    def _agrees(self, old: Any, new: Any) -> bool:
        """Return whether `old` has the same values as `new` wherever `new` stores one."""
        if not self._are_comparable(old, new):
            return bool(old == new)
        raw = self._stored[id(new)].raw
        return all(
            self._agrees(old[key], part) for key, part in new.items() if key in old and key_in(raw, key, new) in raw
        )

    def _are_comparable(self, old: Any, new: Any) -> bool:
        return id(old) in self._stored and id(new) in self._stored and old.kind is new.kind

    def _stored_fields(self, dump: Dump) -> set[str]:
        """Return the names of the fields that have not taken their defaults."""
        if fields := model_fields(dump.source):  # Only the model knows what its aliases and validators have read.
            return set(dump.source.model_fields_set & fields.keys())
        return self._stored[id(dump)].raw.keys() & field_names(dump.kind)


def _unknown_keys(stored: list[Pair]) -> set[str]:
    models = [pair.dump.source for pair in stored if pair.dump is not None and model_fields(pair.dump.source)]
    allowed = {key for model in models for key in model.model_extra or ()}  # With extra="allow", a model keeps them.
    return allowed.union(*(pair.unknown for pair in stored))


def _field(dump: Dump, name: str) -> Any:
    # `getattr` would warn of a model's deprecated field.
    return vars(dump.source).get(name) if model_fields(dump.source) else getattr(dump.source, name)


def _listed(paths: list[str]) -> str:
    more = f" and {len(paths) - _LISTED_MAX} more" if len(paths) > _LISTED_MAX else ""
    return f"{sorted(paths)[:_LISTED_MAX]}{more}"
