"""Turns a setting's value into a JSON value, and mends what pydantic dumps but would not read back."""

from __future__ import annotations

import dataclasses
import json
import math
from collections import deque
from collections.abc import Container, Iterator
from enum import Enum
from typing import Any, Final, Literal, TypeAlias

from zkstore.client.recipes import unknown_keys

Mends: TypeAlias = Literal[True] | Container[str]
"""What to mend in a model's dump: everything, or only the keys that it reads under one of these one-way aliases."""

_MASK: Final = "**********"


def plain_of(value: Any, *, mends: Mends = True) -> Any:
    """Return the JSON value that stands for `value`."""
    if isinstance(value, Enum):
        return value.value if isinstance(value.value, str) else value.name
    if is_model(type(value)):
        # pydantic reads fields by their aliases, and must not be given its computed fields back.
        options = {"by_alias": True, "round_trip": True, "warnings": False} if model_fields(value) else {}
        dumped = json.loads(value.model_dump_json(**options), parse_constant=lambda _: None)
        return _readable(value, dumped, mends=mends)
    if is_dataclass(type(value)):
        return {
            field.name: plain_of(getattr(value, field.name), mends=mends)
            for field in dataclasses.fields(value)
            if field.init
        }
    if isinstance(value, dict):
        return {key: plain_of(item, mends=mends) for key, item in value.items()}
    return [plain_of(item, mends=mends) for item in value] if isinstance(value, list | tuple) else value


def _readable(value: Any, dumped: Any, *, mends: Mends) -> Any:
    """Mark the computed keys in a dump. Make its secrets, infinities and one-way aliases readable."""
    if mends is True and dumped == _MASK and hasattr(type(value), "get_secret_value"):
        secret = value.get_secret_value()
        return secret.decode(errors="surrogateescape") if isinstance(secret, bytes) else plain_of(secret)
    if mends is True and dumped is None and isinstance(value, float) and not math.isfinite(value):
        return str(value)
    if (root := without_root(value)) is not value:
        return _readable(root, dumped, mends=mends)
    if ((fields := model_fields(value)) or is_dataclass(type(value))) and isinstance(dumped, dict):
        names = {field.serialization_alias or name: name for name, field in fields.items()}
        mended = unknown_keys.Dump(_computed_keys(value))
        for key, item in dumped.items():
            if name := names.get(key):
                read = _keys_read(value, name)
                better = [each for each in read if key not in read and (mends is True or each in mends)]
                if better:
                    mended.computed.add(key)  # The model writes it without reading it, as it does a computed one.
                    key = better[0]
                item = _readable(vars(value).get(name), item, mends=mends)
            elif not fields:
                item = _readable(_dumped_as(key, value, dumped), item, mends=mends)
            mended[key] = item
        return mended
    if isinstance(value, dict) and isinstance(dumped, dict) and len(value) == len(dumped):
        return {
            key: _readable(part, dumped[key], mends=mends) for key, part in zip(dumped, value.values(), strict=True)
        }
    if (
        isinstance(value, list | tuple | set | frozenset | deque)
        and isinstance(dumped, list)
        and len(value) == len(dumped)
    ):
        return [_readable(part, item, mends=mends) for part, item in zip(value, dumped, strict=True)]
    return dumped


def _dumped_as(key: str, instance: Any, dumped: dict[str, Any]) -> Any:
    """Return the field of a dataclass that has this key in its dump. Only its position shows which has an alias."""
    names = [field.name for field in dataclasses.fields(instance)]
    return getattr(instance, key if key in names or len(names) != len(dumped) else names[list(dumped).index(key)], None)


def hidden_in(value: Any) -> set[str]:
    """Return the secrets and infinities that pydantic does not dump. `==` misses them in a field that it ignores."""
    parts = list(_all_parts(value))
    infinite = {str(each) for each in parts if isinstance(each, float) and not math.isfinite(each)}
    return infinite | {_text_in(each) for each in parts if _is_secret(each)}


def check_not_masked(value: Any, same: Any) -> None:
    """Raise ValueError if `same` has the mask of one of the secrets of `value` in its place."""
    masks = {_MASK, *map(str, filter(_is_secret, _all_parts(value)))}
    if masks & (hidden_in(same) - hidden_in(value)):
        raise ValueError("a secret would be stored masked; make it a plain SecretStr field of a model")


def _is_secret(value: Any) -> bool:
    """Return whether this is one of pydantic's secrets. Another class's method of that name may ask a vault."""
    return getattr(getattr(type(value), "get_secret_value", None), "__module__", None) == "pydantic.types"


def _text_in(secret: Any) -> str:
    content = secret.get_secret_value()
    return content.decode(errors="surrogateescape") if isinstance(content, bytes) else str(content)


def _all_parts(top: Any) -> Iterator[Any]:
    left, seen = [top], set[int]()
    while left:
        if type(value := left.pop()) in (str, int, bool) or id(value) in seen:
            continue
        seen.add(id(value))
        yield value
        if is_dataclass(type(value)):
            left += [getattr(value, field.name, None) for field in dataclasses.fields(value) if field.init]
        else:
            left += [*parts_of(value).values(), *(value if isinstance(value, dict | set | frozenset | deque) else ())]


def _computed_keys(model: Any) -> set[str]:
    fields = getattr(getattr(model, "__pydantic_decorators__", None), "computed_fields", {})  # dataclasses have it too
    return {key for name, field in fields.items() for key in (name, field.info.alias)}


def _keys_read(model: Any, name: str) -> list[str]:
    """Return the keys from which a model reads a field."""
    config, alias = model.model_config, model_fields(model)[name].validation_alias
    if not alias or not config.get("validate_by_alias", True):
        return [name]
    keys = [each for each in getattr(alias, "choices", [alias]) if isinstance(each, str)]
    return [*keys, name] if config.get("populate_by_name") or config.get("validate_by_name") else keys


def parts_of(value: Any) -> dict[Any, Any]:
    """Return the items or the compared fields of a value, by key, index or name."""
    if fields := model_fields(value):
        # `getattr` would warn of a deprecated field.
        return {name: part for name, part in vars(value).items() if name in fields} | (value.model_extra or {})
    if is_dataclass(type(value)):
        return {field.name: getattr(value, field.name) for field in dataclasses.fields(value) if field.compare}
    return value if isinstance(value, dict) else dict(enumerate(value)) if isinstance(value, list | tuple) else {}


def is_model(kind: Any) -> bool:
    """Return whether a type reads and dumps JSON as pydantic's models do."""
    return hasattr(kind, "model_validate_json") and hasattr(kind, "model_dump_json")


def model_fields(value: Any) -> dict[str, Any]:
    """Return the fields of a pydantic model's instance, and none for any other value."""
    return getattr(type(value), "model_fields", {})


def without_root(value: Any) -> Any:
    """Return what a `RootModel` wraps, and any other value as it is."""
    return value.root if getattr(type(value), "__pydantic_root_model__", False) else value


def is_dataclass(kind: Any) -> bool:
    """Return whether this is a dataclass, and not an instance of one."""
    return isinstance(kind, type) and dataclasses.is_dataclass(kind)
