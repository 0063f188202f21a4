"""The lock checks, on scenarios that each keep or violate one guarantee."""

from typing import Any

import pytest

from tools.crash.torture.actor import Recipe
from tools.crash.torture.evidence import CREATED, DELETED, SET, Evidence, JournalEntry, LoggedChange
from tools.crash.torture.locks import ElectionRecipe, LockRecipe, ReadWriteRecipe, SemaphoreRecipe

PLACE = "/lock-0"
OPERATOR = 99


class Scenario:
    """A scenario in which each step takes one second and one zxid."""

    def __init__(self, *asking: str) -> None:
        self.evidence = Evidence(PLACE, notes := [], changes := [])
        self._notes, self._changes = notes, changes
        self._now = 0
        self._czxids: dict[str, int] = {}
        for name in asking:
            self._czxids[name] = self._now + 1
            self._change(name, CREATED, f"{PLACE}/line/{name}")

    def _change(self, name: str, what: str, path: str, session_id: int = 0) -> Scenario:
        self._now += 1
        session_id = session_id or self._czxids[name]
        self._changes.append(LoggedChange(self._now, session_id, what, path, name.encode(), what == CREATED))
        return self

    def notes(self, name: str, what: str, **facts: Any) -> Scenario:
        self._now += 1
        self._notes.append(JournalEntry(self._now, PLACE, self._czxids[name], name, what, facts))
        return self

    def enters(self, name: str, *, for_s: int = 100, fence: int = 0) -> Scenario:
        self.notes(name, "entered", fence=fence or self._czxids[name])
        return self.notes(name, "sure", until_s=self._now + 1.5 + for_s)

    def writes(self, name: str) -> Scenario:
        return self._change(name, SET, PLACE)

    def is_deleted(self, name: str, by: int = 0) -> Scenario:
        return self._change(name, DELETED, f"{PLACE}/line/{name}", by)

    def leaves(self, name: str) -> Scenario:
        return self.notes(name, "left").is_deleted(name)

    def breaks(self, recipe: type[Recipe] = LockRecipe) -> set[str]:
        return {violation.kind for violation in recipe().check(self.evidence)}


def test_consecutive_holders_violate_nothing() -> None:
    scenario = Scenario("a", "b").enters("a").writes("a").notes("a", "committed").leaves("a").enters("b").leaves("b")
    assert scenario.breaks() == set()
    assert LockRecipe().stats(scenario.evidence) == {
        "times held": 2,
        "changes of holder": 1,
        "guarded writes in the log": 1,
        "late writes that fences stopped": 0,
    }


@pytest.mark.parametrize(("for_s", "broken"), [(0, set()), (100, {"too many holders"})])
def test_a_session_must_not_expire_within_the_time_that_its_holder_was_promised(for_s: int, broken: set[str]) -> None:
    assert Scenario("a", "b").enters("a", for_s=for_s).is_deleted("a").enters("b").breaks() == broken


def test_a_holder_whose_znode_an_operator_deleted_may_be_wrong_but_may_not_write() -> None:
    scenario = Scenario("a", "b").enters("a").is_deleted("a", by=OPERATOR).enters("b")
    assert scenario.breaks() == set()
    assert scenario.writes("a").breaks() == {"former holder's write logged"}


@pytest.mark.parametrize(("fences", "broken"), [((1, 2), set()), ((None, None), {"former holder's write stored"})])
def test_only_a_fence_stops_a_late_write_to_the_storage(fences: tuple[int | None, ...], broken: set[str]) -> None:
    scenario = Scenario("a", "b").enters("a", for_s=0).is_deleted("a").enters("b")
    scenario.notes("b", "stored", fence=fences[1]).notes("a", "stored", fence=fences[0])
    assert scenario.breaks() == broken
    assert LockRecipe().stats(scenario.evidence)["late writes that fences stopped"] == (0 if broken else 1)


def test_a_fence_must_grow() -> None:
    assert Scenario("a", "b").enters("a", fence=7).leaves("a").enters("b", fence=7).breaks() == {"fence did not grow"}


def test_no_contender_may_overtake_an_earlier_one() -> None:
    assert Scenario("a", "b").enters("b").leaves("b").breaks() == {"out of turn"}


def test_an_acknowledged_write_must_be_in_the_log() -> None:
    assert Scenario("a").enters("a").notes("a", "committed").breaks() == {"write lost"}


def test_readers_share_in_any_order_but_not_with_a_writer() -> None:
    scenario = Scenario("a-reads", "b-reads", "c").enters("b-reads").enters("a-reads")
    assert scenario.breaks(ReadWriteRecipe) == set()
    assert scenario.enters("c").breaks(ReadWriteRecipe) == {"too many holders", "out of turn"}


def test_a_reader_may_not_pass_a_writer_that_waits() -> None:
    assert Scenario("a-reads", "b", "c-reads").enters("a-reads").enters("c-reads").breaks(ReadWriteRecipe) == {
        "out of turn"
    }


def test_a_semaphore_has_no_more_holders_than_leases() -> None:
    scenario = Scenario("a", "b", "c", "d").enters("b").enters("a").leaves("b").enters("c")
    assert scenario.breaks(SemaphoreRecipe) == set()
    assert scenario.enters("d").breaks(SemaphoreRecipe) == {"too many holders", "out of turn"}


@pytest.mark.parametrize(("named", "broken"), [("a", set()), ("b", {"wrong leader"}), (None, {"wrong leader"})])
def test_a_leader_must_be_named_as_the_leader(named: str | None, broken: set[str]) -> None:
    assert Scenario("a", "b").enters("a").notes("a", "saw", leader=named).breaks(ElectionRecipe) == broken
