"""Measuring memory use, finding the limit, and the memory budget."""

import mmap
import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.server.runtime.fake_cgroups import FakeCgroups
from tests.storage.checkpoint_steps import changed, record
from zkstore.errors import StorageError
from zkstore.model.tree import Tree
from zkstore.replica import connection_memory
from zkstore.server.runtime import memory


def test_what_the_process_holds_is_plausible() -> None:
    assert 1 << 20 < memory.resident_bytes() < 1 << 40


@pytest.mark.own_process
def test_more_is_held_when_more_is_taken() -> None:
    before = memory.resident_bytes()
    with mmap.mmap(-1, 64 << 20) as block:  # a new mapping, because the heap may have that much free from earlier tests
        block.write(b"x" * len(block))
        assert memory.resident_bytes() - before > 32 << 20


@pytest.mark.own_process
def test_a_mapped_file_that_was_read_is_the_systems_memory(disk_path: Path) -> None:
    file = disk_path / "log"
    file.write_bytes(bytes(64 << 20))
    before = memory.resident_bytes()
    with file.open("rb") as content, mmap.mmap(content.fileno(), 0, access=mmap.ACCESS_READ) as mapped:
        assert mapped.find(b"x") == -1
        assert memory.resident_bytes() - before < 32 << 20


@pytest.mark.own_process
def test_memory_that_is_shared_with_others_counts() -> None:
    before = memory.resident_bytes()
    with mmap.mmap(-1, 64 << 20, flags=mmap.MAP_SHARED | mmap.MAP_ANONYMOUS) as block:
        block.write(b"x" * len(block))
        assert memory.resident_bytes() - before > 32 << 20


_FREED_IN_A_THREAD = """
import threading
from zkstore.server.runtime import memory

def work():
    blocks = [(b"x" * (900_000 + number), b"y" * (2_000 + number)) for number in range(40)]
    kept.extend(small for _, small in blocks)

kept = []
bytearray(2 << 20)  # Once this is freed, glibc takes smaller blocks from its heaps.
memory.enable_eager_release()
before = memory.resident_bytes()
thread = threading.Thread(target=work)
thread.start()
thread.join()
print(memory.resident_bytes() - before)
"""


def test_large_blocks_that_a_thread_has_freed_go_back_to_the_system() -> None:
    """This runs in a subprocess, because the allocator setting cannot be undone."""
    assert int(subprocess.check_output([sys.executable, "-c", _FREED_IN_A_THREAD])) < 4 << 20


@pytest.mark.parametrize(("system_mib", "used_mib"), [(128, 32), (256, 160), (4096, 3072)])
def test_memory_is_scarce_in_its_last_quarter_and_earlier_in_a_small_group(system_mib: int, used_mib: int) -> None:
    assert not memory.is_scarce(used_mib << 20, system_mib << 20)
    assert memory.is_scarce((used_mib + 1) << 20, system_mib << 20)


@pytest.fixture
def groups(tmp_path: Path) -> FakeCgroups:
    return FakeCgroups(tmp_path)


G = 1_000_000_000
UNLIMITED = "9223372036854771712\n"


@pytest.mark.parametrize(
    ("membership", "root", "limits", "lowest"),
    [
        pytest.param("0::/", "/", {"memory.max": f"{G}\n"}, G, id="a container"),
        pytest.param("0::/s/z.service", "/", {"s/z.service/memory.max": f"{G}"}, G, id="a unit"),
        pytest.param(
            "0::/a/b/c", "/", {"a/b/c/memory.max": "max\n", "a/b/memory.max": f"{3 * G}", "a/memory.max": f"{2 * G}"},
            2 * G, id="the groups above count, and the lowest of them holds",
        ),
        pytest.param("0::/a", "/", {"a/memory.max": f"{2 * G}", "a/memory.high": f"{G}"}, G, id="slowed down above it"),
        pytest.param("0::/a", "/", {"a/memory.max": "max\n", "b/memory.max": f"{G}"}, None, id="another's limit"),
        pytest.param("0::/docker/1f", "/docker/1f", {"memory.max": f"{G}"}, G, id="a container without a namespace"),
        pytest.param("0::/docker/1f", "/docker/1", {"memory.max": f"{G}"}, G, id="a name that begins alike"),
        pytest.param("0::/../other", "/", {"memory.max": f"{G}"}, G, id="moved out of what it sees"),
        pytest.param("0::/a (deleted)", "/", {"memory.max": f"{G}"}, G, id="removed meanwhile"),
        pytest.param("0::/", "/", {"memory.max": ""}, None, id="nothing in the file"),
        pytest.param("0::/", "/", {"cgroup.procs": "1"}, None, id="the root has no limit"),
    ],
)  # fmt: skip
def test_nine_tenths_of_the_lowest_limit_up_to_the_root_hold(
    groups: FakeCgroups, membership: str, root: str, limits: dict[str, str], lowest: int | None
) -> None:
    groups.add("cgroup2", membership, root, limits)
    assert memory.default_limit_bytes(groups.process) == (None if lowest is None else lowest * 9 // 10)


@pytest.mark.parametrize(
    ("membership", "root", "limits", "lowest"),
    [
        pytest.param("4:memory:/a/b", "/", {"a/b/memory.limit_in_bytes": UNLIMITED}, None, id="none"),
        pytest.param(
            "4:cpuset,memory:/a/b", "/",
            {"a/b/memory.limit_in_bytes": f"{2 * G}\n", "a/memory.limit_in_bytes": f"{G}\n"}, G, id="that above",
        ),
        pytest.param(
            "4:memory:/kube/pod/1f", "/kube/pod/1f",
            {"memory.limit_in_bytes": UNLIMITED, "memory.stat": f"cache 5\nhierarchical_memory_limit {G}\nrss 7\n"},
            G, id="that of the pod, which the container does not see",
        ),
    ],
)  # fmt: skip
def test_the_same_holds_for_cgroup_v1(
    groups: FakeCgroups, membership: str, root: str, limits: dict[str, str], lowest: int | None
) -> None:
    groups.add("cgroup2", "0::/", "/", {"cgroup.procs": ""})
    groups.add("cgroup", membership, root, limits)
    assert memory.default_limit_bytes(groups.process) == (None if lowest is None else lowest * 9 // 10)


def test_a_limit_that_is_changed_meanwhile_holds(groups: FakeCgroups) -> None:
    groups.add("cgroup2", "0::/", "/", {"memory.max": f"{G}"})
    assert memory.default_limit_bytes(groups.process) == G * 9 // 10
    groups.add("cgroup2", "0::/", "/", {"memory.max": f"{2 * G}"})
    assert memory.default_limit_bytes(groups.process) == 2 * G * 9 // 10


def test_where_there_are_no_groups_there_is_no_limit(tmp_path: Path) -> None:
    assert memory.default_limit_bytes(tmp_path) is None


@pytest.mark.parametrize(
    ("mode", "at_the_limit", "below_it"),
    [
        ("standalone", "writes that grow the tree are refused", "all writes are served again"),
        ("leader", "writes that grow the tree are refused", "all writes are served again"),
        (
            "follower",
            "the leader is notified, and refuses writes that grow the tree",
            "the leader is notified that this server has free memory again",
        ),
        ("observer", "writes continue", "it can keep up again"),
        ("looking", "the next leader will be notified", "it can lead again"),
    ],
)
def test_the_advice_depends_on_the_servers_role(mode: str, at_the_limit: str, below_it: str) -> None:
    assert memory.consequence(mode, is_tight=True).startswith(at_the_limit)
    assert memory.consequence(mode, is_tight=False) == below_it


# --- the budget -----------------------------------------------------------------------------------

MIB = 1 << 20


@pytest.mark.parametrize("system_mib", [100, 300, 1024, 65_536])
def test_writes_in_flight_at_the_last_accepted_write_fit_below_the_systems_limit(system_mib: int) -> None:
    tree, system = Tree.new(), system_mib * MIB
    limit = system * 9 // 10
    mark = limit - memory.MemoryBudget().compute(tree, 0, limit, system).reserved_bytes
    last = memory.MemoryBudget().compute(tree, mark, limit, system)
    assert not last.is_tight
    assert memory.MemoryBudget().compute(tree, mark + 1, limit, system).is_tight
    under_way = last.batch_bytes_max + 6 * last.outstanding_bytes_max + connection_memory.guaranteed_bytes(limit)
    assert system * 2 // 3 < mark <= system - under_way


def test_the_setting_is_a_limit_like_a_containers(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(memory, "default_limit_bytes", lambda: None)
    with memory.limited_to(256 * MIB):
        assert memory.current_limit() == (256 * MIB, 256 * MIB, 256 * MIB, False)
    assert memory.current_limit().is_unset


def test_without_a_group_or_a_setting_the_machines_memory_is_the_limit(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(memory, "default_limit_bytes", lambda: None)
    monkeypatch.setattr(os, "sysconf", {"SC_PAGE_SIZE": 1000, "SC_PHYS_PAGES": 2_000_000}.__getitem__)
    assert memory.current_limit() == (2 * G, 2 * G, 2 * G * 9 // 10, True)
    with memory.limited_to(64 * G):
        assert memory.current_limit().total_bytes == 2 * G


@pytest.mark.parametrize(
    ("kind", "membership", "files"),
    [
        ("cgroup2", "0::/", {"memory.max": f"{G}", "memory.stat": "anon 700\nfile 9000\nshmem 200\nsock 100\n"}),
        ("cgroup", "4:memory:/", {"memory.limit_in_bytes": f"{G}", "memory.stat": "total_rss 900\ntotal_shmem 100\n"}),
    ],
)
def test_what_a_group_holds_for_others_is_not_the_servers(
    groups: FakeCgroups, monkeypatch: pytest.MonkeyPatch, kind: str, membership: str, files: dict[str, str]
) -> None:
    monkeypatch.setattr(memory, "resident_bytes", lambda: 400)
    groups.add(kind, membership, "/", files)
    assert list(memory.left_by_others_bytes(groups.process)) == [G - 600]


def test_there_is_room_to_close_the_sessions_of_all_ephemerals() -> None:
    tree = Tree.new()
    assert not memory.MemoryBudget().compute(tree, 150 * MIB, 256 * MIB, 256 * MIB).is_tight
    tree.ephemerals[1] = dict.fromkeys(b"/%d" % number for number in range(450_000))
    assert memory.MemoryBudget().compute(tree, 150 * MIB, 256 * MIB, 256 * MIB).is_tight


def test_small_writes_have_a_reserve_until_the_limit_itself_is_passed() -> None:
    assert [memory.reserve_bytes(used * MIB, 256 * MIB) for used in (255, 256)] == [8 * MIB, 0]


def test_a_configured_limit_above_the_systems_does_not_count() -> None:
    assert memory.MemoryBudget().compute(Tree.new(), 280 * MIB, 1024 * MIB, 300 * MIB).is_tight


def test_writes_come_back_after_deletes_though_python_keeps_their_memory() -> None:
    tree, budget = Tree.new(), memory.MemoryBudget()
    znodes: dict[bytes, bytes | None] = {b"/n%d" % number: record(bytes(1000)) for number in range(2000)}
    changed(tree, znodes, 1)
    assert budget.compute(tree, 64 * MIB + 1, 64 * MIB, 128 * MIB).is_tight
    assert budget.compute(tree, 64 * MIB - 1, 64 * MIB, 128 * MIB).is_tight, "one byte less changes nothing"
    changed(tree, dict.fromkeys(znodes), 2)
    assert not budget.compute(tree, 65 * MIB, 64 * MIB, 128 * MIB).is_tight
    assert budget.compute(tree, 71 * MIB, 64 * MIB, 128 * MIB).is_tight, "new znodes that do not use it end the credit"


def test_the_reserve_covers_each_growth_of_the_table() -> None:
    tree = Tree.new()
    for number in range(50_000):
        reserved, before = memory.growth_bytes(tree), sys.getsizeof(tree.records)
        tree.records[b"/%d" % number] = b""
        after = sys.getsizeof(tree.records)
        assert after == before or after + (after - before) <= reserved + 1024


def test_work_that_can_be_given_up_ends_at_the_limit_with_advice(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(memory, "resident_bytes", lambda: 90 * MIB)
    monkeypatch.setattr(memory, "default_limit_bytes", lambda: 100 * MIB)
    demand_room = memory.guard("this", "Do that")
    demand_room(10 * MIB)
    with pytest.raises(StorageError, match=r"this does not fit into the server's memory \(100 MiB\)\. Do that, or"):
        demand_room(11 * MIB)
