"""The eager ACL check: the receiving server refuses forbidden writes without the leader."""

import pytest

from tests.replica.client import Client
from tests.replica.ensemble import Ensemble, Host
from tests.replica.world import World
from zkstore.errors import BadVersionError, InvalidAclError, NoAuthError, NoNodeError
from zkstore.protocol.opcodes import Opcode
from zkstore.protocol.records import CreateRequest

NO_AUTH, INVALID_ACL = NoAuthError.code, InvalidAclError.code
READ_ONLY = ((1, "world", "anyone"),)
OPEN = ((31, "world", "anyone"),)
NOBODYS = ((31, "auth", ""),)


def made(*, checks_acl_early: bool) -> Ensemble:
    """Return an ensemble with /closed, which anybody may read, and /closed/child."""
    ensemble = Ensemble(1, 2, 3, checks_acl_early=checks_acl_early)
    ensemble.settle()
    client = ensemble.leader().client()
    for path in (b"/closed", b"/closed/child", b"/open"):
        assert client.create(path).code == 0
    assert client.set_acl(b"/closed", READ_ONLY).code == 0
    ensemble.settle()
    return ensemble


def at(ensemble: Ensemble, where: str) -> Host:
    return ensemble.leader() if where == "leader" else ensemble.followers()[0]


def forbidden(client: Client) -> list[int]:
    """Send each kind of forbidden write, and return the error codes."""
    return [
        client.create(b"/closed/new").code,
        client.delete(b"/closed/child").code,
        client.set_data(b"/closed", b"x").code,
        client.set_acl(b"/closed", OPEN).code,
        client.create(b"/new", acl=NOBODYS).code,
        client.set_acl(b"/open", NOBODYS).code,
    ]


@pytest.mark.parametrize("where", ["leader", "follower"])
@pytest.mark.parametrize("checks_acl_early", [True, False])
def test_a_forbidden_write_costs_a_txn_only_without_the_eager_check(where: str, *, checks_acl_early: bool) -> None:
    ensemble = made(checks_acl_early=checks_acl_early)
    client = at(ensemble, where).client()
    ensemble.settle()
    before = ensemble.leader().leading.queue.proposed_zxid
    assert forbidden(client) == [NO_AUTH] * 4 + [INVALID_ACL] * 2
    ensemble.settle()
    assert (ensemble.leader().leading.queue.proposed_zxid == before) is checks_acl_early
    ensemble.check()


@pytest.mark.parametrize("where", ["leader", "follower"])
def test_allowed_writes_and_other_errors_are_left_to_the_leader(where: str) -> None:
    client = at(made(checks_acl_early=True), where).client()
    assert client.create(b"/open/new").code == 0
    assert client.set_data(b"/open", b"x", version=7).code == BadVersionError.code
    assert client.set_data(b"/missing", b"x").code == NoNodeError.code
    assert client.delete(b"/missing/child").code == NoNodeError.code
    assert client.delete(b"/open/new").code == 0


def test_a_write_that_another_one_in_flight_allows_is_not_refused() -> None:
    ensemble = made(checks_acl_early=True)
    client = ensemble.followers()[0].client()
    client.send.set_acl(b"/open", READ_ONLY)
    client.send.set_data(b"/closed", b"x")
    client.send.get_data(b"/open")
    ensemble.settle()
    assert [(reply.xid, reply.code) for reply in client.replies()] == [(1, 0), (2, NO_AUTH), (3, 0)]


@pytest.mark.parametrize("opcode", [Opcode.CREATE, Opcode.CREATE_IF_NOT_EXISTS])
@pytest.mark.parametrize("path", [b"/child", b"/new"])
def test_below_a_closed_parent_only_a_create_that_accepts_the_existing_znode_passes(opcode: int, path: bytes) -> None:
    world = World(checks_acl_early=True)
    client = world.client()
    client.create(b"/child")
    client.set_acl(b"/", READ_ONLY)
    client.request(opcode, CreateRequest(path, b"", OPEN, 0).encode())
    is_refused_at_once = [reply.code for reply in client.replies()] == [NO_AUTH]
    assert is_refused_at_once == (opcode == Opcode.CREATE or path == b"/new")
