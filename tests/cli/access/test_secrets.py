"""A grant gives WHO nothing that OTHER lacks on the same znode, whoever has written the ACLs."""

import json
import random

import pytest

from tests.access.http_callers import Tab
from tests.cli.access.conftest import TEAM, credential, who
from zkstore.cli.main import main
from zkstore.cli.shell.syntax import parse_acl
from zkstore.model.acl import perm_letters
from zkstore.model.text_paths import child_of, is_within

APPS = "role:apps:r"
MARK = "ip:0.93.7.12"


@pytest.fixture
def settings():
    return {"admin_port": 0}


@pytest.fixture
def shop(team):
    for role in ("apps", "ci"):
        team.access("super", f"role:{role}", "--grant", "role:shop", "--manager", "--apply")
    team.root.set_acl("/shop", parse_acl(f"{TEAM},{APPS}"))
    team.root.create("/shop/db")
    return team


def undo(team, *words):
    login = ["--server", team.server.address, "--auth", f"digest:{credential('super')}"]
    code = main(["undo", *words, "--apply", *login])
    team.printed()
    return code


def now(team):
    """Return the zxid of a write elsewhere."""
    return f"{team.root.set('/', b'').mzxid:#x}"


def test_a_secret_stays_closed_when_the_readers_are_replaced(shop):
    shop.create("/shop/key", TEAM)
    shop.access("lead", "/shop", "--grant", "role:ci:r", "--like", "role:apps", "--apply")
    shop.access("lead", "/shop", "--revoke", "role:apps", "--apply")
    assert (shop.acl("/shop/db"), shop.acl("/shop/key")) == (f"{TEAM},role:ci:r", TEAM)


def test_the_first_reader_gets_all_but_the_excepted_subtrees(team):
    for path in ("/shop/db", "/shop/key", "/shop/keys", "/shop/keys/a", "/shop/keys-public"):
        team.root.create(path)
    excepted = ("--except", "/shop/key", "--except", "/shop/keys/", "--except", "/shop/keys/a")
    result = team.json("lead", "/shop", "--grant", f"{who('web')}:r", "--like", "role:shop", *excepted, "--apply")
    assert result["changed"] == ["/shop", "/shop/db", "/shop/keys-public"]
    assert list(result["skipped"]) == ["/shop/key", "/shop/keys"]
    assert team.acl("/shop/key") == team.acl("/shop/keys/a") == TEAM


def test_a_stored_mark_keeps_grants_from_above_out_until_it_is_revoked(shop):
    for path in ("/shop/keys", "/shop/keys/a"):
        shop.create(path, f"{TEAM},{MARK}:")
    shop.create("/shop/keys/b", f"{TEAM},{MARK}:,ip:0.1.2.3:")
    like_team = ("--grant", "role:ci:r", "--like", "role:shop")
    assert f"{MARK} (a mark, which keeps grants from above out)" in shop.access("lead", "/shop").out
    assert shop.json("lead", "/shop", *like_team, "--apply")["changed"] == ["/shop", "/shop/db"]
    assert shop.json("lead", "/shop/keys", *like_team)["changed"] == ["/shop/keys", "/shop/keys/a"]
    shop.access("lead", "/shop", "--revoke", MARK, "--apply")
    assert shop.json("lead", "/shop", *like_team)["changed"] == ["/shop/keys", "/shop/keys/a"]


def test_a_role_is_replaced_by_its_members_in_one_command_each(shop):
    shop.create("/shop/key", TEAM)
    shop.create("/shop/hosts", f"{TEAM},role:apps:cr")
    for member, role in (("lead", "shop"), ("web", "apps")):
        shop.access("lead", "/shop", "--grant", f"{who(member)}:cdrwa", "--like", f"role:{role}", "--apply")
    for role in ("apps", "shop"):
        shop.access("lead", "/shop", "--revoke", f"role:{role}", "--apply")
    rests = [shop.acl(f"/shop/{name}").removeprefix("digest:lead:cdrwa") for name in ("db", "key", "hosts")]
    assert rests == [",digest:web:r", "", ",digest:web:cr"]


def test_an_open_subtree_is_adopted_without_its_closed_znodes(team):
    for path in ("/app", "/app/a"):
        team.root.create(path)
        team.root.set_acl(path, parse_acl("world:anyone:cdrwa"))
    team.create("/app/key", f"{who('app')}:cdrwa")
    changed = team.json("super", "/app", "--grant", TEAM, "--like", "world:anyone", "--apply")["changed"]
    assert changed == ["/app", "/app/a"]


@pytest.mark.parametrize("mistake", [f"{TEAM},{who('reader')}:r", "world:anyone:cdrwa", "role:shop:ra"])
def test_an_undo_of_a_wrong_acl_needs_no_choice(team, mistake):
    team.create("/shop/db", TEAM)
    team.root.set_acl("/shop", parse_acl(mistake))
    assert undo(team, "/shop") == 0
    assert team.acl("/shop") == team.acl("/shop/db") == TEAM


def test_an_undo_across_a_grant_can_keep_it(shop):
    shop.root.set("/shop/db", b"good")
    since = now(shop)
    shop.access("lead", "/shop", "--grant", "role:ci:r", "--like", "role:apps", "--apply")
    shop.root.set("/shop/db", b"typo")
    assert undo(shop, "/shop", "--since", since, "--keep-acls") == 0
    assert (shop.root.get("/shop/db")[0], shop.acl("/shop/db")) == (b"good", f"{TEAM},{APPS},role:ci:r")


def letters_by_path(team, top="/shop"):
    """Return the letters of each identity on each znode."""
    letters = {}
    for perms, scheme, name in team.root.get_acl(top)[0]:
        letters[f"{scheme}:{name}"] = letters.get(f"{scheme}:{name}", set()) | set(perm_letters(perms))
    found = {top: letters}
    for name in team.root.children(top):
        found |= letters_by_path(team, child_of(top, name))
    return found


def by_the_rule(before, top, name, letters_of):
    """Return `before`, in which `name` has `letters_of(path, all letters there)` at and below `top`."""
    after = {}
    for path, letters in before.items():
        changed = letters | {name: letters_of(path, letters)} if is_within(path, top) else letters
        after[path] = {identity: held for identity, held in changed.items() if held}
    return after


@pytest.mark.parametrize("seed", [0, 1, *(pytest.param(seed, marks=pytest.mark.long) for seed in range(2, 60))])
def test_after_each_drawn_change_every_znode_has_what_the_rule_says(team, seed):
    rng = random.Random(seed)
    names = ["ip:10.0.0.1", "ip:10.0.0.2", "world:anyone", who("web")]
    for path in ("/shop/a", "/shop/a/b", "/shop/a/b/c", "/shop/d", "/shop/d/e", "/shop/f"):
        team.root.create(path)
    moments = [now(team)]
    done = set()

    def some_letters():
        return "".join(rng.sample("crw", rng.randint(1, 3)))

    def set_acls(paths):
        for path in rng.sample(paths, 3):
            entries = [f"{rng.choice(names)}:{some_letters()}" for _ in range(rng.randrange(4))]
            team.root.set_acl(path, parse_acl(",".join([TEAM, *entries])))
        return True

    def move(paths):
        source = rng.choice(paths[1:])
        parent = rng.choice([path for path in paths if not is_within(path, source)])
        order = {"path": source, "target": f"{parent}/{len(moments)}", "moves": True, "old_acls": True}
        with Tab(team.server.data_dir, f"digest {credential('super')}") as tab:
            mark = json.loads(tab.post("preview/copy", **order).body)["mark"]
            return tab.post("copy", **order, mark=mark).status == 200

    def go_back(_):
        which = rng.choice([(), ("--since", rng.choice(moments))])
        return undo(team, "/shop", *which, rng.choice(["--old-acls", "--keep-acls"])) == 0

    def like(before, top, name, wanted):
        other = rng.choice([each for each in (*names, "role:shop") if each != name])
        excepted = [path for path in before if path != top and is_within(path, top) and rng.random() < 0.15]

        def copied(path, letters):
            is_reached = is_within(path, top) and not any(is_within(path, each) for each in excepted)
            return wanted & letters.get(other, set()) if is_reached else set()

        words = ["--like", other, *(word for path in excepted for word in ("--except", path))]
        has_any = any(copied(*each) for each in before.items())
        team.access("lead", top, "--grant", f"{name}:{''.join(wanted)}", *words, "--apply", code=int(not has_any))
        return lambda path, letters: letters.get(name, set()) | copied(path, letters)

    def only(_, top, name, wanted):
        team.access("lead", top, "--grant", f"{name}:{''.join(wanted)}", "--only", "--apply")
        return lambda path, letters: wanted if path == top else letters.get(name)

    def revoke(_, top, name, wanted):
        team.access("lead", top, "--revoke", f"{name}:{''.join(wanted)}", "--apply")
        return lambda _, letters: letters.get(name, set()) - wanted

    for _ in range(40):
        disturb = rng.choice([set_acls, set_acls, move, go_back])
        if disturb(sorted(letters_by_path(team))):
            done.add(disturb)
        moments.append(now(team))

        before = letters_by_path(team)
        top, name = rng.choice(["/shop", rng.choice(sorted(before))]), rng.choice(names)
        letters_of = rng.choice([like, like, like, only, revoke])(before, top, name, set(some_letters()))
        assert letters_by_path(team) == by_the_rule(before, top, name, letters_of)
    assert done == {set_acls, move, go_back}
