"""Encoding of a setting's values, and parsing of text that was edited by hand."""

import enum
import itertools
import json
from collections import deque, namedtuple
from dataclasses import dataclass, field, make_dataclass
from datetime import date, timedelta
from pathlib import Path
from random import Random
from typing import Annotated, Any, Literal

import pydantic
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from zkstore.client.recipes.setting.codec import decode, encode
from zkstore.client.recipes.setting.types import resolve_type
from zkstore.client.recipes.setting.update import Update


def rebuilt(kind: Any, data: bytes, stored: bytes) -> tuple[Any, set[str]]:
    """Update `stored` to `data` with objects that are all new. Return the JSON, and the keys named as dropped."""
    update = Update(kind, stored, decode(kind, stored))
    return json.loads(update.encode(decode(kind, data)).data), update.dropped


def with_unknown_keys(kind: Any, data: bytes, stored: bytes) -> bytes:
    return Update(kind, stored, decode(kind, stored)).encode(decode(kind, data)).data


class Mode(enum.Enum):
    FAST = "fast"
    READ_ONLY = "ro"


class Level(enum.IntEnum):
    LOW = 1
    HIGH = 2


@dataclass
class Pool:
    size: int
    mode: Mode = Mode.FAST
    hosts: tuple[str, ...] = ()
    weights: dict[str, float] = field(default_factory=dict)
    spare: Pool | None = None


@pytest.mark.parametrize(
    ("kind", "value", "data"),
    [
        (int, -7, b"-7"),
        (float, 2, b"2.0"),
        (bool, True, b"true"),
        (str, "grün", "grün".encode()),
        (str, "", b""),
        (bytes, b"\xff\n", b"\xff\n"),
        (Mode, Mode.READ_ONLY, b"ro"),
        (Level, Level.HIGH, b"HIGH"),
        (Literal["a", "b"], "b", b"b"),
        (int | None, None, b"null"),
        (list[Level], [Level.LOW], b'["LOW"]'),
        (dict, {"é": [None]}, '{"é": [null]}'.encode()),
        (Pool, Pool(1, hosts=("a",)), b'{"size": 1, "mode": "fast", "hosts": ["a"], "weights": {}, "spare": null}'),
    ],
)
def test_values_are_stored_as_plain_text(kind: Any, value: Any, data: bytes) -> None:
    resolve_type(kind)
    assert (encode(kind, value), decode(kind, data)) == (data, value)


@pytest.mark.parametrize(
    ("kind", "text", "value"),
    [
        (int, " +1_000 ", 1000),
        (float, ".5", 0.5),
        (float, "3", 3.0),
        (bool, "True", True),
        (bool, "OFF", False),
        (str, " two  words ", " two  words "),
        (Mode, "read_only", Mode.READ_ONLY),
        (Mode, '"ro"', Mode.READ_ONLY),
        (Level, "2", Level.HIGH),
        (dict[str, bool], "{'on': True,}", {"on": True}),
        (Pool, '{"size": 2,\n "spare": {"size": 1, "mode": "RO"}}', Pool(2, spare=Pool(1, Mode.READ_ONLY))),
    ],
)
def test_what_people_type_is_understood_from_any_editor(kind: Any, text: str, value: Any) -> None:
    for ending in ("", "\n", "\r\n"):
        for encoding in ("utf-8", "utf-8-sig", "utf-16"):
            found = decode(kind, (text + ending).encode(encoding))
            assert (found, type(found)) == (value, type(value))


@pytest.mark.parametrize(
    ("kind", "data", "reason"),
    [
        (int, b"ten", "expected a whole number, got 'ten'"),
        (int, b"1.5", "expected a whole number"),
        (int, b"true", "expected a whole number"),
        (int, b"", "expected a whole number"),
        (float, b"NaN", "expected a number"),
        (bool, b"2", "expected true or false"),
        (str, b"\xff", "can't decode"),
        (Mode, b"slow", "expected one of fast, ro, got 'slow'"),
        (list, b"a, b", "is not JSON"),
        pytest.param(list, b"[" * 100_000, "is not JSON", id="deep"),
        (list[int], b'[1, "2"]', "at 1: expected a whole number"),
        (Pool, b"[]", "expected a JSON object"),
        (Pool, b"{}", "the key 'size' is missing"),
        (Pool, b'{"size": 1, "mod": "ro"}', "Pool has no field 'mod'; it has size, mode"),
        (Pool, b'{"size": 1, "weights": {"a": null}}', "at 'weights': at 'a': expected a number"),
    ],
)
def test_a_bad_text_is_explained(kind: Any, data: bytes, reason: str) -> None:
    with pytest.raises(ValueError, match=reason):
        decode(kind, data)


@pytest.mark.parametrize(
    ("kind", "value"),
    [(int, "5"), (int, True), (str, 5), (bytes, "a"), (Mode, "fast"), (dict, {1: 2}), (list, [{1}]), (Pool, None)],
)
def test_a_value_of_another_type_is_refused(kind: Any, value: Any) -> None:
    with pytest.raises(ValueError, match=r"expected|read back|serializable"):
        encode(kind, value)


@pytest.mark.parametrize("kind", [set, dict[int, str], list[bytes], tuple[int, str], 10, "int"])
def test_a_type_that_cannot_be_stored_is_refused(kind: Any) -> None:
    with pytest.raises(TypeError, match="a setting cannot hold"):
        resolve_type(kind)


@settings(max_examples=60)
@given(st.text('\ufeff\r\n a"é', max_size=5))
def test_any_text_comes_back_as_it_was(text: str) -> None:
    for kind in (str, str | None):
        assert decode(kind, encode(kind, text)) == text


class Shop(pydantic.BaseModel, strict=True):
    page_size: int = pydantic.Field(alias="pageSize", gt=0)
    opens: date = date(2026, 3, 1)


def test_a_pydantic_model_is_stored_as_json_and_validates_what_is_read() -> None:
    resolve_type(list[Shop])
    assert encode(Shop, Shop(pageSize=3)) == b'{"pageSize": 3, "opens": "2026-03-01"}'
    assert decode(list[Shop], b"[{'pageSize': 3}]") == [Shop(pageSize=3)]
    with pytest.raises(ValueError, match="greater than 0"):
        decode(Shop, b'{"pageSize": 0}')


class Login(pydantic.BaseModel):
    password: pydantic.SecretStr


class Hidden(pydantic.BaseModel):
    token: str = pydantic.Field("", exclude=True)


UNLIMITED_AS_NULL = Annotated[
    float,
    pydantic.BeforeValidator(lambda it: -1.0 if it is None else it),
    pydantic.PlainSerializer(lambda it: None if it < 0 else it),
]
MORE = pydantic.create_model("More", __base__=Login, user=(str, "me"))(password="tea")


@pytest.mark.parametrize(
    ("annotation", "default", "stored"),
    [
        (pydantic.SecretStr, pydantic.SecretStr("tea"), '"it": "tea"'),
        (pydantic.SecretBytes, pydantic.SecretBytes(b"tea"), '"it": "tea"'),
        (set[pydantic.SecretStr], {pydantic.SecretStr("tea")}, '"it": ["tea"]'),
        (dict[str, list[Login]], {"db": [Login(password="tea")]}, '"it": {"db": [{"password": "tea"}]}'),
        (pydantic.RootModel[list[Login]], [{"password": "tea"}], '"it": [{"password": "tea"}]'),
        (pydantic.HttpUrl, "http://shop.test", '"it": "http://shop.test/"'),
        (timedelta, 30, '"it": "PT30S"'),
        (list[Path], ["data"], '"it": ["data"]'),
        (set[str], [], '"it": []'),
        (float, float("inf"), '"it": "inf"'),
        (Annotated[float, pydantic.BeforeValidator(lambda it: it or float("inf"))], float("inf"), '"it": null'),
        (UNLIMITED_AS_NULL, -1.0, '"it": null'),
        (Login, {"password": "tea"}, '"it": {"password": "tea"}'),
        (int, pydantic.Field(1, validation_alias=pydantic.AliasChoices("a", "b"), serialization_alias="b"), '"b": 1'),
    ],
)
def test_an_ordinary_field_of_a_model_is_stored(annotation: Any, default: Any, stored: str) -> None:
    model = pydantic.create_model("Model", it=(annotation, default))
    data = encode(model, model())
    assert data.decode() == "{" + stored + "}"
    assert encode(model, decode(model, data)) == data


@pytest.mark.parametrize(
    ("annotation", "field", "value"),
    [
        (Any, ..., date(2026, 3, 1)),
        (int, pydantic.Field(1, exclude=True), 2),
        (str | None, pydantic.Field(None, exclude=True), "tea"),
        (int | str, pydantic.Field("auto", exclude=True), 2),
        (int | str, pydantic.Field("auto", validation_alias=pydantic.AliasPath("db", "port")), 2),
        (Annotated[int | str, pydantic.PlainSerializer(lambda _: "***")], ..., 2),
        (Annotated[list[str | None], pydantic.PlainSerializer(lambda each: [None] * len(each))], ..., ["tea"]),
        (Login, ..., MORE),
        (tuple[Login, ...], ..., [MORE]),
        (Hidden, ..., {"tokne": "tea"}),
        (Hidden, ..., {"token": "tea"}),
        (dict[str, Any], ..., {"rate": float("inf")}),
    ],
)
def test_a_field_that_would_change_is_named_with_the_cure(annotation: Any, field: Any, value: Any) -> None:
    model = pydantic.create_model("Model", it=(annotation, field))
    with pytest.raises(ValueError, match=r"^at 'it': .* would be read back as .*; give the field its exact type"):
        encode(model, model.model_construct(it=value))


@pytest.mark.parametrize("alias", ["URL", pydantic.AliasChoices("a", "b"), pydantic.AliasPath("db", "url")])
def test_a_key_that_a_model_writes_and_reads_keeps_its_name(alias: Any) -> None:
    class Model(pydantic.BaseModel, populate_by_name=True):
        url: str = pydantic.Field("", validation_alias=alias)

    assert encode(Model, Model(url="a")) == b'{"url": "a"}'


def test_the_object_that_an_alias_reads_from_is_named_if_it_has_to_go() -> None:
    class Model(pydantic.BaseModel, populate_by_name=True):
        port: int = pydantic.Field(1, validation_alias=pydantic.AliasPath("db", "port"))

    data = encode(Model, Model(port=6))
    assert with_unknown_keys(Model, data, b'{"db": {"port": 5}}') == data
    assert rebuilt(Model, data, b'{"db": {"port": 5, "host": "a"}}') == ({"port": 6}, {"db"})


class Sized(pydantic.BaseModel):
    size: int

    @pydantic.computed_field
    def twice(self) -> int:
        return 2 * self.size


@dataclass
class Box:
    items: deque[Sized]


@pytest.mark.parametrize("key", ["box", "old"])
def test_a_computed_key_goes_at_any_depth(key: str) -> None:
    model = pydantic.create_model(
        "Model", box=(Box, pydantic.Field(validation_alias=pydantic.AliasChoices("box", "old")))
    )
    data = encode(model, model(box=Box(deque([Sized(size=3)]))))
    assert with_unknown_keys(model, data, json.dumps({key: {"items": [{"size": 1, "twice": 2}]}}).encode()) == data


def test_only_the_key_that_would_undo_the_change_is_dropped() -> None:
    class Flag(pydantic.BaseModel):
        id: int
        is_on: bool = True

        @pydantic.model_validator(mode="before")
        @classmethod
        def migrate(cls, plain: Any) -> Any:
            return plain | {"is_on": False} if plain.get("is_off") else plain

    flags = [{"id": each, "is_on": True} for each in range(200)]
    data = json.dumps(flags).encode()
    stored = json.dumps([flag | {"is_off": True, "new": 1} for flag in flags]).encode()
    assert rebuilt(list[Flag], data, stored) == ([flag | {"new": 1} for flag in flags], {"is_off"})
    stored = json.dumps([flag | {"is_off": True, f"new{flag['id']}": 1} for flag in flags]).encode()
    with pytest.raises(ValueError, match=r"one of 201 stored keys .* would undo the change"):
        rebuilt(list[Flag], data, stored)


@dataclass
class Uncompared:
    password: pydantic.SecretStr = field(compare=False)
    rate: float | None = field(compare=False)


@pytest.mark.parametrize("alias", [str, str.upper])
def test_a_field_that_is_not_compared_is_stored_too(alias: Any) -> None:
    class Model(pydantic.BaseModel, alias_generator=alias):
        it: Uncompared

    stored = json.dumps({alias("it"): {alias("password"): "tea", alias("rate"): "inf"}}).encode()
    assert encode(Model, decode(Model, stored)) == stored


def test_a_secret_whose_field_is_unclear_is_not_stored_masked() -> None:
    @dataclass
    class Partly(Uncompared):
        note: Annotated[str, pydantic.Field(exclude=True)] = ""

    model = pydantic.create_model("Model", __config__={"alias_generator": str.upper}, it=(Partly, ...))
    with pytest.raises(ValueError, match="a secret would be stored masked"):
        encode(model, decode(model, b'{"IT": {"PASSWORD": "tea", "RATE": 1}}'))


class Hinted(pydantic.Secret[str]):
    def _display(self) -> str:
        return "**" + self.get_secret_value()[-1]


@pytest.mark.parametrize(("kind", "stored"), [(Hinted, "tea"), (dict[pydantic.SecretStr, int], {"tea": 1})])
def test_no_mask_is_stored_in_a_field_that_is_not_compared(kind: Any, stored: Any) -> None:
    model = pydantic.create_model("Model", it=(make_dataclass("It", [("secret", kind, field(compare=False))]), ...))
    with pytest.raises(ValueError, match="a secret would be stored masked"):
        encode(model, decode(model, json.dumps({"it": {"secret": stored}}).encode()))


def test_a_model_that_only_refers_to_a_secret_is_not_asked_for_it() -> None:
    class Reference(pydantic.BaseModel):
        variable: str

        def get_secret_value(self) -> str:
            raise KeyError(self.variable)

    assert encode(list[Reference], [Reference(variable="A")]) == b'[{"variable": "A"}]'


def test_a_secret_that_a_model_loads_itself_stays_masked() -> None:
    loaded = Annotated[pydantic.SecretStr, pydantic.AfterValidator(lambda _: pydantic.SecretStr("tea"))]
    model = pydantic.create_model("Model", password=(loaded, ...))
    assert encode(model, model(password="")) == b'{"password": "**********"}'


@pytest.mark.parametrize("secret", [pydantic.SecretStr("tea"), pydantic.SecretBytes(b"\xff")])
def test_a_secret_from_the_environment_stays_out_of_the_znode(secret: Any) -> None:
    key = pydantic.Field(default_factory=lambda: secret, validation_alias="KEY")
    model = pydantic.create_model("Model", key=(type(secret), key))
    stored = b'{"key": "**********", "new": 1}'
    assert with_unknown_keys(model, encode(model, model()), stored) == stored
    outer = pydantic.create_model("Outer", it=(model, pydantic.Field(default_factory=model, validation_alias="IT")))
    assert with_unknown_keys(outer, encode(outer, outer()), b'{"IT": {}}') == b'{"it": {"key": "**********"}}'


def test_asterisks_are_taken_for_a_mask_exactly_if_there_is_a_secret() -> None:
    @dataclass
    class Inner:
        text: str
        login: Login | None
        note: Annotated[str, pydantic.Field(exclude=True)] = field(default="", compare=False)

    outer = make_dataclass("Outer", [("inner", Inner, field(compare=False))])
    model = pydantic.create_model("Model", __config__={"alias_generator": str.upper}, it=(outer, ...))
    stored = b'{"IT": {"INNER": {"TEXT": "**********", "LOGIN": null}}}'
    assert encode(model, decode(model, stored)) == stored
    with pytest.raises(ValueError, match="a secret would be stored masked"):
        encode(model, decode(model, stored.replace(b"null", b'{"password": "tea"}')))


@pytest.mark.parametrize("step", [0, 1], ids=["steady dumps", "dumps that differ"])
def test_a_kept_key_does_not_override_a_change_with_a_value_of_another_type(step: int) -> None:
    stamps = itertools.count(step=step)

    class Model(pydantic.BaseModel):
        hosts: str | list[str]

        @pydantic.model_validator(mode="before")
        @classmethod
        def migrate(cls, plain: Any) -> Any:
            return {"hosts": plain["hosts"] or plain.get("servers", "")}

        @pydantic.model_serializer
        def stamp(self) -> Any:
            return {"hosts": self.hosts, "stamp": next(stamps)}

    data = with_unknown_keys(Model, encode(Model, Model(hosts="")), b'{"hosts": ["a"], "servers": ["a"]}')
    assert json.loads(data) | {"stamp": 0} == {"hosts": "", "stamp": 0}


@dataclass(eq=False)
class Ring:
    next: Any = None


RING = Ring()
RING.next = RING


@pytest.mark.parametrize(
    "make", [lambda _: RING, lambda it: namedtuple("Made", "a")(it)], ids=["a cycle", "a new class"]
)
def test_unknown_keys_stay_whatever_a_validator_makes_of_a_field(make: Any) -> None:
    made = Annotated[Any, pydantic.AfterValidator(make), pydantic.PlainSerializer(lambda _: 1)]
    model = pydantic.create_model("Model", it=(made, ...))
    assert with_unknown_keys(model, encode(model, model(it=1)), b'{"it": 1, "new": 2}') == b'{"it": 1, "new": 2}'


@dataclass
class Item:
    size: int


@dataclass
class Converting:
    items: list

    def __post_init__(self) -> None:
        self.items[:] = [Item(each["size"]) if isinstance(each, dict) else each for each in self.items]


def test_unknown_keys_stay_if_a_dataclass_converts_its_list_in_place() -> None:
    stored = b'{"items": [{"size": 1, "new": 2}]}'
    assert with_unknown_keys(Converting, encode(Converting, decode(Converting, stored)), stored) == stored


def test_objects_that_all_link_to_each_other_are_looked_at_once() -> None:
    class Peer(pydantic.BaseModel):
        id: int
        peers: list = pydantic.Field([], exclude=True)

        def __eq__(self, other: Any) -> bool:
            return self.id == other.id

        __hash__ = None

    def link(peers: list[Peer]) -> list[Peer]:
        for each in peers:
            each.peers = [*peers]
        return peers

    model = pydantic.create_model("Model", all=(Annotated[list[Peer], pydantic.AfterValidator(link)], ...))
    stored = json.dumps({"all": [{"id": each} for each in range(30)], "new": 1}).encode()
    assert with_unknown_keys(model, encode(model, decode(model, stored)), stored) == stored


def test_unknown_keys_stay_although_each_dump_differs() -> None:
    nonces = itertools.count()
    salted = Annotated[
        str,
        pydantic.BeforeValidator(lambda it: it.partition(":")[0]),
        pydantic.PlainSerializer(lambda it: f"{it}:{next(nonces)}"),
    ]
    model = pydantic.create_model("Model", token=(salted, ...))
    data = with_unknown_keys(model, encode(model, model(token="b")), b'{"token": "a:7", "new": 1}')
    assert decode(model, data).token == "b" and json.loads(data)["new"] == 1


def test_a_computed_key_is_not_kept_with_its_old_value() -> None:
    model = pydantic.create_model("Model", items=(dict[int, list[Sized]], pydantic.Field(validation_alias="all")))
    stored = b'{"all": {"1": [{"size": 1, "twice": 2}]}, "twice": 7}'
    data = with_unknown_keys(model, encode(model, model(all={1: [Sized(size=3)]})), stored)
    assert json.loads(data) == {"all": {"1": [{"size": 3}]}, "twice": 7}


def test_a_model_may_read_the_key_that_it_computes() -> None:
    class Model(pydantic.BaseModel, populate_by_name=True):
        raw: str = pydantic.Field(validation_alias="url")

        @pydantic.computed_field
        def url(self) -> str:
            return self.raw.rstrip("/")

    assert with_unknown_keys(Model, encode(Model, Model(raw="b/")), b'{"url": "a/"}') == b'{"raw": "b/"}'


@pytest.mark.parametrize(("alias", "written", "read"), [("serialization", "a", "it"), ("validation", "it", "a")])
def test_a_one_way_alias_is_mended_only_for_a_value_that_needs_it(alias: str, written: str, read: str) -> None:
    model = pydantic.create_model("Model", it=(int, pydantic.Field(1, **{f"{alias}_alias": "a"})))
    default, other = encode(model, model()), encode(model, model(**{read: 2}))
    assert (json.loads(default), json.loads(other)) == ({written: 1}, {read: 2})
    assert with_unknown_keys(model, other, default) == other
    assert json.loads(with_unknown_keys(model, default, other)) == {read: 1}  # Another program's default may differ.


def test_a_stored_alias_is_not_given_a_default_that_it_would_read_as_another_value() -> None:
    in_ms = Annotated[int, pydantic.AfterValidator(lambda it: 1000 * it)]
    model = pydantic.create_model("Model", timeout_ms=(in_ms, pydantic.Field(5000, validation_alias="timeout_s")))
    assert decode(model, with_unknown_keys(model, encode(model, model()), b'{"timeout_s": 5}')).timeout_ms == 5000


def test_a_deprecated_field_is_stored_without_a_warning() -> None:
    model = pydantic.create_model("Model", it=(Path, pydantic.Field("data", deprecated=True)))
    stored = b'{"it": "data", "new": 1}'
    assert with_unknown_keys(model, encode(model, model()), stored) == stored


def test_a_validator_may_fail_on_the_mask_of_a_secret() -> None:
    login = Annotated[
        pydantic.SecretStr, pydantic.AfterValidator(lambda it: it.get_secret_value().split(":")[1] and it)
    ]
    model = pydantic.create_model("Model", it=(login, ...))
    assert encode(model, model(it="a:b")) == b'{"it": "a:b"}'


class Host(pydantic.BaseModel):
    name: str
    weight: int = pydantic.Field(1, validation_alias=pydantic.AliasChoices("share", "weight"))


class Older(pydantic.BaseModel):
    main: Host | None = None
    hosts: list[Host] = []
    by_name: dict[str, Host] = {}


A, B = {"name": "a", "weight": 1}, {"name": "b", "weight": 1}
EAST, WEST, HEAVY = {"zone": "east"}, {"zone": "west"}, {"weight": 2}


@pytest.mark.parametrize(
    ("stored", "new", "expected"),
    [
        ({"new": [1]}, {"main": A}, {"main": A, "new": [1]}),
        ({"main": A | EAST}, {"main": A | HEAVY}, {"main": A | HEAVY | EAST}),
        ({"main": A | EAST}, {}, {}),
        ({"main": {"name": "a", "share": 1} | EAST}, {"main": A | HEAVY}, {"main": A | HEAVY | EAST}),
        ({"hosts": [A | EAST, B | WEST]}, {"hosts": [B, A | HEAVY]}, {"hosts": [B | WEST, A | HEAVY | EAST]}),
        ({"hosts": [A | EAST, B | WEST]}, {"hosts": [B]}, {"hosts": [B | WEST]}),
        ({"hosts": [A | EAST, B | WEST]}, {"hosts": [B | HEAVY]}, {"hosts": [B | HEAVY | WEST]}),
        ({"hosts": [A | EAST, B]}, {"hosts": [B | HEAVY, A | HEAVY]}, {"hosts": [B | HEAVY, A | HEAVY | EAST]}),
        ({"hosts": [A]}, {"hosts": [B]}, {"hosts": [B]}),
        ({"hosts": [B | WEST]}, {"hosts": [A, B]}, {"hosts": [A, B | WEST]}),
        ({"by_name": {"a": A | EAST, "b": B | WEST}}, {"by_name": {"b": B}}, {"by_name": {"b": B | WEST}}),
    ],
)
def test_the_keys_of_a_newer_model_stay_with_their_object(stored: Any, new: Any, expected: Any) -> None:
    data = with_unknown_keys(Older, encode(Older, Older(**new)), json.dumps(stored).encode())
    assert json.loads(data) == Older().model_dump() | expected


def test_unknown_keys_are_not_given_to_an_item_with_another_name() -> None:
    data = encode(Older, Older(hosts=[B]))
    assert rebuilt(Older, data, json.dumps({"hosts": [A | EAST]}).encode()) == (json.loads(data), {"zone"})


@settings(max_examples=60, derandomize=True)
@given(st.lists(st.integers(0, 65535), min_size=8))
def test_the_order_of_a_set_costs_no_unknown_key(ports: list[int]) -> None:
    model, stored = pydantic.create_model("Model", ports=(set[int], ...)), json.dumps({"ports": ports} | EAST).encode()
    data = encode(model, decode(model, stored))
    result, _ = rebuilt(model, data, stored)
    assert (sorted(result.pop("ports")), result) == (sorted(set(ports)), EAST)


@pytest.mark.parametrize("hosts", [[A | EAST, B | WEST], [B | WEST, A | EAST]])
def test_items_that_a_model_reorders_keep_their_own_unknown_keys(hosts: Any) -> None:
    host = pydantic.create_model("Frozen", __config__={"frozen": True}, name=(str, ...), weight=(int, ...))
    model, stored = pydantic.RootModel[frozenset[host]], json.dumps(hosts).encode()
    data = with_unknown_keys(model, encode(model, decode(model, stored)), stored)
    assert sorted(json.loads(data), key=str) == [A | EAST, B | WEST]


class Node(pydantic.BaseModel, frozen=True):
    name: str
    size: int
    port: int


def validated(function: Any) -> Any:
    return Annotated[list[Node], pydantic.AfterValidator(function)]


class Site(pydantic.BaseModel):
    main: Node | None = pydantic.Field(None, validation_alias=pydantic.AliasChoices("main", "primary"))
    spare: Node | None = None
    by_name: dict[Annotated[str, pydantic.AfterValidator(str.lower)], Node] = {}
    listed: list[Node] = []
    ranked: validated(lambda nodes: sorted(nodes, key=lambda node: -node.port)) = []
    filtered: validated(lambda nodes: [node for node in nodes if node.size]) = []
    unordered: frozenset[Node] = frozenset()


PLACES = ["main", "spare", "by_name/x", "by_name/y", "listed", "ranked", "filtered", "unordered"]


def site_of(nodes: list[tuple[str, dict[str, Any]]]) -> dict[str, Any]:
    site: dict[str, Any] = {}
    for place, node in nodes:
        if place.startswith("by_name/"):
            site.setdefault("by_name", {})[place[-1]] = node
        else:
            site[place] = [*site.get(place, []), node] if place.endswith("ed") else node
    return site


def nodes_in(value: Any) -> list[dict[str, Any]]:
    if isinstance(value, dict) and "port" in value:
        return [value]
    return [node for part in (value.values() if isinstance(value, dict) else value or ()) for node in nodes_in(part)]


@settings(max_examples=300, derandomize=True, deadline=None)
@given(st.randoms(use_true_random=True))
def test_an_update_leaves_each_unknown_key_with_its_object(random: Random) -> None:
    """A node's port is its own, so it shows whose key is whose. Objects are moved, copied with a change, or removed."""
    spelling = random.choice([{}, {"main": "primary", "by_name/x": "by_name/X"}])
    places = random.sample(PLACES, 3)
    before = [
        (spelling.get(place, place), {"name": f"n{port}", "size": random.randrange(3), "port": port, "owner": port})
        for port, place in enumerate(random.choices(places, k=6))
    ]
    stored = json.dumps(site_of(before) | EAST).encode()
    old = decode(Site, stored)
    update = Update(Site, stored, old)
    nodes = [old.main, old.spare, *old.by_name.values(), *old.listed, *old.ranked, *old.filtered, *old.unordered]
    after = [
        (random.choice(places), random.choice([node, node.model_copy(update={"size": random.randrange(3)})]))
        for node in random.sample(nodes, len(nodes) - 1)
        if node is not None
    ]
    new = Site(**site_of(after))
    result = json.loads(update.encode(new).data)
    assert result.pop("zone") == "east" and Site(**result) == new
    for node in nodes_in(result):
        assert node["owner"] == node["port"]


@settings(max_examples=100, derandomize=True, deadline=None)
@given(st.randoms(use_true_random=True), st.sampled_from(["listed", "ranked", "unordered"]), st.booleans())
def test_one_changed_or_removed_item_with_a_name_is_never_refused(random: Random, place: str, is_removed: bool) -> None:
    nodes = [{"name": name, "size": random.randrange(2), "port": random.randrange(2), "owner": name} for name in "abcd"]
    new = [*nodes[1:], *[nodes[0] | {"size": random.randrange(3)}] * (not is_removed)]
    stored = json.dumps({place: random.sample(nodes, 4)}).encode()
    data = with_unknown_keys(Site, encode(Site, Site(**{place: random.sample(new, len(new))})), stored)
    assert sorted(json.loads(data)[place], key=str) == sorted(new, key=str)


@pytest.mark.parametrize(
    ("stored", "new"),
    [
        ([A | EAST, A | HEAVY], [A | {"weight": 3}, A | HEAVY]),
        ([A | EAST], [A | HEAVY] * 2),
        ([A | EAST, A | WEST], [A]),
        ([A | EAST, A | WEST], [A | HEAVY, A]),
    ],
)
def test_copies_that_share_a_name_are_refused_if_their_keys_are_unclear(stored: Any, new: Any) -> None:
    with pytest.raises(ValueError, match=r"unclear which list item owns the unknown keys \['zone'\]"):
        rebuilt(Older, encode(Older, Older(hosts=new)), json.dumps({"hosts": stored}).encode())


def test_a_former_name_is_not_taken_for_an_unknown_key() -> None:
    stored, data = b'{"hosts": [{"name": "a", "share": 2}]}', encode(Older, Older(hosts=[B]))
    assert with_unknown_keys(Older, data, stored) == data


class Renamed(pydantic.BaseModel, populate_by_name=True):
    page_size: int = pydantic.Field(1, alias="pageSize")
    password: str = pydantic.Field("new", validation_alias=pydantic.AliasChoices("password", "pw"))
    slugs: dict[Annotated[str, pydantic.AfterValidator(str.lower)], int] = {"a": 1}
    retries: int = pydantic.Field(0, exclude=True)
    token: str = pydantic.Field("", exclude=True)
    main: Host = Host(name="a")


@pytest.mark.parametrize("stored", [{"page_size": 3}, {"pw": "old"}, {"slugs": {"A": 1}}, {"retries": 4}])
def test_a_key_that_a_model_reads_but_does_not_write_leaves_no_stale_copy(stored: Any) -> None:
    data, main = encode(Renamed, Renamed()), {"main": A | {"page_size": 9, "pw": "its own"}}
    result = with_unknown_keys(Renamed, data, json.dumps(stored | main | EAST).encode())
    assert json.loads(result) == json.loads(data) | main | EAST


def test_a_large_dict_whose_keys_a_model_converts_is_not_read_once_for_each_key() -> None:
    seen = []

    class Hosts(pydantic.BaseModel):
        hosts: dict[str, Host]

        @pydantic.field_validator("hosts")
        @classmethod
        def lower(cls, hosts: dict[str, Host]) -> dict[str, Host]:
            seen.extend(hosts)
            return {key.lower(): host for key, host in hosts.items()}

    hosts = {f"Host{number}": A for number in range(300)}
    stored = json.dumps({"hosts": hosts} | EAST).encode()
    data = encode(Hosts, decode(Hosts, stored))
    assert json.loads(with_unknown_keys(Hosts, data, stored)) == json.loads(data) | EAST
    assert len(seen) < 20 * len(hosts)
    result, _ = rebuilt(Hosts, data, json.dumps({"hosts": hosts | {"Host7": A | EAST}}).encode())
    assert result["hosts"] == json.loads(data)["hosts"] | {"host7": A | EAST}


def test_a_kept_key_never_undoes_the_update() -> None:
    data = encode(Renamed, Renamed())
    assert json.loads(with_unknown_keys(Renamed, data, b'{"token": "old", "new": 1}')) == json.loads(data) | {"new": 1}


@dataclass
class NewerPool(Pool):
    zone: str = "east"


def test_a_dataclass_reads_and_keeps_what_a_newer_one_has_stored() -> None:
    stored = encode(NewerPool, NewerPool(1, zone="west"))
    assert decode(Pool | None, stored) == Pool(1)
    assert decode(NewerPool, with_unknown_keys(Pool, encode(Pool, Pool(2)), stored)) == NewerPool(2, zone="west")


def test_a_union_prefers_the_dataclass_that_knows_all_keys() -> None:
    kind = list[Pool] | list[NewerPool]
    assert decode(kind, encode(kind, [NewerPool(1)])) == [NewerPool(1)]


@settings(max_examples=60)
@given(*[st.recursive(st.integers(0, 2), lambda each: st.lists(each) | st.dictionaries(st.text("ab"), each))] * 2)
def test_a_type_that_ignores_nothing_is_stored_as_it_is(old: Any, new: Any) -> None:
    assert with_unknown_keys(Any, encode(Any, new), encode(Any, old)) == encode(Any, new)


@pytest.mark.parametrize(("annotation", "default"), [(pydantic.SecretStr, "tea"), (pydantic.ByteSize, "1MiB")])
def test_a_default_that_cannot_be_dumped_is_named_with_the_cure(annotation: Any, default: str) -> None:
    inner = pydantic.create_model("Inner", it=(annotation, default))
    outer = pydantic.create_model("Outer", inner=(inner, inner()))
    with pytest.raises(ValueError, match=r"Inner\.it cannot be dumped.*validate_default=True"):
        encode(outer, outer())
