"""`zkstore hosts` and the live table behind it, against zkstore and Apache."""

import json
import uuid

import anyio
import pytest

from tests.client.recipes import offering
from tests.client.recipes.mirror_servers import CLOSED, address, apache, clients, kind, shared  # noqa: F401
from zkstore.cli.main import main
from zkstore.client import connect, connect_blocking, report_reading
from zkstore.deploy.formats import report_table as judgement
from zkstore.deploy.formats.pushed_versions import PushedVersion
from zkstore.deploy.formats.reports import Kind, Report

# ruff: noqa: F811

pytestmark = pytest.mark.parametrize("kind", ["stream", pytest.param("apache", marks=pytest.mark.heavy)], indirect=True)


@pytest.fixture(autouse=True)
def short_grace(monkeypatch):
    monkeypatch.setattr(judgement, "GRACE_S", 0.05)


class Fleet:
    """A pushed /shop below a chroot, and reports that the test writes."""

    def __init__(self, servers, client, capsys):
        self.servers, self.client, self._capsys = servers, client, capsys
        self.chroot = "/" + servers.partition("/")[2]

    def push(self, label):
        async def push():
            async with connect(self.servers) as client:
                await offering.push(client, "/shop", {"a": label.encode(), "b": b""}, label)

        anyio.run(push)
        return self.client.exists("/shop").mzxid

    def report(self, host, zxid, problem="", *, path="/shop", runs="one", **fields):
        known = {"id": "a1", "session_id": self.client.session_id, "runs": PushedVersion(runs)} | fields
        data = Report(self.chroot + path, zxid, problem, host, **known).encode()
        return self.client.create("/hosts/member_", data, ephemeral=True, sequential=True)

    def hosts(self, *words, code, path="/shop"):
        assert main(["hosts", path, "--server", self.servers, *words]) == code
        return self._capsys.readouterr()

    def rows(self, *words, **options):
        return [" ".join(line.split()) for line in self.hosts(*words, **options).out.splitlines()[1:]]


@pytest.fixture
def fleet(address, capsys):
    chroot = f"/{uuid.uuid4()}"
    with connect_blocking(address) as client:
        client.create(f"{chroot}/hosts", makepath=True)
    with connect_blocking(address + chroot) as client:
        yield Fleet(address + chroot, client, capsys)


def test_each_host_shows_with_the_version_that_it_runs(fleet):
    one = fleet.push("one")
    two = fleet.push("two")
    fleet.report("web1", two, folder="/live", runs="two")
    fleet.report("old", two, id="")
    for _ in range(3):
        fleet.report("api", two, path="/shop/a", kind=Kind.PROGRAM)
    fleet.report("other", 0, "not mine", path="/other")
    well = ["api (3 times) /shop/a current two", "old /shop current two", "web1:/live /shop current two"]
    assert fleet.rows("--wait", "3", code=0) == well
    assert fleet.rows(path="/shop/b/", code=0) == well[1:]
    assert "/hosts has 3 of 4 hosts for /shop" in fleet.hosts("--wait", "4", code=1).err

    slow = fleet.report("web2", one)
    assert fleet.rows(code=1) == ["web2 /shop behind one", *well]
    fleet.client.delete(slow)
    fleet.report("web3", two, "the check failed")
    assert json.loads(fleet.hosts("--json", code=1).out)[0] == {
        "host": "web3",
        "path": "/shop",
        "state": "failed",
        "version": "one",
        "problem": "the check failed",
        "members": 1,
    }


def test_a_report_from_an_earlier_session_is_behind_whatever_its_zxid(fleet):
    fleet.report("web1", fleet.push("two"), session_id=5)
    assert fleet.rows(code=1) == ["web1 /shop behind one"]


def test_a_hosts_texts_can_neither_control_a_terminal_nor_forge_a_row(fleet):
    fleet.report("a\x1b[2J", fleet.push("one"), "b\nweb9 /shop current\ud800", runs="c\r")
    assert fleet.rows(code=1) == [r"a\x1b[2J /shop failed c\r b\nweb9 /shop current?"]


def test_unreadable_files_and_trials_are_skipped_but_an_unreadable_report_is_named(fleet):
    zxid = fleet.push("one")
    fleet.client.set_acl("/shop/a", CLOSED)
    fleet.client.create("/hosts/trials", acl=CLOSED)
    fleet.report("web1", zxid)
    hidden = fleet.report("api", zxid, path="/shop/a", kind=Kind.PROGRAM)
    assert fleet.rows(code=0) == ["api /shop/a unknown one", "web1 /shop current one"]
    fleet.client.set_acl(hidden, CLOSED)
    assert "you may not read 1 report in /hosts" in fleet.hosts(code=1).err


def test_an_empty_answer_says_why(fleet):
    assert "/shop does not exist" in fleet.hosts(code=1).err
    assert "/shop does not exist" in fleet.hosts("--report", "/hosts", code=1).err
    fleet.client.create("/plain")
    assert "no push to /plain has named a group; add --report" in fleet.hosts(path="/plain", code=1).err
    fleet.push("one")
    assert "/typo has 0 of 1 host for /shop" in fleet.hosts("--report", "/typo", code=1).err
    assert fleet.hosts("--wait", "0", "--json", code=0).out == "[]\n"
    fleet.client.set_acl("/hosts", CLOSED)
    assert "/hosts" in fleet.hosts(code=1).err


def test_the_live_table_and_a_waiting_push_see_an_edit_arrive(address):
    async def scenario():
        async with clients(address) as (writer, reader, _):

            async def report(zxid):
                top = f"{writer._chroot.prefix}/shop"
                data = Report(top, zxid, "", "web1", "a1", session_id=writer.session_id).encode()
                await writer.set("/hosts/web1", data)

            async def shows(state, version):
                async for table in tables:
                    if [(line.state.value, line.version) for line in table.lines()] == [(state, version)]:
                        return

            await offering.push(writer, "/shop", {"a": b"1"}, "one")
            await writer.create("/hosts/web1", ephemeral=True, makepath=True)
            await report((await writer.exists("/shop")).mzxid)
            async with report_reading.watch(reader, "/shop", "/hosts") as tables, anyio.create_task_group() as tasks:
                await shows("current", "one")
                edit = await writer.set("/shop/a", b"2")
                await shows("behind", "")
                subtree = report_reading.subtree_of(reader, "/shop", {"/shop": await writer.get("/shop")}, [])
                tasks.start_soon(report, edit.mzxid)
                await shows("current", "one (edited)")
                assert (await report_reading.wait_for_arrival(reader, subtree, "/hosts", 1, 60)).is_success(1)
                assert not (await report_reading.wait_for_arrival(reader, subtree, "/hosts", 2, 0.05)).is_success(2)

    anyio.run(scenario, backend="trio")
