"""A grant from above never reaches a znode that gives somebody less than its parent does, or once did."""

import random

import pytest

from tests.cli.access.conftest import MARKED, TEAM, credential, who
from zkstore.cli.main import main
from zkstore.cli.shell.syntax import parse_acl
from zkstore.control.access.rules import rights_in
from zkstore.model.text_paths import is_within, parent_of


def test_a_secret_stays_closed_when_its_parents_readers_are_replaced(team):
    for role in ("apps", "ci"):
        team.access("super", f"role:{role}", "--grant", "role:shop", "--manager", "--apply")
    team.create("/shop/db/key", TEAM, makepath=True)
    team.root.set_acl("/shop/db", parse_acl(TEAM))
    team.access("dev", "/shop", "--grant", "role:apps:r", "--apply")
    team.access("dev", "/shop/db/key", "--revoke", "role:apps", "--apply")

    assert "mark    /shop/db/key, which later grants" in team.access("dev", "/shop", "--revoke", "role:apps").out
    assert team.acl("/shop/db/key") == TEAM
    team.access("dev", "/shop", "--revoke", "role:apps", "--apply")
    team.access("dev", "/shop", "--revoke", "world:anyone", "--apply")
    assert team.json("dev", "/shop", "--grant", "role:ci:r", "--apply")["changed"] == ["/shop", "/shop/db"]
    assert MARKED.fullmatch(team.acl("/shop/db/key"))


@pytest.mark.parametrize(
    "steps",
    [
        ["--revoke role:apps", "--grant role:pay:r"],
        ["--revoke role:apps", "--revoke role:pay"],
        ["--grant role:apps:w", "--revoke role:apps", "--revoke role:pay"],
    ],
)
def test_a_secret_with_a_reader_of_its_own_stays_closed(team, steps):
    for role in ("apps", "ci", "pay"):
        team.access("super", f"role:{role}", "--grant", "role:shop", "--manager", "--apply")
    team.access("dev", "/shop", "--grant", "role:apps:r", "--apply")
    team.create("/shop/key", f"{TEAM},role:pay:r")
    for step in steps:
        team.access("dev", "/shop", *step.split(), "--apply")
    assert team.json("dev", "/shop", "--grant", "role:ci:r", "--apply")["changed"] == ["/shop"]


def test_a_secret_stays_closed_when_a_colleague_is_replaced(team):
    team.root.set_acl("/shop", parse_acl(f"{TEAM},{who('gone')}:cdrwa"))
    team.create("/shop/key", TEAM)
    team.access("lead", "/shop", "--revoke", "digest:gone", "--apply")
    assert team.json("lead", "/shop", "--grant", f"{who('new')}:cdrwa", "--apply")["changed"] == ["/shop"]


def test_a_grant_on_a_folder_of_secrets_still_reaches_its_children(team):
    team.root.set_acl("/shop", parse_acl(f"{TEAM},{who('gone')}:r"))
    for path in ("/shop/keys", "/shop/keys/a"):
        team.create(path, TEAM)
    team.access("lead", "/shop", "--revoke", "digest:gone", "--apply")
    changed = team.json("lead", "/shop/keys", "--grant", f"{who('new')}:r", "--apply")["changed"]
    assert changed == ["/shop/keys", "/shop/keys/a"]


def test_a_revoke_marks_neither_a_leavers_own_folder_nor_what_others_manage(team):
    team.root.set_acl("/shop", parse_acl(f"{TEAM},{who('gone')}:r"))
    team.create("/shop/own", f"{TEAM},{who('gone')}:cdrwa")
    team.create("/shop/report", f"{who('host')}:cdrwa,role:shop:r")
    team.access("lead", "/shop", "--revoke", "digest:gone", "--apply")
    assert (team.acl("/shop/own"), team.acl("/shop/report")) == (TEAM, "digest:host:cdrwa,role:shop:r")


def test_a_secret_in_a_marked_folder_stays_closed(team):
    team.root.set_acl("/shop", parse_acl(f"{TEAM},{who('x')}:r,{who('y')}:r"))
    team.create("/shop/f", f"{TEAM},{who('y')}:r")
    team.create("/shop/f/key", TEAM)
    team.access("lead", "/shop", "--revoke", "digest:y", "--apply")
    team.access("lead", "/shop", "--revoke", "digest:x", "--apply")
    assert team.json("lead", "/shop/f", "--grant", f"{who('new')}:r", "--apply")["changed"] == ["/shop/f"]


def test_a_secret_in_a_folder_that_has_the_grant_already_stays_closed(team):
    team.create("/shop/f", f"{TEAM},{who('web')}:r")
    team.create("/shop/f/key", TEAM)
    result = team.json("lead", "/shop", "--grant", f"{who('web')}:r", "--apply")
    assert (result["changed"], list(result["skipped"])) == (["/shop"], ["/shop/f/key"])


def test_a_read_only_znode_stays_so_when_its_folder_is_read_only_for_a_while(team):
    team.root.set_acl("/shop", parse_acl(f"{TEAM},{who('web')}:rw"))
    team.create("/shop/limits", f"{TEAM},{who('web')}:r")
    team.access("lead", "/shop", "--grant", "digest:web:r", "--apply")
    assert team.json("lead", "/shop", "--grant", "digest:web:rw", "--apply")["changed"] == ["/shop"]


def test_a_mark_is_explained_and_can_be_revoked(team):
    team.root.set_acl("/shop", parse_acl(f"{TEAM},{who('gone')}:r"))
    for path in ("/shop/keys", "/shop/keys/a"):
        team.create(path, TEAM)
    team.access("lead", "/shop", "--revoke", "digest:gone", "--apply")
    mark = MARKED.fullmatch(team.acl("/shop/keys"))[1]
    assert f"{mark} (a mark, which keeps grants from above out)" in team.access("lead", "/shop").out
    team.access("lead", "/shop/keys", "--revoke", mark, "--apply")
    assert team.acl("/shop/keys") == team.acl("/shop/keys/a") == TEAM


def test_a_repeat_of_an_interrupted_revoke_gives_a_folder_the_mark_of_its_children(team, before_write):
    team.root.set_acl("/shop", parse_acl(f"{TEAM},{who('gone')}:r"))
    for path in ("/shop/keys", "/shop/keys/a"):
        team.create(path, TEAM)

    def interrupt():
        raise KeyboardInterrupt

    before_write["/shop/keys"] = interrupt
    team.access("lead", "/shop", "--revoke", "digest:gone", "--apply", code=130)
    team.access("lead", "/shop", "--revoke", "digest:gone", "--apply")
    assert MARKED.fullmatch(team.acl("/shop/keys")) and team.acl("/shop/keys/a") == team.acl("/shop/keys")


def interrupt_a_grant(team, before_write, grant):
    """Let only the two leaves get a grant."""

    def interrupt():
        raise KeyboardInterrupt

    for path in ("/shop/a", "/shop/a/b", "/shop/a/b/c", "/shop/d"):
        team.root.create(path)
    before_write["/shop/a/b"] = interrupt
    team.access("lead", "/shop", "--grant", grant, "--apply", code=130)
    assert team.acl("/shop/d") == team.acl("/shop/a/b/c") != team.acl("/shop/a")


def rights_of_all(team):
    paths = ("/shop", "/shop/a", "/shop/a/b", "/shop/a/b/c", "/shop/d")
    return {frozenset(team.acl(path).split(",")) for path in paths}


@pytest.mark.parametrize(
    ("words", "left"),
    [
        ("--grant digest:web:r", ["digest:web:r"]),
        ("--grant digest:web:w", ["digest:web:w"]),
        ("--revoke digest:web", []),
    ],
)
def test_what_an_interrupted_grant_has_finished_is_taken_for_no_secret(team, before_write, words, left):
    team.root.set_acl("/shop", parse_acl(f"{TEAM},{who('web')}:rw"))
    interrupt_a_grant(team, before_write, "digest:web:r")
    assert "a grant that is still running, or must be run again" in team.access("lead", "/shop").out
    team.access("lead", "/shop", *words.split(), "--apply")
    assert rights_of_all(team) == {frozenset([TEAM, *left])}


def test_a_grant_that_overtakes_an_unfinished_one_misses_no_znode(team, before_write):
    interrupt_a_grant(team, before_write, f"{who('bob')}:r")
    assert not team.json("dev", "/shop", "--grant", f"{who('eve')}:r", "--apply")["skipped"]
    team.access("lead", "/shop", "--grant", f"{who('bob')}:r", "--apply")
    assert rights_of_all(team) == {frozenset([TEAM, "digest:bob:r", "digest:eve:r"])}


def test_a_grant_below_an_unfinished_one_misses_no_znode(team, before_write):
    interrupt_a_grant(team, before_write, f"{who('bob')}:r")
    result = team.json("dev", "/shop/a", "--grant", f"{who('eve')}:r", "--apply")
    assert result["changed"] == ["/shop/a", "/shop/a/b", "/shop/a/b/c"]


@pytest.mark.parametrize("path", ["/shop/d", "/shop/a/b"], ids=["reached", "not reached"])
def test_a_znode_that_is_closed_between_a_grant_and_its_repeat_stays_closed(team, before_write, path):
    interrupt_a_grant(team, before_write, f"{who('bob')}:r")
    team.access("lead", path, "--revoke", "digest:bob", "--apply")
    assert list(team.json("lead", "/shop", "--grant", f"{who('bob')}:r", "--apply")["skipped"]) == [path]
    assert MARKED.fullmatch(team.acl(path))


def test_a_grant_writes_its_path_only_after_the_children_that_came_meanwhile(team, before_write):
    def interrupt():
        raise KeyboardInterrupt

    for path in ("/shop/a", "/shop/b"):
        team.create(path, TEAM)
    before_write["/shop/a"] = lambda: team.root.create("/shop/new")
    before_write["/shop/new"] = interrupt
    team.access("lead", "/shop", "--grant", f"{who('bob')}:r", "--apply", code=130)
    team.access("lead", "/shop", "--grant", f"{who('bob')}:r", "--apply")
    assert team.acl("/shop/new") == team.acl("/shop") == f"{TEAM},digest:bob:r"


def test_an_unfinished_grant_opens_no_secret_to_the_next(team, before_write):
    team.create("/shop/bobs", f"{TEAM},{who('bob')}:r")
    team.create("/shop/bobs/key", TEAM)
    team.create("/shop/pay", f"{TEAM},{who('bob')}:rw")
    interrupt_a_grant(team, before_write, f"{who('bob')}:r")
    skipped = team.json("dev", "/shop", "--grant", f"{who('eve')}:r", "--apply")["skipped"]
    assert list(skipped) == ["/shop/bobs/key", "/shop/pay"]


def test_a_child_that_inherits_the_mark_of_an_unfinished_grant_loses_it(team, before_write):
    for path in ("/shop/a", "/shop/b"):
        team.create(path, TEAM)
    before_write["/shop/a"] = lambda: team.root.create("/shop/new")
    team.access("lead", "/shop", "--grant", f"{who('bob')}:r", "--apply")
    assert team.acl("/shop/new") == team.acl("/shop") == f"{TEAM},digest:bob:r"


def test_an_undo_keeps_the_mark_of_a_secret(team):
    team.root.set_acl("/shop", parse_acl(f"{TEAM},{who('gone')}:r"))
    team.create("/shop/key", TEAM, data=b"secret")
    since = f"{team.root.exists('/shop/key').mzxid:#x}"
    team.root.set("/shop/key", b"typo")
    team.access("lead", "/shop", "--revoke", "digest:gone", "--apply")
    login = ["--server", team.server.address, "--auth", f"digest:{credential('super')}"]
    assert main(["undo", "/shop/key", "--since", since, "--apply", *login]) == 0
    assert team.root.get("/shop/key")[0] == b"secret"
    assert MARKED.fullmatch(team.acl("/shop/key"))


def test_a_znode_with_fewer_admins_needs_no_mark(team):
    team.root.set_acl("/shop", parse_acl(f"{TEAM},{who('op')}:cdrwa,{who('web')}:rw"))
    team.create("/shop/policy", f"role:shop:r,{who('op')}:cdrwa")
    assert team.json("lead", "/shop", "--grant", "digest:web:r", "--apply")["marked"] == []
    assert team.json("super", "/shop", "--revoke", "digest:web", "--apply")["marked"] == []


def test_a_revoke_does_not_mark_a_znode_that_everybody_may_read(team):
    team.root.set_acl("/shop", parse_acl(f"{TEAM},world:anyone:r,{who('gone')}:r"))
    team.create("/shop/a", f"{TEAM},world:anyone:r")
    team.access("lead", "/shop", "--revoke", "digest:gone", "--apply")
    assert team.acl("/shop/a") == team.acl("/shop")


@pytest.mark.parametrize("seed", [0, 1, *(pytest.param(seed, marks=pytest.mark.long) for seed in range(2, 60))])
def test_no_drawn_grant_reaches_a_protected_znode_from_above(team, seed):
    rng = random.Random(seed)
    grantees = ["ip:10.0.0.1", "ip:10.0.0.2", "world:anyone"]
    for round_ in range(4):
        top = f"/shop/{round_}"
        paths = [top + below for below in ("", "/a", "/a/b", "/a/b/c", "/d")]
        for path in paths:
            team.create(path, TEAM)
        protected = set()
        for _ in range(15):
            path, grantee = rng.choice([top, *paths]), rng.choice(grantees)
            if rng.random() < 0.4:
                team.access("lead", path, "--revoke", grantee, "--apply")
            else:
                grant = f"{grantee}:{rng.choice(['r', 'r', 'w', 'rw'])}"
                changed = team.json("lead", path, "--grant", grant, "--apply")["changed"]
                protected.discard(path)
                below = [each for each in protected if is_within(each, path)]
                assert not [each for each in changed if any(is_within(each, secret) for secret in below)]
            protected |= {each for each in paths[1:] if gives_less_than_its_parent(team, each)}


def gives_less_than_its_parent(team, path):
    own, parents = (rights_in(team.root.get_acl(each)[0]) for each in (path, parent_of(path)))
    public = own.get(("world", "anyone"), 0)
    return any(perms & ~(own.get(identity, 0) | public) for identity, perms in parents.items())


@pytest.mark.parametrize("change", [("--grant", f"{who('new')}:r"), ("--revoke", "role:shop")])
def test_a_change_refuses_a_path_that_an_unset_variable_has_cut_short(team, change):
    assert "is a variable unset?" in team.access("super", "/shop/", *change, "--apply", code=2).err
    assert team.acl("/shop") == TEAM
