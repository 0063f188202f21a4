"""Which stored values a running setting takes for wrong objects."""

import json
from dataclasses import dataclass, field
from typing import Any

import pydantic
import pytest

from zkstore.client.recipes.setting.codec import decode
from zkstore.client.recipes.setting.resets import ResetGuard, StoredValue


@dataclass
class Pool:
    name: str = "main"
    size: int = 10


@dataclass
class Route:
    pattern: str = "/"
    weight: int = 1


@dataclass
class Shop:
    is_open: bool = False
    pool: Pool = field(default_factory=Pool)
    spares: list[Pool] = field(default_factory=list)
    routes: list[Route] = field(default_factory=list)
    zones: dict[str, Pool] = field(default_factory=dict)


class PoolModel(pydantic.BaseModel):
    name: str = "main"
    size: int = 10


class ShopModel(pydantic.BaseModel, extra="allow"):
    is_open: bool = False
    pool: PoolModel = PoolModel()
    spares: list[PoolModel] = []
    routes: list[Route] = []
    zones: dict[str, PoolModel] = {}


def admit(guard: ResetGuard, kind: Any, raw: Any) -> list[str]:
    data = json.dumps(raw).encode()
    return guard.admit(StoredValue(kind, data, decode(kind, data)))


def follow(kind: Any, old: Any, new: Any) -> None:
    guard = ResetGuard()
    assert admit(guard, kind, old) == admit(guard, kind, new) == []


def rejecting(kind: Any, *wrong: Any) -> ResetGuard:
    guard = ResetGuard()
    admit(guard, kind, {"is_open": True})
    for each in wrong:
        with pytest.raises(ValueError, match=r"lacks \['is_open'\]"):
            admit(guard, kind, each)
    return guard


A, B = {"name": "a", "size": 1}, {"name": "b", "size": 2}
kinds = pytest.mark.parametrize("kind", [Shop, ShopModel, pydantic.RootModel[Shop]])


@kinds
@pytest.mark.parametrize(
    ("old", "new", "unknown", "reset"),
    [
        ({"is_open": True}, {"error": "not found"}, "error", "is_open"),
        ({"is_open": True}, {"config": {"is_open": True}}, "config", "is_open"),
        ({"is_open": True}, {"spares": [{"error": 1}]}, "error", "is_open"),
        ({"pool": A}, {"database": A}, "database", "pool"),
        ({"pool": A}, {"pool": {"name": "a", "count": 1}}, "pool.count", "pool.size"),
        ({"pool": A}, {"pool": {"name": "a"}, "size": 1}, "size", "pool.size"),
        ({"zones": {"eu": A}}, {"zones": {"eu": {"name": "a", "count": 1}}}, "zones.eu.count", "zones.eu.size"),
        ({"spares": [A, B]}, {"spares": [{"name": "b", "count": 2}]}, "spares.0.count", "spares.0.size"),
        ({"routes": [{"weight": 5}]}, {"routes": [{"share": 5}]}, "routes.0.share", "routes.0.weight"),
    ],
)
def test_a_new_unknown_key_beside_a_reset_is_rejected(kind: Any, old: Any, new: Any, unknown: str, reset: str) -> None:
    with pytest.raises(ValueError, match=rf"unknown keys \['{unknown}'\], and lacks \['{reset}'\]"):
        follow(kind, old, new)


@kinds
@pytest.mark.parametrize(
    ("old", "new"),
    [
        pytest.param({"is_open": True}, {"is_open": False, "theme": 1}, id="a key comes"),
        pytest.param({"is_open": True, "theme": 1}, {"theme": 2}, id="a field is reset"),
        pytest.param({"is_open": False}, {"theme": 1}, id="a key with its default goes"),
        pytest.param({"color": 1}, {"theme": 1}, id="another program renames its key"),
        pytest.param({"is_open": True}, {"pool": A}, id="a declared key comes"),
        pytest.param({"zones": {"eu": A}}, {"zones": {"us": {"theme": 1}}}, id="a dict's entry is replaced"),
        pytest.param({"spares": [A]}, {"spares": [{"name": "b", "theme": 1}]}, id="a named item is replaced"),
        pytest.param({"routes": [{"weight": 5}]}, {"routes": [{"pattern": "/b", "theme": 1}]}, id="another item"),
    ],
)
def test_what_operators_and_sharing_programs_rightly_do_is_accepted(kind: Any, old: Any, new: Any) -> None:
    follow(kind, old, new)


@kinds
@pytest.mark.parametrize(
    ("wrong", "later"),
    [
        pytest.param({"pool": A}, {"pool": B}, id="a key changes"),
        pytest.param({}, {"spares": []}, id="a key comes with its default"),
        pytest.param({"pool": {}}, {"pool": {"size": 10}}, id="a nested key comes"),
        pytest.param({"spares": [A, B]}, {"spares": [A]}, id="a list shrinks"),
        pytest.param({"zones": {"eu": A}}, {"zones": {}}, id="a dict shrinks"),
    ],
)
def test_a_write_of_a_declared_key_ends_a_rejection(kind: Any, wrong: Any, later: Any) -> None:
    guard = rejecting(kind, wrong | {"theme": 1})
    assert admit(guard, kind, later | {"theme": 1}) == ["is_open"]
    assert admit(guard, kind, {"is_open": True}) == []
    with pytest.raises(ValueError, match="unknown keys"):
        admit(guard, kind, later | {"theme": 1})


@kinds
@pytest.mark.parametrize(
    ("wrong", "later"),
    [
        pytest.param({"theme": 1}, {"theme": 1}, id="the same again"),
        pytest.param({"theme": 1}, {"theme": 2, "build": 1}, id="unknown keys change"),
        pytest.param({"config": {"pool": A}}, {"config": {"pool": B}}, id="a wrapped object changes"),
        pytest.param({"pool": A | {"count": 1}}, {"pool": A | {"count": 2}}, id="a nested unknown key changes"),
        pytest.param({"spares": [A | {"count": 1}]}, {"spares": [A | {"count": 2}]}, id="an item's unknown key"),
        pytest.param({"pool": A, "theme": 1}, {"theme": 1}, id="a declared key goes"),
        pytest.param({"pool": A, "theme": 1}, {"pool": {"name": "a"}, "theme": 1}, id="a nested key goes"),
    ],
)
def test_other_writes_stay_rejected(kind: Any, wrong: Any, later: Any) -> None:
    with pytest.raises(ValueError, match="unknown keys"):
        admit(rejecting(kind, wrong), kind, later)


class Timed(pydantic.BaseModel):
    timeout_ms: int = pydantic.Field(1, validation_alias=pydantic.AliasChoices("timeout_ms", "timeout"))

    @pydantic.model_validator(mode="before")
    @classmethod
    def read_seconds(cls, stored: Any) -> Any:
        return {"timeout_ms": 1000 * stored["seconds"]} if "seconds" in stored else stored


@pytest.mark.parametrize("new", [{"timeout": 7, "theme": 1}, {"seconds": 7}])
def test_a_field_that_a_model_reads_from_another_key_is_not_reset(new: Any) -> None:
    follow(Timed, {"timeout_ms": 5}, new)
    with pytest.raises(ValueError, match=r"lacks \['timeout_ms"):
        follow(Timed, new, {"minutes": 1})
