"""Typical uses of a coordination server. Each recipe is a generator that yields requests and receives their replies.

A recipe must handle any reply, because other clients change and delete the same znodes. It is abandoned when the
connection is lost. Paths come from a few small sets, so that clients contend with each other.
"""

from collections.abc import Callable, Generator, Sequence
from random import Random
from typing import Final, NamedTuple

from tools.harness.checkers.history import Call, RequestRecord
from zkstore.model import acl as acls
from zkstore.model.acl import OPEN_ACL, Acl
from zkstore.model.stat import STAT, STAT_BYTES, Stat
from zkstore.model.watches import WatchKind
from zkstore.protocol.jute import AclList, Reader
from zkstore.protocol.multi import MultiRequest, Op
from zkstore.protocol.opcodes import AddWatchMode, CreateMode, Opcode
from zkstore.protocol.records import (
    AddWatchRequest,
    CheckVersionRequest,
    CreateRequest,
    CreateTtlRequest,
    DeleteRequest,
    PathRequest,
    PathWatchRequest,
    ReconfigRequest,
    RemoveWatchesRequest,
    SetAclRequest,
    SetDataRequest,
    SetWatches2,
)


class Request(NamedTuple):
    """A request for the client to send."""

    opcode: int
    record: RequestRecord | None


class Wait(NamedTuple):
    """A step that sleeps for `us` microseconds."""

    us: int


class WaitForEvent(NamedTuple):
    """A step that waits for a watch event, for at most `us` microseconds."""

    us: int


Step = tuple[Request, ...] | Wait | WaitForEvent
Recipe = Generator[Step, list[Call]]
"""A recipe yields a batch of requests and receives all their replies, or yields a wait and receives an empty list."""

CREDENTIALS: Final = (None, b"alice:a", b"bob:b")

ROOTS: Final = (b"/config", b"/locks", b"/election", b"/queue", b"/counters", b"/members", b"/tree", b"/big", b"/vault")
_KEYS: Final = 4
_LOCKS: Final = (b"/locks", b"/election")
_BIG_BYTES: Final = (20_000, 150_000, 900_000)
_SECOND_US: Final = 1_000_000


# --- requests -------------------------------------------------------------------------------------


def create(
    path: bytes, data: bytes = b"", flags: int = 0, acl: AclList = OPEN_ACL, opcode: int = Opcode.CREATE
) -> Request:
    """Build a create, create2 or createContainer."""
    return Request(opcode, CreateRequest(path, data, acl, flags))


def delete(path: bytes, version: int = -1) -> Request:
    """Build a delete."""
    return Request(Opcode.DELETE, DeleteRequest(path, version))


def set_data(path: bytes, data: bytes, version: int = -1) -> Request:
    """Build a setData."""
    return Request(Opcode.SET_DATA, SetDataRequest(path, data, version))


def get(opcode: int, path: bytes, watch: bool = False) -> Request:
    """Build an exists, getData, getChildren or getChildren2."""
    return Request(opcode, PathWatchRequest(path, watch))


def path_request(opcode: int, path: bytes) -> Request:
    """Build a sync, getACL, getEphemerals or getAllChildrenNumber."""
    return Request(opcode, PathRequest(path))


def multi(*requests: Request) -> Request:
    """Build a multi from these operations."""
    return Request(Opcode.MULTI, MultiRequest(tuple([Op(opcode, record) for opcode, record in requests])))  # type: ignore[arg-type]


def check(path: bytes, version: int) -> Request:
    """Build a check, for use in a multi."""
    return Request(Opcode.CHECK, CheckVersionRequest(path, version))


# --- replies --------------------------------------------------------------------------------------


def stat_of(call: Call) -> Stat:
    """Return the Stat at the end of a reply."""
    return Stat._make(STAT.unpack(call.body[-STAT_BYTES:]))


def _names(call: Call) -> list[bytes]:
    names = Reader(call.body).vector(Reader.buffer) or ()
    return sorted(name for name in names if name is not None)


def _number(call: Call) -> int:
    data = Reader(call.body).buffer() or b""
    return int(data) if data.isdigit() else 0


# --- recipes --------------------------------------------------------------------------------------


def _key(random: Random, root: bytes) -> bytes:
    return b"%s/%d" % (root, random.randrange(_KEYS))


def shared_configuration(random: Random) -> Recipe:
    """Read a value, and write it back on condition that its version is unchanged."""
    path = _key(random, b"/config")
    (found,) = yield (get(Opcode.GET_DATA, path, random.random() < 0.3),)
    if found.code:
        yield (create(path, b"0", opcode=Opcode.CREATE2),)
    else:
        yield (set_data(path, b"%d" % (_number(found) + 1), stat_of(found).version),)


def counter(random: Random) -> Recipe:
    """Increment a counter in a multi with a version check, and retry on failure."""
    path = _key(random, b"/counters")
    for _ in range(3):
        (found,) = yield (get(Opcode.GET_DATA, path),)
        if found.code:
            yield (create(path, b"0"),)
            continue
        version = stat_of(found).version
        bump = set_data(path, b"%d" % (_number(found) + 1), -1)
        (done,) = yield (multi(check(path, version), bump),)
        if done.body[:4] != b"\xff\xff\xff\xff":
            return


def lock(random: Random) -> Recipe:
    """Take a lock or win an election: the lowest sequence number holds it, and the others watch their predecessor."""
    root = random.choice(_LOCKS)
    (made,) = yield (create(root + b"/n-", b"", CreateMode.EPHEMERAL_SEQUENTIAL),)
    if made.code:
        return
    path = Reader(made.body).buffer() or b""
    for _ in range(6):
        (listed,) = yield (get(Opcode.GET_CHILDREN, root),)
        names = [root + b"/" + name for name in _names(listed)] if not listed.code else []
        if path not in names:
            return
        place = names.index(path)
        if place == 0:
            yield (set_data(root, path),)
            yield Wait(random.randrange(_SECOND_US // 10))
            break
        (before,) = yield (get(Opcode.EXISTS, names[place - 1], True),)
        if not before.code:
            yield WaitForEvent(_SECOND_US // 2)
    yield (delete(path),)


def queue(random: Random) -> Recipe:
    """Either add several items to a queue, or consume its first items."""
    if random.random() < 0.5:
        item = create(b"/queue/i-", random.randbytes(20), CreateMode.PERSISTENT_SEQUENTIAL)
        yield (item,) * random.randrange(1, 6)
        return
    (listed,) = yield (get(Opcode.GET_CHILDREN2, b"/queue", random.random() < 0.3),)
    if listed.code or not _names(listed):
        return
    for name in _names(listed)[:3]:
        path = b"/queue/" + name
        (found,) = yield (get(Opcode.GET_DATA, path),)
        if not found.code:
            yield (delete(path, 0),)


def membership(random: Random) -> Recipe:
    """Join a group with an ephemeral znode, and list the other members."""
    path = b"/members/%d" % random.randrange(3 * _KEYS)
    yield (
        create(path, b"here", CreateMode.EPHEMERAL, opcode=Opcode.CREATE2),
        path_request(Opcode.GET_EPHEMERALS, b"/members"),
        get(Opcode.GET_CHILDREN, b"/members", True),
    )
    yield Wait(random.randrange(_SECOND_US // 5))
    (_,) = yield (create(path + b"/child"),)
    if random.random() < 0.5:
        yield (delete(path),)


def churn(random: Random) -> Recipe:
    """Create some ephemerals, and close the session."""
    yield tuple(
        create(b"/members/s%d" % random.randrange(100), b"", CreateMode.EPHEMERAL) for _ in range(random.randrange(4))
    )
    yield (Request(Opcode.CLOSE_SESSION, None),)


def watching(random: Random) -> Recipe:
    """Set, check and remove watches of all kinds, and wait for an event."""
    requests = []
    for _ in range(random.randrange(1, 5)):
        path = tree_path(random)
        requests.append(
            random.choice(
                (
                    get(Opcode.EXISTS, path, True),
                    get(Opcode.GET_DATA, path, True),
                    get(Opcode.GET_CHILDREN, path, True),
                    get(Opcode.GET_CHILDREN2, path, True),
                    Request(Opcode.ADD_WATCH, AddWatchRequest(path, AddWatchMode.PERSISTENT)),
                    Request(Opcode.ADD_WATCH, AddWatchRequest(path, AddWatchMode.PERSISTENT_RECURSIVE)),
                    Request(Opcode.CHECK_WATCHES, RemoveWatchesRequest(path, random.choice(list(WatchKind)))),
                    Request(Opcode.REMOVE_WATCHES, RemoveWatchesRequest(path, random.choice(list(WatchKind)))),
                )
            )
        )
    yield tuple(requests)
    yield WaitForEvent(_SECOND_US // 5)


def tree_path(random: Random) -> bytes:
    """Return a path in the small tree that many recipes change."""
    depth = random.choice((0, 1, 1, 2, 2, 3))
    return b"/tree" + b"".join([b"/%c" % random.choice(b"ab") for _ in range(depth)])


def random_change(random: Random) -> Request:
    """Build a create, setData or delete in that tree."""
    path = tree_path(random)
    flags = random.choice((0, 0, 0, CreateMode.EPHEMERAL, CreateMode.PERSISTENT_SEQUENTIAL))
    return random.choice(
        (
            create(path, random.randbytes(8), flags),
            create(path, random.randbytes(8), flags, opcode=Opcode.CREATE2),
            set_data(path, random.randbytes(random.randrange(40)), random.choice((-1, -1, -1, 0, 1))),
            delete(path, random.choice((-1, -1, 0))),
        )
    )


def _harmless_change(random: Random) -> Request:
    return random.choice(
        (
            create(b"/members/m-", b"", CreateMode.EPHEMERAL_SEQUENTIAL, opcode=Opcode.CREATE2),
            create(b"/tree/m-", b"", CreateMode.PERSISTENT_SEQUENTIAL),
            set_data(b"/tree", random.randbytes(8)),
        )
    )


def _random_read(random: Random) -> Request:
    path = tree_path(random)
    return random.choice(
        (
            get(Opcode.EXISTS, path),
            get(Opcode.GET_DATA, path),
            get(Opcode.GET_CHILDREN, path),
            get(Opcode.GET_CHILDREN2, path),
            path_request(Opcode.GET_ACL, path),
            path_request(Opcode.GET_ALL_CHILDREN_NUMBER, path),
            Request(Opcode.MULTI_READ, MultiRequest((Op(Opcode.GET_DATA, PathWatchRequest(path, False)),) * 2)),
        )
    )


def random_multi(random: Random) -> Recipe:
    """Send a multi of random changes to a small tree. Many of them fail."""
    change = random.choice((random_change, _harmless_change))
    changes = [change(random) for _ in range(random.randrange(1, 6))]
    if random.random() < 0.3:
        changes.insert(random.randrange(len(changes) + 1), check(tree_path(random), random.choice((-1, 0))))
    yield (multi(*changes), _random_read(random))


def delete_subtree(random: Random) -> Recipe:
    """Delete a znode's children, and then the znode."""
    path = random.choice((b"/tree", b"/tree/a", b"/tree/b", b"/tree/a/a", b"/tree/b/b"))
    (listed,) = yield (get(Opcode.GET_CHILDREN2, path),)
    if not listed.code:
        yield (*(delete(path + b"/" + name) for name in _names(listed)), delete(path))


def pipelined(random: Random) -> Recipe:
    """Pipeline a burst of random reads and writes."""
    yield tuple(
        random_change(random) if random.random() < 0.5 else _random_read(random) for _ in range(random.randrange(2, 15))
    )


def sync_then_read(random: Random) -> Recipe:
    """Sync and read. The read must reflect every write that any client has seen."""
    path = _key(random, b"/config")
    yield (path_request(Opcode.SYNC, path), get(Opcode.GET_DATA, path))


def big_values(random: Random) -> Recipe:
    """Write and read values of up to nearly the maximum frame size."""
    path = _key(random, b"/big")
    size = random.choice(_BIG_BYTES) if random.random() < 0.2 else 3_000
    value = random.randbytes(16) * (size // 16)
    (done,) = yield (set_data(path, value),)
    if done.code:
        yield (create(path, value),)
    yield (get(Opcode.GET_DATA, path),)


def restricted_acls(random: Random) -> Recipe:
    """Work on znodes with restrictive ACLs."""
    path = _key(random, b"/vault")
    acl = random.choice(
        (
            OPEN_ACL,
            (Acl(acls.READ, "world", "anyone"), Acl(acls.ALL, "digest", acls.digest_id(b"alice:a"))),
            (Acl(acls.ALL, "digest", acls.digest_id(b"bob:b")),),
            (Acl(acls.READ | acls.ADMIN, "world", "anyone"),),
        )
    )
    yield (
        create(path, b"secret", acl=acl),
        Request(Opcode.SET_ACL, SetAclRequest(path, acl, random.choice((-1, -1, 0, 1)))),
        path_request(Opcode.GET_ACL, path),
        get(Opcode.GET_DATA, path, True),
        set_data(path, random.randbytes(4)),
        create(path + b"/below"),
        delete(path + b"/below"),
    )
    if random.random() < 0.3:
        yield (delete(path),)


def probe_unreadable_znode(random: Random, moments: Sequence[int]) -> Recipe:
    """Try to learn about an unreadable znode through setWatches, checkWatches and child counts."""
    path = _key(random, b"/vault")
    acl = (Acl(acls.ALL & ~acls.READ, "world", "anyone"), Acl(acls.READ, "digest", acls.digest_id(b"bob:b")))
    yield (create(path, b"secret", acl=acl), Request(Opcode.SET_ACL, SetAclRequest(path, acl, -1)))
    lists = [(path,) if random.random() < chance else () for chance in (0.7, 0.3, 0.7, 0.1, 0.1)]
    look = Request(Opcode.CHECK_WATCHES, RemoveWatchesRequest(path, random.choice(list(WatchKind))))
    yield (Request(Opcode.SET_WATCHES2, SetWatches2(random.choice((0, *moments[-3:])), *lists)), look)
    yield (set_data(path, random.randbytes(4)), create(path + b"/below"), look)
    yield (path_request(Opcode.GET_ALL_CHILDREN_NUMBER, random.choice((b"/", b"/vault"))), delete(path + b"/below"))
    yield (Request(Opcode.REMOVE_WATCHES, RemoveWatchesRequest(path, WatchKind.ANY)),)


def containers_and_ttls(random: Random) -> Recipe:
    """Create container and TTL znodes, which the leader later deletes."""
    container = b"/tree/box%d" % random.randrange(3)
    yield (
        create(container, b"", CreateMode.CONTAINER, opcode=Opcode.CREATE_CONTAINER),
        create(container + b"/c-", b"", CreateMode.PERSISTENT_SEQUENTIAL),
        Request(Opcode.CREATE_TTL, CreateTtlRequest(b"/tree/ttl-", b"", OPEN_ACL, CreateMode.TTL_SEQUENTIAL, 3_000)),
        get(Opcode.GET_CHILDREN, container),
    )
    (listed,) = yield (get(Opcode.GET_CHILDREN, container),)
    if not listed.code:
        yield tuple(delete(container + b"/" + name) for name in _names(listed)[:4])


def unauthorized_reconfig(random: Random) -> Recipe:
    """Read the membership, and request a reconfig that this client is not authorized for."""
    yield (
        get(Opcode.GET_DATA, b"/zookeeper/config", random.random() < 0.5),
        Request(Opcode.RECONFIG, ReconfigRequest(None, "1", None, random.choice((-1, 1)))),
    )


RECIPES: Final[tuple[tuple[Callable[[Random], Recipe], int], ...]] = (
    (shared_configuration, 20),
    (counter, 10),
    (lock, 10),
    (queue, 12),
    (membership, 6),
    (churn, 3),
    (watching, 14),
    (random_multi, 12),
    (delete_subtree, 5),
    (pipelined, 8),
    (sync_then_read, 14),
    (big_values, 3),
    (restricted_acls, 6),
    (containers_and_ttls, 3),
    (unauthorized_reconfig, 1),
)
"""Each recipe with its relative weight."""
