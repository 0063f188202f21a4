"""Recipes with ClickHouse Keeper's requests. They contend with the other recipes for the same znodes."""

from collections.abc import Callable
from random import Random
from typing import Final

from tools.harness.clients.recipes import (
    Recipe,
    Request,
    WaitForEvent,
    create,
    delete,
    get,
    multi,
    random_change,
    set_data,
    stat_of,
    tree_path,
)
from zkstore.model.stat import Stat
from zkstore.protocol.keeper import ListKind
from zkstore.protocol.opcodes import CreateMode, Opcode
from zkstore.protocol.records import (
    CheckStatRequest,
    CheckVersionRequest,
    DeleteRequest,
    FilteredListRequest,
    ListWithDataRequest,
    SubtreeRequest,
)

_NO_LIMIT: Final = 0xFFFFFFFF
_EVENT_WAIT_US: Final = 100_000


def _path(random: Random) -> bytes:
    """Return a path in the small tree, or now and then among the znodes that have ACLs or owners."""
    if random.random() < 0.75:
        return tree_path(random)
    return random.choice((b"/vault/%d" % random.randrange(4), b"/members/%d" % random.randrange(4)))


def _write(random: Random) -> Request:
    path, version = _path(random), random.choice((-1, -1, 0, 1))
    flags = random.choice((0, 0, 0, CreateMode.EPHEMERAL))
    return random.choice(
        (
            Request(Opcode.CHECK_NOT_EXISTS, CheckVersionRequest(path, version)),
            create(path, random.randbytes(4), flags, opcode=Opcode.CREATE_IF_NOT_EXISTS),
            Request(Opcode.TRY_REMOVE, DeleteRequest(path, version)),
            # The tree's root stays, or the other recipes would have nothing to do.
            Request(
                Opcode.REMOVE_RECURSIVE,
                SubtreeRequest(path + b"/a" * (path == b"/tree"), random.choice((1, 2, 3, _NO_LIMIT))),
            ),
        )
    )


def _read(random: Random) -> Request:
    path = random.choice((tree_path(random), tree_path(random), b"/vault", b"/members"))
    kind, watch = random.choice(list(ListKind)), random.random() < 0.3
    with_stat, with_data = random.random() < 0.7, random.random() < 0.7
    return random.choice(
        (
            Request(Opcode.FILTERED_LIST, FilteredListRequest(path, watch, kind)),
            Request(Opcode.LIST_WITH_STAT_AND_DATA, ListWithDataRequest(path, watch, kind, with_stat, with_data)),
            # Which paths a smaller limit leaves out is unspecified.
            Request(Opcode.GET_CHILDREN_RECURSIVE, SubtreeRequest(path, _NO_LIMIT)),
            get(
                random.choice((Opcode.EXISTS, Opcode.GET_DATA, Opcode.GET_CHILDREN, Opcode.GET_CHILDREN2)), path, watch
            ),
        )
    )


def _ancestors_and(path: bytes) -> list[Request]:
    tops = [path[:at] for at in range(1, len(path)) if path[at] == ord("/")]
    return [create(each, opcode=Opcode.CREATE_IF_NOT_EXISTS) for each in (*tops, path)]


def pipelined(random: Random) -> Recipe:
    """Pipeline a burst of Keeper's reads and writes, and of plain writes."""
    yield tuple(random.choice((_write, _write, _read, random_change))(random) for _ in range(random.randrange(2, 12)))


def random_multi(random: Random) -> Recipe:
    """Create a path, and change the tree further in the same multi."""
    changes = [random.choice((_write, _write, random_change))(random) for _ in range(random.randrange(4))]
    yield (multi(*_ancestors_and(tree_path(random)), *changes, set_data(b"/tree", b"")), _read(random))


def multi_read(random: Random) -> Recipe:
    """Read several znodes at one moment, and wait for one of the watches."""
    reads = multi(*(_read(random) for _ in range(random.randrange(1, 6))))
    yield (reads._replace(opcode=Opcode.MULTI_READ),)
    yield WaitForEvent(_EVENT_WAIT_US)


def compare_stat(random: Random) -> Recipe:
    """Write on condition that parts of a Stat are unchanged, which a write in flight or in the same multi may spoil."""
    path = tree_path(random)
    (found,) = yield (get(Opcode.EXISTS, path),)
    if found.code:
        return
    stat = stat_of(found)
    stat = Stat._make(field if random.random() < 0.4 else -1 for field in stat)
    guard = Request(Opcode.CHECK_STAT, CheckStatRequest(path, random.choice((-1, stat.version)), stat))
    other = random.choice((set_data(path, b"other"), create(path + b"/a"), delete(path + b"/a"), _write(random)))
    yield random.choice(((guard,), (other, guard), (multi(other, guard),), (multi(guard, set_data(path, b"mine")),)))


KEEPER_RECIPES: Final[tuple[Callable[[Random], Recipe], ...]] = (pipelined, random_multi, multi_read, compare_stat)
