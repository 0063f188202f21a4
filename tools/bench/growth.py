"""Requests of each kind at any size, for `request_path --growth`. It shows a cost that grows faster than its request.

Each case yields the requests that prepare the tree, and last the one that is measured. A size of 1 is a usual large
request. The tree always has what makes a write dearer: a quota, a recursive watch and a mirror.
"""

from collections.abc import Callable, Iterable, Iterator
from typing import Final

from tools.harness.load_requests import request, text
from zkstore.model.acl import ALL, OPEN_ACL, READ, Acl, digest_id
from zkstore.model.quota_paths import LIMITS_NAME, QUOTA_ROOT, STATS_NAME
from zkstore.protocol.mirror import MIRROR, MirrorRequest, Verb
from zkstore.protocol.multi import MultiRequest, Op
from zkstore.protocol.opcodes import XID_AUTH, AddWatchMode, CreateMode, Opcode
from zkstore.protocol.records import (
    AddWatchRequest,
    AuthPacket,
    CheckVersionRequest,
    CreateRequest,
    DeleteRequest,
    ListWithDataRequest,
    PathWatchRequest,
    SetAclRequest,
    SetDataRequest,
    SetWatches2,
    SubtreeRequest,
)

_TOP: Final = b"/t"
_DEPTH: Final = 200
_COUNT: Final = 500
_BYTES: Final = 50_000
_FEW: Final = 50
_STATS: Final = QUOTA_ROOT + _TOP + STATS_NAME

Case = Callable[[int], Iterable[bytes]]


def _frame(op: Op) -> bytes:
    return request(1, op.opcode, op.request.encode())


def _multi(ops: Iterable[Op], opcode: int = Opcode.MULTI) -> bytes:
    return request(1, opcode, MultiRequest(tuple(ops)).encode())


def _create(path: bytes, data: bytes = b"", flags: int = 0, acl: tuple[Acl, ...] = OPEN_ACL) -> Op:
    return Op(Opcode.CREATE, CreateRequest(path, data, acl, flags))


def _numbered(parent: bytes) -> Op:
    return _create(parent + b"/", flags=CreateMode.PERSISTENT_SEQUENTIAL)


def _set(path: bytes, data: bytes = b"x") -> Op:
    return Op(Opcode.SET_DATA, SetDataRequest(path, data, -1))


def _delete(path: bytes) -> Op:
    return Op(Opcode.DELETE, DeleteRequest(path, -1))


def _remove(path: bytes) -> Op:
    return Op(Opcode.REMOVE_RECURSIVE, SubtreeRequest(path, _BYTES))


def _read(opcode: int, path: bytes) -> Op:
    return Op(opcode, PathWatchRequest(path, True))


def _watch_below(path: bytes) -> bytes:
    return request(1, Opcode.ADD_WATCH, AddWatchRequest(path, AddWatchMode.PERSISTENT_RECURSIVE).encode())


def _acl(count: int) -> tuple[Acl, ...]:
    return (*(Acl(ALL, "digest", f"{number:01000}:x") for number in range(count)), *OPEN_ACL)


def _set_acl(path: bytes, size: int) -> bytes:
    return request(1, Opcode.SET_ACL, SetAclRequest(path, _acl(_FEW * size), -1).encode())


def surroundings() -> list[bytes]:
    """Return the requests of another client, which come before every case."""
    quota = QUOTA_ROOT + _TOP
    limits = _create(quota + LIMITS_NAME, b"countHardLimit=9999999,byteHardLimit=999999999")
    return [
        _multi([_create(_TOP), _create(quota), limits, _create(_STATS)]),
        _watch_below(_TOP),
        request(1, MIRROR, MirrorRequest(Verb.OPEN, 1, path=_TOP).encode()),
    ]


def _deep(last: Callable[[bytes], bytes], *, is_watched: bool = False) -> Case:
    def case(size: int) -> Iterator[bytes]:
        for depth in range(1, _DEPTH * size + 1):
            yield _frame(_create(path := _TOP + b"/d" * depth))
            if is_watched:
                yield _watch_below(path + b"/elsewhere")
        yield last(path)

    return case


def _deep_and_unreadable(size: int) -> Iterator[bytes]:
    for depth in range(1, _DEPTH * size + 1):
        yield _frame(_create(path := _TOP + b"/directory" * depth, acl=(Acl(ALL - READ, "world", "anyone"),)))
    yield _frame(_set(path))


def _quotas(paths: list[bytes]) -> bytes:
    names = (b"", LIMITS_NAME, STATS_NAME)
    return _multi(_create(QUOTA_ROOT + path + name) for path in paths[::2] for name in names)


def _nested_quotas(size: int) -> list[bytes]:
    tops = [_TOP + b"/d" * depth for depth in range(1, 5 * size + 1)]
    return [
        _multi(_create(prefix + top) for top in tops for prefix in (b"", QUOTA_ROOT)),
        _multi([_numbered(tops[-1])] * _COUNT * size),
        _multi(_create(QUOTA_ROOT + top + STATS_NAME) for top in tops),
    ]


def _many_identities(size: int) -> Iterator[bytes]:
    for number in range(_FEW // 2 * size):
        yield request(XID_AUTH, Opcode.AUTH, AuthPacket(0, "digest", credential := b"user%d:x" % number).encode())
    yield request(1, Opcode.SET_ACL, SetAclRequest(_TOP, (Acl(ALL, "digest", digest_id(credential)),), -1).encode())
    yield _multi([Op(Opcode.CHECK, CheckVersionRequest(_TOP, -1))] * _COUNT * size)


def _wide(last: Callable[[list[bytes]], bytes], flags: int = 0) -> Case:
    def case(size: int) -> list[bytes]:
        paths = _children(size)
        return [_multi(_create(path, flags=flags) for path in paths), last(paths)]

    return case


def _children(size: int) -> list[bytes]:
    return [b"%s/%d" % (_TOP, number) for number in range(_COUNT * size)]


def _long_path(size: int) -> bytes:
    return _TOP + b"/m" * (_BYTES // 2 * size)


def _restore(once: Iterable[bytes], recursive: Iterable[bytes]) -> bytes:
    return request(1, Opcode.SET_WATCHES2, SetWatches2(1 << 40, tuple(once), (), (), (), tuple(recursive)).encode())


CASES: Final[dict[str, Case]] = {
    "depth: sets": _deep(lambda path: _multi([_set(path), _set(path, b"")] * _FEW)),
    "depth: sets, many watches": _deep(lambda path: _multi([_set(path), _set(path, b"")] * _FEW), is_watched=True),
    "depth: a set, hidden from the mirror": _deep_and_unreadable,
    "depth: creates and deletes": _deep(lambda path: _multi([_create(path + b"/x"), _delete(path + b"/x")] * _FEW)),
    "depth: multiRead": _deep(lambda path: _multi([_read(Opcode.GET_DATA, path)] * _FEW, Opcode.MULTI_READ)),
    "depth: getAllChildrenNumber": _deep(lambda _: request(1, Opcode.GET_ALL_CHILDREN_NUMBER, text(_TOP))),
    "depth: addWatch": lambda size: [_watch_below(_long_path(size) + b"/a"), _watch_below(_long_path(size) + b"/b")],
    "length: name": lambda size: [_frame(_create(_TOP + b"/" + b"n" * _BYTES * size))],
    "length: value": lambda size: [_frame(_set(_TOP, bytes(_BYTES * size)))],
    "length: ACL": lambda size: [_set_acl(_TOP, size)],
    "length and count: children of a long value": lambda size: [
        _frame(_set(_TOP, bytes(_BYTES * size))),
        _multi(map(_create, _children(size))),
    ],
    "length and count: sets below a long quota": lambda size: [
        _frame(_set(QUOTA_ROOT + _TOP + LIMITS_NAME, b"count=9," * _COUNT * size)),
        _multi([_set(_TOP)] * _FEW * size),
    ],
    "length and count: sets with a long ACL": lambda size: [
        _set_acl(_TOP, size),
        _multi([_set(_TOP)] * _COUNT * size),
    ],
    "length and count: sets below a long usage": lambda size: [
        _frame(_set(_STATS, b"count=9," * _COUNT * size)),
        _multi([_set(_TOP)] * _FEW * size),
    ],
    "length and count: usage with a long ACL": lambda size: [
        _set_acl(_STATS, size),
        _multi(map(_create, _children(size))),
    ],
    "length and count: sets between children": lambda size: [
        _multi([_set(_TOP, bytes(_BYTES * size)), _create(b"/u")]),
        _multi([_numbered(_TOP), _numbered(b"/u"), _numbered(b"/u"), _set(b"/u")] * _FEW * size),
    ],
    "count: identities and checks": _many_identities,
    "count: creates": lambda size: [_multi(map(_create, _children(size)))],
    "count: sequential creates": lambda size: [
        _multi([_create(_TOP + b"/", flags=CreateMode.EPHEMERAL_SEQUENTIAL)] * _COUNT * size)
    ],
    "count: sets": _wide(lambda paths: _multi(map(_set, paths))),
    "count: quotas": _wide(_quotas),
    "count: one quota again and again": _wide(
        lambda paths: _multi([_delete(_STATS), _create(_STATS)] * (len(paths) // 2))
    ),
    "count: nested quotas": _nested_quotas,
    "count: checks": _wide(lambda paths: _multi(Op(Opcode.CHECK, CheckVersionRequest(each, 0)) for each in paths)),
    "count: deletes": _wide(lambda paths: _multi(map(_delete, paths))),
    "count: a multi that fails": _wide(lambda paths: _multi(map(_delete, [*paths, paths[0]]))),
    "count: removeRecursive": _wide(lambda _: _frame(_remove(_TOP))),
    "count: removeRecursives": _wide(
        lambda paths: _multi(op for each in paths for op in (_create(each + b"/x"), _remove(each)))
    ),
    "count: getChildren": _wide(lambda _: _frame(_read(Opcode.GET_CHILDREN2, _TOP))),
    "count: listWithStatAndData": _wide(
        lambda _: _frame(Op(Opcode.LIST_WITH_STAT_AND_DATA, ListWithDataRequest(_TOP, True, 0, True, True)))
    ),
    "count: getChildrenRecursive": _wide(
        lambda _: _frame(Op(Opcode.GET_CHILDREN_RECURSIVE, SubtreeRequest(_TOP, _BYTES)))
    ),
    "count: multiRead": _wide(lambda paths: _multi((_read(Opcode.GET_DATA, p) for p in paths), Opcode.MULTI_READ)),
    "count: setWatches": _wide(lambda paths: _restore(paths, ())),
    "count: recursive watches": _wide(lambda paths: _restore((), paths)),
    "count: getEphemerals": _wide(lambda _: request(1, Opcode.GET_EPHEMERALS, text(_TOP)), CreateMode.EPHEMERAL),
    "count: closeSession": _wide(lambda _: request(1, Opcode.CLOSE_SESSION), CreateMode.EPHEMERAL),
}
