"""Encodes a setting's value as text that people can edit, and decodes it. Scalars are bare, and the rest is JSON."""

from __future__ import annotations

import ast
import codecs
import dataclasses
import json
import math
import reprlib
import warnings
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from enum import Enum
from types import NoneType, UnionType
from typing import Any, Final, Literal, Union, get_args, get_origin, get_type_hints

from zkstore.client.recipes import unknown_keys

_BOOLEANS: Final = dict.fromkeys(("true", "yes", "on", "1"), True) | dict.fromkeys(("false", "no", "off", "0"), False)
_EXPECTED: Final[dict[Any, str]] = {
    bool: "true or false",
    int: "a whole number",
    float: "a number",
    str: "text",
    list: "a JSON list",
    tuple: "a JSON list",
    dict: "a JSON object",
    NoneType: "null",
}
_SCALARS: Final = (str, int, float)
_MASK: Final = "**********"
_BOM: Final = "\ufeff"


def check_type(kind: Any, *, within: tuple[Any, ...] = ()) -> None:
    """Raise TypeError unless values of this type can be stored."""
    origin, parts = get_origin(kind) or kind, get_args(kind)
    if kind in within or origin is Literal or kind is Any or _is_enum(kind) or (kind is bytes and not within):
        return
    if _is_model(kind):
        return
    if _is_dataclass(kind):
        parts = tuple(_fields(kind).values())
    elif origin is dict and parts[:1] in ((), (str,)):
        pass
    elif origin is tuple and parts[1:] == (...,):
        parts = parts[:1]
    elif origin not in (bool, int, float, str, list, NoneType, Union, UnionType):
        raise TypeError(
            f"a setting cannot hold {kind!r}; use int, float, bool, str, an enum, a dataclass, a pydantic 2 model,"
            " list[...], dict[str, ...], or bytes alone"
        )
    for part in parts:
        check_type(part, within=(*within, kind))


def encode(kind: Any, value: Any) -> bytes:
    """Encode `value`. Raises ValueError unless `decode` would give the same value back."""
    try:
        same = decode(kind, _encode(kind, value))
        _check_same(value, same, is_in_model=False)
        data = _encode(kind, same)
        if same != value:  # A dict that has become a model is dumped by that model's rules only now.
            _check_same(same, decode(kind, data), is_in_model=False)
    except (TypeError, RecursionError) as error:
        raise ValueError(str(error)) from None
    return data


def _check_same(value: Any, same: Any, *, is_in_model: bool) -> None:
    """Raise ValueError unless both are equal, but for what pydantic converts, such as a default "data" to a Path."""
    same = same if _model_fields(value) else _without_root(same)
    if same == value:
        return
    is_in_model |= bool(_model_fields(value))
    parts, others = _parts(value), _parts(same)
    if (
        not is_in_model
        or type(value) not in (*_SCALARS, list, tuple, dict)
        or type(same) in (type(value), str, NoneType)
    ):
        is_alike = type(same) is type(value) and bool(parts) and parts.keys() == others.keys()
    elif isinstance(same, set | frozenset):
        is_alike = all(isinstance(part, _SCALARS) for part in parts.values())
    else:
        is_alike = parts.keys() <= others.keys()
    if not is_alike:
        raise _changed(value, same, is_in_model=is_in_model)
    for key in filter(others.__contains__, parts):
        try:
            _check_same(parts[key], others[key], is_in_model=is_in_model)
            if key in _model_fields(value) and parts[key] != others[key] and _is_dropped(value, key, others[key]):
                raise _changed(parts[key], others[key], is_in_model=True)
        except ValueError as error:
            raise ValueError(f"at {reprlib.repr(key)}: {error}") from None


def _is_dropped(model: Any, name: str, same: Any) -> bool:
    """Return whether a field is read back as `same` whatever it holds, as one that the model does not dump."""
    try:
        probed = _typed(type(model), _plain(model.model_copy(update={name: unknown_keys.PROBE})))
    except Exception:  # noqa: BLE001 - A user's validator may raise anything.
        return False
    return bool(getattr(probed, name) == same)


def _changed(value: Any, same: Any, *, is_in_model: bool) -> ValueError:
    cure = "; give the field its exact type, and let the model dump what it reads" if is_in_model else ""
    return ValueError(f"{reprlib.repr(value)} would be read back as {reprlib.repr(same)}{cure}")


def _parts(value: Any) -> dict[Any, Any]:
    if fields := _model_fields(value):
        return {name: getattr(value, name) for name in fields} | (value.model_extra or {})
    if _is_dataclass(type(value)):
        return {field.name: getattr(value, field.name) for field in dataclasses.fields(value) if field.compare}
    return value if isinstance(value, dict) else dict(enumerate(value)) if isinstance(value, list | tuple) else {}


def with_unknown_keys(kind: Any, data: bytes, stored: bytes) -> bytes:
    """Add the keys of `stored` that its type ignores to `data`, which is to replace it. Raises ValueError."""
    if kind in (str, bytes) or not data.startswith((b"{", b"[")):
        return data
    try:
        new, old = json.loads(data), _parse(_text_of(stored).strip())
    except ValueError:  # One of them is a bare word.
        return data
    value = decode(kind, data)
    dump = _plain(value)

    def typed(plain: Any) -> Any:
        return _typed(kind, json.loads(json.dumps(plain)))  # A dataclass may change a bare list or dict in place.

    def check() -> None:
        # Values miss what they do not compare. Dumps miss excluded fields, and may differ each time, as with a nonce.
        _check_same(value, kept := typed(new), is_in_model=False)
        if _is_retyped(value, kept, set()) or (_plain(kept) != dump and _plain(decode(kind, data)) == dump):
            raise ValueError("it is not read the same each time, so its unknown keys cannot be kept; `set` drops them")

    unknown_keys.carry_over(old, new, lambda plain: _plain(typed(plain)), check)
    return json.dumps(new, ensure_ascii=False).encode()


def _is_retyped(value: Any, other: Any, seen: set[tuple[int, int]]) -> bool:
    """Return whether a part has another type. Between two decoded values, that is no conversion by pydantic."""
    if value is other or (pair := (id(value), id(other))) in seen:
        return False
    seen.add(pair)
    parts, others = _parts(value), _parts(other)
    # A validator may create its class at each reading.
    return type(value).__qualname__ != type(other).__qualname__ or any(
        _is_retyped(parts[key], others[key], seen) for key in parts.keys() & others
    )


def _encode(kind: Any, value: Any) -> bytes:
    if kind is bytes:
        if not isinstance(value, bytes | bytearray):
            raise ValueError(f"expected bytes, got {reprlib.repr(value)}")
        return bytes(value)
    if kind is str and isinstance(value, str):  # `decode` drops one BOM and one newline.
        return (_BOM * value.startswith(_BOM) + value + "\n" * value.endswith("\n")).encode()
    if kind is str:
        raise _unexpected(str, value)
    plain = _plain(value)
    if isinstance(plain, str) and (_is_enum(kind) or get_origin(kind) is Literal):
        return plain.encode()
    return json.dumps(plain, ensure_ascii=False, allow_nan=False).encode()


def _plain(value: Any) -> Any:
    if isinstance(value, Enum):
        return value.value if isinstance(value.value, str) else value.name
    if _is_model(type(value)):
        # pydantic reads fields by their aliases, and must not be given its computed fields back.
        options = {"by_alias": True, "round_trip": True, "warnings": False} if _model_fields(value) else {}
        dumped = json.loads(value.model_dump_json(**options), parse_constant=lambda _: None)
        with_words = _readable(value, dumped, str)
        with_nulls = with_words if with_words == dumped else _readable(value, dumped, lambda _: None)
        with suppress(ValueError):  # pydantic dumps infinity as null, and a model may have learnt to read that.
            if with_nulls != with_words and _readable(_typed(type(value), with_nulls), dumped, str) == with_words:
                return with_nulls
        return with_words
    if _is_dataclass(type(value)):
        return {field.name: _plain(getattr(value, field.name)) for field in dataclasses.fields(value) if field.init}
    if isinstance(value, dict):
        return {key: _plain(item) for key, item in value.items()}
    return [_plain(item) for item in value] if isinstance(value, list | tuple) else value


def _readable(value: Any, dumped: Any, spell: Callable[[float], str | None]) -> Any:
    """Mend what pydantic has dumped for `value` but would not read back: secrets, infinity and one-way aliases."""
    if hasattr(value, "get_secret_value") and dumped == _MASK:
        secret = value.get_secret_value()
        return secret.decode() if isinstance(secret, bytes) else _plain(secret)
    if isinstance(value, float) and dumped is None and not math.isfinite(value):
        return spell(value)
    if (root := _without_root(value)) is not value:
        return _readable(root, dumped, spell)
    if ((fields := _model_fields(value)) or _is_dataclass(type(value))) and isinstance(dumped, dict):
        names = {field.serialization_alias or name: name for name, field in fields.items()}
        mended = unknown_keys.Dump(_computed_keys(value))
        for key, item in dumped.items():
            if name := names.get(key):
                read = _keys_read(value, name)
                key, item = read[0] if read and key not in read else key, _readable(getattr(value, name), item, spell)
            elif not fields:
                item = _readable(_dumped_as(key, value, dumped), item, spell)
            mended[key] = item
        return mended
    if isinstance(value, dict) and isinstance(dumped, dict) and len(value) == len(dumped):
        return {key: _readable(part, dumped[key], spell) for key, part in zip(dumped, value.values(), strict=True)}
    if (
        isinstance(value, list | tuple | set | frozenset | deque)
        and isinstance(dumped, list)
        and len(value) == len(dumped)
    ):
        return [_readable(part, item, spell) for part, item in zip(value, dumped, strict=True)]
    return dumped


def _dumped_as(key: str, instance: Any, dumped: dict[str, Any]) -> Any:
    """Return the field of a dataclass that has this key in its dump. Only its position shows which has an alias."""
    is_compared = {field.name: field.compare for field in dataclasses.fields(instance)}
    if key not in is_compared and len(is_compared) == len(dumped):
        key = list(is_compared)[list(dumped).index(key)]
    elif key not in is_compared and not all(is_compared.values()) and _MASK in repr(dumped[key]):
        raise ValueError(f"at {key!r}: a secret may be stored masked; make {type(instance).__name__} a model")
    return getattr(instance, key, None)


def _computed_keys(model: Any) -> set[str]:
    fields = getattr(getattr(model, "__pydantic_decorators__", None), "computed_fields", {})  # dataclasses have it too
    return {key for name, field in fields.items() for key in (name, field.info.alias)}


def _keys_read(model: Any, name: str) -> list[str]:
    """Return the keys from which a model reads a field."""
    config, alias = model.model_config, _model_fields(model)[name].validation_alias
    if not alias or not config.get("validate_by_alias", True):
        return [name]
    keys = [each for each in getattr(alias, "choices", [alias]) if isinstance(each, str)]
    return [*keys, name] if config.get("populate_by_name") or config.get("validate_by_name") else keys


def _text_of(data: bytes) -> str:
    return data.decode("utf-16" if data.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)) else "utf-8-sig")


def decode(kind: Any, data: bytes) -> Any:
    """Decode `data` as `kind`. Raises a ValueError that says what was expected, and where."""
    if kind is bytes:
        return data
    text = _text_of(data)
    if kind is str:
        return text[:-2] if text.endswith("\r\n") else text.removesuffix("\n")
    text = text.strip()
    if kind is bool and text.lower() in _BOOLEANS:
        return _BOOLEANS[text.lower()]
    if kind in (int, float):
        with suppress(ValueError):
            return _typed(kind, kind(text))
    if _is_enum(kind):
        with suppress(ValueError):
            return _typed(kind, text)
    try:
        plain = _parse(text)
    except ValueError:
        if _is_dataclass(kind) or (get_origin(kind) or kind) in (list, tuple, dict) or text.startswith(("{", "[")):
            raise
        plain = text
    return _typed(kind, plain)


def _parse(text: str) -> Any:
    """Parse JSON, or else a Python literal, since people write 'single quotes', True and trailing commas."""
    try:
        return json.loads(text)
    except (ValueError, RecursionError) as error:
        with suppress(ValueError, SyntaxError, TypeError, MemoryError, RecursionError), warnings.catch_warnings():
            warnings.simplefilter("ignore")
            return json.loads(json.dumps(ast.literal_eval(text)))
        raise ValueError(f"{reprlib.repr(text)} is not JSON: {error}") from None


def _typed(kind: Any, plain: Any, is_exact: bool = False) -> Any:
    """Convert parsed JSON to `kind`. With `is_exact`, no dataclass may ignore a key."""
    origin, parts = get_origin(kind) or kind, get_args(kind)
    if kind is Any:
        return plain
    if origin in (Union, UnionType):
        for is_exact_now in dict.fromkeys((True, is_exact)):
            reasons = []
            for part in sorted(parts, key=lambda part: part is not type(plain)):
                try:
                    return _typed(part, plain, is_exact_now)
                except ValueError as error:
                    reasons.append(str(error))
        raise ValueError("; or ".join(reasons))
    if origin is Literal:
        return _choice(plain, [(_plain(part), part) for part in parts])
    if _is_enum(kind):
        return _member(kind, plain)
    if _is_model(kind):
        return kind.model_validate_json(json.dumps(plain))  # pydantic's ValidationError is a ValueError.
    if _is_dataclass(kind):
        return _instance(kind, _typed(dict, plain), is_exact)
    if origin in (list, tuple) and isinstance(plain, list):
        return origin(_at(index, parts[0], item, is_exact) for index, item in enumerate(plain)) if parts else plain
    if origin is dict and isinstance(plain, dict):
        return {key: _at(key, parts[1], item, is_exact) for key, item in plain.items()} if parts else plain
    if kind is float and type(plain) in (int, float):
        with suppress(OverflowError):
            if math.isfinite(plain):
                return float(plain)
    elif type(plain) is kind:
        return plain
    raise _unexpected(origin, plain)


def _at(key: int | str, kind: Any, plain: Any, is_exact: bool) -> Any:
    try:
        return _typed(kind, plain, is_exact)
    except ValueError as error:
        raise ValueError(f"at {reprlib.repr(key)}: {error}") from None


def _member(kind: type[Enum], plain: Any) -> Any:
    names = [(_plain(member), member) for member in kind]
    others = [*kind.__members__.items(), *((str(member.value), member) for member in kind)]
    for fold in (str, str.casefold):
        for name, member in names + others:
            if fold(name) == fold(str(plain)):
                return member
    return _choice(plain, names)


def _choice(plain: Any, choices: list[tuple[Any, Any]]) -> Any:
    for written, value in choices:
        if type(written) is type(plain) and written == plain:
            return value
    raise ValueError(f"expected one of {', '.join(str(written) for written, _ in choices)}, got {reprlib.repr(plain)}")


def _instance(kind: Any, plain: dict[str, Any], is_exact: bool) -> Any:
    fields = _fields(kind)
    # A newer program writes all of its fields. So an unknown key beside a missing one is misspelt or renamed.
    if (unknown := [name for name in plain if name not in fields]) and (is_exact or fields.keys() - plain.keys()):
        raise ValueError(f"{kind.__name__} has no field {reprlib.repr(unknown[0])}; it has {', '.join(fields)}")
    try:
        return kind(**{name: _at(name, fields[name], item, is_exact) for name, item in plain.items() if name in fields})
    except TypeError as error:  # Its message names the missing fields.
        raise ValueError(str(error)) from None


def _fields(kind: Any) -> dict[str, Any]:
    try:
        hints = get_type_hints(kind)
    except NameError as error:
        raise TypeError(f"the fields of {kind.__name__} need types that its module defines: {error}") from None
    return {field.name: hints[field.name] for field in dataclasses.fields(kind) if field.init}


def _unexpected(kind: Any, plain: Any) -> ValueError:
    return ValueError(f"expected {_EXPECTED[kind]}, got {reprlib.repr(plain)}")


def _is_enum(kind: Any) -> bool:
    return isinstance(kind, type) and issubclass(kind, Enum)


def _is_model(kind: Any) -> bool:
    return hasattr(kind, "model_validate_json") and hasattr(kind, "model_dump_json")


def _model_fields(value: Any) -> dict[str, Any]:
    return getattr(type(value), "model_fields", {})


def _without_root(value: Any) -> Any:
    return value.root if getattr(type(value), "__pydantic_root_model__", False) else value


def _is_dataclass(kind: Any) -> bool:
    return isinstance(kind, type) and dataclasses.is_dataclass(kind)
