"""`zkstore access role:NAME`: new roles, their members and managers, and new passwords."""

import errno
import shlex
import stat
from pathlib import Path

import pytest

from tests.authority import Authority
from tests.cli.access.conftest import credential, who
from tests.offline.backup.apache_server import require_apache
from tools.harness.servers import under_test
from zkstore.cli.main import main
from zkstore.cli.shell.syntax import parse_acl
from zkstore.client.operations import Operations
from zkstore.model.acl import READ, Acl, digest_id
from zkstore.storage import durable_files
from zkstore.testing.proxy import Proxy

BOTH = "digest:lead:ra,digest:dev:r"
PASSWORD = ("role:shop", "--new-password", "web", "--apply")
FIRST = ("role:shop", "--grant", who("lead"), "--manager", "--apply")


def test_supers_first_grant_creates_a_role_and_lists_the_acls_that_name_it(no_team):
    no_team.create("/old", "role:shop:r")
    preview = no_team.access("super", *FIRST[:-1]).out
    assert "would create role:shop\nthe ACL of /old names it already" in preview and "Before you go back" in preview
    assert no_team.root.exists("/zookeeper/roles") is None

    assert no_team.json("super", *FIRST)["named_by"] == ["/old"]
    assert no_team.role() == "digest:lead:ra" and no_team.client("lead").get("/old")


def test_a_servers_owner_needs_no_login_for_roles(no_team):
    assert main(["access", *PASSWORD, "--server", no_team.server.address]) == 0
    assert no_team.role() == "digest:web:r"


def test_a_role_is_created_although_the_reply_is_lost(no_team):
    with Proxy(no_team.server) as proxy:
        proxy.lose_reply("multi")
        no_team.access("super", *FIRST, server=proxy.address)
    assert no_team.role() == "digest:lead:ra"


def test_planted_roles_are_not_adopted(no_team):
    no_team.create("/zookeeper/roles", "world:anyone:cdrwa")
    no_team.create("/zookeeper/roles/shop", f"{who('thief')}:ra")
    assert "the roles in it do not count" in no_team.access("super", *FIRST, code=1).err
    assert "there is no role:shop" in no_team.access("thief", "role:shop", code=1).err


@pytest.mark.heavy
@pytest.mark.interop
def test_apache_gets_grants_by_name_and_no_role(tmp_path, capsys):
    require_apache()
    settings = {"DigestAuthenticationProvider.superDigest": who("super").removeprefix("digest:")}
    with under_test.RunningServer(under_test.apache(), tmp_path, settings=settings) as server:
        server.wait_until_serving()
        host, port = server.addresses[0]
        login = ["--server", f"{host}:{port}", "--auth", f"digest:{credential('super')}"]
        assert main(["access", *FIRST, *login]) == 1
        assert "Apache ZooKeeper, which has no roles" in capsys.readouterr().err
        assert main(["put", "/shop/a", "1", *login]) == 0
        assert (
            main(["access", "/shop", "--grant", f"{who('dev')}:cdrwa", "--like", "world:anyone", "--apply", *login])
            == 0
        )
        assert main(["access", "/shop", "--revoke", "world:anyone", "--apply", *login]) == 0
        assert "/shop and 1 znode below it\n  cdrwa  digest:dev (a password)\nnote" in capsys.readouterr().out
        assert main(["access", "/shop", "--revoke", "digest:dev", "--apply", *login]) == 1
        assert "no entry would remain" in capsys.readouterr().err


def test_a_manager_stays_one_and_a_known_password_needs_no_hash(team):
    assert "is a member already" in team.access("lead", "role:shop", "--grant", "digest:lead", "--apply").out
    team.access("lead", "role:shop", "--grant", "digest:dev", "--manager", "--apply")
    team.access("dev", "role:shop", "--revoke", "digest:lead", "--apply")
    assert team.role() == "digest:dev:ra" and team.client("dev").get("/shop")


def test_a_newcomer_and_a_leaver_come_with_what_a_manager_must_know(team):
    assert "earlier values in history" in team.access("lead", "role:shop", "--grant", who("new")).out
    assert "stop its programs first" in team.access("lead", "role:shop", "--revoke", "digest:dev").out
    assert team.role() == BOTH


def test_the_advised_revoke_finds_what_is_left_of_a_leaver(team):
    team.create("/shop/a", f"role:shop:cdrwa,{who('dev')}:r")
    advice = team.json("lead", "role:shop", "--revoke", who("dev"), "--apply")["next_command"]
    assert advice == f"zkstore access PATH --revoke digest:dev --server {team.server.address} --auth ..."
    _, *words = shlex.split(advice.replace("PATH", "/shop").replace("...", f"'digest:{credential('lead')}'"))
    assert main([*words, "--apply"]) == 0
    assert team.acl("/shop/a") == "role:shop:cdrwa"


def test_only_super_removes_the_last_manager(team):
    team.access("lead", "role:shop", "--grant", "role:shop", "--manager", "--apply")
    team.access("dev", "role:shop", "--revoke", "digest:lead", "--apply")
    assert "no manager would remain" in team.access("dev", "role:shop", "--revoke", "digest:dev", "--apply", code=1).err
    team.access("super", "role:shop", "--revoke", "digest:dev", "--apply")
    assert team.json("super", "role:shop", "--revoke", "role:shop", "--apply")["next_command"] is None
    assert team.role() == "super:cdrwa"
    team.access("super", *FIRST)
    assert team.role() == "digest:lead:ra"


def test_no_member_is_lost_if_two_managers_write_at_once(team, monkeypatch):
    set_acl = Operations.set_acl
    others = [parse_acl(f"{who('lead')}:ra,{who('other')}:r")]

    async def patched(self, path, acl, *, version=-1):
        if others:
            await set_acl(self, path, others.pop())
        return await set_acl(self, path, acl, version=version)

    monkeypatch.setattr(Operations, "set_acl", patched)
    team.access("lead", "role:shop", "--grant", who("new"), "--apply")
    assert team.role() == "digest:lead:ra,digest:other:r,digest:new:r"


def test_a_removal_whose_reply_is_lost_succeeds(team):
    with Proxy(team.server) as proxy:
        proxy.lose_reply("setACL")
        out = team.access("lead", "role:shop", "--revoke", "digest:dev", "--apply", server=proxy.address).out
    assert "removed digest:dev" in out and team.role() == "digest:lead:ra"


def test_a_role_takes_members_up_to_the_limit_of_an_acl(team):
    many = [Acl(READ, "digest", digest_id(b"user%d:x" % number)) for number in range(1_022)]
    team.root.set_acl("/zookeeper/roles/shop", (*parse_acl(f"{who('lead')}:ra"), *many))
    team.access("lead", "role:shop", "--grant", who("dev"), "--apply")
    assert "at most 1,024 entries" in team.access("lead", "role:shop", "--grant", who("new"), "--apply", code=1).err
    assert len(team.json("dev", "/shop")["roles"]["shop"]["members"]) == 1_024


@pytest.fixture
def with_tls(settings, tmp_path):
    authority = Authority(tmp_path / "tls")
    settings |= {
        "port_unification": True,
        "tls_certificate_file": authority.server_file,
        "tls_ca_file": authority.ca_file,
    }


@pytest.mark.parametrize("word", ["x509:CN=a\\, b:c d,O=zk", "x509:CN=team:a:", "x509:CN=$(x)'\n\x1b[2Jrole:x"])
def test_a_subject_stays_text_in_the_output_and_in_advice(with_tls, team, word):
    team.access("lead", "role:shop", "--grant", word, "--apply")
    assert team.json("lead", "role:shop")["roles"]["shop"]["members"][-1] == word.removesuffix(":")
    shown = team.access("lead", "role:shop").out
    assert len(shown.splitlines()) == 4 and "\x1b" not in shown
    assert shlex.split(team.json("lead", "role:shop", "--revoke", word, "--apply")["next_command"])[4] == word
    assert team.role() == BOTH


@pytest.mark.parametrize("subject", ["CN = a", "CN= a", "CN=a, O=b", "CN=a ,O=b", 'CN="a"', "EMAIL=a"])
def test_a_subject_in_another_programs_spelling_is_refused(team, subject):
    assert "no certificate is named" in team.access("lead", "role:shop", "--grant", f"x509:{subject}", code=2).err


@pytest.mark.parametrize("subject", ["CN=a\\ ", "CN=a+UID=b,DC=c", "1.2.840.113549.1.9.1=#160161,CN=", "spiffe://a/b"])
def test_an_unusual_subject_is_accepted(team, subject):
    team.access("lead", "role:shop", "--grant", f"x509:{subject}")


def test_a_new_password_is_only_in_its_file_and_works(team, capsys):
    team.access("lead", *PASSWORD[:-1])
    assert not Path("web.auth").exists()
    printed = team.access("lead", *PASSWORD)
    scheme, user, password = Path("web.auth").read_text().strip().split(":")
    assert (scheme, user) == ("digest", "web") and password not in "".join(printed)
    assert "own certificate" in printed.out and "not tried" not in printed.out
    assert stat.S_IMODE(Path("web.auth").stat().st_mode) == 0o600
    assert main(["get", "/shop", "--server", team.server.address, "--auth-file", "web.auth"]) == 0

    Path("web.auth").unlink()
    assert "add one under another name" in team.access("lead", *PASSWORD, code=1).err
    assert not Path("web.auth").exists()


@pytest.mark.parametrize("make", [lambda file: file.write_text("old"), lambda file: file.symlink_to("elsewhere")])
def test_a_passwords_file_is_never_replaced(team, make):
    make(Path("web.auth"))
    assert "web.auth exists" in team.access("lead", *PASSWORD, code=1).err
    assert team.role() == BOTH and not Path("elsewhere").exists()


def test_a_password_that_cannot_be_stored_is_not_added(team, monkeypatch):
    sync_file = durable_files.sync_file

    def fail(path):
        if path.name == "web.auth":
            raise OSError(errno.ENOSPC, "No space left on device")
        sync_file(path)

    monkeypatch.setattr(durable_files, "sync_file", fail)
    assert "web.auth cannot be written (No space left" in team.access("lead", *PASSWORD, code=1).err
    assert team.role() == BOTH and not Path("web.auth").exists()


def test_a_password_whose_reply_is_lost_works(team):
    with Proxy(team.server) as proxy:
        proxy.lose_reply("setACL")
        team.access("lead", *PASSWORD, server=proxy.address)
    assert main(["get", "/shop", "--server", team.server.address, "--auth-file", "web.auth"]) == 0


def test_the_file_stays_if_the_role_may_have_the_password(team, monkeypatch):
    set_acl = Operations.set_acl

    async def interrupted(*arguments, **options):
        await set_acl(*arguments, **options)
        raise KeyboardInterrupt

    monkeypatch.setattr(Operations, "set_acl", interrupted)
    assert "web.auth stays" in team.access("lead", *PASSWORD, code=130).err
    assert main(["get", "/shop", "--server", team.server.address, "--auth-file", "web.auth"]) == 0


def test_a_password_with_the_wrong_algorithm_is_taken_back(team):
    assert "--digest-algorithm" in team.access("lead", *PASSWORD, "--digest-algorithm", "SHA-256", code=1).err
    assert team.role() == BOTH and not Path("web.auth").exists()


@pytest.mark.parametrize(
    ("user", "words", "code", "message"),
    [
        ("dev", "role:shop --revoke digest:lead", 1, "only its managers"),
        ("dev", "role:shop --new-password web", 1, "only its managers"),
        ("other", "role:shop --revoke digest:dev", 1, "only its members"),
        ("lead", "role:shop --revoke digest:dve", 1, "digest:dve is not in role:shop"),
        ("lead", "role:shop --revoke digest:lead", 1, "no manager would remain"),
        ("lead", "role:shop --grant digest:web", 1, "no passwords for digest:web"),
        ("lead", "role:shpo --new-password web", 1, "there is no role:shpo"),
        ("super", "role:shpo --revoke digest:dev", 1, "there is no role:shpo"),
        ("super", "role:new --grant role:shpo --manager", 1, "there is no role:shpo"),
        ("super", "role:new --grant x509:CN=a", 1, "x509 needs a port with TLS"),
        ("lead", "role:shop --grant x509:CN=dev:r", 2, "takes no letters"),
        ("lead", "role:shop --grant role:shop", 2, "cannot be a member"),
        ("lead", "role:shop --grant world:anyone", 2, "only x509, sasl and digest"),
        ("lead", "role:shop --revoke digest:dev --manager", 2, "--manager needs"),
        ("lead", "role:shop --new-password ../web", 2, "the NAME of --new-password"),
        ("lead", "role:shop --new-password super", 2, "another name"),
        ("super", "role:a/b --grant x509:CN=a", 2, "cannot be a role's name"),
    ],
)
def test_bad_input_gets_a_clear_error_and_changes_nothing(team, user, words, code, message):
    assert message in team.access(user, *words.split(), "--apply", code=code).err
    assert team.role() == BOTH and team.root.children("/zookeeper/roles") == ["shop"]
    assert not list(Path().glob("*.auth"))
