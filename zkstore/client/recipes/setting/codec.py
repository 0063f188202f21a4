"""Encodes a setting's value as text that people can edit, and decodes it. Scalars are bare, and the rest is JSON.

Here, `kind` is the setting's type as `types` has resolved it, `plain` is parsed JSON, and `read_back` is a
value after encoding and decoding.

pydantic cannot read all of its own dumps: it masks secrets with asterisks, for example. To mend a dump is to correct
such parts. `Mend.ALIASES` replaces the keys that a model writes but does not read. `Mend.ALL` also restores masked
secrets, infinities and NaN.
"""

import ast
import codecs
import json
import math
import warnings
from collections.abc import Iterator
from contextlib import suppress
from datetime import datetime, time
from enum import Enum
from types import NoneType
from typing import Any, Final, Literal, NamedTuple, Union, get_args, get_origin

from zkstore.client.recipes.setting.dumps import (
    MAPPINGS,
    MASK,
    Mend,
    is_dataclass,
    is_model,
    keys_read,
    model_fields,
    objects_in,
    parts_of,
    plain_of,
    required_names,
    revealed,
    secrets_in,
    short_repr,
    without_root,
)
from zkstore.client.recipes.setting.misspellings import is_misspelling
from zkstore.client.recipes.setting.types import Recursion, fields_of, is_date, is_enum

_BOOLEANS: Final = dict.fromkeys(("true", "yes", "on", "1"), True) | dict.fromkeys(("false", "no", "off", "0"), False)
_EXPECTED: Final[dict[Any, str]] = {
    bool: "true or false",
    int: "a whole number",
    float: "a number",
    str: "text",
    list: "a JSON list",
    tuple: "a JSON list",
    dict: "a JSON object",
    frozendict: "a JSON object",
    NoneType: "null",
}
_SCALARS: Final = (str, int, float)
_BOM: Final = "\ufeff"


class Encoded(NamedTuple):
    """A value's text, the value that is read from that text, and what had to be mended in the dump."""

    data: bytes
    value: Any
    mend: Mend | None


def encode(kind: Any, value: Any) -> bytes:
    """Encode `value`. Raises ValueError unless `decode` would give the same value back."""
    return round_trip(kind, value).data


def round_trip(kind: Any, value: Any, *, prefers_aliases: bool = False) -> Encoded:
    """Like `encode`, but also return the value that is read back, and what was mended.

    The unmended dump is used if it reads back correctly, so a secret that the model loads by itself stays masked. With
    `prefers_aliases`, a dump with mended aliases is tried before that.
    """
    if prefers_aliases and (encoded := _if_read_back(kind, value, Mend.ALIASES)):
        return encoded
    try:
        return _if_read_back(kind, value, None) or _fully_mended(kind, value)
    except (ValueError, TypeError, RecursionError) as error:
        raise ValueError(_bad_default(value) or str(error)) from error


def _if_read_back(kind: Any, value: Any, mend: Mend | None) -> Encoded | None:
    """Return the encoding of `value` with this `mend`, or None unless it decodes to an equal value."""
    with suppress(Exception):  # A user's validator may raise anything.
        data = _encode(kind, value, mend)
        read_back = decode(kind, data)
        if read_back == value and not _loses_secret(data, value, read_back):
            return Encoded(_encode(kind, read_back, mend), read_back, mend)
    return None


def _fully_mended(kind: Any, value: Any) -> Encoded:
    read_back = decode(kind, _encode(kind, value, Mend.ALL))
    encoded = Encoded(_encode(kind, read_back, Mend.ALL), read_back, Mend.ALL)
    if _loses_secret(encoded.data, value, read_back):
        raise ValueError("a secret would be stored masked; make it a plain SecretStr field of a model")
    if read_back == value:
        return encoded
    _check_same(value, read_back, is_in_model=False)
    # Decoding may have turned a dict into a model. Only the second encoding used that model's rules, so check it too.
    _check_same(read_back, decode(kind, encoded.data), is_in_model=False)
    return _if_read_back(kind, read_back, None) or encoded


def _loses_secret(data: bytes, value: Any, read_back: Any) -> bool:
    """Return whether a secret is read back as its mask. `==` misses that in a field that it does not compare."""
    if b"**" not in data:
        return False
    secrets = secrets_in(value)
    masks = {MASK, *map(str, secrets)} - {str(revealed(each)) for each in secrets}
    return any(str(revealed(each)) in masks for each in secrets_in(read_back))


def shown_secrets(kind: Any, data: bytes, value: Any) -> frozenset[str]:
    """Return those of pydantic's secrets in `value` that its encoding, `data`, has in plain text."""
    texts = {str(part) for each in secrets_in(value) for part in _scalars_in(revealed(each))} - {"", MASK}
    return frozenset(texts and texts & texts_in(kind, data))


def texts_in(kind: Any, data: bytes) -> set[str]:
    """Return each scalar of the JSON in `data`, as text."""
    return {str(part) for part in _scalars_in(json_in(kind, data))}


def _scalars_in(plain: Any) -> Iterator[Any]:
    if isinstance(plain, dict | list):
        for part in parts_of(plain).values():
            yield from _scalars_in(part)
    else:
        yield plain


def _bad_default(value: Any) -> str | None:
    """Return an error message that names the field which pydantic cannot dump, or None if there is no such field.

    An example is `password: SecretStr = "changeme"`. pydantic's own error does not name the field.
    """
    for model in reversed(objects_in(value)):
        for name in model_fields(model):
            try:
                model.model_dump_json(include={name}, warnings=False)
            except ValueError as error:
                return (
                    f"{type(model).__name__}.{name} cannot be dumped; give the field a value of its exact type, or"
                    f" `validate_default=True` if this is its default ({error})"
                )
    return None


def _check_same(value: Any, read_back: Any, *, is_in_model: bool) -> None:
    """Raise ValueError unless `read_back` equals `value`.

    pydantic's conversions are allowed. For example, a field's default "data" may be read back as `Path("data")`.
    """
    read_back = read_back if model_fields(value) else without_root(read_back)
    if read_back == value:
        return
    is_in_model |= bool(model_fields(value))
    parts, others = parts_of(value), parts_of(read_back)
    # A model may convert a built-in value to another type. A result of text or None does not count as a conversion.
    may_be_converted = (
        is_in_model
        and type(value) in (*_SCALARS, list, tuple, *MAPPINGS)
        and type(read_back) not in (type(value), str, NoneType)
    )
    if not may_be_converted:
        is_same_kind = type(read_back) is type(value) or {type(read_back), type(value)} == set(MAPPINGS)
        is_alike = is_same_kind and bool(parts) and parts.keys() == others.keys()
    elif isinstance(read_back, set | frozenset):
        is_alike = all(isinstance(part, _SCALARS) for part in parts.values())
    else:
        is_alike = parts.keys() <= others.keys()
    if not is_alike:
        raise _changed(value, read_back, is_in_model=is_in_model)
    for key in filter(others.__contains__, parts):
        try:
            _check_same(parts[key], others[key], is_in_model=is_in_model)
            if key in model_fields(value) and parts[key] != others[key] and _is_left_out(value, key):
                raise _changed(parts[key], others[key], is_in_model=True)
        except ValueError as error:
            raise ValueError(f"at {short_repr(key)}: {error}") from None


def _is_left_out(model: Any, name: str) -> bool:
    """Return whether a field is never dumped or never read. If it reads back differently, its value was lost."""
    return bool(model_fields(model)[name].exclude) or not keys_read(type(model), name)


def _changed(value: Any, read_back: Any, *, is_in_model: bool) -> ValueError:
    cure = "; give the field its exact type, and let the model dump what it reads" if is_in_model else ""
    return ValueError(f"{short_repr(value)} would be read back as {short_repr(read_back)}{cure}")


def _encode(kind: Any, value: Any, mend: Mend | None) -> bytes:
    if kind is bytes:
        if not isinstance(value, bytes | bytearray):
            raise ValueError(f"expected bytes, got {short_repr(value)}")
        return bytes(value)
    if kind is str and isinstance(value, str):  # `decode` drops one BOM and one newline, so double those.
        extra_bom = _BOM if value.startswith(_BOM) else ""
        extra_newline = "\n" if value.endswith("\n") else ""
        return (extra_bom + value + extra_newline).encode()
    if kind is str:
        raise _unexpected(str, value)
    plain = plain_of(value, mend)
    if isinstance(plain, str) and (is_enum(kind) or get_origin(kind) is Literal):
        return plain.encode()
    return json.dumps(plain, ensure_ascii=False, allow_nan=False).encode()


def text_of(data: bytes) -> str:
    """Return the text in `data`, without a BOM."""
    return data.decode("utf-16" if data.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)) else "utf-8-sig")


class Mismatch(NamedTuple):
    """A dataclass that was read from an object with unknown keys, while some of its fields took their defaults."""

    class_name: str
    unknown: tuple[str, ...]
    defaulted: tuple[str, ...]


def decode(kind: Any, data: bytes, mismatches: set[Mismatch] | None = None) -> Any:
    """Decode `data` as `kind`, and add to `mismatches`. Raises a ValueError that says what was expected, and where."""
    if kind is bytes:
        return data
    text = text_of(data)
    if kind is str:
        return text[:-2] if text.endswith("\r\n") else text.removesuffix("\n")
    text = text.strip()
    if kind is bool and text.lower() in _BOOLEANS:
        return _BOOLEANS[text.lower()]
    if kind in (int, float):
        with suppress(ValueError):
            return _typed(kind, kind(text))
    if is_enum(kind):
        with suppress(ValueError):
            return _typed(kind, text)
    try:
        plain = _parse(text)
    except ValueError:
        origin = get_origin(kind) or kind
        if is_dataclass(origin) or origin in (list, tuple, *MAPPINGS) or text.startswith(("{", "[")):
            raise
        plain = text
    return _typed(kind, plain, set() if mismatches is None else mismatches)


def json_in(kind: Any, data: bytes) -> Any:
    """Return the JSON value that `decode` reads in `data`, or None if it reads bare text."""
    if kind not in (str, bytes):
        with suppress(ValueError):
            return _parse(text_of(data).strip())
    return None


def _parse(text: str) -> Any:
    """Parse JSON, or else a Python literal, since people write 'single quotes', True and trailing commas."""
    try:
        return json.loads(text)
    except (ValueError, RecursionError) as error:
        with suppress(ValueError, SyntaxError, TypeError, MemoryError, RecursionError), warnings.catch_warnings():
            warnings.simplefilter("ignore")
            return json.loads(json.dumps(ast.literal_eval(text)))
        raise ValueError(f"{short_repr(text)} is not JSON: {error}") from None


def _typed(kind: Any, plain: Any, mismatches: set[Mismatch] | None = None) -> Any:
    """Convert parsed JSON to `kind`, and add to `mismatches`. Without that set, no dataclass may ignore a key."""
    if kind is Any or (type(plain) is kind and kind is not float):
        return plain
    origin, parts = get_origin(kind) or kind, get_args(kind)
    if origin is Union:
        return _one_of(parts, plain, mismatches)
    if origin is Literal:
        return _choice(plain, [(plain_of(part), part) for part in parts])
    if is_enum(kind):
        return _member(kind, plain)
    if is_model(kind):
        return kind.model_validate_json(json.dumps(plain))  # pydantic's ValidationError is a ValueError.
    if is_dataclass(origin):
        return _instance(kind, _typed(dict, plain), mismatches)
    if origin in (list, tuple) and isinstance(plain, list):
        return origin(_at(index, parts[0], item, mismatches) for index, item in enumerate(plain)) if parts else plain
    if origin in MAPPINGS and isinstance(plain, dict):
        items = {key: _at(key, parts[1], item, mismatches) for key, item in plain.items()} if parts else plain
        return items if origin is dict else frozendict(items)
    if kind is float and type(plain) in (int, float):
        with suppress(OverflowError):
            if math.isfinite(plain):
                return float(plain)
    if is_date(kind) and isinstance(plain, str):
        with suppress(ValueError):
            return kind.fromisoformat(plain)
    if isinstance(kind, Recursion):
        return _typed(kind.kind, plain, mismatches)
    raise _unexpected(origin, plain)


def _one_of(members: tuple[Any, ...], plain: Any, mismatches: set[Mismatch] | None) -> Any:
    """Convert parsed JSON to the member of a union that fits best.

    That is the first member that uses every key, or else the first without a mismatch. A dataclass with defaults can
    read almost any object, so a member with a mismatch must be the only one to fit among those that know the most keys.
    """
    ordered = sorted(members, key=lambda member: member is not type(plain))
    for member in ordered:
        with suppress(ValueError):
            return _typed(member, plain)
    if mismatches is None:
        raise ValueError("no member of the union uses every key")

    candidates = []
    reasons = []
    for member in ordered:
        found: set[Mismatch] = set()
        try:
            value = _typed(member, plain, found)
        except ValueError as error:
            reasons.append(str(error))
            continue
        if not found:
            return value
        first = min(found)
        reasons.append(f"{first.class_name} has no field {short_repr(first.unknown[0])}")
        if _count_known(member, plain) == max(_count_known(each, plain) for each in members):
            candidates.append((value, found))
    if len(candidates) != 1:
        raise ValueError("; or ".join(reasons))
    value, found = candidates[0]
    mismatches.update(found)
    return value


def _count_known(kind: Any, plain: Any) -> int:
    """Count the keys of `plain` that a dataclass declares, even if misspelt. For a collection, add up its items."""
    if isinstance(kind, Recursion):
        kind = kind.kind
    if is_dataclass(get_origin(kind) or kind):
        return sum(any(is_misspelling(str(key), name) for name in fields_of(kind)) for key in parts_of(plain))
    return sum(_count_known(part, item) for part in get_args(kind) for item in parts_of(plain).values())


def _at(key: int | str, kind: Any, plain: Any, mismatches: set[Mismatch] | None) -> Any:
    try:
        return _typed(kind, plain, mismatches)
    except ValueError as error:
        raise ValueError(f"at {short_repr(key)}: {error}") from None


def _member(kind: type[Enum], plain: Any) -> Any:
    """Return the enum member with this name or value. An exact match is preferred to one that ignores case."""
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
    raise ValueError(f"expected one of {', '.join(str(written) for written, _ in choices)}, got {short_repr(plain)}")


def _instance(kind: Any, plain: dict[str, Any], mismatches: set[Mismatch] | None) -> Any:
    fields = fields_of(kind)
    kind = get_origin(kind) or kind
    unknown = tuple(key for key in plain if key not in fields)
    missing = tuple(name for name in fields if name not in plain) if unknown else ()
    for key in unknown:
        meant = [name for name in missing if is_misspelling(key, name)]
        if meant or mismatches is None:
            hint = f"; correct the key to {meant[0]!r}, or add that key too if both are meant" if meant else ""
            raise ValueError(f"{kind.__name__} has no field {short_repr(key)}; it has {', '.join(fields)}{hint}")
    if missing and mismatches is not None:
        mismatches.add(Mismatch(kind.__name__, unknown, missing))
    try:
        return kind(**{key: _at(key, fields[key], item, mismatches) for key, item in plain.items() if key in fields})
    except TypeError as error:
        lacking = [name for name in required_names(kind) if name not in plain]
        if not lacking:  # The class's own code has raised it.
            raise ValueError(str(error)) from None
        raise _lacks(kind, lacking, unknown) from None


def _lacks(kind: Any, names: list[str], unknown: tuple[str, ...]) -> ValueError:
    if len(names) == 1:
        problem = f"the key {names[0]!r} is missing, which {kind.__name__} requires"
    else:
        problem = f"the keys {', '.join(map(repr, names))} are missing, which {kind.__name__} requires"
    if not unknown:
        return ValueError(problem)
    return ValueError(
        f"{problem}, beside the unknown keys {list(unknown)}; a field that another program omits needs a default"
    )


def _unexpected(kind: Any, plain: Any) -> ValueError:
    expected = _expected_date(kind) if is_date(kind) else _EXPECTED[kind]
    return ValueError(f"expected {expected}, got {short_repr(plain)}")


def _expected_date(kind: type) -> str:
    if issubclass(kind, datetime):
        return "a date and time such as 2030-12-31T23:59:00Z"
    return "a time such as '23:59:00'" if issubclass(kind, time) else "a date such as 2030-12-31"
