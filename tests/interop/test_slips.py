"""An operator's mistakes with real servers: the healthy ones go on, and the odd one names its cure."""

import re
import shlex
import shutil
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from tests.interop.processes import ENVIRONMENT, fork_server
from tests.waiting import DEADLINE_MS, wait_until
from tools.harness.servers.process import ServerProcess
from zkstore.cli import diff, reset, restore
from zkstore.cli.main import main as zkstore
from zkstore.client import connect_blocking
from zkstore.offline.inspection.source import open_source
from zkstore.server.host import lone_start
from zkstore.storage import backup_markers
from zkstore.testing import Server
from zkstore.testing.ports import free_ports

pytestmark = pytest.mark.heavy

ALL = (1, 2, 3)


class Machine:
    def __init__(self, root: Path, number: int, peer_ports: dict[int, int]) -> None:
        self.data, self.config = root / str(number), root / f"{number}.cfg"
        self.number, self.peer_ports, [self.port] = number, peer_ports, free_ports(1)
        self.process = ServerProcess(
            ["serve", str(self.config)],
            root / f"{number}.log",
            environ=ENVIRONMENT,
            fork_server=fork_server(ENVIRONMENT["PYTHONPATH"]),
        )

    def start(self, lines: tuple[int, ...] = ALL, more: str = "", host: str = "127.0.0.1") -> Machine:
        self.data.mkdir(parents=True, exist_ok=True)
        (self.data / "myid").write_text(f"{self.number}\n")
        # A survivor waits for initLimit before it goes on alone.
        settings = f"tickTime=200 initLimit={5 if len(lines) == 1 else 100} syncLimit=100 maxSessionTimeout=600000"
        settings += f" clientPort={self.port} clientPortAddress=127.0.0.1 admin.enableServer=false {more}"
        servers = [f"server.{n}={host}:{self.peer_ports[n]}:{n}" for n in lines]
        self.config.write_text("\n".join([f"dataDir={self.data}", *settings.split(), *servers]))
        self.process.start()
        return self

    @property
    def log(self) -> str:
        return self.process.log_since_start().decode()

    def says(self, pattern: str) -> re.Match[str]:
        return wait_until(lambda: re.search(pattern, self.log), lambda: self.log)

    def client(self):
        self.says("serves clients")
        return connect_blocking(f"127.0.0.1:{self.port}", timeout_ms=DEADLINE_MS)

    def create(self, path: str) -> None:
        with self.client() as client:
            client.create(path)

    def names(self) -> set[str]:
        with self.client() as client:
            client.sync("/")
            return set(client.children("/")) - {"zookeeper"}

    def take_disk(self, source: Path) -> None:
        self.process.kill()
        shutil.rmtree(self.data, ignore_errors=True)
        shutil.copytree(source, self.data)

    def follow_advice(self) -> None:
        command = self.says("`zkstore reset ([^`]*)`")[1]
        self.process.stop()
        assert reset.main(shlex.split(command)) == 0
        self.start()

    def compare_and_reset(self) -> None:
        """Give up this server's one write, which is the operator's own decision."""
        command = self.says(r"alone holds 1 write from \d{4}-.*`zkstore diff (/[^`]* 127[^`]*)`")[1]
        assert diff.main(shlex.split(command)) == 1 and "zkstore reset" not in self.log
        self.process.stop()
        assert reset.main([str(self.data)]) == 0
        self.start()

    def has_set_aside(self, path: bytes) -> bool:
        [kept] = self.data.glob("former-*")
        with open_source(kept) as source:
            return source.view().get(path) is not None


def machines_in(root: Path) -> Iterator[list[Machine]]:
    ports = dict(zip(ALL, free_ports(3), strict=True))
    machines = [Machine(root, number, ports) for number in ALL]
    yield machines
    for machine in machines:
        machine.process.kill()
    assert [machine.process.tracebacks() for machine in machines] == [[], [], []]


@pytest.fixture
def elsewhere(tmp_path: Path) -> Iterator[list[Machine]]:
    yield from machines_in(tmp_path / "elsewhere")


@pytest.fixture
def stopped(tmp_path: Path) -> Iterator[list[Machine]]:
    yield from machines_in(tmp_path)


@pytest.fixture
def three(stopped: list[Machine]) -> list[Machine]:
    """Three that have /before. The third joins last, so it follows."""
    one, two, third = stopped
    one.start(), two.start().create("/before")
    third.start().says("has a vote from now on")
    assert third.names() == {"before"}
    return stopped


def stop(machines: list[Machine]) -> None:
    for machine in reversed(machines):
        machine.process.stop()


def comes_back_and_is_cured(odd: Machine, healthy: list[Machine], cause: str, cure: Callable[[], None]) -> None:
    healthy[0].create("/acknowledged")
    healthy[1].says("serves clients")
    elections = [machine.log.count("was elected") for machine in healthy]
    odd.start().says(cause)
    healthy[0].says("has forked from that of server 3")
    assert "serves clients" not in odd.log
    cure()
    assert [machine.names() for machine in (odd, *healthy)] == [{"before", "acknowledged"}] * 3
    assert [machine.log.count("was elected") for machine in healthy] == elections
    assert not any("zkstore reset" in machine.log for machine in healthy)


def test_a_member_does_not_start_alone_beside_its_ensemble(three, elsewhere) -> None:
    member, copy = three[2], elsewhere[2]
    member.process.stop()
    copy.take_disk(member.data)
    copy.start(lines=(3,)).process.wait()
    assert copy.process.exit_code == 2 and "server 3 of an ensemble that still runs" in copy.log
    member.start(lines=(3,)).says("serves clients .* follower")


def test_a_member_does_not_start_standalone_but_its_restored_copy_does(three, elsewhere) -> None:
    member, copy = three[2], elsewhere[2]
    stop(three)
    member.start(lines=()).process.wait()
    assert member.process.exit_code == 2 and "a member of an ensemble of 3" in member.log
    source = member.says("`zkstore restore ([^`]*) NEWDIR`")[1]
    assert restore.main([*shlex.split(source), str(copy.data)]) == 0
    assert copy.start(lines=()).names() == {"before"}
    three[0].start()
    assert member.start().names() == {"before"} and "forked" not in member.log


def test_a_member_that_has_written_standalone_is_refused(three, monkeypatch: pytest.MonkeyPatch) -> None:
    *healthy, odd = three
    stop(three)
    monkeypatch.setattr(lone_start, "check", lambda *arguments: None)  # Earlier releases allowed this start.
    with Server(odd.data) as alone, connect_blocking(alone.address, timeout_ms=DEADLINE_MS) as client:
        client.create("/fork")
    assert odd.start(lines=()).names() == {"before", "fork"} and "as a fork" in odd.log
    odd.process.stop()
    healthy[0].start(), healthy[1].start()
    comes_back_and_is_cured(odd, healthy, "has gone on standalone", odd.compare_and_reset)
    assert odd.has_set_aside(b"/fork")


def test_a_member_that_has_begun_an_ensemble_of_its_own_stops_serving_among_the_others(three) -> None:
    *healthy, odd = three
    odd.process.stop()
    shutil.rmtree(odd.data)
    odd.start(lines=(3,), more="standaloneEnabled=false").create("/fork")
    odd.process.stop()
    odd.start().compare_and_reset()
    assert odd.names() == healthy[0].names() == {"before"} and odd.has_set_aside(b"/fork")


def test_a_restored_member_is_refused(three, tmp_path: Path) -> None:
    *healthy, odd = three
    odd.process.stop()
    assert restore.main([str(odd.data), str(tmp_path / "restored")]) == 0
    odd.take_disk(tmp_path / "restored")
    comes_back_and_is_cured(odd, healthy, "this server was restored", odd.follow_advice)


def test_a_disk_of_a_copy_loses_even_against_an_original_that_has_been_down_since(three, elsewhere) -> None:
    *healthy, odd = three
    stop(three)
    for original, copy in zip(three, elsewhere, strict=True):
        copy.take_disk(original.data)
        copy.start()
    wait_until(lambda: any("the members change" in copy.log for copy in elsewhere))
    elsewhere[2].create("/staging")
    stop(elsewhere)
    odd.take_disk(elsewhere[2].data)
    odd.start(), healthy[0].start()
    odd.says("this server is a copy")
    assert healthy[1].start().names() == {"before"}


def test_other_spellings_of_the_same_hosts_are_no_fork(stopped) -> None:
    one, two, third = stopped
    more = "reconfigEnabled=true skipACL=yes"
    one.start(more=more), two.start(more=more).create("/before")
    third.start(more=more, host="localhost").says("has a vote from now on")
    one.process.stop()
    [port] = free_ports(1)
    line = f"server.4=127.0.0.1:{port}:4:observer;{port + 1}"
    assert zkstore(["shell", "--server", f"127.0.0.1:{third.port}", "reconfig", "-add", line]) == 0
    third.create("/last")
    two.process.kill()
    assert one.start(more=more).names() == {"before", "last"}
    assert "forked" not in one.log + third.log


@pytest.mark.parametrize("has_sessions", [False, True])
def test_a_stale_pair_with_a_leader_gives_way_to_the_only_writes(three, has_sessions: bool) -> None:
    survivor, *stale = three
    stop(three)
    survivor.start(lines=(1,)).create("/alone")
    survivor.process.stop()
    for _ in range(2):  # Their epoch overtakes the survivor's.
        stale[0].start(), stale[1].start().says("serves clients")
        stop(stale)
    stale[0].start(), stale[1].start().says("serves clients")
    assert not has_sessions or stale[0].names() == {"before"}
    survivor.start()
    for machine in stale:
        if has_sessions:
            machine.follow_advice()
    wait_until(lambda: zkstore(["status", "--ok-to-stop", "1", f"127.0.0.1:{survivor.port}"]) == 0)
    assert [machine.names() for machine in three] == [{"before", "alone"}] * 3
    assert not any("zkstore reset" in machine.log for machine in three)


@pytest.mark.parametrize("lines", [(), ALL], ids=["standalone", "ensemble"])
def test_each_restore_of_one_backup_begins_above_all_earlier_zxids(stopped, tmp_path: Path, lines) -> None:
    machines, backup, seen = stopped if lines else stopped[:1], str(tmp_path / "backup.zkb"), []
    machines[0].start(lines=()).create("/before")
    assert zkstore(["backup", str(machines[0].data), backup]) == 0
    for _ in range(2):
        for machine in machines:
            machine.process.kill()
            shutil.rmtree(machine.data, ignore_errors=True)
        for machine in machines:
            assert restore.main([backup, str(machine.data)]) == 0
            machine.start(lines=lines)
        with machines[-1].client() as client:
            seen.append(client.set("/before", b"later").mzxid)
    assert seen[0] >> 32 < seen[1] >> 32


def test_lost_servers_find_the_survivor_and_keep_what_only_they_have(three, capsys) -> None:
    *lost, survivor = three
    survivor.process.stop()
    lost[0].create("/only-there")
    assert "only-there" in lost[1].names()
    stop(lost)
    survivor.start(lines=(3,)).create("/alone")
    assert ", leader," in survivor.log
    for machine in lost:
        machine.start().says("server 3 alone holds 1 write")
    assert zkstore(["status", f"127.0.0.1:{lost[0].port}"]) == 1
    assert re.search("server 1 alone holds 1 write from .*`zkstore diff ", capsys.readouterr().out)
    for machine in lost:
        assert "serves clients" not in machine.log
        machine.compare_and_reset()
        assert machine.names() == {"before", "alone"} and machine.has_set_aside(b"/only-there")


def test_a_survivor_that_crashes_at_once_still_grows_back_to_three(three) -> None:
    *lost, survivor = three
    stop(three)
    survivor.start(lines=(3,)).create("/alone")
    survivor.process.kill()
    survivor.start()
    for machine in lost:
        shutil.rmtree(machine.data)
        machine.start()
    survivor.says("the members change")
    assert lost[0].names() == {"before", "alone"}


def test_a_killed_server_keeps_its_last_commit_from_a_majority_that_was_set_back(three, tmp_path: Path) -> None:
    *old, newest = three
    with newest.client() as client:
        stop(old)
        for machine in old:
            shutil.copytree(machine.data, tmp_path / f"old-{machine.number}")
            machine.start()
        # Each stop can hand the leadership over, so only an epoch of a restarted server shows that the quorum is back.
        newest.says(old[0].says(r"leads epoch \d+; clients are served")[0])
        client.create("/later")
        zxid = client.exists("/later").czxid
        wait_until(lambda: backup_markers.read_committed(newest.data) == zxid)
        newest.process.kill()
    for machine in old:
        machine.take_disk(tmp_path / f"old-{machine.number}")
    old[0].start(), old[1].start().create("/other")
    for _ in range(2):
        newest.start().says("has forked from that of servers 1 and 2")
        assert "zkstore reset" not in newest.log
        newest.process.kill()
    stop(old)
    assert [reset.main([str(machine.data)]) for machine in old] == [0, 0]
    newest.start(), old[0].start(), old[1].start()
    assert old[0].names() == {"before", "later"}


def found_without(old: Machine, pair: list[Machine], lines: tuple[int, ...]) -> None:
    """Give the old server /before, and let the other two begin an ensemble while it is down."""
    old.start(lines=lines, more="standaloneEnabled=false").create("/before")
    old.process.stop()
    for machine in pair:
        machine.start(more="zkstore.closeRoot=true")


@pytest.mark.parametrize("lines", [(), (1,)], ids=["standalone", "ensemble of one"])
def test_servers_without_a_write_give_way_and_their_clients_get_the_data(stopped, lines) -> None:
    old, *pair = stopped
    found_without(old, pair, lines)
    for epochs in (1, 2):  # The empty ensemble gets the higher epoch.
        pair[0].says("serves clients")
        pair[0].process.stop()
        pair[1].says(rf"(?s)(leads epoch.*no clients are served.*){{{epochs}}}")  # Else the epoch would go on.
        pair[0].start(more="zkstore.closeRoot=true")
    with pair[1].client() as client:
        assert client.exists("/before") is None
        old.start()
        for machine in pair:
            machine.says("(?s)this server gives way.*serves clients")
    assert [machine.names() for machine in stopped] == [{"before"}] * 3
    empty_epoch = int(re.findall(r"leads epoch (\d+)", pair[1].log.partition("gives way")[0])[-1])
    with pair[0].client() as client:
        assert client.set("/before", b"later").mzxid >> 32 > empty_epoch > 2


def test_writes_that_were_deleted_again_keep_their_ensemble(stopped) -> None:
    old, *pair = stopped
    old.start(lines=()).create("/before")
    old.process.stop()
    pair[0].start()
    with pair[1].start().client() as client:
        client.delete(client.create("/gone"))
    old.start().says("servers 2 and 3 alone hold 2 writes")
    assert [machine.names() for machine in pair] == [set(), set()]
    assert not any("gives way" in machine.log for machine in stopped)


def test_a_start_completes_the_move_of_a_server_that_crashed_as_it_gave_way(three) -> None:
    third = three[2]
    third.process.stop()
    (former := third.data / "former-2026-01-01T00-00-00").mkdir()
    (third.data / "log").rename(former / "log")
    assert third.start().names() == {"before"} and third.has_set_aside(b"/before")


def test_servers_that_are_no_founders_say_what_they_wait_for(stopped, capsys) -> None:
    old, *pair = stopped
    old.start(lines=()).create("/before")
    old.process.stop()
    for machine in pair:
        machine.start(more="zkstore.founders=none")
    for machine in pair:
        machine.says("waits to join the ensemble that exists. Start the servers that have the data")
    assert zkstore(["status", f"127.0.0.1:{pair[0].port}"]) == 1
    assert "waits to join the ensemble that exists, but cannot reach server 1" in " ".join(
        capsys.readouterr().out.split()
    )
    old.start()
    assert [machine.names() for machine in stopped] == [{"before"}] * 3
    assert not any(list(machine.data.glob("former-*")) for machine in stopped)
