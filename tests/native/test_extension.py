"""The C functions one by one: equivalence with Python, wrong arguments, leaks and failed allocations."""

from __future__ import annotations

import struct
import subprocess
import sys
from contextlib import suppress
from itertools import product
from pathlib import Path
from typing import TYPE_CHECKING, Any

import msgpack
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from tests.native import leaks
from tests.native.scenario import Frames, Scenario
from tests.trials import trials
from zkstore.model.tree import sum_up
from zkstore.replica.connection import ClientConnection
from zkstore.replica.proposal import Proposal
from zkstore.replica.role import UNKNOWN_TXN

if TYPE_CHECKING:
    from zkstore.native._extension import Extension

EDGES = [sign * (1 << bits) + by for bits in (0, 5, 7, 8, 15, 16, 31, 32, 62) for sign in (1, -1) for by in (-1, 0, 1)]
FIELDS = st.none() | st.integers(-(1 << 63), (1 << 63) - 1) | st.binary(max_size=5)


@settings(max_examples=trials(40))
@given(st.lists(st.lists(FIELDS, max_size=15).map(tuple), max_size=17))
def test_flat_txns_are_packed_as_msgpack_packs_them(extension: Extension, txns: list[tuple[object, ...]]) -> None:
    assert extension.pack_txns(txns) == msgpack.packb(txns)


def test_every_width_of_a_number_a_buffer_and_a_list_is_packed_as_msgpack_packs_it(extension: Extension) -> None:
    values = [*EDGES, -(1 << 63), (1 << 63) - 1, *map(bytes, (0, 255, 256, 65_535, 65_536))]
    for txns in ([(value,) for value in values], *([()] * count for count in (15, 16, 65_535))):
        assert extension.pack_txns(txns) == msgpack.packb(txns)


def test_all_other_txns_are_left_to_msgpack(extension: Extension) -> None:
    odd: list[Any] = [(True,), ("text",), (1.0,), ((1,),), (1 << 63,), (-(1 << 63) - 1,), (0,) * 16, [1], None]
    for txns in (*([(1,), each] for each in odd), [()] * 65_536, ((1,),)):
        assert extension.pack_txns(txns) is None


@settings(max_examples=trials(40))
@given(
    st.dictionaries(st.binary(max_size=1), st.none() | st.binary()), st.dictionaries(st.binary(max_size=1), st.binary())
)
def test_a_segment_is_summed_up_as_in_python(
    extension: Extension, touched: dict[bytes, bytes | None], records: dict[bytes, bytes]
) -> None:
    ours, theirs = {b"": b"earlier"}, {b"": b"earlier"}
    assert extension.sum_up(touched, records, ours) == sum_up(touched, records, theirs)
    assert list(ours.items()) == list(theirs.items())


# --- misuse ---------------------------------------------------------------------------------------


def busy_scenario(*, has_learner: bool = False) -> Scenario:
    scenario = Scenario(1, has_learner=has_learner, oddness=0)
    list(scenario.steps(0))
    return scenario


def plain_requests() -> bytes:
    say = Frames()
    writes = say.set_data(b"/leaf", b"x" * 300) + say.get_data(b"/leaf") + say.create2(b"/leaf/x/n", b"", 2)
    return say.get_data(b"/a") + writes


def ask_and_finish(scenario: Scenario) -> None:
    for client in scenario.clients:
        client.replica.receive(client.connection, plain_requests())
    scenario.finish()


def test_a_wrong_argument_raises(extension: Extension) -> None:
    scenario = busy_scenario()
    replica, connection = scenario.leader, scenario.clients[0].connection
    replica.receive(connection, plain_requests())
    calls: dict[str, tuple[object, ...]] = {
        "serve_all": (replica, [(connection, plain_requests() + b"\0")], print),
        "commit_all": (replica, replica._commits, [Proposal(UNKNOWN_TXN, None, 0, 0, 0)], 100),
        "take_forwards": (replica, scenario.leading, 1, 2, ((0,) * 8,), max),
        "sum_up": ({b"/": b""}, {}, {}),
        "receive_all": ([(1, 1)], {None: None}, print),
        "send_all": ([connection], {None: None}),
    }
    # These arguments are unused or only passed on.
    unimportant = {("take_forwards", 0), ("take_forwards", 2), ("take_forwards", 3), ("receive_all", 2)}
    for name, right in calls.items():
        function = getattr(extension, name)
        for too_few_or_many in (right[:-1], (*right, None)):
            with pytest.raises(TypeError, match="arguments"):
                function(*too_few_or_many)
        for at, wrong in product(range(len(right)), (None, 1.5, [[]], ([],), object())):
            if (name, at) not in unimportant:
                with pytest.raises((TypeError, AttributeError, SystemError)):
                    function(*right[:at], wrong, *right[at + 1 :])


@pytest.mark.thorough
@pytest.mark.parametrize("has_learner", [False, True])
def test_a_slot_that_is_empty_or_holds_something_else_never_crashes(has_learner: bool) -> None:
    def owners(scenario: Scenario) -> list[Any]:
        replica = scenario.replicas[-1]
        connection = next(client.connection for client in scenario.clients if client.replica is replica)
        return [replica, replica.role, replica.tree, replica.outstanding, replica.tracker, connection]

    raised = 0
    for index, owner in enumerate(owners(busy_scenario(has_learner=has_learner))):
        slots = [slot for base in type(owner).__mro__ for slot in vars(base).get("__slots__", ())]
        for slot, is_empty in product(slots, (True, False)):
            scenario = busy_scenario(has_learner=has_learner)
            if is_empty:
                delattr(owners(scenario)[index], slot)
            else:
                setattr(owners(scenario)[index], slot, 1.5j)
            try:
                ask_and_finish(scenario)
            except (TypeError, AttributeError, SystemError, AssertionError, ValueError, struct.error):
                raised += 1
    assert raised > 50


def test_a_class_without_the_slots_or_an_unknown_name_binds_nothing(extension: Extension) -> None:
    for names in ({"ClientConnection": Proposal}, {"ClientConnection": 1}, {"Proposal": Proposal, "Nothing": 1}):
        with pytest.raises(TypeError):
            extension.bind(**names, ROOT=None)
    scenario = busy_scenario()
    connection: ClientConnection = scenario.clients[0].connection
    scenario.leader.receive(connection, Frames().create(b"/new"))
    scenario.finish()
    assert b"/new" in scenario.leader.tree.children[b"/"]


def test_a_function_raises_before_anything_is_bound(extension: Extension) -> None:
    program = (
        "import importlib.util, sys\n"
        "spec = importlib.util.spec_from_file_location('_extension', sys.argv[1])\n"
        "extension = importlib.util.module_from_spec(spec)\n"
        "for call in 'sum_up({b\"/\": None}, {}, {})', 'receive_all([], {}, id)', 'serve_all(1, [(1, 1)], print)':\n"
        "    try: eval('extension.' + call)\n"
        "    except TypeError: print('raised')\n"
    )
    done = subprocess.run(
        [sys.executable, "-Sc", program, vars(extension)["__file__"]], capture_output=True, check=True
    )
    assert done.stdout.split() == [b"raised"] * 3


# --- memory ---------------------------------------------------------------------------------------


def test_scenarios_leak_no_objects_and_no_references() -> None:
    printed = subprocess.check_output([sys.executable, "-m", leaks.__name__], cwd=Path(__file__).parents[2], text=True)
    assert printed.split() == ["0"] * (1 + len(leaks.SHARED))


@pytest.mark.own_process
@pytest.mark.parametrize("has_learner", [False, True])
def test_any_allocation_may_fail(has_learner: bool) -> None:
    hooks = pytest.importorskip("_testcapi", reason="this Python cannot make allocations fail")
    failures = 0
    for number in range(0, 600, 600 // trials(300)):
        scenario = busy_scenario(has_learner=has_learner)
        try:
            with suppress(SystemError):  # The interpreter itself loses some of its MemoryErrors.
                hooks.set_nomemory(number, number + 1)
                ask_and_finish(scenario)
        except MemoryError:
            failures += 1
        finally:
            hooks.remove_mem_hooks()
    assert failures > 20
