"""The manual's rule for unknown keys, on everyday updates of dataclasses and models."""

import json
from collections.abc import Callable
from copy import deepcopy
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Annotated, Any

import pydantic
import pytest
from typing_extensions import TypedDict

from zkstore.client.recipes.setting.codec import decode
from zkstore.client.recipes.setting.update import Update


@dataclass
class Shard:
    region: str
    name: str
    load: int = 0


@dataclass
class Cluster:
    leader: Shard
    others: list[Shard]


def updated(kind: Any, stored: Any, function: Callable[[Any], Any]) -> tuple[Any, set[str]]:
    """Return what an update stores, and the keys of which it warns."""
    data = json.dumps(stored).encode()
    old = decode(kind, data)
    update = Update(kind, data, old)
    return json.loads(update.encode(function(old)).data), update.dropped | update.passed_on


def rotate(old: Cluster) -> Cluster:
    return Cluster(old.others[0], [*old.others[1:], old.leader])


def rename_in_place(old: Cluster) -> Cluster:
    old.leader.name, old.others[0].name = "b", "a"
    return old


@pytest.mark.parametrize("is_in_a_model", [False, True])
@pytest.mark.parametrize(
    ("function", "racks", "warns"),
    [
        pytest.param(rotate, "bB cC aA", False, id="moved"),
        pytest.param(lambda old: rotate(deepcopy(old)), "bB cC aA", False, id="copies moved"),
        pytest.param(rename_in_place, "bA aB cC", False, id="renamed"),
        pytest.param(lambda old: Cluster(replace(old.others[1], load=9), []), "cC", False, id="a copy promoted"),
        pytest.param(lambda old: Cluster(old.leader, [old.leader]), "aA aA", False, id="in two places"),
        pytest.param(lambda old: Cluster(Shard("eu", "d"), [old.leader, *old.others]), "d aA bB cC", False, id="added"),
        pytest.param(lambda old: Cluster(Shard("eu", "d"), old.others), "dA bB cC", True, id="a field replaced"),
        pytest.param(lambda old: Cluster(old.leader, [Shard("eu", "d"), old.others[1]]), "aA d cC", True, id="an item"),
    ],
)
def test_a_key_follows_its_object_then_its_name_then_its_place(
    function: Callable[[Cluster], Cluster], racks: str, warns: bool, is_in_a_model: bool
) -> None:
    leader, *others = ({"region": "eu", "name": name, "load": 1, "rack": name.upper()} for name in "abc")
    stored = {"leader": leader, "others": others}
    if is_in_a_model:
        model = pydantic.RootModel[Cluster]
        result, warned = updated(model, stored, lambda old: model(function(old.root)))
    else:
        result, warned = updated(Cluster, stored, function)
    assert " ".join(each["name"] + each.get("rack", "") for each in [result["leader"], *result["others"]]) == racks
    assert warned == ({"rack"} if warns else set())


class Release(TypedDict):
    version: str


def test_objects_without_a_name_keep_their_places_when_they_swap_values() -> None:
    model = pydantic.RootModel[dict[str, Release]]
    stored = {"test": {"version": "2", "by": "ann"}, "live": {"version": "1", "by": "bob"}}
    result = updated(model, stored, lambda _: model({"test": {"version": "1"}, "live": {"version": "2"}}))
    assert result == ({"test": {"version": "1", "by": "ann"}, "live": {"version": "2", "by": "bob"}}, set())


class Link(pydantic.BaseModel, frozen=True):
    target: pydantic.HttpUrl


@pytest.mark.parametrize("links", [list[Link], set[Link]])
def test_items_that_reading_changes_keep_their_own_keys(links: Any) -> None:
    stored = [{"target": f"http://{name}", "note": name} for name in "abcdefgh"]
    result, _ = updated(pydantic.RootModel[links], stored, deepcopy)
    assert {each["note"]: each["target"] for each in result} == {name: f"http://{name}/" for name in "abcdefgh"}


def test_items_that_a_serializer_sorts_keep_their_own_keys() -> None:
    tag = pydantic.create_model("Tag", text=(str, ...))
    model = pydantic.RootModel[Annotated[list[tag], pydantic.PlainSerializer(lambda tags: sorted(tags, key=str))]]
    stored = [{"text": text, "note": text} for text in "cab"]
    result, _ = updated(model, stored, lambda old: model(old.root[1:]))
    assert result == stored[1:]


def test_a_validator_sees_only_values_that_were_stored_or_given() -> None:
    seen = set()
    folder = Annotated[Path, pydantic.BeforeValidator(lambda it: seen.add(it) or it)]
    model = pydantic.create_model("Model", it=(folder, pydantic.Field(validation_alias="was")))
    result, _ = updated(model, {"was": "stored", "new": 1}, lambda old: old.model_copy(update={"it": "given"}))
    assert (result, seen) == ({"was": "given", "new": 1}, {"stored", "given"})


def test_the_number_of_readings_does_not_grow_with_the_unknown_keys() -> None:
    def readings(count: int) -> int:
        seen = []
        model = pydantic.create_model(
            "Model", it=(Annotated[int, pydantic.AfterValidator(lambda it: seen.append(it) or it)], ...)
        )
        stored = [{"it": number, f"new{number}": 1} for number in range(count)]
        assert updated(list[model], stored, deepcopy) == (stored, set())
        return seen.count(0)

    assert readings(1) == readings(300) == 3


@dataclass
class Rule:
    priority: int
    pattern: str


RULES = [{"priority": 1, "pattern": "/a", "note": "for a"}, {"priority": 2, "pattern": "/b"}]


def assert_refused(kind: Any, stored: Any, function: Callable[[Any], Any]) -> None:
    with pytest.raises(ValueError, match=r"unclear which .* keys \['note'\].* in place"):
        updated(kind, stored, function)


def exchanged(rules: list[Any]) -> list[Any]:
    return [replace(each, priority=3 - each.priority) for each in rules]


def test_copies_that_exchange_their_first_fields_are_refused_and_the_advice_works() -> None:
    def in_place(rules: list[Rule]) -> list[Rule]:
        for rule in rules:
            rule.priority = 3 - rule.priority
        return rules

    assert_refused(list[Rule], RULES, exchanged)
    assert updated(list[Rule], RULES, in_place) == ([RULES[0] | {"priority": 2}, RULES[1] | {"priority": 1}], set())


def test_a_copy_that_would_lose_its_key_to_an_item_without_one_is_refused() -> None:
    assert_refused(list[Rule], RULES, lambda old: exchanged(old[:1]))


@pytest.mark.parametrize("new", [Rule(1, "/new"), Rule(3, "/a"), Rule(9, "/new")])
def test_a_new_item_never_gets_the_keys_of_a_removed_one(new: Rule) -> None:
    assert_refused(list[Rule], RULES, lambda old: [old[1], new])
    without, _ = updated(list[Rule], RULES, lambda old: old[1:])
    assert updated(list[Rule], without, lambda old: [*old, new]) == ([RULES[1], vars(new)], set())


def test_an_item_without_unknown_keys_may_be_replaced() -> None:
    result = updated(list[Rule], RULES, lambda old: [Rule(2, "/new"), replace(old[0])])
    assert result == ([{"priority": 2, "pattern": "/new"}, RULES[0]], set())


def test_an_item_that_moves_to_another_list_keeps_its_keys_unless_it_is_an_edited_copy() -> None:
    kind, stored = dict[str, list[Rule]], {"on": RULES, "off": []}
    result = updated(kind, stored, lambda old: deepcopy({"on": old["on"][1:], "off": old["on"][:1]}))
    assert result == ({"on": RULES[1:], "off": RULES[:1]}, set())
    assert_refused(kind, stored, lambda old: {"on": old["on"][1:], "off": [Rule(5, "/a")]})


def test_an_item_may_leave_a_list_within_a_list() -> None:
    assert updated(list[list[Rule]], [RULES], lambda old: [old[0][1:]]) == ([RULES[1:]], set())


class Login(pydantic.BaseModel):
    user: str = pydantic.Field("", validation_alias="login")
    password: pydantic.SecretStr


def test_copies_of_models_with_aliases_and_secrets_are_equal_to_their_originals() -> None:
    stored = [{"login": "ann", "password": word, "note": word} for word in ("one", "two")]
    assert updated(list[Login], stored, lambda old: deepcopy(old[::-1])) == (stored[::-1], set())


@dataclass
class RoutedRule(Rule):
    fallback: Rule


def test_the_keys_within_an_item_are_unclear_only_if_their_object_was_copied_too() -> None:
    stored = [{"priority": each["priority"], "pattern": "/", "fallback": each} for each in RULES]
    assert_refused(list[RoutedRule], stored, lambda old: exchanged(deepcopy(old)))
    assert [each["fallback"] for each in updated(list[RoutedRule], stored, exchanged)[0]] == RULES


@dataclass
class Backend:
    priority: int
    host: str
    port: int


def test_a_name_that_two_items_share_does_not_tell_their_copies_apart() -> None:
    stored = [{"priority": number, "host": "db", "port": number, "note": number} for number in (1, 2)]
    assert_refused(list[Backend], stored, exchanged)


def test_a_name_that_is_unique_in_its_list_tells_a_copy_apart() -> None:
    stored = {zone: [{"priority": 1, "host": "db", "port": int(zone), "note": zone}] for zone in "12"}
    result, _ = updated(
        dict[str, list[Backend]], stored, lambda old: {zone: [Backend(1, "db", 3 - int(zone))] for zone in old}
    )
    assert [items[0]["note"] for items in result.values()] == ["1", "2"]


def test_a_dict_key_tells_copies_apart() -> None:
    stored = dict(zip("ab", RULES, strict=True))
    result, warned = updated(dict[str, Rule], stored, lambda _: {"a": Rule(1, "/b"), "b": Rule(2, "/a")})
    assert (result["a"]["note"], warned) == ("for a", {"note"})


@dataclass
class CountedRule(Rule):
    hits: int = 0


@pytest.mark.parametrize("patterns", [["/b", "/a"], ["/new", "/a", "/b"], ["/b"]])
@pytest.mark.parametrize("hits", [0, 7])
def test_renumbered_copies_are_refused_whatever_else_changes(patterns: list[str], hits: int) -> None:
    rules = [CountedRule(priority, pattern, hits) for priority, pattern in enumerate(patterns, start=1)]
    stored = [{**each, "hits": 0} for each in RULES]
    assert_refused(dict[str, list[CountedRule]], {"in": stored, "out": stored}, lambda old: {**old, "in": rules})
