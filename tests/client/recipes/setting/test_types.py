"""Settings whose types have aliases, type parameters, `frozendict` and deferred annotations."""

import enum
import json
import sys
from dataclasses import dataclass, field, replace
from types import ModuleType
from typing import Annotated, Any, Literal

import pydantic
import pytest

from tests.client.recipes.harness import Harness
from tests.client.recipes.running import both_loops, port  # noqa: F401
from zkstore.client.recipes.setting.codec import decode, encode
from zkstore.client.recipes.setting.types import resolve_type
from zkstore.client.recipes.setting.update import Update
from zkstore.errors import InvalidSettingError


class Mode(enum.Enum):
    FAST = "fast"


type Port = int
type Name = str
type Blob = bytes
type Flag = bool
type Speed = Mode
type Color = Literal["red", "blue"]
type Backend = Host
type Account = Login
type Pair[T] = list[T]
type Table[V = Port] = frozendict[Name, V]
type Maybe[T] = T | None
type Tree[T] = T | list[Tree[T]]
type Json = bool | int | float | str | list[Json] | frozendict[str, Json] | None
type Positive = Annotated[int, "above 0"]
type Itself = Itself | int  # type: ignore[misc]
type Growing[T] = T | list[Growing[list[T]]]
type Undefined = list[Missing]  # type: ignore[name-defined]  # noqa: F821


@dataclass(frozen=True)
class Host:
    name: Name
    port: Port = 80


@dataclass
class Site:
    hosts: Table[Backend] = field(default_factory=frozendict)
    workers: Maybe[Positive] = None


@dataclass
class Box[T]:
    item: T
    rest: Maybe[Box[T]] = None


@dataclass
class Crate[U](Box[list[U]]):
    pass


class Login(pydantic.BaseModel):
    port: Port = 1
    keys: Table[pydantic.SecretStr] = frozendict()


@pytest.mark.parametrize(
    ("given", "value", "data"),
    [
        (Port, 80, b"80"),
        (Name, "a b", b"a b"),
        (Blob, b"\xff", b"\xff"),
        (Flag, True, b"true"),
        (Speed, Mode.FAST, b"fast"),
        (Color, "red", b"red"),
        (Backend, Host("a"), b'{"name": "a", "port": 80}'),
        (Port | None, None, b"null"),
        (Maybe[Speed], Mode.FAST, b'"fast"'),
        (Pair[Speed], [Mode.FAST], b'["fast"]'),
        (Pair[Pair[Speed]], [[Mode.FAST]], b'[["fast"]]'),
        (Pair, [1, "a"], b'[1, "a"]'),
        (tuple[Port, ...], (1,), b"[1]"),
        (Tree[Speed], [Mode.FAST, [[Mode.FAST]]], b'["fast", [["fast"]]]'),
        (Json, frozendict(a=[frozendict(b=None), 1.5]), b'{"a": [{"b": null}, 1.5]}'),
        (frozendict, frozendict(a=[1]), b'{"a": [1]}'),
        (Table, frozendict(a=1), b'{"a": 1}'),
        (Site, Site(frozendict(a=Host("a")), 2), b'{"hosts": {"a": {"name": "a", "port": 80}}, "workers": 2}'),
        (Box[Speed], Box(Mode.FAST, Box(Mode.FAST)), b'{"item": "fast", "rest": {"item": "fast", "rest": null}}'),
        (Crate[Speed], Crate([Mode.FAST]), b'{"item": ["fast"], "rest": null}'),
        (Account, Login(keys=frozendict(a=pydantic.SecretStr("s"))), b'{"port": 1, "keys": {"a": "s"}}'),
    ],
)
def test_a_value_is_stored_and_read_as_its_resolved_type(given: Any, value: Any, data: bytes) -> None:
    kind = resolve_type(given)
    assert encode(kind, value) == data
    assert (decode(kind, data), repr(decode(kind, data))) == (value, repr(value))


@pytest.mark.parametrize(
    ("given", "data", "reason"),
    [
        (Table, b'{"a": "x"}', "at 'a': expected a whole number, got 'x'"),
        (frozendict, b"[]", "expected a JSON object"),
        (frozendict, b"a=1", "is not JSON"),
        (Tree[int], b'[1, ["x"]]', "at 1: .* at 0: expected a whole number"),
        (Box[int], b'{"item": "x"}', "at 'item': expected a whole number"),
        (Box[int], b'{"itme": 1}', "Box has no field 'itme'"),
    ],
)
def test_an_error_names_the_place_and_what_was_expected(given: Any, data: bytes, reason: str) -> None:
    with pytest.raises(ValueError, match=reason):
        decode(resolve_type(given), data)


@pytest.mark.parametrize(
    ("given", "reason"),
    [
        (Pair[Blob], "cannot hold <class 'bytes'>"),
        (Tree[set[int]], r"cannot hold set\[int\]"),
        (frozendict[Port, int], r"cannot hold frozendict\[int, int\]"),
        (Box[complex], "cannot hold <class 'complex'>"),
        (Positive, "cannot hold typing.Annotated"),
        (Pair[int, str], "too many type arguments"),  # type: ignore[type-arg]
        (Itself, "stands for itself"),
        (Growing[int], "expands without end"),
        (Undefined, "Undefined needs types that its module defines: name 'Missing'"),
    ],
)
def test_a_type_that_cannot_be_stored_is_refused(given: Any, reason: str) -> None:
    with pytest.raises(TypeError, match=reason):
        resolve_type(given)


def test_classes_in_a_function_may_name_themselves_and_later_ones() -> None:
    @dataclass
    class Node:
        leaf: Leaf
        children: "list[Node]"  # noqa: UP037

    @dataclass
    class Leaf:
        port: Port

    data = b'{"leaf": {"port": 1}, "children": [{"leaf": {"port": 2}, "children": []}]}'
    assert decode(resolve_type(Node), data) == Node(Leaf(1), [Node(Leaf(2), [])])


def load(source: str, monkeypatch: pytest.MonkeyPatch) -> ModuleType:
    module = ModuleType("program")
    monkeypatch.setitem(sys.modules, "program", module)
    exec(source, vars(module))
    return module


@pytest.mark.parametrize("first_line", ["", "from __future__ import annotations"])
@pytest.mark.parametrize("annotation", ["Host", "Host | None", "'Host'", "Lazy"])
def test_a_fields_type_may_be_imported_lazily(
    first_line: str, annotation: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    source = (
        f"{first_line}\nimport dataclasses\nlazy from MODULE import Host\ntype Lazy = Host\n"
        f"@dataclasses.dataclass\nclass Config:\n    port: int\n    host: {annotation}"
    )
    kind = resolve_type(load(source.replace("MODULE", __name__), monkeypatch).Config)
    assert decode(kind, b'{"port": 1, "host": {"name": "a"}}').host == Host("a")


def test_unknown_keys_stay_within_a_frozendict() -> None:
    kind = resolve_type(Site)
    stored = b'{"hosts": {"a": {"name": "a", "zone": 1}, "b": {"name": "b", "zone": 2}}, "theme": 3}'
    old = decode(kind, stored)
    update = Update(kind, stored, old)
    new = replace(old, hosts=old.hosts | {"a": Host("a", 81)})
    hosts = {"a": {"name": "a", "port": 81, "zone": 1}, "b": {"name": "b", "port": 80, "zone": 2}}
    assert json.loads(update.encode(new).data) == {"hosts": hosts, "workers": None, "theme": 3}
    assert not update.dropped | update.passed_on


@both_loops
async def test_a_setting_takes_an_alias_and_a_frozendict(harness: Harness) -> None:
    async with harness.admin.setting("/name", Name, default="a") as name:
        await name.set("")
        assert name.value == ""
    async with harness.admin.setting("/ports", Table, default=frozendict(a=1), validate=lambda it: "a" in it) as ports:
        await ports.update(lambda old: old | {"b": 2})
        assert repr(ports.value) == "frozendict({'a': 1, 'b': 2})"
        with pytest.raises(InvalidSettingError, match=r"refuses frozendict\({'first': 1000, 'second': 2000}\)"):
            await ports.set(frozendict(first=1000, second=2000))
