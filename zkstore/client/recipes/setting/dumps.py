"""Turns a setting's value into a JSON value, and mends what pydantic dumps but would not read back."""

import dataclasses
import json
import math
import reprlib
from collections import deque
from collections.abc import Callable, Mapping
from datetime import date, time
from enum import Enum, auto
from functools import lru_cache
from typing import Any, Final, NamedTuple

MASK: Final = "**********"  # what pydantic dumps in place of a secret
MAPPINGS: Final = (dict, frozendict)
_SCALARS: Final = frozenset({str, int, float, bool, type(None)})
_COLLECTIONS: Final = (list, tuple, set, frozenset, deque)


def per_class[T](function: Callable[[Any], T]) -> Callable[[Any], T]:
    """Cache what a function finds out about a class, because a value may hold thousands of its instances."""
    return lru_cache(maxsize=1024)(function)


class _ShortRepr(reprlib.Repr):
    def repr_frozendict(self, value: Any, level: int) -> str:
        # `reprlib` does not know this type, and would cut its text in the middle.
        return f"frozendict({self.repr_dict(value, level)})"


short_repr: Final = _ShortRepr().repr
"""Shows a value in a message."""


class Mend(Enum):
    """What to mend in a model's dump."""

    NOTHING = auto()
    ALIASES = auto()  # A key that the model writes but does not read is replaced by one that it reads.
    ALL = auto()  # Like ALIASES, and masked secrets, infinities and NaN are replaced by their real values.


class Dump(dict[str, Any]):
    """A JSON object that remembers its Python object, the `source`, and the class of that object, its `kind`."""

    __slots__ = ("kind", "source")
    kind: type
    source: Any


class Layout(NamedTuple):
    """The keys that a class declares.

    Attributes:
        names: the name of the field for each key that pydantic writes.
        renamed: maps each key that the model writes but does not read to a key that it does read.
        spellings: for each declared key, all keys of the same field. A computed field has none.
    """

    names: dict[str, str]
    renamed: dict[str, str]
    spellings: dict[str, list[str]]


@per_class
def layout_of(kind: Any) -> Layout:
    """Return the aliases and computed keys of a class. They are empty unless pydantic has built it."""
    layout = Layout({}, {}, {})
    for name, field in getattr(getattr(kind, "__pydantic_decorators__", None), "computed_fields", {}).items():
        layout.spellings[name] = layout.spellings[field.info.alias or name] = []
    for name, field in getattr(kind, "model_fields", {}).items():
        written = field.serialization_alias or name
        read = keys_read(kind, name)
        layout.names[written] = name
        if read and written not in read:
            layout.renamed[written] = read[0]
        for key in (*read, written):
            layout.spellings[key] = [*read, written]
    return layout


def keys_read(model: Any, name: str) -> list[str]:
    """Return the keys from which a model's class reads a field, in the order in which it tries them."""
    config = model.model_config
    alias = model.model_fields[name].validation_alias
    if not alias or not config.get("validate_by_alias", True):
        return [name]
    keys = [each for each in getattr(alias, "choices", [alias]) if isinstance(each, str)]
    return [*keys, name] if config.get("populate_by_name") or config.get("validate_by_name") else keys


def plain_of(value: Any, mend: Mend | None = None) -> Any:
    """Return the JSON value that stands for `value`, with a `Dump` for each object.

    Without `mend`, a model's dump stays as pydantic gives it, with plain dicts. That is several times faster.
    """
    kind = type(value)
    if kind in _SCALARS:
        return value
    if isinstance(value, Enum):
        return value.value if isinstance(value.value, str) else value.name
    if is_model(kind):
        # pydantic reads fields by their aliases, and must not be given its computed fields back.
        options = {"by_alias": True, "round_trip": True, "warnings": False} if layout_of(kind).names else {}
        dumped = _DECODER.decode(value.model_dump_json(**options))
        return dumped if mend is None else _mended(value, dumped, mend)
    if isinstance(value, date | time):
        return value.isoformat()
    if isinstance(value, MAPPINGS):
        return _dump(value, {key: plain_of(item, mend) for key, item in value.items()})
    if isinstance(value, list | tuple):
        return [plain_of(item, mend) for item in value]
    if is_dataclass(kind):
        return _dump(value, {name: plain_of(getattr(value, name), mend) for name in field_names(kind)})
    return value


_DECODER: Final = json.JSONDecoder(parse_constant=lambda _: None)  # It reads NaN and the infinities as None.


def _dump(source: Any, items: dict[str, Any]) -> Dump:
    dump = Dump(items)
    dump.source = source
    dump.kind = type(source)
    return dump


def _mended(value: Any, dumped: Any, mend: Mend) -> Any:
    """Return `dumped`, which is pydantic's dump of `value`, with the corrections that `mend` asks for.

    Both are walked together. `value` is None where a custom serializer has changed the shape, so that no part matches.
    """
    if value is dumped or (type(value) in (str, int) and type(value) is type(dumped)):
        return dumped
    value = without_root(value)
    if isinstance(dumped, dict):
        renamed = {} if mend is Mend.NOTHING else layout_of(type(value)).renamed
        parts = zip(dumped, _values_behind(dumped, value), strict=True)
        return _dump(value, {renamed.get(key, key): _mended(part, dumped[key], mend) for key, part in parts})
    if isinstance(dumped, list):
        return [_mended(part, item, mend) for part, item in zip(_items_behind(dumped, value), dumped, strict=True)]
    if mend is Mend.ALL and dumped == MASK and hasattr(type(value), "get_secret_value"):
        return revealed(value)
    # The dump has None in place of an infinity or a NaN.
    if mend is Mend.ALL and dumped is None and isinstance(value, float) and not math.isfinite(value):
        return str(value)
    return dumped


def _values_behind(dumped: dict[str, Any], value: Any) -> list[Any]:
    """Return the part of `value` for each key of its dump."""
    if names := layout_of(type(value)).names:
        fields = vars(value)  # `getattr` would warn of a deprecated field.
        return [fields.get(names.get(key)) for key in dumped]
    if is_dataclass(type(value)):
        value = {field.name: getattr(value, field.name, None) for field in dataclasses.fields(value)}
    if not isinstance(value, MAPPINGS):
        return [None] * len(dumped)
    if len(value) == len(dumped) and value.keys() != dumped.keys():  # The keys are aliases, or converted to text.
        return list(value.values())
    return [value.get(key) for key in dumped]


def _items_behind(dumped: list[Any], value: Any) -> list[Any]:
    """Return the part of `value` for each item of its dump."""
    if not isinstance(value, _COLLECTIONS) or len(value) != len(dumped):
        return [None] * len(dumped)
    if all(isinstance(item, dict) for item in dumped):  # A serializer may have sorted the objects.
        # Match them by the value of their first field, if that tells them all apart.
        parts = {_first_value(getattr(part, "__dict__", {})): part for part in value}
        order = [_first_value(item) for item in dumped]
        if len(parts) == len(order) and parts.keys() == set(order):
            return [parts[first] for first in order]
    return list(value)


def _first_value(fields: dict[str, Any]) -> object:
    first = next(iter(fields.values()), None)
    return first if type(first) in _SCALARS else None


def objects_in(top: Any) -> list[Any]:
    """Return `top` and every object nested in it, except scalars. A container comes before its contents."""
    found = [top]
    seen = {id(top)}
    for value in found:
        if layout_of(type(value)).names:  # a pydantic model
            parts = vars(value).values()
        elif isinstance(value, MAPPINGS):
            parts = [*value, *value.values()]
        elif isinstance(value, _COLLECTIONS):
            parts = value
        else:
            parts = [getattr(value, name, None) for name in field_names(type(value))]
        for part in parts:
            if type(part) not in _SCALARS and id(part) not in seen:
                seen.add(id(part))
                found.append(part)
    return found


def secrets_in(value: Any) -> list[Any]:
    """Return pydantic's secrets, at any depth."""
    return [part for part in objects_in(value) if _is_secret(type(part))]


@per_class
def _is_secret(kind: Any) -> bool:
    # Accept only pydantic's method. Another library's `get_secret_value` might fetch the secret over the network.
    return getattr(getattr(kind, "get_secret_value", None), "__module__", None) == "pydantic.types"


def revealed(secret: Any) -> Any:
    """Return a secret's content as a JSON value."""
    content = secret.get_secret_value()
    return content.decode(errors="surrogateescape") if isinstance(content, bytes) else plain_of(content, Mend.ALL)


@per_class
def field_names(kind: Any) -> list[str]:
    """Return the names of a dataclass's stored fields, or an empty list for any other class."""
    return [field.name for field in dataclasses.fields(kind) if field.init] if is_dataclass(kind) else []


def required_names(kind: Any) -> list[str]:
    """Return the names of a dataclass's stored fields that have no default."""
    return [
        field.name
        for field in dataclasses.fields(kind)
        if field.init and field.default is dataclasses.MISSING and field.default_factory is dataclasses.MISSING
    ]


def parts_of(value: Any) -> Mapping[Any, Any]:
    """Return the items or the compared fields of a value, by key, index or name."""
    if fields := model_fields(value):
        # `getattr` would warn of a deprecated field.
        return {name: part for name, part in vars(value).items() if name in fields} | (value.model_extra or {})
    if is_dataclass(type(value)):
        return {field.name: getattr(value, field.name) for field in dataclasses.fields(value) if field.compare}
    if isinstance(value, MAPPINGS):
        return value
    return dict(enumerate(value)) if isinstance(value, list | tuple) else {}


def is_model(kind: Any) -> bool:
    """Return whether a type reads and dumps JSON as pydantic's models do."""
    return hasattr(kind, "model_validate_json") and hasattr(kind, "model_dump_json")


def model_fields(value: Any) -> dict[str, Any]:
    """Return the fields of a pydantic model's instance, or an empty dict for any other value."""
    return getattr(type(value), "model_fields", {})


def without_root(value: Any) -> Any:
    """Return what a `RootModel` wraps, and any other value as it is."""
    return value.root if getattr(type(value), "__pydantic_root_model__", False) else value


def is_dataclass(kind: Any) -> bool:
    """Return whether this is a dataclass, and not an instance of one."""
    return isinstance(kind, type) and dataclasses.is_dataclass(kind)
