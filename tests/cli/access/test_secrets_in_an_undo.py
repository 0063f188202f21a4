"""An undo or a restore that puts together znodes from different times leaves no secret open to the next grant."""

import re

import pytest

from tests.cli.access.conftest import MARKED, TEAM, credential, who
from zkstore.cli.main import main
from zkstore.cli.shell.syntax import parse_acl

READER = f"{who('reader')}:r"


@pytest.fixture
def run(team, capsys):
    def run(*words, code=0):
        login = ["--server", team.server.address, "--auth", f"digest:{credential('super')}"]
        result = main([*words, *login])
        printed = capsys.readouterr()
        assert result == code, printed
        return printed.out + printed.err

    return run


def now(team):
    """Return the zxid of a write elsewhere."""
    return f"{team.root.set('/', b'').mzxid:#x}"


def reached_by_a_grant(team):
    return team.json("lead", "/shop", "--grant", f"{who('new')}:r")["changed"]


def grant_to_the_reader(team):
    """Return the flags with which an undo takes this grant back."""
    since = now(team)
    team.access("lead", "/shop", "--grant", READER, "--apply")
    return ["--subtree", "/shop", "--since", since, "--until", now(team)]


def test_an_undo_of_a_grant_stops_and_advises_a_revoke(team, run):
    team.create("/shop/db", TEAM)
    grant = grant_to_the_reader(team)
    team.create("/shop/key", TEAM)
    assert "you must choose first: somebody would lose a permission on /shop, and later" in run("undo", *grant)
    assert "--revoke the newcomer. Otherwise use the old ACLs" in run("undo", *grant, "--apply", code=1)
    assert reached_by_a_grant(team) == ["/shop", "/shop/db"]


def test_an_undo_of_a_grant_writes_exactly_the_old_acls_on_request(team, run):
    team.create("/shop/db", TEAM)
    grant = grant_to_the_reader(team)
    team.root.create("/shop/later")
    assert "the next grant would open it" in run("undo", *grant, "--old-acls", "--apply")
    assert team.acl("/shop") == team.acl("/shop/db") == TEAM


def test_an_undo_of_a_grant_on_an_empty_folder_stops_if_a_secret_came_later(team, run):
    grant_to_the_reader(team)
    txn = re.findall(r"--txn (0x\w+)", run("undo", "/shop"))[0]
    team.create("/shop/key", TEAM)
    assert "later writes below would stay" in run("undo", "--txn", txn, "--apply", code=1)


@pytest.mark.parametrize("command", ["undo", "restore"])
@pytest.mark.parametrize("ephemeral", ["/shop/key", "/shop/key/lock"])
def test_going_back_stops_if_a_secret_stays_because_of_an_ephemeral(team, run, command, ephemeral):
    since = now(team)
    grant_to_the_reader(team)
    if ephemeral != "/shop/key":
        team.create("/shop/key", TEAM)
    team.create(ephemeral, TEAM, ephemeral=True)
    words = {
        "undo": ["/shop", "--since", since, "--apply"],
        "restore": [str(team.server.data_dir), "--subtree", "/shop", "--at", since, "--overwrite"],
    }
    assert "the next grant would open it" in run(command, *words[command], code=1)
    assert reached_by_a_grant(team) == ["/shop"]


def test_an_ephemeral_that_has_inherited_a_grant_does_not_stop_its_undo(team, run):
    since = now(team)
    grant_to_the_reader(team)
    team.root.create("/shop/instance", ephemeral=True)
    run("undo", "/shop", "--since", since, "--apply")
    assert team.acl("/shop") == TEAM


def test_an_undo_of_all_changes_since_a_time_needs_no_choice(team, run):
    team.create("/shop/db", TEAM)
    since = now(team)
    grant_to_the_reader(team)
    team.create("/shop/key", TEAM)
    run("undo", "/shop", "--since", since, "--apply")
    assert team.root.children("/shop") == ["db"]
    assert team.acl("/shop") == team.acl("/shop/db") == TEAM


def test_an_undo_across_a_grant_can_keep_it(team, run):
    team.create("/shop/db", TEAM, data=b"good")
    since = now(team)
    grant_to_the_reader(team)
    team.root.set("/shop/db", b"typo")
    printed = run("undo", "/shop", "--since", since, "--keep-acls", "--apply")
    assert "digest:reader could not read an old value" in printed
    assert team.root.get("/shop/db")[0] == b"good"
    assert team.acl("/shop") == team.acl("/shop/db") == f"{TEAM},digest:reader:r"


def test_an_undo_of_the_last_write_of_a_grant_is_refused(team, run):
    team.create("/shop/a", TEAM)
    grant_to_the_reader(team)
    assert "Take a grant back with `zkstore access`" in run("undo", "/shop", "--old-acls", "--apply", code=1)
    assert team.acl("/shop") == team.acl("/shop/a") == f"{TEAM},digest:reader:r"


@pytest.mark.parametrize("mistake", [f"{TEAM},{READER}", "world:anyone:cdrwa", "role:shop:ra"])
def test_an_undo_of_a_wrong_acl_needs_no_choice_if_that_is_the_last_change(team, run, mistake):
    team.create("/shop/db", TEAM)
    team.root.set_acl("/shop", parse_acl(mistake))
    run("undo", "/shop", "--apply")
    assert team.acl("/shop") == team.acl("/shop/db") == TEAM


def test_an_undo_of_an_acl_needs_no_choice_in_a_tree_without_roles(team, run):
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

    source = str(team.server.data_dir)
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


def test_a_secret_that_comes_back_into_a_recreated_znode_stays_closed(team, run):
    grant_to_the_reader(team)
    team.create("/shop/key", TEAM, data=b"secret")
    team.root.delete("/shop/key")
    deleted = f"{team.root.exists('/shop').pzxid:#x}"
    team.access("lead", "/shop", "--revoke", "digest:reader", "--apply")
    team.create("/shop/key", TEAM)
    run("undo", "/shop/key", "--deleted", f"{deleted}..{deleted}", "--apply")
    assert team.root.get("/shop/key")[0] == b"secret"
    assert reached_by_a_grant(team) == ["/shop"]


def test_secrets_that_come_back_into_a_recreated_folder_stay_closed(team, run):
    grant_to_the_reader(team)
    team.create("/shop/keys", TEAM)
    team.create("/shop/keys/a", TEAM, data=b"secret")
    before = now(team)
    team.root.delete("/shop/keys", recursive=True)
    team.access("lead", "/shop", "--revoke", "digest:reader", "--apply")
    team.create("/shop/keys", TEAM)
    run("restore", str(team.server.data_dir), "--subtree", "/shop/keys", "--at", before, "--merge")
    assert reached_by_a_grant(team) == ["/shop"]
    assert team.acl("/shop/keys/a") == team.acl("/shop/keys")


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
