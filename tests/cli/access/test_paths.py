"""`zkstore access PATH`: what it shows, what a grant reaches, and what a revoke checks."""

from unittest.mock import Mock

import pytest

from tests.cli.access.conftest import credential, who
from zkstore.cli.main import main
from zkstore.cli.shell.syntax import parse_acl
from zkstore.model import roles
from zkstore.testing.proxy import Proxy

TEAM = "role:shop:cdrwa"
GRANT = ("/shop", "--grant", "ip:10.0.0.1:r", "--like", "role:shop", "--apply")
GRANTED = f"{TEAM},ip:10.0.0.1:r"


def test_equal_acls_are_folded_and_the_readable_roles_are_expanded(team):
    team.access("super", "role:ops", "--grant", who("op"), "--apply")
    team.create("/shop/a/b", TEAM, makepath=True)
    team.root.set_acl("/shop/a", parse_acl(TEAM))
    team.create("/shop/db", f"{TEAM},role:ops:r,role:gone:r")
    team.create("/shop/own", f"{who('lead')}:cdrwa")

    own, others = team.access("dev", "/shop").out.split("\n\n")
    assert "write on /shop (set): yes, by role:shop" in own
    assert others == (
        "/shop and 2 znodes below it\n"
        "  cdrwa  role:shop\n"
        "/shop/db\n"
        "  cdrwa  role:shop\n"
        "  r      role:ops\n"
        "  r      role:gone\n"
        "role:gone: there is no such role, so it admits nobody\n"
        "role:ops: you may not see its members\n"
        "role:shop\n"
        "  member           digest:dev (a password)\n"
        "  member, manager  digest:lead (a password)\n"
        "/shop/own: you may not read its ACL\n"
    )
    assert "may not read its ACL" in team.access("op", "/shop", code=1).err
    assert "/nothing does not exist" in team.access("dev", "/nothing", code=1).err


def test_a_grant_says_what_it_gives_on_each_znode_and_what_it_skips(team):
    team.root.set_acl("/shop", parse_acl(f"{TEAM},ip:10.0.0.2:rw"))
    lock = team.client("dev").create("/shop/lock-", ephemeral=True, sequential=True)
    team.create("/shop/secret", TEAM)
    team.create("/shop/secret/shared", f"{TEAM},ip:10.0.0.2:cr")
    team.create("/shop/own", f"{who('lead')}:cdrwa")
    grant = ("/shop", "--grant", "ip:10.0.0.1:rwa", "--like", "ip:10.0.0.2")
    lines = (
        f"change  /shop  (rw)\nchange  {lock}  (rw)\nchange  /shop/secret/shared  (r)\n"
        "skip    /shop/own and all below it: you may not read its ACL\n"
    )
    given = "ip:10.0.0.1 rw on 2 znodes, and r on 1 znode\n"

    assert team.access("dev", *grant).out.startswith(f"{lines}would grant {given}Nothing was changed")
    assert team.json("dev", *grant)["granted"] == {"/shop": "rw", lock: "rw", "/shop/secret/shared": "r"}
    assert "10.0.0.1" not in team.acl("/shop")
    assert team.access("dev", *grant, "--apply").out == f"{lines}granted {given}"
    assert (team.acl("/shop/secret"), team.acl(lock)) == (TEAM, f"{TEAM},ip:10.0.0.2:rw,ip:10.0.0.1:rw")
    assert "ip:10.0.0.1 has already what ip:10.0.0.2 has of rwa" in team.access("dev", *grant, "--apply").out


def test_a_grant_with_only_sets_the_letters_of_one_znode(team):
    team.create("/shop/a", TEAM)
    for letters in ("rw", "r"):
        team.access("dev", "/shop", "--grant", f"ip:10.0.0.1:{letters}", "--only", "--apply")
    assert (team.acl("/shop"), team.acl("/shop/a")) == (GRANTED, TEAM)
    team.access("dev", "/shop/a", "--grant", "ip:10.0.0.1:r", "--apply")
    assert team.acl("/shop/a") == GRANTED


def test_a_grant_does_the_rest_and_fails_for_a_znode_that_it_may_not_change(team):
    team.create("/shop/a", f"role:shop:r,{who('lead')}:cdrwa")
    team.create("/shop/a/b", TEAM)
    assert team.json("dev", *GRANT, code=1)["problems"] == ["/shop/a: you may not change its ACL"]
    assert team.acl("/shop") == team.acl("/shop/a/b") == GRANTED


def test_a_grant_skips_a_hosts_report(team):
    report = team.client("lead").create("/shop/member_", acl=parse_acl("auth::cdrwa,role:shop:r"), ephemeral=True)
    assert team.json("dev", *GRANT)["skipped"] == {report: "it is ephemeral, and you may not change its ACL"}


def test_an_interrupted_grant_is_finished_by_running_the_same_command(team, before_write):
    for path in ("/shop/a", "/shop/a/b"):
        team.create(path, TEAM)

    def interrupt():
        raise KeyboardInterrupt

    before_write["/shop/a/b"] = interrupt
    assert "run the same command again" in team.access("dev", *GRANT, code=130).err
    assert [team.acl(path) for path in ("/shop", "/shop/a", "/shop/a/b")] == [TEAM, GRANTED, TEAM]
    assert team.json("dev", *GRANT)["changed"] == ["/shop", "/shop/a/b"]
    assert team.acl("/shop") == GRANTED


def test_a_grant_finds_a_child_that_was_created_meanwhile(team, before_write):
    before_write["/shop"] = lambda: team.root.create("/shop/new")
    team.access("dev", *GRANT)
    assert team.acl("/shop/new") == GRANTED


def test_the_grants_of_two_managers_at_once_both_stay(team, before_write):
    team.create("/shop/a", TEAM)
    other = f"{TEAM},ip:10.0.0.2:r"
    before_write["/shop/a"] = lambda: [team.root.set_acl(path, parse_acl(other)) for path in ("/shop/a", "/shop")]
    team.access("dev", *GRANT)
    assert team.acl("/shop") == team.acl("/shop/a") == f"{other},ip:10.0.0.1:r"


@pytest.mark.parametrize("path", ["/shop", "/shop/a"])
def test_a_znode_that_is_closed_just_before_its_write_stays_closed(team, before_write, path):
    team.root.set_acl("/shop", parse_acl(f"{TEAM},ip:10.0.0.2:r"))
    team.root.create("/shop/a")
    before_write[path] = lambda: team.root.set_acl(path, parse_acl(TEAM))
    changed = team.json("dev", "/shop", "--grant", "ip:10.0.0.1:r", "--like", "ip:10.0.0.2", "--apply")["changed"]
    assert team.acl(path) == TEAM and changed == sorted({"/shop", "/shop/a"} - {path})


def test_a_revoke_during_a_grant_is_not_taken_back(team, before_write):
    team.create("/shop/a", TEAM)
    before_write["/shop"] = lambda: team.root.set_acl("/shop/a", parse_acl(TEAM))
    team.access("dev", *GRANT)
    assert (team.acl("/shop"), team.acl("/shop/a")) == (GRANTED, TEAM)


def test_a_znode_that_is_replaced_just_before_its_write_is_named(team, before_write):
    team.create("/shop/a", TEAM)
    before_write["/shop/a"] = lambda: (team.root.delete("/shop/a"), team.create("/shop/a", "role:shop:ra"))
    assert "/shop/a: it was deleted and created again" in team.access("dev", *GRANT, code=1).err


def test_a_lock_that_is_released_during_a_grant_does_no_harm(team, before_write):
    team.create("/shop/lock", TEAM, ephemeral=True)
    before_write["/shop/lock"] = lambda: team.root.delete("/shop/lock")
    assert team.json("dev", *GRANT)["changed"] == ["/shop"]


@pytest.mark.parametrize("path", ["/shop", "/shop/a"])
def test_a_grant_survives_a_lost_reply(team, path):
    team.create("/shop/a", TEAM)
    with Proxy(team.server) as proxy:
        proxy.lose_reply("setACL", path)
        assert team.json("dev", *GRANT, server=proxy.address)["changed"] == ["/shop", "/shop/a"]


def test_a_grant_gives_up_in_an_outage_and_says_how_to_finish(team, before_write):
    before_write["/shop"] = team.server.stop
    error = team.access("dev", *GRANT, "--timeout", "2s", code=1).err
    assert "have not answered within 2 s" in error and "run the same command again" in error
    team.server.start()
    assert team.json("dev", *GRANT)["changed"] == ["/shop"]


def test_a_roles_members_are_not_gone_through_for_each_znode(team, monkeypatch):
    monkeypatch.setattr(roles, "members_of", members_of := Mock(wraps=roles.members_of))

    def count_calls():
        members_of.reset_mock()
        team.access("dev", *GRANT)
        team.access("dev", "/shop", "--revoke", "ip:10.0.0.1", "--apply")
        return members_of.call_count

    team.create("/shop/first", TEAM)
    with_two_znodes = count_calls()
    for number in range(50):
        team.create(f"/shop/{number}", TEAM)
    assert count_calls() == with_two_znodes


def test_a_grant_on_the_root_stops_at_the_servers_own_znodes(team):
    before = [team.acl(path) for path in ("/zookeeper", "/zookeeper/config")]
    assert team.json("super", "/", "--grant", TEAM, "--like", "world:anyone", "--apply")["granted"] == {"/": "r"}
    assert "make an admin" in team.json("super", "/", "--grant", TEAM, "--only", "--apply")["notes"][-1]
    assert [team.acl(path) for path in ("/zookeeper", "/zookeeper/config")] == before
    assert "are admins" in team.access("lead", "role:shop", "--grant", who("new")).out
    team.access("super", "/", "--revoke", who("dev"), "--apply", code=1)
    assert "digest:dev:r" in team.role()


def test_paths_are_below_the_chroot_and_roles_are_not(team):
    team.create("/shop/a", TEAM)
    server = f"{team.server.address}/shop"
    assert team.json("dev", "/a", *GRANT[1:], server=server)["changed"] == ["/a"]
    assert team.acl("/shop/a") == GRANTED
    assert team.json("dev", "/", server=server)["roles"]["shop"]["members"] == ["digest:dev", "digest:lead"]
    team.access("super", "role:new", "--grant", who("op"), "--apply", server=server)
    assert team.role("new") == "digest:op:r"


def test_a_revoke_visits_all_and_ends_with_what_remains(team):
    team.create("/shop/a", f"role:shop:ra,{who('old')}:r,{who('web')}:r")
    team.create("/shop/a/b", f"{TEAM},digest:old:AAAAAAAAAAAAAAAAAAAAAAAAAAA=:w,{who('old')}:r,world:anyone:r")
    assert team.json("dev", "/shop", "--revoke", "digest:old")["changed"] == ["/shop/a", "/shop/a/b"]
    assert "digest:old" in team.acl("/shop/a")

    out = team.access("dev", "/shop", "--revoke", "digest:old", "--apply").out
    assert (team.acl("/shop/a"), team.acl("/shop/a/b")) == ("role:shop:ra,digest:web:r", f"{TEAM},world:anyone:r")
    assert team.client("web").get("/shop/a")
    assert "may know the password of digest:dev, digest:lead, digest:web" in out
    assert "world:anyone still admits everybody, and so digest:old, to /shop/a/b" in out


def test_a_revoke_finds_a_child_that_was_created_meanwhile(team, before_write):
    team.access("dev", *GRANT)
    before_write["/shop"] = lambda: team.root.create("/shop/new")
    team.access("dev", "/shop", "--revoke", "ip:10.0.0.1", "--apply")
    assert team.acl("/shop/new") == TEAM


def test_a_revoke_fails_for_what_it_may_not_read_or_change_and_super_repairs_that(team):
    team.create("/shop/closed", f"{who('old')}:cdrwa")
    team.create("/shop/hidden", f"role:shop:r,{who('old')}:cdrwa,{who('web')}:r")
    team.create("/shop/unlisted", "role:shop:a")
    team.create("/shop/unlisted/a", f"{TEAM},{who('old')}:r")
    problems = team.json("dev", "/shop", "--revoke", who("old"), "--apply", code=1)["problems"]
    assert [each.partition(":")[0] for each in problems] == ["/shop/closed", "/shop/hidden", "/shop/unlisted"]
    assert team.client("web").get("/shop/hidden")

    team.access("super", "/shop", "--revoke", "digest:old", "--apply")
    assert team.acl("/shop/closed") == "super:cdrwa"
    team.access("super", "/shop/closed", "--grant", TEAM, "--apply")
    assert team.acl("/shop/closed") == TEAM


def test_a_revoke_fails_while_a_role_admits_the_login_or_may(team):
    def problems():
        return team.json("lead", "/shop", "--revoke", "digest:dev", "--apply", code=1)["problems"]

    assert problems() == ["role:shop still admits digest:dev; revoke it there"]
    team.access("lead", "role:shop", "--revoke", "digest:dev", "--apply")
    team.access("lead", "/shop", "--revoke", "digest:dev", "--apply")

    team.access("super", "role:ops", "--grant", who("dev"), "--apply")
    team.create("/shop/a", f"{TEAM},role:ops:r")
    assert problems() == ["you may not read role:ops, which may admit digest:dev; ask a member"]
    team.root.delete("/shop/a")
    team.access("super", "role:ops", "--grant", who("lead"), "--apply")
    team.access("lead", "role:shop", "--grant", "role:ops", "--manager", "--apply")
    assert problems() == ["digest:dev still manages role:shop, and could join it"]


@pytest.mark.parametrize(
    ("user", "words", "code", "message"),
    [
        ("dev", "/shop --grant ip:10.0.0.1:r", 1, "Add --like OTHER to grant"),
        ("super", "/shop --grant ip:10.0.0.1:r", 1, "or --only to change /shop alone"),
        ("dev", "/shop --grant ip:10.0.0.1:r --like role:shpo", 1, "no ACL at or below /shop names role:shpo"),
        ("dev", "/shop --grant ip:10.0.0.1:r --like digest:dev", 1, "no ACL at or below /shop names digest:dev"),
        ("dev", "/shop --grant ip:10.0.0.1:w --like ip:10.0.0.2", 1, "ip:10.0.0.2 has none of w at or below /shop"),
        ("dev", "/shop --grant ip:10.0.0.1:r --like role:shop --except /shop/b", 1, "/shop/b, which does not exist"),
        ("dev", "/shop --grant ip:10.0.0.1:r --like role:shop --except /shopping", 2, "a whole path below /shop"),
        ("dev", "/shop --grant ip:10.0.0.1:r --like role:shop --except /shop/", 2, "a whole path below /shop"),
        ("dev", "/shop --grant ip:10.0.0.1:r --like role:shop --except a", 2, "no znode's path"),
        ("dev", "/shop --grant ip:10.0.0.1:r --like role:shop --only", 2, "not allowed with argument --like"),
        ("dev", "/shop --grant ip:10.0.0.1:r --like role:shop:r", 2, "takes no letters"),
        ("dev", "/shop --grant ip:10.0.0.1:r --like=", 2, "with its scheme"),
        ("dev", "/shop --grant ip:10.0.0.1:r --only --except /shop/a", 2, "--except belongs to a grant with --like"),
        ("dev", "/shop --grant role:shop:r --like role:shop", 2, "somebody else than WHO"),
        ("dev", "/shop --revoke ip:10.0.0.2 --only", 2, "belong to a grant on a path"),
        ("dev", "/shop --revoke ip:10.0.0.2 --except /shop/a", 2, "--except belongs to a grant with --like"),
        ("lead", "role:shop --grant sasl:bob --like digest:dev", 2, "belong to a grant on a path"),
        ("dev", "/shop --grant role:shop:r --only", 1, "only super may do this"),
        ("dev", "/shop --revoke role:shop", 1, "only super may do this"),
        ("dev", "/shop --revoke role:shop:a", 1, "only super may do this"),
        ("dev", "/shop --revoke role:shop:r", 1, "could no longer read it"),
        ("dev", "/shop --grant role:shpo:r --like role:shop", 1, "there is no role:shpo"),
        ("super", "/shop --grant role:shpo:r --only", 1, "there is no role:shpo"),
        ("dev", "/shop --revoke role:shpo", 1, "there is no role:shpo"),
        ("dev", "/shop --grant digest:web:r --only", 1, "/shop has no passwords for digest:web"),
        ("dev", "/shop --grant x509:CN=a:r --like role:shop", 1, "x509 needs a port with TLS"),
        ("dev", "/ --grant role:shop:r --only", 1, "you may not change its ACL"),
        ("super", "/zookeeper/roles/shop --grant ip:10.0.0.1:r", 1, "belongs to the servers"),
        ("super", "/zookeeper/roles --revoke world:anyone", 1, "belongs to the servers"),
        ("dev", "/shop --grant role:shop", 2, "is WHO:PERMS"),
        ("dev", "/shop --grant sasl:ada", 2, "is WHO:PERMS"),
        ("dev", "/shop --grant role:shop:rx", 2, "is WHO:PERMS"),
        ("dev", "/shop --grant role:Shop:r", 2, "cannot be a role's name"),
        ("dev", "/shop --grant x509:cn=dev:r", 2, "no certificate is named 'cn=dev'"),
        ("dev", "/shop --revoke x509:cn=dev", 1, "no certificate is named 'cn=dev'"),
        ("dev", "/shop --grant x509:dev:r", 2, "looks like x509:CN=alice"),
        ("dev", "/shop --grant x509:CN=a:r,x509:CN=b:r", 2, "looks like x509:CN=alice"),
        ("dev", "/shop --grant digest:web:hunter2:r", 2, "never a password"),
        ("dev", "/shop --grant super:x:r", 2, "with its scheme"),
        ("dev", "/shop --grant ip:10.0.0.1:r --grant ip:10.0.0.2:r", 2, "give it once"),
        ("lead", "role:shop --revoke x509:CN=dev:r", 2, "takes no letters"),
        ("dev", "/shop --grant role:shop:r --manager", 2, "--manager is for a role"),
        ("dev", "/shop --new-password web", 2, "--new-password is for a role"),
        ("dev", "shop --revoke role:shop", 2, "TARGET is a path"),
        ("dev", "/shop", 2, "--apply needs"),
    ],
)
def test_bad_input_gets_a_clear_error_and_changes_nothing(team, user, words, code, message):
    team.create("/shop/a", f"{TEAM},ip:10.0.0.2:r")
    error = team.access(user, *words.split(), "--apply", code=code).err
    assert message in error and "hunter2" not in error and "again" not in error.replace("again for the next", "")
    assert [team.root.exists(path).aversion for path in ("/shop", "/shop/a", "/zookeeper/roles/shop")] == [0, 0, 1]


def test_set_acl_does_not_replace_the_members_of_all_roles(team, capsys):
    login = ["--server", team.server.address, "--auth", f"digest:{credential('super')}"]
    assert main(["shell", *login, "setAcl", "-R", "/zookeeper/roles", "super::cdrwa,world:anyone:r"]) != 0
    assert "use `zkstore access`" in capsys.readouterr().err


@pytest.mark.parametrize("admin", [who("op"), "role:ops"])
def test_a_revoke_fails_while_the_leaver_is_an_admin(team, admin):
    team.access("super", "role:ops", "--grant", who("op"), "--apply")
    team.access("super", "role:ops", "--grant", who("lead"), "--apply")
    team.root.set_acl("/", parse_acl(f"world:anyone:r,{admin}:cdrwa"))
    assert "the admins of / can read every znode" in team.access("lead", "/shop").out
    assert "an admin of /" in team.access("lead", "/shop", "--revoke", "digest:op", "--apply", code=1).err
    team.access("lead", "/shop", "--revoke", "digest:stranger", "--apply")


def test_a_grant_names_the_letters_that_it_takes_away_and_keeps_the_caller_reading(team):
    assert "could no longer read it" in team.access("dev", "/shop", "--grant", "role:shop:a", "--apply", code=1).err
    assert team.acl("/shop") == TEAM
    assert "had cdrwa on /shop, and loses cdw" in team.access("dev", "/shop", "--grant", "role:shop:ra").out


def test_a_leavers_report_is_explained(team):
    team.client("dev").create("/shop/member_", acl=parse_acl("auth::cdrwa,role:shop:r"), ephemeral=True)
    team.access("lead", "role:shop", "--revoke", "digest:dev", "--apply")
    assert "`zkstore rm`" in team.access("lead", "/shop", "--revoke", "digest:dev", "--apply", code=1).err


def test_a_revoke_of_some_letters_leaves_the_others_and_fails_only_while_a_role_gives_those(team):
    team.access("super", "role:apps", "--grant", "role:shop", "--manager", "--apply")
    team.access("lead", "role:apps", "--grant", who("web"), "--apply")
    team.root.set_acl("/shop", parse_acl(f"{TEAM},role:apps:r,{who('web')}:rw"))
    team.create("/shop/a", f"{TEAM},{who('web')}:w")
    assert "revoked digest:web w on 2 znodes" in team.access("lead", "/shop", "--revoke", "digest:web:w", "--apply").out
    assert (team.acl("/shop"), team.acl("/shop/a")) == (f"{TEAM},role:apps:r,digest:web:r", TEAM)
    assert "role:apps still admits" in team.access("lead", "/shop", "--revoke", "digest:web:r", code=1).err
    assert "role:shop keeps a on /shop and 1 more" in team.access("lead", "/shop", "--revoke", "role:shop:w").out


@pytest.mark.parametrize("change", [("--grant", f"{who('new')}:r", "--only"), ("--revoke", "role:shop")])
def test_a_change_refuses_a_path_that_an_unset_variable_has_cut_short(team, change):
    assert "is a variable unset?" in team.access("super", "/shop/", *change, "--apply", code=2).err
    assert team.acl("/shop") == TEAM


def test_an_export_for_apache_warns_only_while_an_acl_names_a_role(team, capsys):
    def warnings(name):
        assert main(["export", "--format", "apache", str(team.server.data_dir), name]) == 0
        return capsys.readouterr().err

    team.access("super", "role:apps", "--grant", "role:shop", "--manager", "--apply")
    assert "ACLs in this tree name roles" in warnings("first")
    team.root.set_acl("/shop", parse_acl(f"{who('lead')}:cdrwa"))
    team.root.set("/shop", b"role")
    assert "role" not in warnings("second")
