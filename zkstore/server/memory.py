"""How much memory the server takes, and how much it may.

Near the limit, writes that grow the tree are refused; reads, deletes and small writes go on. Otherwise the system would
end the server for want of memory. In an ensemble the leader refuses them, for itself and for its followers; see
`replica.leading.memory_limit`. What cannot be refused needs room, too: `Budget` keeps it free. Connections have a
limit of their own within it; see `replica.connection_memory`.

What counts is what only this process can give back, anonymous and shared pages: files that LMDB maps are the system's
cache, which it takes back when it needs it. The limit is the lowest of the setting, the machine's memory, and
the limits of the control groups that the process is in, from its own (a container's, a unit's) up to the root. A group
is also charged for its other processes, its files on tmpfs and its sockets' buffers, so these lower its limit.
"""

from __future__ import annotations

import os
import re
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from functools import cache
from pathlib import Path, PurePosixPath
from typing import Final, NamedTuple

from zkstore import limits
from zkstore.errors import StorageError
from zkstore.model.tree import Tree
from zkstore.replica import connection_memory
from zkstore.system import OWN_PROCESS, peak_resident_bytes

_PROCESS: Final = OWN_PROCESS
_OWN: Final = re.compile(r"^Rss(?:Anon|Shmem):\s+(\d+) kB$", re.MULTILINE)
_OF_VERSION_2: Final[tuple[str, ...]] = ("memory.max", "memory.high")
"""Above the first one the system ends processes. Above the second it slows them down until they give memory back, which
a tree in memory can't."""
_OF_VERSION_1: Final[tuple[str, ...]] = ("memory.limit_in_bytes",)
_WITH_THOSE_ABOVE: Final = "memory.stat"
"""A figure of cgroup v1, which also covers the groups that a container cannot see."""
_LIMIT: Final = re.compile(r"^(?:hierarchical_memory_limit )?(\d+)$", re.MULTILINE)
_UNLIMITED_BYTES: Final = 1 << 60
_CHARGED: Final = re.compile(r"^(?:anon|shmem|sock) (\d+)$", re.MULTILINE)
_CHARGED_OF_VERSION_1: Final = re.compile(r"^total_(?:rss|shmem) (\d+)$", re.MULTILINE)
_SHARE_OF_CGROUP: Final = 0.9

_PARTS: Final = 64
"""Writes under way may take the limit divided by this; further ones wait in their sockets."""
_COPIES: Final = 6
"""A write under way is in memory so often: as request, txn, segment, rows of the log, pages of the log, and record."""
_WORK_BYTES: Final = 24 << 20
"""For a checkpoint's smallest batch, its lists of changed paths, and the buffers of a snapshot."""
_WORK_PARTS_MAX: Final = 8
_SLACK_PARTS: Final = 2
_GUARD_PARTS: Final = 11  # Work that can be given up leaves this part of the limit to work that cannot.
_ZNODE_BYTES: Final = 300
"""What a znode takes beside its path and data."""
_CLOSING_BYTES: Final = 450
"""What an ephemeral znode takes on top while its session is closed, which cannot be refused."""
_SLOT_BYTES: Final = 20
"""Of a dict: 4 bytes of index, and an entry of 24 bytes for two slots in three."""
_SCARCE_BYTES: Final = 96 << 20
_THRIFTY: Final = (
    (-1, 2 << 20),  # M_TRIM_THRESHOLD: what may stay free at the end of a heap
    (-3, 128 << 10),  # M_MMAP_THRESHOLD: a block of this size gets pages of its own
    (-4, 30_000),  # M_MMAP_MAX: at most so many do, because Linux grants a process 65,530 mappings
)
_CHILD_BYTES_MIN: Final = 16 << 20
_CHILD: Final = f"""
import contextlib, resource, runpy, sys
with contextlib.suppress(OSError), open("{OWN_PROCESS}/oom_score_adj", "w") as file:
    file.write("1000")
with contextlib.suppress(ValueError):
    resource.setrlimit(resource.RLIMIT_DATA, (int(sys.argv.pop(1)),) * 2)
runpy.run_module("zkstore", run_name="__main__")
"""

_AT_THE_LIMIT: Final = {
    "follower": "the leader is told, and refuses writes that grow the tree",
    "observer": "the others write on, because an observer has no vote, and the system may end this server",
    "looking": "the next leader will be told, and will refuse writes that grow the tree",
}
_BELOW_IT: Final = {
    "follower": "the leader is told that this server has room again",
    "observer": "it can keep up again",
    "looking": "it can lead again",
}


class Limit(NamedTuple):
    """The server's limit at one moment.

    Attributes:
        whole_bytes: the lowest of the setting, the control groups' limits and the machine's memory.
        own_bytes: the part of it that others in the same control groups have left to this process.
        growth_bytes: beyond this the tree never grows: the setting, or nine tenths of what the system allows.
        is_machines: nobody has set a limit.
    """

    whole_bytes: int
    own_bytes: int
    growth_bytes: int
    is_machines: bool


class Allowance(NamedTuple):
    """What follows from one look at the memory.

    Attributes:
        is_tight: writes that grow the tree have to be refused.
        room_bytes: what the server may take until then; below 0 if it has taken more.
        reserved_bytes: the part of the limit that the tree may not have.
        outstanding_bytes_max: how much clients may have under way.
        batch_bytes_max: how much one batch of a checkpoint may take.
    """

    is_tight: bool
    room_bytes: int
    reserved_bytes: int
    outstanding_bytes_max: int
    batch_bytes_max: int


class Budget:
    """Divides the memory between the tree and the work that cannot be refused."""

    def __init__(self) -> None:
        self._weight_max = 0
        self._is_tight = False

    def judge(self, tree: Tree, used_bytes: int, limit_bytes: int, system_bytes: int) -> Allowance:
        """Writes are refused at `limit_bytes`, or earlier if the rest would not fit below `system_bytes`, which the
        process must never pass."""
        part = min(limit_bytes, system_bytes) // _PARTS
        outstanding_max = min(max(part, limits.FRAME_BYTES_MAX), limits.OUTSTANDING_BYTES_MAX)
        slack = _SLACK_PARTS * part
        work = min(_WORK_BYTES, _WORK_PARTS_MAX * part)
        closing = _CLOSING_BYTES * sum(map(len, tree.ephemerals.values()))
        connections = connection_memory.least_bytes(min(limit_bytes, system_bytes))
        reserve = _COPIES * outstanding_max + work + slack + connections + max(growth_bytes(tree), closing)
        mark = max(0, min(limit_bytes, system_bytes - reserve))
        credit_max = slack + work // 2  # A checkpoint's lists use that memory, too.
        # Python keeps the memory of small deleted znodes for new ones, so the system does not see it come free. New
        # znodes of another size cannot use it, which is why only a little is credited.
        weight = weight_bytes(tree.data_bytes, len(tree.records))
        self._weight_max = max(self._weight_max, weight)
        room = mark - used_bytes + min(self._weight_max - weight, credit_max)
        # A margin keeps the answer from changing with every look.
        self._is_tight = room < (min(part // 2, _WORK_BYTES) if self._is_tight else 0)
        return Allowance(self._is_tight, room, limit_bytes - mark, outstanding_max, max(room // 3, work // 2))


def weight_bytes(data_bytes: int, znodes: int) -> int:
    """About how much memory so many znodes need, whose paths and data have `data_bytes`."""
    return data_bytes + _ZNODE_BYTES * znodes


def growth_bytes(tree: Tree) -> int:
    """What the tree's tables take on top, in the moment when they are next rebuilt.

    Python builds a full dict anew with three slots for each entry, beside the old one. If one parent has most of the
    znodes, its table of children follows at once.
    """
    rebuilt = _SLOT_BYTES << (3 * len(tree.records)).bit_length()
    return rebuilt + max(0, rebuilt - sys.getsizeof(tree.records))


def empty(tree: Tree) -> None:
    """Free the znodes of a tree that serves nobody and is about to be replaced."""
    tree.discard_znodes()
    give_back()


def give_back() -> None:
    """Have the C library return the memory that is free. It would keep it for the thread that last had it."""
    _of_glibc("malloc_trim")(0)


def is_scarce(used_bytes: int, system_bytes: int) -> bool:
    """Whether so little is left below the system's limit that `stop_hoarding` is worth its cost."""
    return system_bytes - used_bytes < max(system_bytes // 4, _SCARCE_BYTES)


@cache
def stop_hoarding() -> None:
    """From now on, have the C library return each large block when it is freed.

    It would keep them for the thread that had them, so that each thread holds the most it ever needed: more than
    `Budget` reserves. The cost is new pages for each large block, which makes a write of 500 KB three times as slow.
    """
    for option, value in _THRIFTY:
        _of_glibc("mallopt")(option, value)
    give_back()


@cache
def _of_glibc(name: str) -> Callable[..., object]:
    """A function of glibc's allocator. Other libraries return memory by themselves."""
    try:
        import ctypes  # Takes some milliseconds, which a start need not wait for.

        return ctypes.CDLL(None)[name]
    except (AttributeError, ImportError, OSError):
        return lambda *_: None


def guard(what: str, instead: str) -> Callable[..., None]:
    """For work that can be given up: a function to call often, with the bytes that the next step needs if these are
    known. It raises StorageError where `what` would take the process beyond the limit; `instead` is the advice."""
    now = limit_now()
    limit = min(now.growth_bytes, now.own_bytes - now.own_bytes // _GUARD_PARTS)

    def demand_room(needed_bytes: int = 0) -> None:
        if resident_bytes() + needed_bytes <= limit:
            return
        give_back()
        if resident_bytes() + needed_bytes > limit:
            message = f"{what} does not fit into the server's memory ({limit >> 20} MiB)"
            raise StorageError(message, advice=f"{instead}, or give the server more memory")

    return demand_room


def child_command() -> list[str]:
    """The command `zkstore` for a child of the server, which shares the server's limit.

    The child fails when it needs more than is left now. Should memory run out all the same, the system ends it first.
    """
    limit = limit_now()
    if limit.is_machines:
        return [sys.executable, "-m", "zkstore"]
    system = limit.own_bytes
    give_back()
    left = max(system - resident_bytes() - system // _PARTS, _CHILD_BYTES_MIN)
    return [sys.executable, "-c", _CHILD, str(left)]


_settings: list[int] = []


@contextmanager
def limited_to(bytes_max: int | None) -> Iterator[None]:
    """While a server runs, its setting `memory_bytes_max` limits the process."""
    if bytes_max is None:
        yield
        return
    _settings.append(bytes_max)
    try:
        yield
    finally:
        _settings.remove(bytes_max)


def limit_now() -> Limit:
    """The limit of this process. A container's may be changed while it runs."""
    machine, of_groups = machine_bytes(), default_limit_bytes()
    growth = min([int(machine * _SHARE_OF_CGROUP), *_settings, *filter(None, [of_groups])])
    whole = min([machine, *_settings, *([int(of_groups / _SHARE_OF_CGROUP)] if of_groups else [])])
    own = min([whole, *left_by_others_bytes()]) if of_groups else whole
    return Limit(whole, own, growth, whole == machine)


def machine_bytes() -> int:
    """The machine's memory."""
    return os.sysconf("SC_PAGE_SIZE") * os.sysconf("SC_PHYS_PAGES")


def left_by_others_bytes(process: Path = _PROCESS) -> Iterator[int]:
    """For each control group with a limit, what is left of it beside all that it holds for others than this process."""
    for file in _limit_files(process):
        if (limit := _limit(file)) < _UNLIMITED_BYTES:
            with suppress(OSError):
                figures = file.with_name(_WITH_THOSE_ABOVE).read_text()
                charged = sum(map(int, _CHARGED_OF_VERSION_1.findall(figures) or _CHARGED.findall(figures)))
                yield max(0, limit - max(0, charged - resident_bytes()))


def reserve_bytes(used_bytes: int, limit_bytes: int) -> int:
    """What small writes may take while the tree is full; nothing once the process has passed its limit."""
    return min(limit_bytes // limits.RESERVE_PARTS, limits.RESERVE_BYTES_MAX) if used_bytes < limit_bytes else 0


def consequence(mode: str, *, is_tight: bool) -> str:
    """What it means for clients that a server in this `Companions.mode` is at its limit, or below it."""
    if is_tight:
        return _AT_THE_LIMIT.get(mode, "writes that grow the tree are refused")
    return _BELOW_IT.get(mode, "all writes are served again")


def advice(reserved_bytes: int) -> str:
    """What follows `consequence` at the limit."""
    reserved = reserved_bytes >> 20
    kept = f" The last {reserved} MiB are reserved for checkpoints and requests under way." if reserved else ""
    return (
        f".{kept} Reads, deletes and small writes go on. Delete znodes, or raise the limit (the container's, or"
        " --memory-bytes-max)"
    )


def resident_bytes() -> int:
    """What this process holds now that is its own, as far as the system tells; elsewhere than on Linux its peak."""
    try:
        own = _OWN.findall((_PROCESS / "status").read_text())
        if own:
            return sum(map(int, own)) * 1024
        return int((_PROCESS / "statm").read_text().split()[1]) * os.sysconf("SC_PAGE_SIZE")  # with files: too much
    except OSError:
        return peak_resident_bytes()


def default_limit_bytes(process: Path = _PROCESS) -> int | None:
    """Nine tenths of what the control groups of a process allow now; None where there is no limit."""
    group_limits = [limit for file in _limit_files(process) if (limit := _limit(file)) < _UNLIMITED_BYTES]
    return int(min(group_limits) * _SHARE_OF_CGROUP) if group_limits else None


def _limit(file: Path) -> int:
    """What a group's file allows; the root's has none, and others may say "max"."""
    try:
        match = _LIMIT.search(file.read_text())
    except OSError:
        return _UNLIMITED_BYTES
    return int(match[1]) if match else _UNLIMITED_BYTES


@cache
def _limit_files(process: Path) -> tuple[Path, ...]:
    """The files that may limit a process's memory, those of its own group first."""
    try:
        groups = [line.split(":", 2) for line in _lines(process / "cgroup")]
        mounts = [line.partition(" - ") for line in _lines(process / "mountinfo")]
    except OSError:
        return ()
    files = []
    for mount, _, filesystem in mounts:
        kind, _, options = filesystem.split(" ", 2)
        if kind == "cgroup2":
            names, own = _OF_VERSION_2, [group for _, controllers, group in groups if not controllers]
        elif kind == "cgroup" and "memory" in options.split(","):
            names = _OF_VERSION_1
            own = [group for _, controllers, group in groups if "memory" in controllers.split(",")]
        else:
            continue
        _, _, _, root, place, *_ = map(_unescaped, mount.split(" "))
        for group in own:
            folders = list(_up_from(group, root, Path(place)))
            files += [folder / name for folder in folders for name in names]
            if kind == "cgroup":
                files.append(folders[0] / _WITH_THOSE_ABOVE)
    return tuple(files)


def _up_from(group: str, root: str, place: Path) -> Iterator[Path]:
    """The directories of a group and of those it is in. Of all groups, those below `root` are mounted at `place`.

    A container sees its own group alone, at `place`, whatever the group is called outside.
    """
    named = PurePosixPath(group)
    if named.is_relative_to(root) and ".." not in named.parts:
        folder = place / named.relative_to(root)
        while folder != place:
            yield folder
            folder = folder.parent
    yield place


def _lines(file: Path) -> list[str]:
    return os.fsdecode(file.read_bytes()).split("\n")[:-1]


def _unescaped(field: str) -> str:
    """A path as mountinfo has it, with octal numbers for blanks."""
    return re.sub(r"\\([0-7]{3})", lambda code: chr(int(code[1], 8)), field)
