"""Which HTTP callers have each right, under each setting that changes it."""

from collections.abc import Callable
from operator import attrgetter
from types import SimpleNamespace
from typing import Any
from unittest.mock import Mock

import pytest

from tests.replica.world import World
from zkstore.model.acl import ADMIN, ALL, OPEN_ACL, READ, READ_ACL, Acl, digest_id
from zkstore.model.tree import ACLS_HELD_MAX
from zkstore.net.http.messages import HttpError, Request
from zkstore.net.listeners import ClientAuth
from zkstore.net.locality import Locality
from zkstore.replica.sasl import SaslSettings
from zkstore.server.access.digest_users import DigestUsers
from zkstore.server.config.config import Config
from zkstore.server.http_rights import HttpRights, open_root_warning

ADDRESS = "10.0.0.7"
LOGINS = {name: f"digest {name}:pw" for name in ("guest", "user", "admin", "super")} | {"sasl": "sasl bob:pw"}
"""No ACL names the guest, so its password could be made up."""
LOCALITIES = {"stranger": Locality.UNTRUSTED, "local": Locality.LOCAL, "owner": Locality.OWNER}
EVERYBODY = {*LOGINS, *LOCALITIES}
SUPERS = {"super", "owner"}
KNOWN = {"admin", "sasl", *SUPERS}


def grant(name: str, perms: int = ALL) -> tuple[Acl, ...]:
    return (Acl(perms, "digest", digest_id(f"{name}:pw".encode())),)


def readable_acls(count: int) -> dict[str, Any]:
    return {"znodes": {f"/{number}": READ_ACL + grant(str(number)) for number in range(count)}}


CLOSED_ROOT = {"root": READ_ACL + grant("admin")}
USERS_ZNODE = {"znodes": {"/app": grant("user")}}
NEEDS_SASL = {"required_schemes": frozenset({"sasl"})}
NEEDS_CERTIFICATE = {"config": {"client_port": None, "secure_client_port": 2281}}
WANTS_CERTIFICATE = {"config": NEEDS_CERTIFICATE["config"] | {"tls_client_auth": ClientAuth.WANT}}
NEEDS_LOGIN = {"config": {"admin_znodes_need_login": True}}
BY_DEFAULT = {"config": {"admin_znodes_need_login": None}}
CLOSES_ROOT = {"close_root": True}
SKIPS_ACLS = {"skip_acl": True}


def server(root: tuple[Acl, ...] = OPEN_ACL, znodes: Any = (), config: Any = (), **settings: Any) -> Any:
    """Return the part of a `ServerView` that rights depend on. Unless `config` says otherwise, strangers get znodes."""
    config = {"admin_znodes_need_login": False, **dict(config)}
    settings |= {"super_digest": digest_id(b"super:pw")}
    writer = World(super_digest=settings["super_digest"]).client()
    writer.add_auth("digest", b"super:pw")
    assert writer.set_acl(b"/", root).code == 0
    for path, acl in dict(znodes).items():
        assert writer.create(path.encode(), acl=acl).code == 0
    tree = writer.world.tree
    world = World(tree, sasl=SaslSettings({"bob": "pw"}), acl_schemes=frozenset({"digest", "ip", "sasl"}), **settings)
    return SimpleNamespace(
        member=SimpleNamespace(replica=world.replica, has_been_in_sync=True),
        config=lambda: Config(skip_acl=world.replica.settings.skip_acl, close_root="close_root" in settings, **config),
        digest_users=DigestUsers(lambda: tree),
        is_serving=lambda: True,
        acls=lambda: [(path, tree.acl(path)) for path in tree.records],
    )


def rights_of(view: Any, caller: str, **more: Any) -> HttpRights:
    headers = {"authorization": LOGINS[caller]} if caller in LOGINS else {}
    locality = LOCALITIES.get(caller, Locality.UNTRUSTED)
    address = ADDRESS if locality is Locality.UNTRUSTED else "127.0.0.1"
    return HttpRights(view, Request("GET", "/", {}, headers, Mock(), address, locality=locality, **more))


def who(view: Any, has_right: Callable[[HttpRights], object]) -> set[str]:
    return {caller for caller in EVERYBODY if has_right(rights_of(view, caller))}


@pytest.mark.parametrize(
    ("right", "setup", "callers"),
    [
        ("is_admitted", {}, EVERYBODY),
        ("is_admitted", NEEDS_SASL, {"sasl", *SUPERS}),
        ("is_admitted", NEEDS_CERTIFICATE | CLOSED_ROOT | USERS_ZNODE, KNOWN),
        ("is_admitted", WANTS_CERTIFICATE | CLOSED_ROOT, EVERYBODY),
        ("is_local", {}, {"local", "owner"}),
        ("is_local", NEEDS_CERTIFICATE, {"owner"}),
        ("is_admin", {}, SUPERS),
        ("is_admin", CLOSED_ROOT, {"admin", *SUPERS}),
        ("is_admin", {"root": OPEN_ACL + grant("admin")}, {"admin", *SUPERS}),
        ("is_admin", {"root": grant("admin", ADMIN)}, SUPERS),
        ("is_admin", {"root": (Acl(ALL, "ip", "0.0.0.0/0"),)}, SUPERS),
        ("passes_acls", CLOSED_ROOT, SUPERS),
        ("passes_acls", CLOSED_ROOT | CLOSES_ROOT, {"admin", *SUPERS}),
        ("may_use_znodes", BY_DEFAULT | CLOSED_ROOT, {"local", *KNOWN}),
        ("may_write", BY_DEFAULT, {"local", "sasl", *SUPERS}),
        ("may_run_commands", BY_DEFAULT, EVERYBODY),
        ("could_read_every_znode", BY_DEFAULT, {"local", "sasl", *SUPERS}),
        ("has_all_rights_on_root", {"close_root": True}, EVERYBODY),
        ("may_use_znodes", CLOSED_ROOT, EVERYBODY),
        ("may_use_znodes", NEEDS_LOGIN | CLOSED_ROOT | USERS_ZNODE, {"local", *KNOWN}),
        ("may_use_znodes", NEEDS_LOGIN | CLOSED_ROOT | NEEDS_SASL, {"sasl", *SUPERS}),
        ("may_write", {}, EVERYBODY),
        ("may_write", CLOSED_ROOT, EVERYBODY - {"stranger"}),
        ("may_write", NEEDS_SASL, {"sasl", *SUPERS}),
        ("may_run_commands", {}, EVERYBODY),
        ("may_run_commands", CLOSED_ROOT, {"local", "admin", *SUPERS}),
        ("may_run_commands", NEEDS_SASL, {"local", "sasl", *SUPERS}),
        ("is_trusted", CLOSED_ROOT | USERS_ZNODE, {"local", *KNOWN}),
        ("is_trusted", {"root": (Acl(ALL, "ip", ADDRESS),)}, EVERYBODY),
        ("could_read_every_znode", USERS_ZNODE, {"user", *SUPERS}),
        ("could_read_every_znode", NEEDS_SASL, {"sasl", *SUPERS}),
        ("could_read_every_znode", NEEDS_SASL | USERS_ZNODE | SKIPS_ACLS, {"sasl", *SUPERS}),
        ("could_read_every_znode", readable_acls(ACLS_HELD_MAX), EVERYBODY),
        ("could_read_every_znode", readable_acls(ACLS_HELD_MAX + 1), SUPERS),
        ("could_read_every_znode", readable_acls(ACLS_HELD_MAX + 1) | SKIPS_ACLS, EVERYBODY),
        ("could_read_every_znode", {"znodes": {"/zookeeper/a": grant("user")}}, EVERYBODY),
        ("could_read_reserved_znodes", {"znodes": {"/zookeeper/a": grant("user")}}, {"user", *SUPERS}),
        ("could_read_reserved_znodes", USERS_ZNODE, {"user", *SUPERS}),
    ],
)
def test_exactly_these_callers_have_a_right(right: str, setup: dict[str, Any], callers: set[str]) -> None:
    assert who(server(**setup), attrgetter(right)) == callers


@pytest.mark.trio
@pytest.mark.parametrize("other_acls", [0, ACLS_HELD_MAX + 1])
@pytest.mark.parametrize(("setup", "has_access"), [(BY_DEFAULT, {"user"}), (NEEDS_LOGIN, set())])
async def test_by_default_a_user_whom_only_its_own_znode_names_is_no_stranger(
    setup: dict[str, Any], has_access: set[str], other_acls: int
) -> None:
    view = server(znodes=readable_acls(other_acls)["znodes"] | USERS_ZNODE["znodes"], **setup)
    for caller in EVERYBODY:
        await rights_of(view, caller).look_up_user()
    assert who(view, attrgetter("may_use_znodes")) == {"local", "sasl", *SUPERS, *has_access}


@pytest.mark.parametrize(
    ("headers", "is_http_1_0", "is_stranger"),
    [
        ({"host": "localhost:8080"}, False, False),
        ({"host": "[::1]:8080"}, False, False),
        ({"host": "this-machine:8080"}, False, False),
        ({"host": "127.0.0.1:9000"}, False, False),  # the near end of a tunnel
        ({}, True, False),
        ({"host": "127.0.0.1:8080"}, True, True),
        ({"host": "localhost:8080", "x-forwarded-for": "127.0.0.1"}, False, True),
        ({"host": "this-machine"}, False, True),
        ({"host": "192.0.2.1:8080"}, False, True),
    ],
)
def test_a_caller_over_loopback_is_a_stranger_at_any_sign_of_a_proxy(
    headers: dict[str, str], is_http_1_0: bool, is_stranger: bool
) -> None:
    request = Request("GET", "/", {}, headers, Mock(), "127.0.0.1", own_port=8080, is_http_1_0=is_http_1_0)
    assert HttpRights(server(**BY_DEFAULT), request).may_use_znodes != is_stranger


def test_a_closed_root_counts_even_before_a_member_has_caught_up() -> None:
    view = server(grant("admin"), close_root=True)
    view.member.has_been_in_sync = False
    assert who(view, attrgetter("has_all_rights_on_root")) == {"admin", *SUPERS}


@pytest.mark.parametrize(
    ("acl", "copiers", "replacers"),
    [
        (READ_ACL, EVERYBODY, SUPERS),
        (READ_ACL + grant("user"), {"user", *SUPERS}, {"user", *SUPERS}),
        (grant("user", READ | ADMIN), {"user", *SUPERS}, SUPERS),
        (grant("user", ADMIN), SUPERS, SUPERS),
    ],
)
def test_copying_digests_needs_admin_and_replacing_needs_every_permission(
    acl: tuple[Acl, ...], copiers: set[str], replacers: set[str]
) -> None:
    view = server()
    assert who(view, lambda rights: rights.may_copy(acl)) == copiers
    assert who(view, lambda rights: rights.may_replace(b"/app", acl)) == replacers
    assert who(view, lambda rights: rights.may_replace(b"/zookeeper/config", acl)) == EVERYBODY
    assert who(server(skip_acl=True), lambda each: each.may_copy(acl) and each.may_replace(b"/app", acl)) == EVERYBODY


@pytest.mark.parametrize(
    ("setup", "path", "callers"),
    [
        ({}, b"/app", EVERYBODY),
        ({}, b"/missing/a/b", EVERYBODY),
        ({}, b"/app/lock", {"user", "local", *SUPERS}),
        (CLOSED_ROOT, b"/app/missing/lock", {"user", "local", *SUPERS}),
        (BY_DEFAULT, b"/app", {"sasl", "local", *SUPERS}),
        ({"root": grant("admin")}, b"/", EVERYBODY),
        ({"root": grant("admin")} | CLOSES_ROOT, b"/app/lock", {"admin", "local", *SUPERS}),
        (NEEDS_SASL, b"/app", {"sasl", "local", *SUPERS}),
    ],
)
def test_lists_of_paths_hide_what_a_caller_could_not_list(
    setup: dict[str, Any], path: bytes, callers: set[str]
) -> None:
    view = server(**USERS_ZNODE | setup)
    assert who(view, lambda rights: rights.path_filter()([path])) == callers
    view.is_serving = lambda: False
    assert not who(view, lambda rights: rights.path_filter()([path]))


@pytest.mark.trio
async def test_a_change_under_an_unknown_host_name_needs_a_login_that_cannot_be_made_up() -> None:
    view = server(**CLOSED_ROOT | USERS_ZNODE)
    for caller in ("user", *KNOWN):
        await rights_of(view, caller, unknown_name="other.example").check_host_name()
    for caller in ("stranger", "guest", "local"):
        with pytest.raises(HttpError, match="does not go by the name"):
            await rights_of(view, caller, unknown_name="other.example").check_host_name()


def test_the_log_names_each_caller() -> None:
    names = [rights_of(server(), caller).user for caller in ("stranger", "owner", "super", "sasl")]
    assert names == ["anonymous", "owner", "digest:super", "sasl:bob"]


@pytest.mark.parametrize(
    ("setup", "warns"),
    [
        ({}, True),
        ({"config": {"admin_snapshot_enabled": False}}, True),
        ({"config": {"admin_restore_enabled": False}}, True),
        ({"config": {"admin_snapshot_enabled": False, "admin_restore_enabled": False}}, False),
        ({"znodes": {"/app": OPEN_ACL + grant("user")}}, False),
        (CLOSED_ROOT, False),
        (SKIPS_ACLS, False),
    ],
)
def test_an_open_root_gets_a_warning_only_if_it_exposes_a_closed_znode(setup: dict[str, Any], warns: bool) -> None:
    assert bool(open_root_warning(server(**USERS_ZNODE | CLOSES_ROOT | setup))) == warns
    assert not open_root_warning(server(**USERS_ZNODE | setup))
