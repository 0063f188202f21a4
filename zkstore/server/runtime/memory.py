"""Measures the server's memory use, finds its limit, and budgets the rest.

Near the limit, writes that grow the tree are rejected, while reads, deletes and small writes continue. Otherwise the
OOM killer would end the server. In an ensemble the leader rejects them, on behalf of itself and its followers; see
`replica.leading.memory_limit`. Work that cannot be rejected needs memory too, so `MemoryBudget` keeps a reserve.
Connections have their own share of the limit; see `replica.connection_memory`.

Only anonymous and shared pages count as used. Files that LMDB maps are page cache, which the kernel can reclaim. The
limit is the lowest of the setting, the machine's memory, and the limits of the process's cgroups, from its own (a
container's or a systemd unit's) up to the root. A cgroup is also charged for its other processes, its tmpfs files and
its socket buffers, so these reduce what the server may use.
"""

from __future__ import annotations

import os
import re
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from functools import cache
from pathlib import Path
from typing import Final, NamedTuple

from zkstore import limits
from zkstore.common.system import OWN_PROCESS, c_function, peak_resident_bytes
from zkstore.errors import StorageError
from zkstore.model.tree import Tree
from zkstore.replica import connection_memory
from zkstore.replica.settings import MemoryLimits
from zkstore.server.runtime import cgroups

_PROCESS: Final = OWN_PROCESS
# Lines of /proc/PID/status, such as "RssAnon:   1234 kB".
_RSS_FIELDS: Final = re.compile(r"Rss(?:Anon|Shmem):\s+(\d+) kB$", re.MULTILINE)
_CGROUP_V2_FILES: Final[tuple[str, ...]] = ("memory.max", "memory.high")
"""Above memory.max the kernel kills processes. Above memory.high it throttles them until they free memory, which an
in-memory tree cannot do.
"""
_CGROUP_V1_FILES: Final[tuple[str, ...]] = ("memory.limit_in_bytes",)
_STAT_FILE: Final = "memory.stat"
"""In cgroup v1, this file also has the limit of ancestor groups that a container cannot see."""
# A bare number, as in memory.max, or the line "hierarchical_memory_limit 1234" of memory.stat.
_LIMIT: Final = re.compile(r"^(?:hierarchical_memory_limit )?(\d+)$", re.MULTILINE)
_KERNEL_FILE_BYTES_MAX: Final = 1 << 16
_UNLIMITED_BYTES: Final = 1 << 60  # A limit of this size or more stands for no limit.
# The lines of memory.stat that count as used: "anon 1234" in cgroup v2, or "total_rss 1234" in v1.
_CHARGED: Final = re.compile(r"^(?:anon|shmem|sock) (\d+)$", re.MULTILINE)
_CHARGED_V1: Final = re.compile(r"^total_(?:rss|shmem) (\d+)$", re.MULTILINE)
_GROWTH_SHARE: Final = 0.9  # The tree stops growing at this share of a cgroup's limit, or of the machine's memory.

_IN_FLIGHT_DIVISOR: Final = 64
"""Writes in flight may use 1/64 of the limit. Further writes wait in their sockets."""
_COPIES: Final = 6
"""A write in flight has this many copies in memory: request, txn, segment, log rows, log pages and record."""
_WORK_BYTES: Final = 24 << 20
"""Reserved for a checkpoint's smallest batch, its lists of changed paths, and a snapshot's buffers."""
# The next two values are counted in parts. One part is 1/`_IN_FLIGHT_DIVISOR` of the limit.
_WORK_PARTS_MAX: Final = 8
_SLACK_PARTS: Final = 2
_HYSTERESIS_BYTES_MAX: Final = 24 << 20  # At most this much headroom is needed before a full tree may grow again.
_GUARD_DIVISOR: Final = 11  # Work that can be aborted leaves 1/11 of the limit to work that cannot.
_ZNODE_BYTES: Final = 300
"""A znode's overhead, in addition to its path and data."""
_CLOSING_BYTES: Final = 200
"""The extra memory per ephemeral znode while its session closes, which cannot be rejected."""
_SLOT_BYTES: Final = 20
"""The size of a dict slot: 4 bytes of index, plus a 24-byte entry for two out of three slots."""
_SCARCE_BYTES: Final = 96 << 20
_EAGER_MALLOC_OPTIONS: Final = (
    (-1, 2 << 20),  # M_TRIM_THRESHOLD: how much free memory may stay at the top of a heap
    (-3, 128 << 10),  # M_MMAP_THRESHOLD: blocks of this size get their own mapping
    (-4, 30_000),  # M_MMAP_MAX: the most such mappings; Linux allows a process 65,530 in total
)
_CHILD_MARGIN_DIVISOR: Final = 64  # A child process leaves 1/64 of the limit free for the server.
_CHILD_BYTES_MIN: Final = 16 << 20
# The program for `child_command`. It makes itself the OOM killer's first choice, takes its memory limit from its first
# argument, and then runs zkstore.
_CHILD: Final = f"""
import contextlib, resource, runpy, sys
with contextlib.suppress(OSError), open("{OWN_PROCESS}/oom_score_adj", "w") as file:
    file.write("1000")
with contextlib.suppress(ValueError):
    resource.setrlimit(resource.RLIMIT_DATA, (int(sys.argv.pop(1)),) * 2)
runpy.run_module("zkstore", run_name="__main__")
"""

_AT_LIMIT_TEXTS: Final = {
    "follower": "the leader is notified, and refuses writes that grow the tree",
    "observer": "writes continue, because an observer has no vote, so the OOM killer may end this server",
    "looking": "the next leader will be notified, and will refuse writes that grow the tree",
}
_BELOW_LIMIT_TEXTS: Final = {
    "follower": "the leader is notified that this server has free memory again",
    "observer": "it can keep up again",
    "looking": "it can lead again",
}


class MemoryLimit(NamedTuple):
    """The server's current memory limit.

    Attributes:
        total_bytes: the lowest of the setting, the cgroup limits and the machine's memory.
        own_bytes: the part of `total_bytes` that other users of the same cgroups leave to this process.
        growth_bytes: the tree never grows beyond this: the setting, or nine tenths of what the system allows.
        is_unset: no limit is configured, so the machine's memory is the limit.
    """

    total_bytes: int
    own_bytes: int
    growth_bytes: int
    is_unset: bool


class Allowance(NamedTuple):
    """The limits that result from one memory check.

    Attributes:
        is_tight: writes that grow the tree must be rejected.
        headroom_bytes: how much more the server may use until `is_tight`; negative if it already uses more.
        reserved_bytes: the part of the limit that the tree may not use.
        outstanding_bytes_max: how many bytes of requests clients may have in flight.
        batch_bytes_max: how much memory one checkpoint batch may use.
    """

    is_tight: bool
    headroom_bytes: int
    reserved_bytes: int
    outstanding_bytes_max: int
    batch_bytes_max: int


class MemoryBudget:
    """Divides the memory between the tree and the work that cannot be rejected."""

    def __init__(self) -> None:
        self._tree_bytes_max = 0
        self._is_tight = False

    def compute(self, tree: Tree, used_bytes: int, limit_bytes: int, system_bytes: int) -> Allowance:
        """Compute the allowance for the current memory use.

        Writes are rejected at `limit_bytes`, or earlier if the reserve would not fit below `system_bytes`, which the
        process must never exceed.
        """
        # The reserve is measured in parts of the limit.
        part = min(limit_bytes, system_bytes) // _IN_FLIGHT_DIVISOR
        outstanding_max = min(max(part, limits.FRAME_BYTES_MAX), limits.OUTSTANDING_BYTES_MAX)
        slack = _SLACK_PARTS * part
        work = min(_WORK_BYTES, _WORK_PARTS_MAX * part)
        closing = _CLOSING_BYTES * sum(map(len, tree.ephemerals.values()))
        connections = connection_memory.guaranteed_bytes(min(limit_bytes, system_bytes))
        reserve = _COPIES * outstanding_max + work + slack + connections + max(growth_bytes(tree), closing)
        threshold = max(0, min(limit_bytes, system_bytes - reserve))

        credit_max = slack + work // 2  # A checkpoint's lists can reuse the memory of deleted znodes, too.
        # Python keeps the memory of small deleted znodes for reuse, so the kernel still counts it as used. New znodes
        # of another size cannot reuse that memory, so at most `credit_max` of it is added to the headroom.
        tree_bytes = estimate_bytes(tree.data_bytes, len(tree.records))
        self._tree_bytes_max = max(self._tree_bytes_max, tree_bytes)
        headroom = threshold - used_bytes + min(self._tree_bytes_max - tree_bytes, credit_max)

        # Hysteresis keeps the result from flapping.
        headroom_min = min(part // 2, _HYSTERESIS_BYTES_MAX) if self._is_tight else 0
        self._is_tight = headroom < headroom_min
        return Allowance(
            is_tight=self._is_tight,
            headroom_bytes=headroom,
            reserved_bytes=limit_bytes - threshold,
            outstanding_bytes_max=outstanding_max,
            batch_bytes_max=max(headroom // 3, work // 2),
        )


def estimate_bytes(data_bytes: int, znodes: int) -> int:
    """Estimate the memory for this many znodes, whose paths and data total `data_bytes`."""
    return data_bytes + _ZNODE_BYTES * znodes


def growth_bytes(tree: Tree) -> int:
    """Return the extra memory that the tree's dicts need during their next resize.

    Python rebuilds a full dict with three slots per entry, while the old table still exists. If one parent has most of
    the znodes, its table of children is resized right afterwards. A large table grows in small steps.
    """
    # The shift rounds the number of slots up to a power of two.
    rebuilt = _SLOT_BYTES << (3 * min(len(tree.records), limits.DICT_PATHS_MAX)).bit_length()
    # The second table can reuse the memory that the old table of records has just freed.
    return rebuilt + max(0, rebuilt - sys.getsizeof(tree.records))


def release_free_memory() -> None:
    """Make the C library return free memory to the kernel, instead of keeping it for the thread that freed it."""
    if (trim := c_function("malloc_trim")) is not None:  # Only glibc has it; other libraries need no help.
        trim(0)


def is_scarce(used_bytes: int, system_bytes: int) -> bool:
    """Return whether so little memory is left that `enable_eager_release` is worth its cost."""
    return system_bytes - used_bytes < max(system_bytes // 4, _SCARCE_BYTES)


@cache
def enable_eager_release() -> None:
    """From now on, make the C library return each large block to the kernel when it is freed.

    By default it keeps such blocks per thread, so that each thread holds its peak usage, which is more than
    `MemoryBudget` reserves. The cost is fresh pages for each large block, which makes very large writes several times
    slower.
    """
    if (set_option := c_function("mallopt")) is not None:
        for option, value in _EAGER_MALLOC_OPTIONS:
            set_option(option, value)
    release_free_memory()


def guard(what: str, instead: str) -> Callable[..., None]:
    """Return a memory check for work that can be aborted.

    Call the check often, with the bytes that the next step needs if they are known. It raises StorageError if `what`
    would exceed the limit. `instead` is the advice in that error.
    """
    now = current_limit()
    limit = min(now.growth_bytes, now.own_bytes - now.own_bytes // _GUARD_DIVISOR)

    def check_memory(needed_bytes: int = 0) -> None:
        if resident_bytes() + needed_bytes <= limit:
            return
        release_free_memory()
        if resident_bytes() + needed_bytes > limit:
            message = f"{what} does not fit into the server's memory ({limit >> 20} MiB)"
            raise StorageError(message, advice=f"{instead}, or give the server more memory")

    return check_memory


def child_command() -> list[str]:
    """Return the command line that runs `zkstore` as a child process, within the server's memory limit.

    The child fails if it needs more than is left now. If memory still runs out, the OOM killer picks the child first,
    unless it kills the whole container, as it does on Kubernetes.
    """
    limit = current_limit()
    if limit.is_unset:
        return [sys.executable, "-m", "zkstore"]
    system = limit.own_bytes
    release_free_memory()
    left = max(system - resident_bytes() - system // _CHILD_MARGIN_DIVISOR, _CHILD_BYTES_MIN)
    return [sys.executable, "-c", _CHILD, str(left)]


_settings: list[int] = []  # The limit of each open `limited_to` context. The lowest one applies.


@contextmanager
def limited_to(bytes_max: int | None) -> Iterator[None]:
    """Apply a server's `memory_bytes_max` setting to the process within the context."""
    if bytes_max is None:
        yield
        return
    _settings.append(bytes_max)
    try:
        yield
    finally:
        _settings.remove(bytes_max)


def current_limit() -> MemoryLimit:
    """Return this process's current limit. A container's limit can change while it runs."""
    machine = machine_bytes()
    cgroup_limit = default_limit_bytes()
    growth = min([int(machine * _GROWTH_SHARE), *_settings])
    total = own = min([machine, *_settings])
    if cgroup_limit:
        growth = min(growth, cgroup_limit)
        total = min(total, int(cgroup_limit / _GROWTH_SHARE))  # `cgroup_limit` is only that share of the real one.
        own = min([total, *left_by_others_bytes()])
    return MemoryLimit(total, own, growth, is_unset=total == machine)


def machine_bytes() -> int:
    """Return the machine's physical memory."""
    return os.sysconf("SC_PAGE_SIZE") * os.sysconf("SC_PHYS_PAGES")


def left_by_others_bytes(process: Path = _PROCESS) -> Iterator[int]:
    """For each cgroup with a limit, yield that limit minus the memory that the group uses outside this process."""
    for file in _limit_files(process):
        if (limit := _limit(file)) < _UNLIMITED_BYTES:
            with suppress(OSError):
                stats = _read(file.with_name(_STAT_FILE))
                charged = sum(map(int, _CHARGED_V1.findall(stats) or _CHARGED.findall(stats)))
                yield max(0, limit - max(0, charged - resident_bytes()))


def reserve_bytes(used_bytes: int, limit_bytes: int) -> int:
    """Return the memory that small writes may use while the tree is full. It is 0 once the process is at its limit."""
    return min(limit_bytes // limits.RESERVE_PARTS, limits.RESERVE_BYTES_MAX) if used_bytes < limit_bytes else 0


def replica_limits(limit: MemoryLimit, allowance: Allowance, used_bytes: int) -> MemoryLimits:
    """Return the limits that the replica gets after a memory check."""
    return MemoryLimits(
        server_bytes=limit.total_bytes,
        headroom_bytes=allowance.headroom_bytes,
        free_bytes=max(0, limit.growth_bytes - used_bytes),
        reserve_bytes=reserve_bytes(used_bytes, limit.total_bytes),
        window_bytes=allowance.outstanding_bytes_max,
        listings_bytes=min(limits.LISTINGS_BYTES_MAX, limit.total_bytes // limits.LISTINGS_PARTS),
    )


def consequence(mode: str, *, is_tight: bool) -> str:
    """Describe what it means for clients that a server in this `Peers.mode` is at its limit, or below it again."""
    if is_tight:
        return _AT_LIMIT_TEXTS.get(mode, "writes that grow the tree are refused")
    return _BELOW_LIMIT_TEXTS.get(mode, "all writes are served again")


def advice(reserved_bytes: int) -> str:
    """Return the advice that follows `consequence` in the log message at the limit."""
    reserved = reserved_bytes >> 20
    kept = f"The last {reserved} MiB are reserved for checkpoints and requests in flight. " if reserved else ""
    return (
        f"{kept}Reads, deletes and small writes still work. Delete znodes, or raise the limit (the container's, or"
        " --memory-bytes-max)"
    )


def resident_bytes() -> int:
    """Return this process's anonymous and shared resident memory. Without /proc, return its peak instead."""
    try:
        own = _RSS_FIELDS.findall(_read(f"{_PROCESS}/status"))
        if own:
            return sum(map(int, own)) * 1024
        # The second field is the number of resident pages. It includes mapped files, so it overestimates.
        return int((_PROCESS / "statm").read_text().split()[1]) * os.sysconf("SC_PAGE_SIZE")
    except OSError:
        return peak_resident_bytes()


def default_limit_bytes(process: Path = _PROCESS) -> int | None:
    """Return nine tenths of the process's lowest cgroup limit, or None if there is no limit."""
    group_limits = [limit for file in _limit_files(process) if (limit := _limit(file)) < _UNLIMITED_BYTES]
    return int(min(group_limits) * _GROWTH_SHARE) if group_limits else None


def _read(file: Path | str) -> str:
    """Read one of the kernel's short files. This runs on every tick, and a file object would be much slower."""
    descriptor = os.open(file, os.O_RDONLY)
    try:
        return os.read(descriptor, _KERNEL_FILE_BYTES_MAX).decode(errors="replace")
    finally:
        os.close(descriptor)


def _limit(file: Path) -> int:
    """Read the limit in a cgroup file. The root group has no such file, and others may contain "max"."""
    try:
        match = _LIMIT.search(_read(file))
    except OSError:
        return _UNLIMITED_BYTES
    return int(match[1]) if match else _UNLIMITED_BYTES


@cache
def _limit_files(process: Path) -> tuple[Path, ...]:
    """Return the cgroup files that may limit a process's memory, starting with its own group's."""
    files = []
    for is_v2, folders in cgroups.memory_hierarchies(process):
        files += [folder / name for folder in folders for name in (_CGROUP_V2_FILES if is_v2 else _CGROUP_V1_FILES)]
        if not is_v2:
            files.append(folders[0] / _STAT_FILE)
    return tuple(files)
