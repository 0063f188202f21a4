"""The shell's `access` command, which explains which ACL entries grant a permission."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from zkstore.cli.shell import program
from zkstore.cli.shell.access import match_acl
from zkstore.client import OPEN_ACL, Acl
from zkstore.model import acl as acls
from zkstore.model.acl import Identity, digest_id
from zkstore.testing.servers import Server

ME = [Identity("ip", "10.0.0.7"), Identity("digest", "bob")]
BOBS = digest_id(b"bob:secret")


def test_every_entry_that_gives_the_permission_is_named() -> None:
    acl = (
        Acl(1, "world", "anyone"),
        Acl(31, "digest", BOBS),
        Acl(31, "digest", digest_id(b"eve:secret")),
        Acl(1, "ip", "10.0.0.0/8"),
    )
    assert match_acl(acl, ME).granting(acls.READ) == ["world:anyone", "digest:bob", "ip:10.0.0.0/8"]
    assert match_acl(acl, ME).granting(acls.WRITE) == ["digest:bob"]
    assert match_acl(acl, ME[:1]).granting(acls.WRITE) == []


def test_permissions_that_need_no_entry_are_shown_too() -> None:
    assert match_acl(OPEN_ACL, []).granting(acls.ADMIN) == ["world:anyone"]
    assert match_acl((), ME).granting(acls.ADMIN) == ["an empty ACL"]
    assert match_acl((Acl(1, "digest", "eve:x"),), [Identity("super", "")]).granting(acls.ADMIN) == ["super"]


def test_a_user_who_sees_no_digests_is_not_the_admin_user() -> None:
    ours = match_acl((Acl(1, "world", "anyone"), Acl(31, "digest", "bob:x")), ME)
    assert ours.granting(acls.WRITE) == ours.perhaps_granting(acls.WRITE) == []
    assert ours.other_passwords == ["digest:bob"]


def test_the_only_entry_that_could_reveal_the_acl_must_match_us() -> None:
    ours = match_acl((Acl(3, "digest", "bob:x"), Acl(31, "digest", "eve:x")), ME)
    assert ours.granting(acls.WRITE) == ["digest:bob"]


def test_an_unverifiable_password_leaves_the_result_open() -> None:
    ours = match_acl((Acl(1, "world", "anyone"), Acl(3, "digest", "bob:x")), ME)
    assert ours.granting(acls.WRITE) == []
    assert ours.perhaps_granting(acls.WRITE) == ["digest:bob"]
    assert ours.perhaps_granting(acls.READ) == []


@pytest.fixture
def server(tmp_path: Path) -> Iterator[Server]:
    with Server(tmp_path / "data") as server:
        yield server


def test_a_wrong_password_is_named_as_the_reason(server: Server, capsys: pytest.CaptureFixture[str]) -> None:
    run = ["-server", server.address]
    assert program.main([*run, "create", "/a", "x", f"world:anyone:r,digest:{BOBS}:cdrwa"]) == 0
    assert program.main([*run, "--auth", "digest:bob:secret", "access", "/a"]) == 0
    assert "write on /a (set): yes, by digest:bob\n" in capsys.readouterr().out
    assert program.main([*run, "--auth", "digest:bob:typo", "access", "/a"]) == 0
    out = capsys.readouterr().out
    assert "write on /a (set): no\n" in out
    assert "the ACL of /a names digest:bob with a different password than yours\n" in out


def test_a_refused_create_is_explained_by_the_parents_acl(server: Server, capsys: pytest.CaptureFixture[str]) -> None:
    run = ["-server", server.address]
    assert program.main([*run, "create", "/a", "x", "world:anyone:r"]) == 0
    assert program.main([*run, "create", "/a/new"]) == 1
    assert program.main([*run, "access", "/a/new"]) == 0
    assert capsys.readouterr().out.endswith("/a/new does not exist\ncreate on /a (create of /a/new itself): no\n")
    assert program.main([*run, "access", "/b/new"]) == 1
    assert capsys.readouterr().err == "Node does not exist: /b\n"


def test_a_create_warns_if_it_inherits_the_closed_roots_acl(tmp_path: Path, capfd: pytest.CaptureFixture[str]) -> None:
    with Server(tmp_path, close_root=True, inherit_acl=True, super_digest=digest_id(b"super:secret")) as server:
        for words, warns in (["/kafka"], True), (["/meant", "", "world:anyone:r"], False):
            assert program.main(["--server", server.address, "--auth", "digest:super:secret", "create", *words]) == 0
            assert ("has inherited world:anyone:r" in capfd.readouterr().err) is warns


def test_a_create_also_warns_of_an_inherited_acl_if_the_login_comes_from_a_variable(
    tmp_path: Path, capfd: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    with Server(tmp_path, close_root=True, inherit_acl=True, super_digest=digest_id(b"super:secret")) as server:
        monkeypatch.setenv("ZKSTORE_AUTH", "digest:super:secret")
        assert program.main(["--server", server.address, "create", "/kafka"]) == 0
    assert "has inherited world:anyone:r" in capfd.readouterr().err
