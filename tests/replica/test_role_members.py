"""Roles on a replica: who may make them, and that a change of members holds from exactly its txn on."""

from random import Random

import pytest

from tests.replica.client import Client, Ops
from tests.replica.keeper import frames
from tests.replica.keeper.exchanges import exchange, turn
from tests.replica.mirror_follower import Follower
from tests.replica.world import World
from zkstore.errors import BadArgumentsError, InvalidAclError, NoAuthError, SystemFailureError
from zkstore.model import apply
from zkstore.model.acl import ADMIN, ALL, CREATE, OPEN_ACL, READ, WRITE, Acl, digest_id
from zkstore.model.roles import ROLES, ROLES_ACL, path_of
from zkstore.model.txns import SET_ACL, SetAclTxn
from zkstore.model.watches import EventType
from zkstore.protocol.mirror import Status
from zkstore.protocol.opcodes import AddWatchMode, CreateMode, Opcode
from zkstore.protocol.records import SetWatches
from zkstore.replica.settings import SliceLimits

OK, NO_AUTH, INVALID_ACL = 0, NoAuthError.code, InvalidAclError.code
CHANGED = EventType.NODE_DATA_CHANGED
ROLE = path_of("shop")
SHOP = (Acl(ALL, "role", "shop"),)


def entry(user: str, perms: int = READ) -> Acl:
    return Acl(perms, "digest", digest_id(f"{user}:pw".encode()))


LEAD, DEV = entry("lead", READ | ADMIN), entry("dev")


class Team:
    """A server with the role `shop`, which alone may use /shop. Its manager is `lead`, and `dev` is a member."""

    def __init__(self, **settings: object) -> None:
        self.world = World(super_digest=digest_id(b"root:pw"), **settings)
        self.root, self.lead, self.dev = map(self.client, ("root", "lead", "dev"))
        for path, acl in ((ROLES, ROLES_ACL), (ROLE, (LEAD, DEV)), (b"/shop", SHOP)):
            assert self.root.create(path, acl=acl).code == OK

    def client(self, user: str) -> Client:
        client = self.world.client()
        client.add_auth("digest", f"{user}:pw".encode())
        return client

    def remove_dev(self) -> None:
        assert self.lead.set_acl(ROLE, (LEAD,)).code == OK

    def add_dev(self) -> None:
        assert self.lead.set_acl(ROLE, (LEAD, DEV)).code == OK

    def finish(self, client: Client) -> list[int]:
        """Commit what a client has sent as one segment, and return the codes of the replies."""
        self.world.run_disk()
        return [reply.code for reply in client.replies()]


@pytest.fixture
def team() -> Team:
    return Team()


# --- making roles ---------------------------------------------------------------------------------


def test_roles_that_a_user_has_planted_never_count() -> None:
    world = World(super_digest=digest_id(b"root:pw"))
    root, user = world.client(), world.client()
    root.add_auth("digest", b"root:pw")
    user.add_auth("digest", b"dev:pw")
    assert user.create(ROLES, acl=ROLES_ACL).code == INVALID_ACL
    assert [user.create(ROLES).code, user.create(ROLE, acl=(DEV,)).code] == [OK, OK]
    assert user.create(b"/mine", acl=SHOP).code == INVALID_ACL
    assert root.create(b"/shop", acl=SHOP).code == OK
    assert root.set_acl(ROLES, ROLES_ACL).code == INVALID_ACL
    assert [user.get_data(b"/shop").code, user.set_data(b"/shop").code] == [NO_AUTH, NO_AUTH]
    assert ("role", "shop") not in user.who_am_i().identities


def test_only_super_creates_and_deletes_roles_and_nobody_opens_their_parent(team: Team) -> None:
    assert team.lead.create(path_of("mine"), acl=(LEAD,)).code == NO_AUTH
    assert team.lead.delete(ROLE).code == NO_AUTH
    assert frames.ask(team.lead, frames.remove_recursive(ROLES, 100)) == NO_AUTH
    assert team.root.set_acl(ROLES, OPEN_ACL).code == INVALID_ACL
    assert team.root.set_acl(ROLES, ROLES_ACL).code == OK


@pytest.mark.parametrize(
    "bad",
    [
        Acl(READ, "world", "anyone"),
        Acl(ADMIN, "world", "anyone"),
        Acl(READ, "ip", "10.0.0.0/8"),
        Acl(READ, "role", "shop"),
        entry("dev", READ | WRITE),
    ],
)
def test_a_role_has_only_logins_as_members_and_no_other_letters(team: Team, bad: Acl) -> None:
    assert team.lead.set_acl(ROLE, (LEAD, bad)).code == INVALID_ACL
    assert team.root.create(path_of("new"), acl=(LEAD, bad)).code == INVALID_ACL


def test_a_role_is_a_persistent_znode_with_a_valid_name(team: Team) -> None:
    assert team.root.create(path_of("new"), flags=CreateMode.EPHEMERAL, acl=(LEAD,)).code == INVALID_ACL
    assert team.root.create_container(path_of("new"), acl=(LEAD,)).code == INVALID_ACL
    for name in ("New", "shop/below"):
        assert team.root.create(path_of(name), acl=(LEAD,)).code == BadArgumentsError.code


def test_what_an_older_leader_has_let_into_a_role_grants_nothing(team: Team) -> None:
    tree, other = team.world.tree, team.client("other")
    public = (Acl(ALL, "world", "anyone"), Acl(ALL, "ip", "127.0.0.1"))
    apply.set_acl(tree, SetAclTxn(SET_ACL, 0, 0, 0, ROLE, (LEAD, *public), 1))
    assert [other.get_data(b"/shop").code, other.set_data(b"/shop").code] == [NO_AUTH, NO_AUTH]
    assert other.set_acl(ROLE, (entry("other"),)).code == NO_AUTH
    team.add_dev()


def test_a_role_can_manage_a_role_and_only_managers_see_hashes(team: Team) -> None:
    apps = path_of("apps")
    team.root.create(apps, acl=(Acl(ADMIN, "role", "shop"), entry("web")))
    assert tuple(team.dev.get_acl(apps).acl)[1] == entry("web")
    assert [name for _, _, name in team.dev.get_acl(ROLE).acl] == ["lead:x", "dev:x"]
    assert [team.dev.set_acl(ROLE, (DEV,)).code, team.client("other").get_acl(ROLE).code] == [NO_AUTH, NO_AUTH]
    assert team.dev.set_acl(apps, (Acl(ADMIN, "role", "shop"),)).code == OK
    team.remove_dev()
    assert team.dev.set_acl(apps, (DEV,)).code == NO_AUTH


def test_an_acl_newly_names_a_missing_role_only_for_super(team: Team) -> None:
    with_typo = (*SHOP, Acl(READ, "role", "shpo"))
    assert team.dev.create(b"/shop/a", acl=with_typo).code == INVALID_ACL
    assert team.dev.set_acl(b"/shop", with_typo).code == INVALID_ACL
    assert team.root.create(b"/shop/a", acl=with_typo).code == OK
    assert team.dev.set_acl(b"/shop/a", (*with_typo, DEV)).code == OK
    assert team.dev.create(b"/shop/a/b", acl=with_typo).code == OK


def test_a_deleted_role_admits_nobody_and_the_log_says_so(team: Team) -> None:
    team.root.delete(ROLE)
    assert [team.dev.get_data(b"/shop").code, team.dev.set_data(b"/shop").code] == [NO_AUTH, NO_AUTH]
    lines = team.world.replica.client_log.take_lines()
    assert len(lines) == 2
    assert all(line.endswith("a role that does not exist admits nobody: role:shop") for line in lines)
    team.root.create(ROLE, acl=(DEV,))
    assert team.dev.set_data(b"/shop").code == OK


def test_the_log_names_a_members_wrong_password(team: Team) -> None:
    mistyped = team.world.client()
    mistyped.add_auth("digest", b"dev:wp")
    mistyped.get_data(b"/shop")
    assert "digest:dev' is wrong" in team.world.replica.client_log.take_lines()[-1].replace('"', "'")


# --- using roles ----------------------------------------------------------------------------------


def test_who_am_i_shows_roles_and_a_connection_has_only_logins(team: Team) -> None:
    assert ("role", "shop") in team.dev.who_am_i().identities
    assert {identity.scheme for identity in team.dev.connection.identities} == {"ip", "digest"}
    assert team.world.client().add_auth("role", b"shop") != OK
    team.remove_dev()
    assert ("role", "shop") not in team.dev.who_am_i().identities


@pytest.mark.parametrize("checks_acl_early", [False, True])
@pytest.mark.parametrize("padding", [0, 50])
def test_every_request_works_for_a_member_and_not_for_a_leaver(checks_acl_early: bool, padding: int) -> None:
    team = Team(checks_acl_early=checks_acl_early)
    dev, acl = team.dev, (*(entry(f"user{number}") for number in range(padding)), *SHOP)
    team.root.set_acl(b"/shop", acl)

    def codes() -> set[int]:
        team.root.create(b"/shop/old", acl=acl)
        reads = (dev.exists, dev.get_data, dev.get_children, dev.get_children2, dev.get_acl)
        return {
            *(read(b"/shop").code for read in (*reads, dev.get_all_children_number)),
            *dev.multi_read(Ops.get_data(b"/shop"), Ops.get_children(b"/shop")).codes,
            *dev.multi(Ops.check(b"/shop")).codes,
            frames.call(dev, frames.filtered_list(b"/shop", frames.PERSISTENT)).code,
            dev.set_data(b"/shop").code,
            dev.set_acl(b"/shop", acl).code,
            dev.create(b"/shop/new").code,
            frames.call(dev, frames.remove_recursive(b"/shop/old")).code,
            dev.delete(b"/shop/new").code,
        }

    assert codes() == {OK}
    team.remove_dev()
    assert codes() == {NO_AUTH}


def test_the_leader_orders_writes_with_changes_that_are_not_committed_yet(team: Team) -> None:
    for members in ((LEAD,), (LEAD, DEV), (LEAD,)):
        team.lead.send.set_acl(ROLE, members)
        team.dev.send.set_data(b"/shop")
    assert team.finish(team.dev) == [NO_AUTH, OK, NO_AUTH]


def test_a_change_of_members_that_is_lost_leaves_no_trace(team: Team) -> None:
    other = team.client("other")
    team.lead.send.set_acl(ROLE, (LEAD, entry("other")))
    other.send.set_data(b"/shop")
    team.world.lose()
    other.replies()
    assert [other.set_data(b"/shop").code, team.dev.set_data(b"/shop").code] == [NO_AUTH, OK]


def test_a_leaver_keeps_no_right_to_what_it_has_created() -> None:
    team = Team(inherit_acl=True)
    acl = (Acl(CREATE | READ | WRITE, "role", "shop"),)
    team.root.set_acl(b"/shop", acl)
    team.dev.create(b"/shop/own")
    assert team.world.tree.acl(b"/shop/own") == acl


def test_a_member_can_be_removed_while_the_memory_is_full(team: Team) -> None:
    many = (LEAD, *(entry(f"user{number}") for number in range(1000)))
    team.lead.set_acl(ROLE, (*many, DEV))
    team.world.replica.reserve_bytes, team.world.replica.is_memory_tight = 0, True
    team.world.pass_time(100)
    assert team.lead.set_acl(ROLE, (*many, DEV, entry("other"))).code == SystemFailureError.code
    assert team.lead.set_acl(ROLE, many).code == OK


# --- watches --------------------------------------------------------------------------------------


@pytest.mark.parametrize("crowd_watchers_min", [1, 100])
def test_events_end_at_the_removal_and_begin_at_the_return_within_one_segment(crowd_watchers_min: int) -> None:
    team = Team(crowd_watchers_min=crowd_watchers_min)
    team.dev.add_watch(b"/shop", AddWatchMode.PERSISTENT_RECURSIVE)
    for name, members in ((b"before", (LEAD,)), (b"between", (LEAD, DEV)), (b"after", (LEAD,))):
        team.lead.send.create(b"/shop/" + name, acl=SHOP)
        team.lead.send.set_acl(ROLE, members)
    team.finish(team.lead)
    assert [path for _, path in team.dev.events()] == [b"/shop/before", b"/shop/after"]


def test_a_withheld_event_precedes_the_first_reply_that_shows_its_change(team: Team) -> None:
    team.lead.get_data(b"/shop", watch=True)
    team.lead.set_acl(ROLE, (entry("lead", ADMIN), DEV))
    team.dev.set_data(b"/shop", b"new")
    assert team.lead.events() == []
    team.lead.send.set_acl(ROLE, (LEAD, DEV))
    team.lead.send.get_data(b"/shop")
    team.world.run_disk()
    event, _, read = team.lead.take()
    assert (event.type, event.path, read.data) == (CHANGED, b"/shop", b"new")


def test_a_leaver_that_reconnects_gets_missed_events_only_once_it_is_back(team: Team) -> None:
    zxid = team.world.tree.zxid
    team.remove_dev()
    team.lead.set_data(b"/shop")
    team.dev.set_watches(SetWatches(zxid, (b"/shop",), (), ()))
    assert team.dev.events() == []
    team.add_dev()
    assert team.dev.events() == [(CHANGED, b"/shop")]


@pytest.mark.parametrize("turns", range(0, 60, 4))
def test_a_read_in_slices_keeps_the_roles_that_it_began_with(turns: int) -> None:
    team = Team(turn_ns=1, slices=SliceLimits(items=1, work_ns=0, reply_bytes=16))
    team.lead.set_data(b"/shop", b"older")
    frames.read_flags(team.dev)
    team.world.is_stepped, team.world.clock.step_ns = True, 500_000
    team.dev.request(*frames.multi_read(*[frames.read(Opcode.GET_DATA, b"/shop")] * 30))
    for _ in range(turns):
        turn(team.world)
    team.remove_dev()
    team.lead.set_data(b"/shop", b"newer")
    (reply,) = exchange(team.dev)
    assert reply.body.count(b"older") == 30


# --- mirrors --------------------------------------------------------------------------------------


def follow(follower: Follower) -> None:
    follower.read_all()
    if follower.status is Status.OVERRUN:
        follower.open()
        follower.read_all()


@pytest.mark.parametrize("seed", range(10))
def test_a_mirror_never_gets_a_value_that_lived_only_while_its_client_was_out(seed: int) -> None:
    random, team = Random(seed), Team()
    follower = Follower(team.dev, b"/shop")
    for number in range(30):
        for _ in range(random.randrange(3)):
            team.lead.send.set_acl(ROLE, (LEAD,))
            team.lead.send.set_data(b"/shop", b"secret")
            if random.random() < 0.5:
                team.finish(team.lead)
                follow(follower)
                assert follower.copy.znodes == {}
            team.lead.send.set_data(b"/shop", b"plain")
            team.lead.send.set_acl(ROLE, (LEAD, DEV))
        team.lead.send.set_data(b"/shop", b"%d" % number)
        team.finish(team.lead)
        if random.random() < 0.7:
            follow(follower)
            assert follower.copy.znodes["/shop"].data == b"%d" % number
    assert b"secret" not in follower.received


def test_a_change_of_members_disturbs_only_the_mirrors_of_those_who_join_or_leave(team: Team) -> None:
    staying, leaving = Follower(team.client("lead"), b"/shop"), Follower(team.dev, b"/shop")
    gaps = []
    team.world.replica.mirrors.read_gap = gaps.append
    team.remove_dev()
    staying.read_all()
    leaving.read_all()
    assert (staying.status, leaving.status) == (Status.CURRENT, Status.OVERRUN)
    follow(leaving)
    assert (leaving.status, gaps) == (Status.CURRENT, [])
