"""`zkstore history` and a team's `zkstore undo`, on a secured server and from a client's folder."""

import json
import re
import shlex
import socket
from collections.abc import Iterator
from itertools import count
from pathlib import Path
from urllib.parse import urlsplit

import pytest

from tests.authority import Authority
from zkstore.cli.main import main
from zkstore.client import Acl, BlockingClient, connect_blocking, read_profile
from zkstore.control import local_servers
from zkstore.control.admin_ports import AdminClient, AdminError, AdminPort
from zkstore.model.acl import ALL, READ, READ_ACL, digest_id
from zkstore.model.roles import ROLES_ACL
from zkstore.testing.servers import Server

Captured = pytest.CaptureFixture[str]

TEAM = (Acl(ALL, "role", "shop"),)
CLOSED = (Acl(ALL, "digest", digest_id(b"other:pw")),)
SUPER = ["--auth", "digest:super:pw"]
_numbers = count()


def http_port_of(server: Server) -> int | None:
    return next(
        urlsplit(each.link).port for each in local_servers.running() if server.port in each.addresses.client_ports
    )


class Shop:
    """A server whose role `shop` has a certificate, a SASL user and a digest user."""

    def __init__(self, server: Server, root: BlockingClient, authority: Authority, folder: Path) -> None:
        self.server = server
        self.root = root
        self.http_port = http_port_of(server)
        self.tls = ["--server", server.address, "--ca", str(authority.ca_file)]
        self.profile = folder / "profile.toml"
        self.profile.write_text(
            f'server = "{server.address}"\nca = "{authority.ca_file}"\ncert = "{authority.client("dev")}"\n'
        )
        self.dev = ["--profile", str(self.profile)]
        with connect_blocking(**read_profile(self.profile)) as dev:
            name = dict(dev.who_am_i())["x509"]
        members = [Acl(READ, "x509", name), Acl(READ, "sasl", "bob"), Acl(READ, "digest", digest_id(b"web:pw"))]
        root.create("/zookeeper/roles", acl=ROLES_ACL)
        root.create("/zookeeper/roles/shop", acl=members)

    def value(self, path: str) -> bytes | None:
        return self.root.get(path)[0]


@pytest.fixture(scope="module")
def shop(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Shop]:
    folder = tmp_path_factory.mktemp("shop")
    authority = Authority(folder / "tls")
    with (
        Server(
            folder / "data",
            super_digest=digest_id(b"super:pw"),
            sasl_passwords="bob=pw",
            port_unification="true",
            tls_client_auth="want",
            tls_certificate_file=str(authority.server_file),
            tls_ca_file=str(authority.ca_file),
            admin_port=0,
            admin_force_https=True,
        ) as server,
        connect_blocking(server.address, auth=[("digest", b"super:pw")]) as root,
    ):
        yield Shop(server, root, authority, folder)


@pytest.fixture
def top(shop: Shop) -> str:
    """A folder of the team's, whose znode `threads` went from 4 to 400."""
    path = f"/shop{next(_numbers)}"
    shop.root.create(path, acl=TEAM)
    shop.root.create(f"{path}/threads", b"4", acl=TEAM)
    shop.root.set(f"{path}/threads", b"400")
    return path


def printed_command(capsys: Captured) -> list[str]:
    return shlex.split(capsys.readouterr().out.partition("to make these writes: zkstore ")[2])


def everything(capsys: Captured) -> str:
    return "".join(capsys.readouterr())


@pytest.mark.parametrize("who", ["certificate", "sasl", "password", "super", "owner"])
def test_a_mistake_is_seen_and_undone(shop: Shop, top: str, capsys: Captured, who: str) -> None:
    login = {
        "certificate": shop.dev,
        "sasl": [*shop.tls, "--auth", "sasl:bob:pw"],
        "password": [*shop.tls, "--auth", "digest:web:pw"],
        "super": ["--server", shop.server.address, *SUPER],
        "owner": ["--server", shop.server.address],
    }[who]
    assert main(["history", f"{top}/threads", *login]) == 0
    assert capsys.readouterr().out.endswith("    - 4\n    + 400\n")
    assert main(["undo", top, *login]) == 0
    assert shop.value(f"{top}/threads") == b"400"
    assert main([{"...": login[-1]}.get(word, word) for word in printed_command(capsys)]) == 0
    assert shop.value(f"{top}/threads") == b"4"


def test_a_member_and_super_get_the_same_versions(shop: Shop, top: str, capsys: Captured) -> None:
    large = "".join(f"line {number}\n" for number in range(5_000))
    for value in (large, large + "the end\n"):
        assert main(["put", f"{top}/threads", value, *shop.dev]) == 0
    shop.root.set_acl(f"{top}/threads", TEAM + CLOSED)
    capsys.readouterr()
    for flags in (["--json"], ["--json", "--limit", "2"], ["--limit", "2"], []):
        assert main(["history", f"{top}/threads", *flags, *shop.dev]) == 0
        shown = capsys.readouterr()
        assert main(["history", f"{top}/threads", *flags, *shop.tls, *SUPER]) == 0
        assert capsys.readouterr() == shown
    assert "+the end" in shown.out
    assert "by x509:" in shown.out


@pytest.mark.parametrize("flags", ["", "--json", "--apply", "--apply --json"])
@pytest.mark.parametrize(
    "selection", ["", "--since {since}", "--since {since} --keep-acls", "--since {since} --old-acls"]
)
def test_a_member_and_super_get_the_same_undo(shop: Shop, capsys: Captured, selection: str, flags: str) -> None:
    def undo(login: list[str]) -> tuple[int, str, list[str], list[bytes | None]]:
        top = f"/same{next(_numbers)}"
        values = {"": b"", "/binary": b"\xff\x00", "/lines": b"a\nb\n", "/null": None}
        for name, value in values.items():
            since = shop.root.create_with_stat(top + name, value, acl=TEAM)[1].czxid
        shop.root.create(f"{top}/lock", acl=TEAM, ephemeral=True)
        if "acls" in selection:
            shop.root.set_acl(f"{top}/null", TEAM + CLOSED)
        writes = shop.root.transaction().create(f"{top}/new", b"x", acl=TEAM).set(f"{top}/null", b"1")
        writes.set(f"{top}/binary", b"\xfe").set(f"{top}/lines", b"a\nc\n").commit()
        code = main(["undo", top, *selection.format(since=hex(since)).split(), *flags.split(), *login])
        # The commands name the login, and only super's undo can be resumed.
        out, err = (re.sub(rf"{top}|0x\w{{1,3}}\b|zkstore undo --.*", "", each) for each in capsys.readouterr())
        said = [line for line in err.splitlines() if "if this does not finish" not in line]
        return code, out, said, [shop.value(top + name) for name in values]

    of_member = undo(shop.dev)
    assert of_member == undo([*shop.tls, *SUPER])
    assert of_member[0] == 0 and "/lines" in of_member[1]
    assert ("+c" in of_member[1] or "-c" in of_member[1]) == (flags != "--apply")


def test_a_members_large_undo_lists_the_first_writes_and_makes_all(shop: Shop, top: str, capsys: Captured) -> None:
    since = shop.root.exists(f"{top}/threads").mzxid
    for number in range(10):
        shop.root.create(f"{top}/{number}", bytes(1_000_000), acl=TEAM)
    assert main(["undo", top, "--since", hex(since), "--apply", *shop.dev]) == 0
    assert "and 2 more writes\n" in capsys.readouterr().out
    assert shop.root.children(top) == ["threads"]


def test_a_members_undo_of_a_wrong_acl_fails_until_it_has_closed_the_znode(
    shop: Shop, top: str, capsys: Captured
) -> None:
    path = f"{top}/threads"
    shop.root.set_acl(path, TEAM + READ_ACL)
    assert main(["undo", path, "--apply", *shop.dev]) == 1
    assert "nothing to do" not in capsys.readouterr().out
    assert main(["undo", path, "--old-acls", *shop.dev]) == 0
    assert main(printed_command(capsys)) == 0
    assert tuple(shop.root.get_acl(path)[0]) == TEAM


def test_a_value_from_a_time_when_the_znode_was_closed_stays_hidden(shop: Shop, top: str, capsys: Captured) -> None:
    path = f"{top}/threads"
    shop.root.set_acl(path, CLOSED)
    then = shop.root.set(path, b"secret").mzxid
    shop.root.set(path, b"5")
    shop.root.set_acl(path, TEAM)
    shop.root.set(path, b"6")
    assert main(["history", path, *shop.dev]) == 0
    assert capsys.readouterr().out.endswith("\n    + 6\n")
    assert main(["history", path, "--json", *shop.dev]) == 0
    assert [each["data"] for each in json.loads(capsys.readouterr().out)["versions"]] == ["4", "400", "6"]
    assert main(["undo", path, "--since", hex(then), *shop.dev]) == 1
    assert main(["undo", "--txn", hex(then + 1), *shop.dev]) == 1
    assert "secret" not in everything(capsys)


@pytest.mark.parametrize("hidden", ["closed", "deleted", "a part of a multi"])
def test_a_hidden_last_txn_is_refused_and_not_passed_over(shop: Shop, top: str, capsys: Captured, hidden: str) -> None:
    shop.root.create(f"{top}/key", b"secret", acl=TEAM if hidden == "deleted" else CLOSED)
    shop.root.set(f"{top}/threads", b"innocent")
    if hidden == "closed":
        shop.root.set(f"{top}/key", b"new")
    elif hidden == "deleted":
        shop.root.delete(f"{top}/key")
    else:
        shop.root.transaction().set(f"{top}/key", b"new").set(f"{top}/threads", b"innocent").commit()
    assert main(["undo", top, "--apply", *shop.dev]) == 1
    said = everything(capsys)
    assert "Only super can bring back deleted znodes" in said
    assert "key" not in said
    assert shop.value(f"{top}/threads") == b"innocent"


@pytest.mark.parametrize("is_recreated", [False, True])
def test_a_member_neither_reads_nor_brings_back_a_deleted_secret(
    shop: Shop, top: str, capsys: Captured, is_recreated: bool
) -> None:
    path = f"{top}/key"
    shop.root.create(path, b"secret", acl=TEAM)
    changed = shop.root.set(path, b"secret too").mzxid
    shop.root.delete(path)
    if is_recreated:
        shop.root.create(path, b"new", acl=TEAM)
    assert main(["history", path, "--json", *shop.dev]) == (0 if is_recreated else 1)
    if is_recreated:
        assert main(["undo", "--txn", hex(changed - 1), *shop.dev]) == 1
        assert "key" not in capsys.readouterr().err
    for selection in (
        ["--txn", hex(changed)],
        ["--txn", hex(changed + 1)],
        [top, "--since", hex(changed)],
        [path, "--since", hex(changed)],
        ["--subtree", path, "--deleted", f"{changed + 1:#x}..{changed + 1:#x}"],
    ):
        for flags in ([], ["--old-acls", "--apply"]):
            assert main(["undo", *selection, *flags, *shop.dev]) == 1
            said = everything(capsys)
            assert "secret" not in said
            assert "only super can" in said.lower()
    assert main(["history", path, *shop.tls, *SUPER]) == 0
    assert "secret too" in capsys.readouterr().out


def test_the_printed_command_writes_what_was_shown_or_nothing(shop: Shop, top: str, capsys: Captured) -> None:
    since = shop.root.exists(f"{top}/threads").czxid
    assert main(["undo", top, "--since", hex(since), *shop.dev]) == 0
    of_subtree = printed_command(capsys)
    assert main(["undo", top, *shop.dev]) == 0
    of_txn = printed_command(capsys)
    shop.root.create(f"{top}/later", acl=TEAM)
    assert main(of_subtree) == 1
    assert "changed since the preview" in capsys.readouterr().err
    assert shop.value(f"{top}/threads") == b"400"
    assert main(of_txn) == 0
    assert (shop.value(f"{top}/threads"), sorted(shop.root.children(top))) == (b"4", ["later", "threads"])


def test_a_leaver_gets_his_entry_back_only_with_old_acls(shop: Shop, top: str, capsys: Captured) -> None:
    path = f"{top}/threads"
    with_leaver = (*TEAM, Acl(ALL, "sasl", "leaver"))
    shop.root.set_acl(path, with_leaver)
    since = shop.root.set(path, b"good").mzxid
    shop.root.set(path, b"bad")
    shop.root.set_acl(path, TEAM)
    assert main(["undo", path, "--apply", *shop.dev]) == 1
    assert "preview with --old-acls, which may admit a leaver again" in capsys.readouterr().err
    assert main(["undo", path, "--since", hex(since), "--apply", "--json", *shop.dev]) == 1
    result = json.loads(capsys.readouterr().out)
    assert [step["difference"] for step in result["steps"]] == [["- bad", "+ good"]]
    assert [each["path"] for each in result["omissions"]] == [path]
    assert main(["undo", path, "--since", hex(since), "--keep-acls", "--apply", *shop.dev]) == 0
    assert (shop.value(path), tuple(shop.root.get_acl(path)[0])) == (b"good", TEAM)

    # The znode is public now, so its closed value must not come back alone. Nor must the old ACL come back unasked.
    shop.root.set(path, b"public")
    shop.root.set_acl(path, TEAM + READ_ACL)
    assert main(["undo", path, "--since", hex(since), "--apply", *shop.dev]) == 1
    assert shop.value(path) == b"public"
    assert main(["undo", path, "--since", hex(since), "--old-acls", "--apply", *shop.dev]) == 0
    assert (shop.value(path), tuple(shop.root.get_acl(path)[0])) == (b"good", with_leaver)


def test_an_old_value_reaches_a_new_reader_only_by_choice(shop: Shop, top: str, capsys: Captured) -> None:
    path = f"{top}/threads"
    since = shop.root.set(path, b"secret").mzxid
    shop.root.set(path, b"see the vault")
    shop.root.set_acl(path, (*TEAM, Acl(READ, "sasl", "reader")))
    assert main(["undo", path, "--since", hex(since), "--apply", *shop.dev]) == 1
    assert "sasl:reader could not read an old value" in capsys.readouterr().err
    assert shop.value(path) == b"see the vault"
    assert main(["undo", path, "--since", hex(since), "--keep-acls", "--apply", *shop.dev]) == 0
    assert shop.value(path) == b"secret"


def test_a_lock_that_was_held_then_does_not_stop_an_undo(shop: Shop, top: str) -> None:
    shop.root.create(f"{top}/lock", acl=TEAM, ephemeral=True)
    since = shop.root.set(f"{top}/threads", b"good").mzxid
    shop.root.delete(f"{top}/lock")
    shop.root.set(f"{top}/threads", b"bad")
    assert main(["undo", top, "--since", hex(since), "--apply", *shop.dev]) == 0
    assert shop.value(f"{top}/threads") == b"good"


def test_a_team_needs_no_right_above_its_folder(shop: Shop, top: str, capsys: Captured) -> None:
    shop.root.set_acl(top, CLOSED)
    shop.root.set(f"{top}/threads", b"bad")
    assert main(["undo", f"{top}/threads", *shop.dev]) == 0
    assert main(printed_command(capsys)) == 0
    assert shop.value(f"{top}/threads") == b"400"


@pytest.mark.parametrize("command", ["history", "undo"])
def test_a_path_outside_the_chroot_is_refused(
    shop: Shop, top: str, capsys: Captured, monkeypatch: pytest.MonkeyPatch, command: str
) -> None:
    monkeypatch.setenv("ZKSTORE_PROFILE", str(shop.profile))
    monkeypatch.setenv("ZKSTORE_SERVER", shop.server.address + top)
    with pytest.raises(SystemExit):
        main([command, "/threads"])
    assert f"Write {top}/threads" in capsys.readouterr().err
    assert main([command, f"{top}/threads"]) == 0


@pytest.fixture
def from_afar(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(local_servers, "running", list)


def test_a_local_server_is_reached_although_its_http_port_has_no_link(
    shop: Shop, top: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    without_links = [each._replace(link="") for each in local_servers.running()]
    monkeypatch.setattr(local_servers, "running", lambda: without_links)
    assert main(["history", top, *shop.dev, "--admin-port", str(shop.http_port)]) == 0


@pytest.mark.usefixtures("from_afar")
def test_a_closed_port_is_explained(shop: Shop, top: str, capsys: Captured) -> None:
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        assert main(["history", top, *shop.dev, "--admin-port", str(closed.getsockname()[1])]) == 1
    assert "Ask your operator to open it" in capsys.readouterr().err


@pytest.mark.usefixtures("from_afar")
@pytest.mark.parametrize("selection", ["{top}", "{top}/missing", "{top} --merge"])
def test_an_undo_that_fails_without_super_names_the_operators_ways(
    shop: Shop, top: str, capsys: Captured, selection: str
) -> None:
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        port = ["--admin-port", str(closed.getsockname()[1])]
        assert main(["undo", *selection.format(top=top).split(), *shop.dev, *port]) == 1
    assert "use super's profile or --auth-file, or name a data directory" in capsys.readouterr().err


def test_an_undo_on_older_servers_advises_an_upgrade_and_no_open_port(
    shop: Shop, top: str, capsys: Captured, monkeypatch: pytest.MonkeyPatch
) -> None:
    fetch = AdminClient.fetch

    def without_record(self: AdminClient, port: AdminPort, url: str, body: str | None = None) -> tuple[int, bytes]:
        return (200, b'{"mark": "0"}') if url == "/api/preview/take-back" else fetch(self, port, url, body)

    monkeypatch.setattr(AdminClient, "fetch", without_record)
    assert main(["undo", top, "--apply", *shop.dev]) == 1
    said = capsys.readouterr().err
    assert "upgrade the servers" in said and "HTTP port" not in said and "firewall" not in said
    assert shop.value(f"{top}/threads") == b"400"


@pytest.mark.usefixtures("from_afar")
def test_a_revokes_preview_waits_for_only_one_silent_port(
    shop: Shop, top: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    asked = []

    def stay_silent(self: AdminClient, port: AdminPort, *_: object) -> tuple[int, bytes]:
        asked.append(port)
        raise AdminError("no answer")

    monkeypatch.setattr(AdminClient, "fetch", stay_silent)
    shop.root.set_acl(top, [*TEAM, Acl(READ, "sasl", "carl")])
    servers = ["--server", f"{shop.server.address},localhost:{shop.server.port}"]
    assert main(["access", top, "--revoke", "sasl:carl", *shop.dev, *servers]) == 0
    assert len(asked) == 1


@pytest.mark.usefixtures("from_afar")
def test_reads_go_on_to_the_next_server_but_writes_are_sent_once(
    shop: Shop, top: str, capsys: Captured, monkeypatch: pytest.MonkeyPatch
) -> None:
    fetch = AdminClient.fetch
    asked = []

    def lose_some(self: AdminClient, port: AdminPort, url: str, body: str | None = None) -> tuple[int, bytes]:
        asked.append((port.address.host, url))
        if len(asked) == 1:
            return 503, b'{"error": "this server has no leader"}'
        reply = fetch(self, port, url, body)
        if url == "/api/take-back":
            raise AdminError("the server closed the connection")
        return reply

    monkeypatch.setattr(AdminClient, "fetch", lose_some)
    servers = ["--server", f"{shop.server.address},localhost:{shop.server.port}", "--admin-port", str(shop.http_port)]
    assert main(["undo", top, "--apply", *shop.dev, *servers]) == 1
    assert {host for host, _ in asked} == {"127.0.0.1", "localhost"}
    assert [url for _, url in asked].count("/api/take-back") == 1
    assert main(shlex.split(capsys.readouterr().err.partition("To see what is left, run: zkstore ")[2])) == 0
    assert "nothing to do" in capsys.readouterr().out
    assert shop.value(f"{top}/threads") == b"4"


@pytest.mark.usefixtures("from_afar")
def test_a_password_goes_neither_in_the_clear_nor_to_an_unchecked_host(
    shop: Shop, top: str, capsys: Captured, tmp_path: Path
) -> None:
    bob = ["--auth", "sasl:bob:pw", "--admin-port", str(shop.http_port)]
    assert main(["history", top, "--server", shop.server.address, *bob]) == 1  # The system trusts no such authority.
    assert "sent only over TLS" in capsys.readouterr().err
    unchecked = tmp_path / "client.properties"
    unchecked.write_text("zookeeper.client.secure=true\nzookeeper.ssl.hostnameVerification=false\n")
    assert main(["history", top, *shop.tls, "-client-configuration", str(unchecked), *bob]) == 1
    assert "whose name is not checked" in capsys.readouterr().err
    assert main(["history", top, *shop.tls, *bob]) == 0


def test_the_http_port_of_another_ensemble_is_not_used(shop: Shop, top: str, capsys: Captured) -> None:
    with Server(admin_port=0, history_enabled=True) as other, connect_blocking(other.address) as client:
        client.create(top, b"theirs")
        client.set(top, b"innocent")
        port = str(http_port_of(other))
        shop.root.set_acl(top, READ_ACL)
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(local_servers, "running", list)
            assert main(["undo", top, "--apply", "--server", shop.server.address, "--admin-port", port]) == 1
        assert "may be another ensemble's" in capsys.readouterr().err
        assert client.get(top)[0] == b"innocent"
