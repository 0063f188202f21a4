"""The ACL of a znode that `put` or `push` creates, on a server with inheritAcl."""

import shlex
from types import SimpleNamespace

import pytest

from tests.web.in_process import live_web_ui
from zkstore.cli.shell.syntax import parse_acl
from zkstore.client import CREATOR_ACL, connect, digest_acl, extensions
from zkstore.client.new_acls import AclNeededError, acl_of_value, exactly, missing_parents
from zkstore.client.operations import Operations
from zkstore.model.acl import ALL, CREATE, OPEN_ACL, READ, READ_ACL, Acl
from zkstore.model.roles import ROLES_ACL

pytestmark = pytest.mark.trio

OWN = digest_acl("deploy", "pw")
OWN_HIDDEN = digest_acl("deploy", "pw", "cdrw")
OTHER = digest_acl("ops", "pw")
NETWORK = (Acl(READ, "ip", "10.0.0.0/8"),)


@pytest.fixture
async def live(tmp_path):
    async with live_web_ui(tmp_path / "data", inherit_acl=True, auth_providers=frozenset({"x509"})) as running:
        yield running


@pytest.fixture
async def client(live):
    async with connect(f"127.0.0.1:{live.port}", auth=[("digest", b"deploy:pw")]) as opened:
        yield opened


@pytest.mark.parametrize("acl", [OPEN_ACL, OWN, OWN + OTHER, OWN_HIDDEN, NETWORK + OWN_HIDDEN])
async def test_a_new_znode_gets_the_acl_of_its_parent(live, client, acl):
    await client.create("/shop", acl=acl)
    for path in ("/shop/first", "/shop/second"):
        await client.create(path, acl=await acl_of_value(client, "/shop"))
        assert live.stored_acl(path) == acl


@pytest.mark.parametrize(
    ("acl", "reason"),
    [
        (OWN + READ_ACL, "everybody could read it"),
        ((*OTHER, Acl(READ | CREATE, "world", "anyone")), "everybody could read it"),
        (digest_acl("deploy", "pw", "c"), "you may not read /shop"),
        (OWN_HIDDEN + OTHER, "hides the digests"),
        (OWN_HIDDEN + digest_acl("deploy", "next", "cdrw"), "hides the digests"),
        ((*digest_acl("deploy", "another password"), Acl(READ | CREATE, "ip", "127.0.0.1")), "hides the digests"),
    ],
)
async def test_a_doubtful_parent_needs_a_choice(client, acl, reason):
    await client.create("/shop", acl=acl)
    with pytest.raises(AclNeededError, match=f"below /shop needs --acl, because .*{reason}"):
        await acl_of_value(client, "/shop")


TEAM = (Acl(ALL, "role", "shop"), Acl(READ, "role", "apps"))


@pytest.mark.parametrize(
    ("of_parent", "advised"),
    [
        (TEAM, TEAM),
        (TEAM + READ_ACL, TEAM),
        ((*TEAM, Acl(READ, "x509", "CN=a b,O=$(id)")), (*TEAM, Acl(READ, "x509", "CN=a b,O=$(id)"))),
        ((Acl(ALL, "super", ""), *TEAM), TEAM),
        ((Acl(READ | CREATE, "role", "shop"), *OTHER), (Acl(READ | CREATE, "role", "shop"),)),
        ((*OWN, Acl(READ, "role", "apps")), CREATOR_ACL),
    ],
)
async def test_below_a_teams_znode_the_advice_is_the_teams_acl(live, client, of_parent, advised):
    async with connect(f"127.0.0.1:{live.port}", auth=[("owner", live.token.encode())]) as root:
        await root.create("/zookeeper/roles", acl=ROLES_ACL)
        await root.create("/zookeeper/roles/shop", acl=digest_acl("deploy", "pw", "r"))
        await root.create("/shop", acl=of_parent)
        await root.create("/shop/secret", acl=OTHER)
    with pytest.raises(AclNeededError) as refusal:
        await acl_of_value(client, "/shop")
    word = shlex.split(str(refusal.value).partition("With --acl ")[2])[0]
    assert parse_acl(word.removesuffix(",")) == advised


async def test_auth_is_not_used_if_it_would_add_a_second_login(client):
    await client.create("/shop", acl=OWN_HIDDEN)
    await client.add_auth("digest", b"guest:pw")
    with pytest.raises(AclNeededError, match="hides the digests"):
        await acl_of_value(client, "/shop")


@pytest.mark.parametrize("acl", [OWN, OTHER, OWN + READ_ACL])
async def test_a_sibling_or_a_deleted_znode_that_is_more_protected_needs_a_choice(client, acl):
    await client.create("/shop")
    await client.create("/shop/new")
    await client.create("/shop/.env", acl=acl)
    assert await acl_of_value(client, "/shop/new") == OPEN_ACL
    for parent, deleted in (("/shop", []), ("/shop/new", ["/shop/.env"])):
        with pytest.raises(AclNeededError, match=r"/shop/\.env is more protected"):
            await acl_of_value(client, parent, deleted=deleted)


async def test_the_last_of_many_siblings_counts_too(client):
    transaction = client.transaction().create("/shop")
    for number in range(250):
        transaction.create(f"/shop/{number}")
    await transaction.create("/shop/last", acl=OWN).commit()
    with pytest.raises(AclNeededError, match="/shop/last is more protected"):
        await acl_of_value(client, "/shop")


async def test_siblings_directly_below_the_servers_root_do_not_count(client):
    await client.create("/closed", acl=OTHER)
    acl = (*OWN, Acl(ALL, "ip", "127.0.0.1"))
    await client.set_acl("/", acl)
    assert await acl_of_value(client, "/") == acl


async def test_siblings_at_the_top_of_a_chroot_count(live, client):
    await client.create("/team")
    await client.create("/team/closed", acl=OWN)
    async with connect(f"127.0.0.1:{live.port}/team") as chrooted:
        with pytest.raises(AclNeededError, match="/closed is more protected"):
            await acl_of_value(chrooted, "/")


async def test_a_chosen_open_acl_is_not_replaced_by_the_parents(live, client):
    await client.create("/shop", acl=OWN)
    await client.create("/shop/public", acl=await acl_of_value(client, "/shop", OPEN_ACL))
    assert live.stored_acl("/shop/public") == OPEN_ACL


async def test_missing_parents_end_at_the_first_that_exists_even_if_it_is_closed(client):
    await client.create("/shop", acl=OTHER)
    assert await missing_parents(client, "/shop/a/b/c") == ["/shop/a", "/shop/a/b"]
    assert await missing_parents(client, "/new") == []


async def create_many(client, parent, acl):
    await client.create(parent, acl=acl)
    async with client.transaction() as transaction:
        for number in range(1200):
            transaction.create(f"{parent}/{number}", acl=acl)


@pytest.mark.parametrize("acl", [OPEN_ACL, OWN + OTHER, OWN_HIDDEN])
async def test_the_server_compares_many_siblings_in_one_request(live, client, acl, monkeypatch):
    await create_many(client, "/shop", acl)
    await client.create("/shop/reordered", acl=exactly(acl[::-1]))
    monkeypatch.delattr(Operations, "_get_each_acl")
    await client.create("/shop/new", acl=await acl_of_value(client, "/shop"))
    assert live.stored_acl("/shop/new") == acl


@pytest.mark.parametrize("acl", [OWN + NETWORK + OTHER, OWN + READ_ACL, (*OWN, Acl(READ | CREATE, "ip", "10.0.0.0/8"))])
async def test_a_sibling_that_admits_all_users_of_the_parent_needs_no_choice(client, acl):
    await client.create("/shop", acl=OWN + NETWORK)
    await client.create("/shop/shared", acl=acl)
    assert await acl_of_value(client, "/shop") == OWN + NETWORK


async def test_another_password_of_the_same_user_is_another_reader(client):
    await client.create("/shop", acl=OWN + digest_acl("web", "old", "r"))
    await client.create("/shop/key", acl=OWN + digest_acl("web", "new", "r"))
    with pytest.raises(AclNeededError, match="/shop/key is more protected"):
        await acl_of_value(client, "/shop")


@pytest.mark.parametrize("odd", [OTHER, NETWORK, OWN_HIDDEN])
async def test_one_odd_sibling_among_many_is_named(client, odd):
    await create_many(client, "/shop", OWN)
    await client.set_acl("/shop/1100", odd)
    with pytest.raises(AclNeededError, match="/shop/1100 is more protected than /shop"):
        await acl_of_value(client, "/shop")


async def test_the_comparison_tells_nothing_that_get_acl_hides(client):
    await create_many(client, "/shop", OWN_HIDDEN + digest_acl("ops", "one", "r"))
    await client.create("/shop/guess", acl=OWN_HIDDEN + digest_acl("ops", "two", "r"))
    await client.create("/closed", acl=digest_acl("deploy", "pw", "a"))
    answers = [await extensions.have_parents_acl(client._sender, path) for path in (b"/shop", b"/closed", b"/missing")]
    assert answers == [True, False, False]


async def test_a_server_without_the_comparison_is_asked_for_each_sibling(client, monkeypatch):
    monkeypatch.setattr(extensions, "acl_comparison", SimpleNamespace(PREFIX=b"/zookeeper/./unknown"))
    await create_many(client, "/shop", OWN)
    assert await acl_of_value(client, "/shop") == OWN
    await client.set_acl("/shop/7", OTHER)
    with pytest.raises(AclNeededError, match="/shop/7 is more protected"):
        await acl_of_value(client, "/shop")
