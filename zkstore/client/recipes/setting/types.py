"""Checks a setting's type, and resolves its `type` aliases, type parameters and deferred annotations.

That happens once, so `codec` meets none of them. Only a recursive alias leaves a trace, a `Recursion`.
"""

from annotationlib import Format, get_annotations
from collections.abc import Iterator
from datetime import date, time
from enum import Enum
from types import LazyImportType, NoneType, get_original_bases
from typing import Annotated, Any, Literal, TypeAliasType, TypeVar, Union, get_args, get_origin, get_type_hints

from zkstore.client.recipes.setting.dumps import MAPPINGS, field_names, is_dataclass, is_model, per_class

type _Bindings = dict[TypeVar, Any]


class Recursion:
    """An alias within its own value. `kind` is that value, resolved."""

    def __init__(self, alias: Any) -> None:
        self._alias = alias
        self.kind: Any = None

    def __repr__(self) -> str:
        return repr(self._alias)


def resolve_type(given: Any) -> Any:
    """Return the type in the form that `codec` takes. Raises TypeError unless its values can be stored."""
    try:
        kind = _Resolver().resolve(given, {})
        if kind is not bytes:
            _check(kind, [])
    except RecursionError:
        raise TypeError(f"a setting cannot hold {given!r}, which expands without end; simplify its recursion") from None
    return kind


def _check(kind: Any, checked: list[Any]) -> None:
    origin, parts = get_origin(kind) or kind, get_args(kind)
    if kind in checked or origin is Literal or kind is Any or is_enum(kind) or is_date(kind) or is_model(kind):
        return
    checked.append(kind)
    if isinstance(kind, Recursion):
        return  # Its value contains it, and so is being checked.
    if is_dataclass(origin):
        parts = tuple(fields_of(kind).values())
    elif origin in MAPPINGS and (not parts or (len(parts) == 2 and parts[0] is str)):
        pass
    elif origin is tuple and parts[1:] == (...,):  # tuple[X, ...]
        parts = parts[:1]
    elif origin not in (bool, int, float, str, list, NoneType, Union):
        raise TypeError(
            f"a setting cannot hold {kind!r}; use int, float, bool, str, an enum, a dataclass, a pydantic 2 model,"
            " a date, list[...], dict[str, ...], frozendict[str, ...], or bytes alone"
        )
    for part in parts:
        _check(part, checked)


@per_class
def fields_of(kind: Any) -> dict[str, Any]:
    """Return the resolved type of each stored field of a dataclass, which may have type arguments."""
    origin = get_origin(kind) or kind
    try:
        hints = _hints(origin)
    except (NameError, ImportError) as error:
        raise TypeError(f"the fields of {origin.__name__} need types that its module defines: {error}") from None
    resolver = _Resolver(ignores_metadata=True)
    bindings = dict(_bindings_by_class(kind, resolver))
    owners = {
        name: each for each in reversed(origin.__mro__) for name in get_annotations(each, format=Format.FORWARDREF)
    }
    return {name: resolver.resolve(hints[name], bindings[owners[name]]) for name in field_names(origin)}


def _hints(dataclass: type) -> dict[str, Any]:
    try:
        return get_type_hints(dataclass)
    except NameError:  # A class that a function defines may name itself in quotes.
        return get_type_hints(dataclass, localns={each.__name__: each for each in reversed(dataclass.__mro__)})


def _bindings_by_class(kind: Any, resolver: _Resolver) -> Iterator[tuple[type, _Bindings]]:
    """Yield a class and each of its bases, with the arguments for that one's type parameters."""
    origin = get_origin(kind) or kind
    bindings = dict(zip(getattr(origin, "__parameters__", ()), get_args(kind), strict=False))
    yield origin, bindings
    for base in get_original_bases(origin):
        yield from _bindings_by_class(resolver.resolve(base, bindings), resolver)


class _Resolver:
    """With `ignores_metadata`, `Annotated[X, ...]` is X, as it is for `get_type_hints`."""

    def __init__(self, *, ignores_metadata: bool = False) -> None:
        self._ignores_metadata = ignores_metadata
        self._open: list[tuple[tuple[TypeAliasType, tuple[Any, ...]], Recursion]] = []  # the aliases being resolved

    def resolve(self, kind: Any, bindings: _Bindings) -> Any:
        if isinstance(kind, LazyImportType):  # An annotation in quotes is looked up without importing it.
            return self.resolve(kind.resolve(), bindings)
        if isinstance(kind, TypeVar):
            if kind in bindings:
                return bindings[kind]
            return self._part(kind.__default__ if kind.has_default() else Any, bindings)
        origin, parts = get_origin(kind) or kind, get_args(kind)
        if isinstance(origin, TypeAliasType):
            return self._value_of(origin, tuple(self._part(part, bindings) for part in parts))
        if origin is Annotated and self._ignores_metadata:
            return self.resolve(parts[0], bindings)
        if parts and (origin in (Union, list, tuple, *MAPPINGS) or is_dataclass(origin)):
            return origin[tuple(self._part(part, bindings) for part in parts)]
        return kind

    def _part(self, kind: Any, bindings: _Bindings) -> Any:
        return NoneType if kind is None else self.resolve(kind, bindings)

    def _value_of(self, alias: TypeAliasType, arguments: tuple[Any, ...]) -> Any:
        for key, recursion in self._open:
            if key == (alias, arguments):
                return recursion
        parameters: tuple[Any, ...] = alias.__type_params__
        if len(arguments) > len(parameters):
            raise TypeError(f"the alias {alias} has too many type arguments; give it at most {len(parameters)}")
        recursion = Recursion(alias)
        self._open.append(((alias, arguments), recursion))
        try:
            kind = self._part(alias.__value__, dict(zip(parameters, arguments, strict=False)))
        except (NameError, ImportError) as error:
            raise TypeError(f"the alias {alias} needs types that its module defines: {error}") from None
        self._open.pop()
        if recursion in (get_args(kind) if get_origin(kind) is Union else (kind,)):
            raise TypeError(f"the alias {alias} stands for itself; let it refer to itself only within a list or a dict")
        recursion.kind = kind
        return kind


def is_enum(kind: Any) -> bool:
    """Return whether this is an enum's class."""
    return isinstance(kind, type) and issubclass(kind, Enum)


def is_date(kind: Any) -> bool:
    """Return whether this is the class of dates, of times, or of both.

    No constant may hold these classes. If freezegun has stopped the clock during the import, it would keep their fakes.
    """
    return isinstance(kind, type) and issubclass(kind, date | time)
