"""The message for a stored object that lacks a required key."""

from dataclasses import dataclass, field
from typing import NamedTuple, TypedDict

import pydantic
import pytest

from zkstore.client.recipes.setting.codec import decode
from zkstore.client.recipes.setting.types import resolve_type


@dataclass
class Host:
    name: str
    port: int = field(kw_only=True)
    tags: list[str] = field(default_factory=list)


@dataclass
class Shop:
    main: Host
    spares: list[Host] = field(default_factory=list)


class Point(NamedTuple):
    x: int


class Size(TypedDict):
    width: int


class Model(pydantic.BaseModel):
    point: Point
    size: Size


@pytest.mark.parametrize(
    ("kind", "data", "message"),
    [
        (Host, '{"port": 1}', "the key 'name' is missing, which Host requires"),
        (Host, "{}", "the keys 'name', 'port' are missing, which Host requires"),
        (Shop, '{"main": {"name": "a"}}', "at 'main': the key 'port' is missing, which Host requires"),
        (
            Shop,
            '{"main": {"name": "a", "port": 1}, "spares": [{"port": 2}]}',
            "at 'spares': at 0: the key 'name' is missing, which Host requires",
        ),
        (
            Host | None,
            '{"port": 1}',
            "the key 'name' is missing, which Host requires; or expected null, got {'port': 1}",
        ),
        (
            Host,
            '{"port": 1, "zone": 2}',
            "the key 'name' is missing, which Host requires, beside the unknown keys ['zone'];"
            " a field that another program omits needs a default",
        ),
    ],
)
def test_the_message_names_each_missing_key_and_its_place(kind: object, data: str, message: str) -> None:
    with pytest.raises(ValueError, match="missing") as refusal:
        decode(resolve_type(kind), data.encode())
    assert str(refusal.value) == message


@pytest.mark.parametrize("kind", [Point, Size])
def test_a_named_tuple_or_typed_dict_is_no_setting_of_its_own(kind: type) -> None:
    with pytest.raises(TypeError, match=r"a setting cannot hold .* a dataclass"):
        resolve_type(kind)


def test_a_model_names_the_missing_keys_of_its_named_tuple_and_typed_dict() -> None:
    with pytest.raises(ValueError, match=r"(?s)point\.x.*required.*size\.width.*required"):
        decode(Model, b'{"point": {}, "size": {}}')
