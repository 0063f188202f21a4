"""Turns a setting's value into a JSON value, and mends what pydantic dumps but would not read back."""

from __future__ import annotations

import dataclasses
import json
import math
from collections import deque
from collections.abc import Iterator
from contextlib import suppress
from enum import Enum
from typing import Any, Final

from zkstore.client.recipes import unknown_keys

_MASK: Final = "**********"


def plain_of(value: Any) -> Any:
    """Return the JSON value that stands for `value`. Raises ValueError."""
    if isinstance(value, Enum):
        return value.value if isinstance(value.value, str) else value.name
    if is_model(type(value)):
        # pydantic reads fields by their aliases, and must not be given its computed fields back.
        options = {"by_alias": True, "round_trip": True, "warnings": False} if model_fields(value) else {}
        dumped = json.loads(value.model_dump_json(**options), parse_constant=lambda _: None)
        unmasked = _readable(value, dumped, unmasks=True)
        masked = unmasked if unmasked == dumped else _readable(value, dumped, unmasks=False)
        # A model may load its secret itself, or take null for infinity. Its validators may raise anything.
        with suppress(Exception):
            if masked != unmasked:
                same = type(value).model_validate_json(json.dumps(masked))
                return masked if _readable(same, dumped, unmasks=True) == unmasked else unmasked
        return unmasked
    if is_dataclass(type(value)):
        return {field.name: plain_of(getattr(value, field.name)) for field in dataclasses.fields(value) if field.init}
    if isinstance(value, dict):
        return {key: plain_of(item) for key, item in value.items()}
    return [plain_of(item) for item in value] if isinstance(value, list | tuple) else value


def _readable(value: Any, dumped: Any, *, unmasks: bool) -> Any:
    """Mend what pydantic has dumped but would not read back: aliases, and with `unmasks` secrets and infinity."""
    if unmasks and dumped == _MASK and hasattr(type(value), "get_secret_value"):
        secret = value.get_secret_value()
        return secret.decode() if isinstance(secret, bytes) else plain_of(secret)
    if unmasks and dumped is None and isinstance(value, float) and not math.isfinite(value):
        return str(value)
    if (root := without_root(value)) is not value:
        return _readable(root, dumped, unmasks=unmasks)
    if ((fields := model_fields(value)) or is_dataclass(type(value))) and isinstance(dumped, dict):
        names = {field.serialization_alias or name: name for name, field in fields.items()}
        mended = unknown_keys.Dump(_computed_keys(value))
        for key, item in dumped.items():
            if name := names.get(key):
                read = _keys_read(value, name)
                key = read[0] if read and key not in read else key
                item = _readable(getattr(value, name), item, unmasks=unmasks)
            elif not fields:
                item = _readable(_dumped_as(key, value, dumped), item, unmasks=unmasks)
            mended[key] = item
        return mended
    if isinstance(value, dict) and isinstance(dumped, dict) and len(value) == len(dumped):
        return {
            key: _readable(part, dumped[key], unmasks=unmasks) for key, part in zip(dumped, value.values(), strict=True)
        }
    if (
        isinstance(value, list | tuple | set | frozenset | deque)
        and isinstance(dumped, list)
        and len(value) == len(dumped)
    ):
        return [_readable(part, item, unmasks=unmasks) for part, item in zip(value, dumped, strict=True)]
    return dumped


def _dumped_as(key: str, instance: Any, dumped: dict[str, Any]) -> Any:
    """Return the field of a dataclass that has this key in its dump. Only its position shows which has an alias."""
    names = [field.name for field in dataclasses.fields(instance)]
    return getattr(instance, key if key in names or len(names) != len(dumped) else names[list(dumped).index(key)], None)


def check_not_masked(value: Any, same: Any) -> None:
    """Raise ValueError if `same` has a secret's mask in its place. `==` misses that in a field that it ignores."""
    secrets = list(_secrets(value))
    masks = {_MASK, *map(str, secrets)} - {_text_in(each) for each in secrets}
    if secrets and any(_text_in(each) in masks for each in _secrets(same)):
        raise ValueError("a secret would be stored masked; make it a plain SecretStr field of a model")


def _is_secret(value: Any) -> bool:
    """Return whether this is one of pydantic's secrets. Another class's method of that name may ask a vault."""
    return getattr(getattr(type(value), "get_secret_value", None), "__module__", None) == "pydantic.types"


def _text_in(secret: Any) -> str:
    content = secret.get_secret_value()
    return content.decode(errors="replace") if isinstance(content, bytes) else str(content)


def _secrets(top: Any) -> Iterator[Any]:
    left, seen = [top], set[int]()
    while left:
        if id(value := left.pop()) in seen:
            continue
        seen.add(id(value))
        if is_dataclass(type(value)):
            left += [getattr(value, field.name, None) for field in dataclasses.fields(value) if field.init]
        elif _is_secret(value):
            yield value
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
        return {name: getattr(value, name) for name in fields} | (value.model_extra or {})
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
