"""An undo or a restore that puts together znodes from different times leaves no secret open to the next grant."""

import pytest

from tests.cli.access.conftest import credential, who
from tests.cli.access.test_secrets import MARKED, TEAM
from zkstore.cli.main import main
from zkstore.cli.shell.syntax import parse_acl

READER = f"{who('reader')}:r"


@pytest.fixture
def run(team, capsys):
    def run(*words):
        login = ["--server", team.server.address, "--auth", f"digest:{credential('super')}"]
        code = main([*words, *login])
        printed = capsys.readouterr()
        assert code == 0, printed
        return printed.out + printed.err

    return run


def now(team):
    """Return the zxid of a write elsewhere."""
    return f"{team.root.set('/', b'').mzxid:#x}"


def reached_by_a_grant(team, path="/shop"):
    return team.json("lead", path, "--grant", f"{who('new')}:r")["changed"]


def grant_to_the_reader(team):
    """Return the flags with which an undo takes this grant back."""
    since = now(team)
    team.access("lead", "/shop", "--grant", READER, "--apply")
    return ["--subtree", "/shop", "--since", since, "--until", now(team)]


def test_a_secret_that_is_newer_than_an_undone_grant_stays_closed(team, run):
    team.create("/shop/db", TEAM)
    grant = grant_to_the_reader(team)
    for path in ("/shop/keys", "/shop/keys/a"):
        team.create(path, TEAM)

    assert "still skip them: /shop/keys, /shop/keys/a" in run("undo", *grant)
    assert team.acl("/shop/keys") == TEAM
    run("undo", *grant, "--apply")
    assert team.acl("/shop") == team.acl("/shop/db") == TEAM
    assert reached_by_a_grant(team) == ["/shop", "/shop/db"]
    assert reached_by_a_grant(team, "/shop/keys") == ["/shop/keys", "/shop/keys/a"]


def test_a_second_undo_of_a_grant_marks_nothing_more(team, run):
    team.create("/shop/db", TEAM)
    grant = grant_to_the_reader(team)
    for _ in range(2):
        run("undo", *grant, "--apply")
        assert team.acl("/shop/db") == TEAM


@pytest.mark.parametrize("flags", [[], ["--merge"]])
def test_a_znode_that_was_closed_after_an_undone_grant_stays_closed(team, run, flags):
    team.create("/shop/key", TEAM)
    grant = grant_to_the_reader(team)
    team.access("lead", "/shop/key", "--revoke", "digest:reader", "--apply")
    run("undo", *grant, *flags, "--apply")
    assert reached_by_a_grant(team) == ["/shop"]


def test_an_undo_of_one_acl_marks_no_child_that_was_left_alone(team, run):
    team.create("/shop/db", TEAM)
    team.access("lead", "/shop", "--grant", f"{who('old')}:r", "--apply")
    before = team.acl("/shop")
    acl, _ = team.root.get_acl("/shop")
    team.root.set_acl("/shop", [*acl, *parse_acl(READER)])
    run("undo", "/shop", "--apply")
    assert team.acl("/shop") == team.acl("/shop/db") == before


def test_an_undo_that_keeps_the_acls_marks_nothing(team, run):
    grant = grant_to_the_reader(team)
    team.create("/shop/key", TEAM)
    run("undo", *grant, "--keep-acls", "--apply")
    assert team.acl("/shop/key") == TEAM


def test_an_undo_marks_nothing_in_a_tree_without_roles(team, run):
    own = f"{who('app')}:cdrwa"
    team.create("/app", own)
    since = now(team)
    team.root.set_acl("/app", parse_acl(f"{own},{READER}"))
    until = now(team)
    team.create("/app/key", own)
    run("undo", "--subtree", "/app", "--since", since, "--until", until, "--apply")
    assert team.acl("/app") == team.acl("/app/key") == "digest:app:cdrwa"


@pytest.mark.parametrize("way", ["undo --txn", "undo --deleted", "restore", "restore --deleted"])
def test_a_secret_that_comes_back_after_a_revoke_stays_closed(team, run, way):
    grant_to_the_reader(team)
    team.create("/shop/key", TEAM, data=b"secret")
    before = now(team)
    team.root.delete("/shop/key")
    deleted = f"{team.root.exists('/shop').pzxid:#x}"
    team.access("lead", "/shop", "--revoke", "digest:reader", "--apply")

    source = str(team.server.directory)
    run(
        *{
            "undo --txn": ["undo", "--txn", deleted, "--apply"],
            "undo --deleted": ["undo", "/shop/key", "--deleted", f"{deleted}..{deleted}", "--apply"],
            "restore": ["restore", source, "--subtree", "/shop/key", "--at", before],
            "restore --deleted": ["restore", source, "--subtree", "/shop/key", "--deleted", f"{deleted}..{deleted}"],
        }[way]
    )
    assert team.root.get("/shop/key")[0] == b"secret"
    assert MARKED.fullmatch(team.acl("/shop/key"))
    assert reached_by_a_grant(team) == ["/shop"]


def test_a_secret_comes_back_unmarked_if_its_parent_is_as_it_was(team, run):
    grant_to_the_reader(team)
    team.create("/shop/key", TEAM)
    team.root.delete("/shop/key")
    run("undo", "/shop", "--apply")
    assert team.acl("/shop/key") == TEAM


def test_a_repeat_of_an_undo_accepts_the_mark_that_it_has_set(team, run):
    grant_to_the_reader(team)
    team.create("/shop/key", TEAM)
    team.root.delete("/shop/key")
    deleted = f"{team.root.exists('/shop').pzxid:#x}"
    team.access("lead", "/shop", "--revoke", "digest:reader", "--apply")
    for _ in range(2):
        run("undo", "--txn", deleted, "--apply")
        assert MARKED.fullmatch(team.acl("/shop/key"))


def test_an_open_znode_that_comes_back_with_its_parents_acl_is_no_secret(team, run):
    team.root.set_acl("/shop", parse_acl("world:anyone:cdrwa"))
    team.create("/shop/db", "world:anyone:cdrwa")
    team.root.delete("/shop/db")
    deleted = f"{team.root.exists('/shop').pzxid:#x}"
    team.root.set_acl("/shop", parse_acl(TEAM))
    run("undo", "--txn", deleted, "--keep-acls", "--apply")
    assert reached_by_a_grant(team) == ["/shop", "/shop/db"]
