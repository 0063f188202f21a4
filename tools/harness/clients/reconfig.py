"""A super user's recipe that reconfigures the ensemble, one change at a time, based on /zookeeper/config.

Servers join as observers or voters, are promoted and demoted, and leave. Sometimes the voters are put into groups,
which allows only non-incremental changes. Refusals are expected: a reconfig may be in progress, the version may be
stale, or too few of the new voters may be in sync.
"""

from collections.abc import Sequence
from random import Random
from typing import Final

from tools.harness.checkers import reconfig as members_
from tools.harness.clients.recipes import Recipe, Request, Wait, get
from zkstore.consensus import membership as memberships
from zkstore.consensus.membership import Membership
from zkstore.protocol.jute import Reader
from zkstore.protocol.opcodes import Opcode
from zkstore.protocol.records import ReconfigRequest

CREDENTIAL: Final = members_.CREDENTIAL
"""The servers are configured with this as the super user's credential."""

_CONFIG: Final = b"/zookeeper/config"
_PAUSE_US: Final = 1_500_000


def spec(server_id: int, *, is_voter: bool, site: str = "") -> str:
    """Return the value of a server's `server.N` entry. `site` is a suffix for its host name."""
    return f"h{server_id}{site}:2888:3888:{'participant' if is_voter else 'observer'};0.0.0.0:2181"


def regrouped(members: Membership, random: Random) -> str:
    """Return a new-members list with the same servers in random groups and with random weights, or without groups."""
    lines = [f"server.{member.server_id}={member.spec}" for member in members.members]
    voters = sorted(members.voters)
    count = random.randrange(4)
    if count:
        groups = [voters[number::count] for number in range(count)]
        lines += [f"group.{number}={':'.join(map(str, group))}" for number, group in enumerate(groups, 1) if group]
        lines += [f"weight.{voter}={random.choice((0, 1, 1, 2, 5))}" for voter in voters[1:]]
    return ",".join(lines)


def random_reconfig(servers: Sequence[int], random: Random) -> Recipe:
    """Request one random reconfig. `servers` are the ids that may be members."""
    yield Wait(random.randrange(_PAUSE_US))
    (found,) = yield (get(Opcode.GET_DATA, _CONFIG),)
    text = Reader(found.body).buffer() if not found.code else None
    if text:
        members = memberships.parse(text)
        version = random.choice((-1, -1, members.version, 1))
        yield (Request(Opcode.RECONFIG, _change(members, servers, version, random)),)


def _change(members: Membership, servers: Sequence[int], version: int, random: Random) -> ReconfigRequest:
    if members.groups or random.random() < 0.1:
        return ReconfigRequest(None, None, regrouped(members, random), version)
    non_members = [server_id for server_id in servers if server_id not in members.by_id]
    if non_members and random.random() < 0.6:
        return _joining(random.choice(non_members), random.random() < 0.4, version)
    if members.observers and random.random() < 0.6:
        return _joining(random.choice(sorted(members.observers)), True, version)
    chosen = random.choice(sorted(members.by_id))
    if chosen in members.voters and random.random() < 0.5:
        return _joining(chosen, False, version)
    return ReconfigRequest(None, str(chosen), None, version)


def _joining(server_id: int, is_voter: bool, version: int) -> ReconfigRequest:
    return ReconfigRequest(f"server.{server_id}={spec(server_id, is_voter=is_voter)}", None, None, version)
