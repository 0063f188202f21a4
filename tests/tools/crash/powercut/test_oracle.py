"""The oracle's verdict on recovered states that are correct, too old, too new or inconsistent."""

from random import Random

from tools.crash.powercut.events import Event, Marker, Recording
from tools.crash.powercut.oracle import BEGINNING, Oracle, RecoveredState, content_of
from tools.crash.powercut.writer import HistoryWriter
from zkstore.protocol.messages import ENROLLED, FRESH


class Scenario:
    """A sequence of markers, with the state of a disk that has lost nothing after each append."""

    def __init__(self) -> None:
        self.writer = HistoryWriter(Random(1))
        self.events: list[Event] = []
        self.ends = [BEGINNING]
        self.found = [RecoveredState(content=content_of(self.writer.tree))]

    def append(self, count: int, end: str = "done") -> None:
        segments = self.writer.group(count)
        self.events += [Marker("append", [segment.data for segment in segments]), Marker(end, "append")]
        self.ends += [(segment.last_zxid, segment.crc) for segment in segments]
        self.found.append(self.now())

    def now(self, **other: object) -> RecoveredState:
        tree = self.writer.tree
        found = RecoveredState(ends=tuple(self.ends[1:]), tree_zxid=tree.zxid, content=content_of(tree))
        return found._replace(**other)  # type: ignore[arg-type]

    def judge(self, found: RecoveredState, taken: int | None = None) -> str | None:
        oracle = Oracle(Recording({}, [], self.events))
        return oracle.judge(found, oracle.expectation(len(self.events) if taken is None else taken))


def test_an_empty_store_is_correct_before_the_first_append() -> None:
    scenario = Scenario()
    assert scenario.judge(scenario.found[0]) is None


def test_an_append_may_be_there_once_it_starts_and_must_be_once_it_returns() -> None:
    scenario = Scenario()
    scenario.append(1)
    before, after = scenario.found
    assert scenario.judge(before, 1) is None and scenario.judge(after, 1) is None
    assert scenario.judge(after, 2) is None
    assert "was on disk up to" in str(scenario.judge(before, 2))
    assert "where no segment ever ended" in str(scenario.judge(after, 0))


def test_any_prefix_of_the_segments_in_flight_may_be_there() -> None:
    scenario = Scenario()
    scenario.append(1)
    first = scenario.found[1]
    scenario.append(3)
    assert scenario.judge(first, 3) is None
    assert "was on disk up to" in str(scenario.judge(first, 4))


def test_a_refused_append_must_not_be_there() -> None:
    scenario = Scenario()
    scenario.append(1)
    scenario.append(2, "refused")
    before, after = scenario.found[1:]
    assert scenario.judge(before) is None
    assert "where no segment ever ended" in str(scenario.judge(after))
    assert scenario.judge(after, 3) is None


def test_truncated_segments_must_not_be_there() -> None:
    scenario = Scenario()
    scenario.append(1)
    scenario.append(1)
    before, after = scenario.found[1:]
    scenario.events += [Marker("cut", before.tree_zxid), Marker("done", "cut")]
    assert scenario.judge(before, 5) is None and scenario.judge(after, 5) is None
    assert scenario.judge(before) is None
    assert "where no segment ever ended" in str(scenario.judge(after))


def test_a_promise_must_be_there_once_it_returns() -> None:
    scenario = Scenario()
    scenario.events += [Marker("promise", (3, 2, ENROLLED)), Marker("done", "promise")]
    old, new = scenario.now(), scenario.now(epochs=(3, 2, ENROLLED))
    assert scenario.judge(old, 1) is None and scenario.judge(new, 1) is None
    assert "they can only be (3, 2, 2)" in str(scenario.judge(old)).replace(f"{ENROLLED})", "2)")
    assert scenario.judge(new) is None
    assert "they can only be" in str(scenario.judge(scenario.now(epochs=(4, 2, FRESH))))


def test_what_was_acknowledged_to_others_must_be_there_even_before_the_append_returns() -> None:
    scenario = Scenario()
    scenario.append(1)
    before, after = scenario.found
    scenario.events.insert(1, Marker("told", after.tree_zxid))
    assert "others were told of" in str(scenario.judge(before, 2))
    assert scenario.judge(after, 2) is None
    scenario.events.insert(1, Marker("promised", 5))
    assert "was promised to others" in str(scenario.judge(after, 2))


def test_an_installed_tree_is_there_whole_or_the_old_state_is() -> None:
    scenario, other = Scenario(), Scenario()
    scenario.append(1)
    old = scenario.found[1]
    other.append(1)
    other.append(4)
    tree, end = other.writer.tree, other.ends[-1]
    rows, sessions = list(tree.records.items()), [(number, *one) for number, one in tree.sessions.items()]
    scenario.events += [
        Marker("install", (tree.zxid, tree.digest, end[1], rows, sessions)),
        Marker("done", "install"),
    ]
    new = RecoveredState(start=end, tree_zxid=tree.zxid, content=content_of(tree))
    assert scenario.judge(old, 3) is None and scenario.judge(new, 3) is None
    assert scenario.judge(new) is None
    assert scenario.judge(old) is not None
    assert scenario.judge(new._replace(content=0)) == f"the tree of {tree.zxid:#x} does not match its txns"


def test_finished_snapshots_must_be_there_and_intact() -> None:
    scenario = Scenario()
    scenario.append(2)
    here = scenario.found[1]
    scenario.events.append(Marker("taken", here.tree_zxid))
    assert "is gone" in str(scenario.judge(here))
    assert scenario.judge(here._replace(snapshots=((here.tree_zxid, here.content),))) is None
    assert "is corrupt" in str(scenario.judge(here._replace(snapshots=((here.tree_zxid, None),))))
    assert "does not match its txns" in str(scenario.judge(here._replace(snapshots=((here.tree_zxid, 1),))))
    both = ((here.tree_zxid, here.content), (here.tree_zxid + 1, 1))
    assert "is not at the end of a segment" in str(scenario.judge(here._replace(snapshots=both)))
    scenario.events.append(Marker("remove", here.tree_zxid))
    assert scenario.judge(here) is None


def test_a_hole_in_the_log_and_a_wrong_tree_are_detected() -> None:
    scenario = Scenario()
    scenario.append(3)
    here = scenario.found[1]
    assert "are not those that were appended" in str(scenario.judge(here._replace(ends=(here.ends[0], here.ends[2]))))
    assert "does not match its txns" in str(scenario.judge(here._replace(content=1)))
    assert "where no segment ends" in str(scenario.judge(here._replace(tree_zxid=99)))
    assert scenario.judge(RecoveredState("no")) == "the server does not start: no"
