"""A recipe that tests access control on history: it changes ACLs, deletes and recreates znodes, and reads their past.

All clients work on the same few znodes, with different identities and at random times. They send every kind of history
request, with every starting point that might bypass a denial. The checkers validate the replies.
"""

from collections.abc import Sequence
from random import Random
from typing import Final

from tools.harness.clients.recipes import Recipe, Request, create, delete, multi, path_request, set_data
from zkstore.model import acl as acls
from zkstore.model.acl import OPEN_ACL, Acl
from zkstore.protocol.history import HISTORY, HistoryRequest, Kind
from zkstore.protocol.opcodes import CreateMode, Opcode
from zkstore.protocol.records import SetAclRequest

_ROOT: Final = b"/past"
_ALICE: Final = Acl(acls.ALL, "digest", acls.digest_id(b"alice:a"))
_BOB: Final = Acl(acls.ALL, "digest", acls.digest_id(b"bob:b"))
_ANYBODY_BUT_READERS: Final = Acl(acls.ALL - acls.READ, "world", "anyone")
_ACLS: Final = (
    OPEN_ACL,
    OPEN_ACL,
    (_ALICE,),
    (_BOB, _ANYBODY_BUT_READERS),
    (_ALICE, _ANYBODY_BUT_READERS),
    (_ANYBODY_BUT_READERS,),
)
_BACK_MAX: Final = 60
_COUNTER: Final = 0xFFFFFFFF
_KINDS: Final = (Kind.GET, Kind.GET, Kind.CHILDREN, Kind.CHILDREN, Kind.SLICE, Kind.SEGMENTS, Kind.EVENTS)


def _path(random: Random) -> bytes:
    depth = random.choice((1, 1, 2, 2, 3))
    return _ROOT + b"".join([b"/%c" % random.choice(b"ab") for _ in range(depth)])


def _change(random: Random) -> Request:
    path, acl = _path(random), random.choice(_ACLS)
    return random.choice(
        (
            create(path, random.randbytes(6), acl=acl),
            create(path, random.randbytes(6), random.choice((0, CreateMode.EPHEMERAL)), acl=acl),
            set_data(path, random.randbytes(6)),
            Request(Opcode.SET_ACL, SetAclRequest(path, acl, -1)),
            Request(Opcode.SET_ACL, SetAclRequest(random.choice((path, _ROOT)), acl, -1)),
            delete(path),
            delete(path),
            multi(delete(path), create(path, random.randbytes(6), acl=acl)),
        )
    )


def _history_request(random: Random, moments: Sequence[int]) -> Request:
    zxid = random.choice(moments)
    zxid -= min(random.randrange(_BACK_MAX), max((zxid & _COUNTER) - 1, 0))
    kind, path = random.choice(_KINDS), random.choice((_path(random), _path(random), _ROOT, b"/"))
    after = None
    if kind == Kind.CHILDREN:
        after = random.choice((None, None, b"a"))
    elif kind == Kind.SLICE:
        after = random.choice((None, _path(random), _ROOT, b"/q"))
    return Request(HISTORY, HistoryRequest(kind, zxid, path, after))


def read_history(random: Random, moments: Sequence[int], *, only_looks: bool) -> Recipe:
    """Pipeline changes and history reads, so that a znode may become unreadable before the reply.

    `moments` are zxids that the client has seen, oldest first.
    """
    if not moments:
        yield (path_request(Opcode.SYNC, b"/"),)
        return
    if not only_looks:
        yield (create(_ROOT), *(_change(random) for _ in range(random.randrange(1, 5))))
    yield tuple(
        _change(random) if not only_looks and random.random() < 0.3 else _history_request(random, moments)
        for _ in range(random.randrange(1, 6))
    )
