"""A team goes on with the roles, marks, listings and follower's notes that 0.13.0 has stored."""

import json
import tarfile
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any, Final

import pytest

from tests.cli.push.steps import write
from tests.deploy.follow.followers import Running, follower, quick_retries  # noqa: F401
from tests.released.make_team_samples import FILES, FOLLOWER, HEALTH, TREE, credential, who
from tests.waiting import until
from zkstore.cli.main import main as zkstore
from zkstore.client import connect, connect_blocking
from zkstore.deploy.follow import notes, probation
from zkstore.deploy.formats import listing
from zkstore.deploy.formats.pushed_versions import PushedVersion
from zkstore.deploy.formats.reports import WENT_BACK, Report
from zkstore.errors import NoAuthError
from zkstore.model.acl import ALL, READ, Acl
from zkstore.testing.servers import Server

_V2: Final = PushedVersion("v2", time_ms=1799585968730)
_SECRETS_MARK: Final = Acl(0, "ip", "0.23.28.170")
_GRANTS_MARK: Final = Acl(0, "ip", "0.241.244.225")
_SHOP: Final = Acl(ALL, "role", "shop")
_PUSH: Final = "push", "config", "/site/app", "--merge", "flags.json", "--apply"


class Team:
    """The users of a server that has the sample's tree."""

    def __init__(self, address: str, capsys: pytest.CaptureFixture[str]) -> None:
        self._address, self._capsys = address, capsys

    def client(self, user: str, connect: Any = connect_blocking) -> Any:
        return connect(self._address, auth=[("digest", credential(user).encode())])

    def run(self, user: str, *words: str, code: int = 0) -> Any:
        """Run a command, and return its JSON."""
        self._capsys.readouterr()
        result = zkstore([*words, "--json", "--server", self._address, "--auth", f"digest:{credential(user)}"])
        printed = self._capsys.readouterr()
        assert result == code, printed
        return json.loads(printed.out)

    def acl(self, path: str) -> set[Acl]:
        with self.client("lead") as lead:
            return set(lead.get_acl(path)[0])

    @asynccontextmanager
    async def following(self) -> AsyncIterator[Running]:
        """Follow in the sample's folder. The command adds the live site.conf to the file `reloads`."""
        command = "sh", "-c", "cat live/site.conf >> reloads"
        options = {"path": "/site/app", "group": "/site/hosts", "health": HEALTH, "command": command}
        async with (
            self.client("dev", connect) as dev,
            self.client("web", connect) as web,
            follower(dev, web, Path.cwd(), **options) as running,
        ):
            yield running


@pytest.fixture
def team(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> Iterator[Team]:
    monkeypatch.chdir(tmp_path)
    write(Path("config"), FILES)
    with tarfile.open(FOLLOWER) as archive:
        archive.extractall()
    Path("reloads").touch()
    assert zkstore(["import", str(TREE), "data"]) == 0
    with Server(tmp_path / "data", close_root=True, inherit_acl=True) as server:
        yield Team(server.address, capsys)


def test_the_roles_have_their_members_and_managers(team: Team) -> None:
    roles = team.run("lead", "access", "/shop")["roles"]
    assert {name: (sorted(role["members"]), role["managers"]) for name, role in roles.items()} == {
        "shop": (["digest:dev", "digest:lead"], ["digest:lead"]),
        "apps": (["digest:web"], ["role:shop"]),
    }


def test_a_member_has_the_rights_of_its_role_until_a_manager_removes_it(team: Team) -> None:
    with team.client("dev") as dev, team.client("web") as web, team.client("former") as former:
        dev.set("/shop/threads", b"8")
        assert web.get("/shop/threads")[0] == b"8"
        with pytest.raises(NoAuthError):
            web.set("/shop/threads", b"9")
        with pytest.raises(NoAuthError):
            former.get("/shop/threads")
        team.run("dev", "access", "role:apps", "--revoke", "digest:web", "--apply")
        with pytest.raises(NoAuthError):
            web.get("/shop/threads")


def test_a_marked_secret_stays_closed_in_a_new_grant_and_keeps_its_mark(team: Team) -> None:
    granted = team.run("lead", "access", "/shop", "--grant", f"{who('ci')}:r", "--like", "role:shop", "--apply")
    assert (granted["changed"], list(granted["skipped"])) == (["/shop", "/shop/threads"], ["/shop/key"])
    with team.client("ci") as ci, team.client("dev") as dev:
        assert (ci.get("/shop/threads")[0], dev.get("/shop/key")[0]) == (b"4", b"not for programs")
        with pytest.raises(NoAuthError):
            ci.get("/shop/key")
    team.run("lead", "access", "/shop", "--revoke", "digest:ci", "--apply")
    assert team.acl("/shop/key") == {_SHOP, _SECRETS_MARK}


def test_an_interrupted_grant_can_be_finished(team: Team) -> None:
    assert team.acl("/jobs") == {_SHOP, _GRANTS_MARK}
    team.run("lead", "access", "/jobs", "--grant", "role:apps:r", "--like", "role:shop", "--apply")
    assert team.acl("/jobs") - {_GRANTS_MARK} == team.acl("/jobs/0") == {_SHOP, Acl(READ, "role", "apps")}


def test_the_listing_has_its_files_label_time_and_group(team: Team) -> None:
    with team.client("web") as web:
        data, stat = web.get("/site/app")
    marks, header, _ = listing.parse("/site/app", data)
    assert marks == {
        "conf.d": listing.FOLDER,
        "flags.json": listing.digest_mark(FILES["flags.json"]),
        "site.conf": listing.NO_MARK,
        "über uns.txt": listing.NO_MARK,
    }
    assert (header.label, header.time_ms) == (_V2.label, _V2.time_ms)
    assert (header.group, header.wait, header.minor) == ("/site/hosts", 1, 1)
    assert header.matches(stat)


def test_a_push_takes_the_files_for_its_own_and_asks_for_the_stored_number_of_hosts(team: Team) -> None:
    assert team.run("dev", *_PUSH[:-1], "--exit-code")["changes"] == []
    write(Path("config"), {"site.conf": b"good 3\n"})
    stopped = team.run("dev", *_PUSH, "--timeout", "100ms", code=1)
    assert stopped["outcome"] == "stopped"
    assert "/site/hosts" in stopped["problems"][0]
    written = team.run("dev", *_PUSH, "--at-once")
    assert written["changes"] == [{"path": "/site/app/site.conf", "verb": "set"}]
    assert written["replaces"] == _V2.to_json()


@pytest.mark.trio
@pytest.mark.parametrize(("has_rebooted", "reloads"), [(False, ""), (True, "good 2\n")])
async def test_a_follower_keeps_the_files_and_spares_the_command_until_a_reboot(
    team: Team, monkeypatch: pytest.MonkeyPatch, has_rebooted: bool, reloads: str
) -> None:
    if not has_rebooted:  # test_follower_folder.py shows that both releases compute the same hash.
        run = json.loads(Path(".live.zkstore/ran").read_text())["run"]
        monkeypatch.setattr(notes, "run_digest", lambda _: run)
    version = Path("live").readlink()
    async with team.following() as running, running.writer.group("/site/hosts") as hosts:
        await until(lambda: any(Report.decode(data).zxid for data in hosts.values()), lambda: running.said)
        [report] = map(Report.decode, hosts.values())
    assert (report.problem, report.runs) == ("", _V2)
    assert Path("reloads").read_text() == reloads
    assert Path("live").readlink() == version
    assert {name: Path("live", name).read_bytes() for name in FILES} == FILES


@pytest.mark.trio
async def test_a_follower_goes_back_from_a_bad_edit_to_the_noted_files(
    team: Team, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(probation, "PATIENCE_S", 0.1)
    async with team.client("dev", connect) as dev:
        await dev.set("/site/app/site.conf", b"bad\n")  # It never sees the good files on the server.
    async with team.following() as running:
        await running.says(WENT_BACK)
    assert Path("reloads").read_text() == "bad\ngood 2\n"
    assert {name: Path("live", name).read_bytes() for name in FILES} == FILES
