"""Recipes of a team: a manager changes the members of a role, while those members work on the role's znodes."""

from random import Random
from typing import Final

from tools.harness.checkers.roles import NAME, ROLE, SECRET, TOP
from tools.harness.clients.recipes import Recipe, Request, WaitForEvent, create, delete, get, multi, set_data
from zkstore.model import roles
from zkstore.model.acl import ADMIN, ALL, READ, Acl, digest_id
from zkstore.protocol.keeper import ListKind
from zkstore.protocol.opcodes import AddWatchMode, Opcode
from zkstore.protocol.records import AddWatchRequest, ListWithDataRequest, SetAclRequest

MANAGER: Final = b"lead:l"
MEMBERS: Final = (b"carol:c", b"dave:d")

_TEAM_ACL: Final = (Acl(ALL, "role", NAME),)
_MANAGER_ENTRY: Final = Acl(READ | ADMIN, "digest", digest_id(MANAGER))
_EVENT_WAIT_US: Final = 50_000

FOUNDING: Final = (
    create(roles.ROLES, acl=roles.ROLES_ACL),
    create(ROLE, acl=(_MANAGER_ENTRY,)),
    create(TOP, SECRET, acl=_TEAM_ACL),
)
"""The requests with which the super user sets the team up."""


def _child(random: Random) -> bytes:
    return b"%s/%d" % (TOP, random.randrange(3))


def _set_members(random: Random) -> Request:
    members = [Acl(READ, "digest", digest_id(each)) for each in MEMBERS if random.random() < 0.6]
    return Request(Opcode.SET_ACL, SetAclRequest(ROLE, (_MANAGER_ENTRY, *members), -1))


def _write(random: Random) -> Request:
    path, value = _child(random), SECRET + random.randbytes(4)
    return random.choice(
        (
            set_data(TOP, value),
            set_data(path, value),
            create(path, value, acl=_TEAM_ACL),
            delete(path),
            multi(set_data(TOP, value), set_data(path, value)),
        )
    )


def _read(random: Random) -> Request:
    opcode = random.choice((Opcode.GET_DATA, Opcode.GET_DATA, Opcode.EXISTS, Opcode.GET_CHILDREN2))
    return get(opcode, random.choice((TOP, _child(random))), watch=random.random() < 0.5)


def _long_read(random: Random) -> Request:
    """Build a request of ClickHouse Keeper, which the simulated servers serve in slices."""
    listing = Request(Opcode.LIST_WITH_STAT_AND_DATA, ListWithDataRequest(TOP, True, ListKind.ALL, True, True))
    several = multi(listing, *(_read(random) for _ in range(random.randrange(1, 6))))
    return random.choice((listing, several._replace(opcode=Opcode.MULTI_READ)))


def change_members(random: Random) -> Recipe:
    """Pipeline changes of the members with writes, so that they share a segment."""
    yield tuple(random.choice((_set_members, _write))(random) for _ in range(random.randrange(1, 7)))


def work(random: Random, *, has_keeper_features: bool) -> Recipe:
    """Read, write and watch the team's znodes."""
    if random.random() < 0.1:
        yield (Request(Opcode.ADD_WATCH, AddWatchRequest(TOP, random.choice(list(AddWatchMode)))),)
    kinds = (_write, _read, _long_read) if has_keeper_features else (_write, _read)
    yield tuple(random.choice(kinds)(random) for _ in range(random.randrange(1, 5)))
    yield WaitForEvent(_EVENT_WAIT_US)
