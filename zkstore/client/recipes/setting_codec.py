"""Encodes a setting's value as text that people can edit, and decodes it. Scalars are bare, and the rest is JSON."""

from __future__ import annotations

import ast
import codecs
import dataclasses
import json
import math
import reprlib
import warnings
from collections.abc import Container
from contextlib import suppress
from enum import Enum
from types import NoneType, UnionType
from typing import Any, Final, Literal, Union, get_args, get_origin, get_type_hints

from zkstore.client.recipes import unknown_keys
from zkstore.client.recipes.setting_dumps import (
    Mends,
    check_not_masked,
    hidden_in,
    is_dataclass,
    is_model,
    model_fields,
    parts_of,
    plain_of,
    without_root,
)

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
_BOM: Final = "\ufeff"


def check_type(kind: Any, *, within: tuple[Any, ...] = ()) -> None:
    """Raise TypeError unless values of this type can be stored."""
    origin, parts = get_origin(kind) or kind, get_args(kind)
    if kind in within or origin is Literal or kind is Any or _is_enum(kind) or (kind is bytes and not within):
        return
    if is_model(kind):
        return
    if is_dataclass(kind):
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
        data = _as_dumped(kind, value)
        return _as_mended(kind, value) if data is None else data
    except (TypeError, RecursionError) as error:
        raise ValueError(str(error)) from None


def _as_dumped(kind: Any, value: Any, aliases: Container[str] = ()) -> bytes | None:
    """Return pydantic's own encoding, if that is read back. So a secret that a model loads itself stays masked."""
    with suppress(ValueError, TypeError, LookupError, AttributeError):  # A validator may stumble over a mask or a null.
        same = decode(kind, _encode(kind, value, mends=aliases))
        if same == value and hidden_in(same) == hidden_in(value):
            return _encode(kind, same, mends=aliases)
    return None


def _as_mended(kind: Any, value: Any) -> bytes:
    same = decode(kind, _encode(kind, value, mends=True))
    check_not_masked(value, same)
    _check_same(value, same, is_in_model=False)
    data = _encode(kind, same, mends=True)
    if same == value:
        return data
    # A dict that has become a model is dumped by that model's rules only now.
    _check_same(same, decode(kind, data), is_in_model=False)
    return _as_dumped(kind, same) or data


def _check_same(value: Any, same: Any, *, is_in_model: bool) -> None:
    """Raise ValueError unless both are equal, but for what pydantic converts, such as a default "data" to a Path."""
    same = same if model_fields(value) else without_root(same)
    if same == value:
        return
    is_in_model |= bool(model_fields(value))
    parts, others = parts_of(value), parts_of(same)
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
            if key in model_fields(value) and parts[key] != others[key] and _is_dropped(value, key, others[key]):
                raise _changed(parts[key], others[key], is_in_model=True)
        except ValueError as error:
            raise ValueError(f"at {reprlib.repr(key)}: {error}") from None


def _is_dropped(model: Any, name: str, same: Any) -> bool:
    """Return whether a field is read back as `same` whatever it holds, as one that the model does not dump."""
    try:
        probed = _typed(type(model), plain_of(model.model_copy(update={name: unknown_keys.PROBE})))
    except Exception:  # noqa: BLE001 - A user's validator may raise anything.
        return False
    return bool(vars(probed)[name] == same)


def _changed(value: Any, same: Any, *, is_in_model: bool) -> ValueError:
    cure = "; give the field its exact type, and let the model dump what it reads" if is_in_model else ""
    return ValueError(f"{reprlib.repr(value)} would be read back as {reprlib.repr(same)}{cure}")


def with_unknown_keys(kind: Any, data: bytes, stored: bytes) -> bytes:
    """Add the keys of `stored` that its type ignores to `data`, which is to replace it. Raises ValueError."""
    if kind in (str, bytes) or not data.startswith((b"{", b"[")):
        return data
    try:
        new, old = json.loads(data), _parse(_text_of(stored).strip())
    except ValueError:  # One of them is a bare word.
        return data
    value = decode(kind, data)
    mends: Mends = True if _as_dumped(kind, value) is None else ()
    aliases = unknown_keys.keys_in(old)
    # A stored alias must stay even if its value is the default, because another program's default may differ.
    if not mends and plain_of(value, mends=aliases) != plain_of(value, mends=()):
        with suppress(Exception):  # A validator that has never seen the default may raise anything.
            same = decode(kind, aliased := _as_dumped(kind, value, aliases) or data)
            if aliased != data and unknown_keys.content_of(plain_of(same)) == unknown_keys.content_of(plain_of(value)):
                data, mends, new, value = aliased, aliases, json.loads(aliased), same
    dump = plain_of(value)

    def typed(plain: Any) -> Any:
        return _typed(kind, json.loads(json.dumps(plain)))  # A dataclass may change a bare list or dict in place.

    def check() -> None:
        # Values miss what they do not compare. Dumps miss excluded fields, and may differ each time, as with a nonce.
        _check_same(value, kept := typed(new), is_in_model=False)
        if _is_retyped(value, kept, set()) or (plain_of(kept) != dump and plain_of(decode(kind, data)) == dump):
            raise ValueError("it is not read the same each time, so its unknown keys cannot be kept; `set` drops them")

    known = plain_of(typed(old), mends=mends)
    unknown_keys.carry_over(old, known, new, lambda plain: plain_of(typed(plain)), check)
    return json.dumps(new, ensure_ascii=False).encode()


def _is_retyped(value: Any, other: Any, seen: set[tuple[int, int]]) -> bool:
    """Return whether a part has another type. Between two decoded values, that is no conversion by pydantic."""
    if value is other or (pair := (id(value), id(other))) in seen:
        return False
    seen.add(pair)
    parts, others = parts_of(value), parts_of(other)
    # A validator may create its class at each reading.
    return type(value).__qualname__ != type(other).__qualname__ or any(
        _is_retyped(parts[key], others[key], seen) for key in parts.keys() & others
    )


def _encode(kind: Any, value: Any, *, mends: Mends) -> bytes:
    if kind is bytes:
        if not isinstance(value, bytes | bytearray):
            raise ValueError(f"expected bytes, got {reprlib.repr(value)}")
        return bytes(value)
    if kind is str and isinstance(value, str):  # `decode` drops one BOM and one newline.
        return (_BOM * value.startswith(_BOM) + value + "\n" * value.endswith("\n")).encode()
    if kind is str:
        raise _unexpected(str, value)
    plain = plain_of(value, mends=mends)
    if isinstance(plain, str) and (_is_enum(kind) or get_origin(kind) is Literal):
        return plain.encode()
    return json.dumps(plain, ensure_ascii=False, allow_nan=False).encode()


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
        if is_dataclass(kind) or (get_origin(kind) or kind) in (list, tuple, dict) or text.startswith(("{", "[")):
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
        return _choice(plain, [(plain_of(part), part) for part in parts])
    if _is_enum(kind):
        return _member(kind, plain)
    if is_model(kind):
        return kind.model_validate_json(json.dumps(plain))  # pydantic's ValidationError is a ValueError.
    if is_dataclass(kind):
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
    names = [(plain_of(member), member) for member in kind]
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
