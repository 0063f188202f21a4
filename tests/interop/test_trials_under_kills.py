"""Deploys on three real servers, under drawn trouble: kills, edits by hand, absent hosts, missing rights, undos,
pushes that race, slow starts, blips, and outages of a dependency. Each push goes to the followed path, above it, or
below it. After each round, every host must run the stored files, if they work there.

A version has a name such as `v7-host0-host2`: its number, and the hosts that it breaks.
"""

import json
import random
import re
import threading
from collections.abc import Collection, Iterator, Sequence
from contextlib import ExitStack, closing, contextmanager, suppress
from itertools import count
from pathlib import Path
from typing import NamedTuple

import pytest

from tests.cli.push import nginx
from tests.cli.push.fleet import Process
from tests.cli.push.steps import write
from tests.interop.ensemble import Ensemble
from tests.interop.processes import ENVIRONMENT, ForkedProcess, run_zkstore
from tests.trials import require
from tests.waiting import wait_until
from zkstore.cli.shell.syntax import parse_acl
from zkstore.client import connect_blocking
from zkstore.deploy.formats.reports import WENT_BACK, Report
from zkstore.errors import BadVersionError, ZkStoreError
from zkstore.model.acl import digest_id
from zkstore.model.stat import Stat

pytestmark = pytest.mark.heavy

HOSTS = ("host0", "host1", "host2", "host3")
STEPS = 5 * len(HOSTS)  # Each host runs two programs in the round of checks, and three in its wave.
ABOVE, PATH, BELOW = PLACES = ("/shop", "/shop/app", "/shop/app/part")
SITE = f"{PATH}/site.conf"
NAME = f"{BELOW}/name"  # Every push writes its version's name there, so the history of this znode lists them all.
SUPER = b"super:pw"
AS_SUPER = ("--auth", f"digest:{SUPER.decode()}")  # Only pushers have no login, and can lack a right.
NAMING = ("--report", "/hosts", "--wait", str(len(HOSTS)))
MISSING_RIGHTS = (("/hosts", "r"), *(("/hosts/trials", right) for right in "crwa"))


def text_of(path: Path) -> str:
    with suppress(FileNotFoundError):
        return path.read_text()
    return ""


class Push(NamedTuple):
    name: str
    process: ForkedProcess
    is_at_once: bool

    @property
    def must_stop(self) -> bool:
        return "host" in self.name and not self.is_at_once


class Fleet:
    """Followers of PATH. Each one has a real nginx, and is ill if its answer or its copy of NAME names its host.

    It is also ill while its answer has the text of its file `ill`, and for `start_s` seconds after each command.

    Attributes:
        pushes: all so far. Each one has begun after the earlier ones had ended or joined the queue.
        rounds: a line for each round so far, which a failure shows.
    """

    def __init__(self, home: Path, ensemble: Ensemble, stack: ExitStack) -> None:
        self.home, self.ensemble, self._stack = home, ensemble, stack
        self.pushes: list[Push] = []
        self.rounds: list[str] = []
        self._numbers = count()
        self._undo_zxids: set[int] = set()
        self.client = stack.enter_context(connect_blocking(ensemble.hosts, auth=[("digest", SUPER)]))
        self.push_at_once(ABOVE)
        self.client.create(f"{PATH}/flag", b"0")
        self.followers = {host: self._follow(host, is_folder=bool(index % 2)) for index, host in enumerate(HOSTS)}
        self.settled()
        self.push_at_once(PATH, *NAMING)

    def _start(self, log: str, *arguments: str) -> ForkedProcess:
        words = [arguments[0], "--server", self.ensemble.hosts, *arguments[1:]]
        return self._stack.enter_context(ForkedProcess(words, ENVIRONMENT, self.home / log, stdout=self.home / log))

    def _follow(self, host: str, *, is_folder: bool) -> ForkedProcess:
        home = self.home / host
        (home / "live" if is_folder else home).mkdir(parents=True)
        self._stack.callback(Process(["sh", "-c", nginx.START], home, home / "nginx.log", ENVIRONMENT).kill)
        step = f"echo >> {self.home}/steps"
        (home / "ill").touch()
        (home / "start_s").write_text("0")
        restart = f"echo +{host} >> ../restarts; expr $(date +%s) + $(cat start_s) > up_at"
        started = "until test $(date +%s) -ge $(cat up_at); do test -s waits || exit; sleep 0.1; done"
        health = f"{started}; echo -{host} >> ../restarts; {nginx.HEALTH}"
        health += f" && ! echo $answer | grep -q -e {host} -f ill - live/part/name"
        options = [*AS_SUPER, "--report", "/hosts", "--pause", "0", "--check", f"{step}; {nginx.CHECK}"]
        options += ["--health", f"{step}; cd {home}; {health}"]
        command = ["sh", "-c", f"{step}; cd {home}; {restart}; {nginx.RELOAD}"]
        return self._start(f"{host}.log", "follow", PATH, str(home / "live"), *options, "--", *command)

    # --- what people do ---------------------------------------------------------------------------

    def _new_name(self, breaks: Sequence[str]) -> str:
        return "-".join([f"v{next(self._numbers)}", *breaks])

    def push(self, place: str, *options: str, breaks: Sequence[str] = ()) -> Push:
        """Start a push of a new version. It names no group unless the options do, so PATH must remember that."""
        name = self._new_name(breaks)
        root = self.home / name
        files = {f"{PATH}/nginx.conf": nginx.CONF, SITE: nginx.site(name), NAME: name}
        write(root, {path.lstrip("/"): text.encode() for path, text in files.items()})
        words = [f"{root}{place}", place, "--apply", "--label", name, "--overwrite", "0x7fffffffffffffff", *options]
        log = f"push-{name}{place.replace('/', '-')}.log"
        self.pushes.append(Push(name, self._start(log, "push", *words), "--at-once" in options))
        return self.pushes[-1]

    def push_at_once(self, place: str, *options: str, breaks: Sequence[str] = ()) -> None:
        assert self.push(place, "--at-once", *options, breaks=breaks).process.wait() == 0, self.logs()

    def edit(self, breaks: Sequence[str] = (), *, name: str = "") -> None:
        data = nginx.site(name + self._new_name(breaks)).encode()
        version = self._stat(SITE).version
        with suppress(BadVersionError):  # Its first reply was lost.
            self.client.retry(lambda: self.client.set(SITE, data, version=version))

    def undo(self, zxid: int) -> None:
        before = self.last_write_of(NAME)
        done = run_zkstore("undo", "--txn", hex(zxid), "--apply", "--server", self.ensemble.hosts, *AS_SUPER)
        assert done.returncode == 0, done.stdout + done.stderr
        self._undo_zxids |= {self.last_write_of(NAME)} - {before}

    def kill_and_start(self, host: str) -> None:
        """Wait for the new follower's report, or the old one would speak for it."""

        def ids() -> set[str]:
            return {each.id for each in self.client.retry(self._reports).get(host, [])}

        self.followers[host].kill()
        old = ids()
        self.followers[host].start()
        wait_until(lambda: ids() - old, self.logs)

    @contextmanager
    def without_hosts(self, hosts: Sequence[str]) -> Iterator[None]:
        for host in hosts:
            self.followers[host].stop()
        wait_until(lambda: not self.client.retry(self._reports).keys() & set(hosts), self.logs)
        yield
        for host in hosts:
            self.followers[host].start()

    @contextmanager
    def without_right(self, path: str, right: str) -> Iterator[None]:
        self.client.retry(self.client.set_acl, path, parse_acl(f"world:anyone:{'cdrwa'.replace(right, '')}"))
        yield
        self.client.retry(self.client.set_acl, path, parse_acl("world:anyone:cdrwa"))

    @contextmanager
    def with_file(self, hosts: Sequence[str], name: str, text: str) -> Iterator[None]:
        before = {path: text_of(path) for path in (self.home / host / name for host in hosts)}
        for path in before:
            path.write_text(text)
        yield
        for path, old in before.items():
            path.write_text(old)

    @contextmanager
    def other_writer(self) -> Iterator[None]:
        end = threading.Event()

        def write_flag() -> None:
            for number in count():
                with suppress(ZkStoreError):
                    self.client.set(f"{PATH}/flag", b"%d" % number)
                if end.wait(0.3):
                    return

        thread = threading.Thread(target=write_flag)
        thread.start()
        try:
            yield
        finally:
            end.set()
            thread.join()

    # --- moments ----------------------------------------------------------------------------------

    def wait_for_steps(self, push: Push, step_count: int) -> None:
        """Wait until the followers have run so many more programs. That is the clock by which moments are drawn."""
        moment = len(text_of(self.home / "steps")) + step_count
        wait_until(lambda: len(text_of(self.home / "steps")) >= moment or not push.process.is_running, self.logs)

    def wait_for_queue(self, *pushes: Push) -> None:
        """Wait until each of these pushes has a place in the queue, or has ended."""

        def have_joined() -> bool:
            running = sum(each.process.is_running for each in pushes)
            return len(self.client.retry(self._trial_znodes)) >= running

        wait_until(have_joined, self.logs)

    def wait_for_problems(self, hosts: Sequence[str], text: str) -> None:
        for host in hosts:
            wait_until(
                lambda host=host: any(text in each.problem for each in self.client.retry(self._reports).get(host, [])),
                self.logs,
            )

    # --- checks -----------------------------------------------------------------------------------

    def check_writes(self) -> list[str]:
        """Check the history of the pushes that were written, and return their names."""
        written = [data for zxid, data in wait_until(self._history, self.logs) if zxid not in self._undo_zxids]
        untried = [each.name for each in self.pushes if each.must_stop and each.name in written]
        assert not untried, f"a bad push was written without --at-once: {untried}\n{self.logs()}"
        in_order = [each.name for each in self.pushes if each.name in written]
        assert written == in_order, f"an older push has replaced a newer one: {written}\n{self.logs()}"
        return written

    @contextmanager
    def checking_waves(self, ill: Collection[str]) -> Iterator[None]:
        """Check that no two well hosts restart at once. That lasts from the command until the service has started."""
        start = len(text_of(self.home / "restarts"))
        yield
        restarting: set[str] = set()
        for line in text_of(self.home / "restarts")[start:].split():
            (restarting.add if line[0] == "+" else restarting.discard)(line[1:])
            assert len(restarting - set(ill)) <= 1, f"{restarting} have restarted at once\n{self.logs()}"

    def check_exit_codes(self) -> None:
        succeeded = {each.name for each in self.pushes if each.process.wait() == 0}
        assert succeeded <= set(self.check_writes()), self.logs()

    def settled(self, *, is_final: bool = False) -> None:
        """Wait until no trial is left, and each host is well, on PATH unless that breaks it.

        With `is_final`, the hosts that PATH breaks must hold it too, and report that they fail.
        """
        wait_until(lambda: not self._unsettled(is_final), lambda: f"{self._unsettled(is_final)}\n{self.logs()}")

    def _unsettled(self, is_final: bool) -> str:
        try:
            self.client.sync()
            if self._trial_znodes():
                return "a trial is left"
            stored = [self.client.get(path)[0].decode() for path in (SITE, NAME, f"{PATH}/flag")]
            reports = self._reports()
        except ZkStoreError as error:
            return str(error)
        for host in HOSTS:
            match reports.get(host):
                case [report] if report.session_id and report.answer is None:
                    if not self._is_settled(host, report, stored, is_final):
                        return f"{host} is not well again, or not on {stored}: it has {self._files_of(host)}, {report}"
                case found:
                    return f"{host} reports {found}"
        return ""

    def _is_settled(self, host: str, report: Report, stored: list[str], is_final: bool) -> bool:
        site, name, _ = files = self._files_of(host)
        if not site or nginx.served(self.home / host) != nginx.text_in(site):
            return False
        if host not in "".join(stored):
            return files == stored and not report.problem and bool(report.runs) and report.runs.label == name
        if is_final:
            return files == stored and bool(report.problem)
        return host not in site + name and report.problem.startswith(WENT_BACK)

    # --- reading ----------------------------------------------------------------------------------

    def last_write_of(self, path: str) -> int:
        return self._stat(path).mzxid

    def _files_of(self, host: str) -> list[str]:
        return [text_of(self.home / host / "live" / name) for name in ("site.conf", "part/name", "flag")]

    def _stat(self, path: str) -> Stat:
        self.client.retry(self.client.sync)
        return self.client.retry(self.client.exists, path)

    def _reports(self) -> dict[str, list[Report]]:
        """A killed follower's report stays beside that of the next one, until its session expires."""
        found: dict[str, list[Report]] = {}
        members = self.client.children_with_data("/hosts") if self.client.exists("/hosts") else {}
        for report in (Report.decode(data) for name, (data, _) in members.items() if name != "trials"):
            found.setdefault(Path(report.folder).parent.name, []).append(report)
        return found

    def _trial_znodes(self) -> list[str]:
        return self.client.children("/hosts/trials") if self.client.exists("/hosts/trials") else []

    def _history(self) -> list[tuple[int, str]]:
        """Return each write of NAME, or nothing while the server that answers lacks the last one."""
        last_zxid = self.last_write_of(NAME)
        shown = run_zkstore("history", NAME, "--limit", "0", "--json", "--server", self.ensemble.hosts, *AS_SUPER)
        versions = json.loads(shown.stdout)["versions"] if shown.returncode == 0 else []
        writes = [(int(each["zxid"], 16), each["data"]) for each in versions]
        return writes if last_zxid in dict(writes) else []

    def logs(self) -> str:
        logs = sorted(self.home.glob("[hp]*.log"), key=lambda log: (log.name[0], int(re.findall(r"\d+", log.name)[0])))
        return "\n".join([*self.rounds, *(f"{log.name}:\n{log.read_text()}" for log in logs)])


# Each round begins and ends with a good version in PATH. A good push may stop in any of them, as when a busy machine
# costs it its session; only the last push of a run must pass its trial.


def some_hosts(draw: random.Random) -> list[str]:
    return draw.sample(HOSTS, draw.randint(1, len(HOSTS) - 1))


@contextmanager
def during_a_trial(fleet: Fleet, draw: random.Random) -> Iterator[Push]:
    with fleet.other_writer():
        # Two hosts fail, so that one of them tries it even if the other is killed before its wave.
        push = fleet.push(draw.choice(PLACES), breaks=draw.sample(HOSTS, draw.choice([0, 2])))
        fleet.wait_for_queue(push)
        fleet.wait_for_steps(push, draw.randrange(2 * STEPS))  # The other writer causes steps, too.
        yield push
        push.process.wait()


def kill_the_pusher(fleet: Fleet, draw: random.Random) -> None:
    with during_a_trial(fleet, draw) as push:
        push.process.kill()


def kill_a_follower(fleet: Fleet, draw: random.Random) -> None:
    with during_a_trial(fleet, draw):
        fleet.kill_and_start(draw.choice(HOSTS))


def kill_the_leader(fleet: Fleet, draw: random.Random) -> None:
    with during_a_trial(fleet, draw):
        leader = fleet.ensemble.servers[fleet.ensemble.leader()]
        leader.kill()
        leader.start()


def push_a_bad_version(fleet: Fleet, draw: random.Random) -> None:
    fleet.push(draw.choice(PLACES), breaks=some_hosts(draw)).process.wait()
    fleet.check_writes()


def mend(fleet: Fleet, draw: random.Random, path: str, zxid: int) -> None:
    """Take back the bad write `zxid` of `path`, unless a good push has replaced it."""
    if fleet.last_write_of(path) != zxid:
        return
    if draw.random() < 0.5:
        fleet.undo(zxid)
    else:
        fleet.push_at_once(draw.choice([ABOVE, PATH]))


def edit_by_hand(fleet: Fleet, draw: random.Random) -> None:
    """No flag is written here: each change of the files begins their probation anew."""
    broken = draw.sample(HOSTS, draw.randint(1, len(HOSTS)))
    fleet.edit(broken)
    zxid = fleet.last_write_of(SITE)
    fleet.settled()
    match draw.choice(["restart", "bad push", "good push"]):
        case "restart":
            with fleet.without_hosts(broken[:1]):
                pass
        case "bad push":  # A host that went back reports a failure, which must not excuse it in a trial.
            fleet.push(draw.choice(PLACES), breaks=broken[:1]).process.wait()
        case "good push":  # One below leaves the edit in place, and must not make it final.
            fleet.push(draw.choice(PLACES)).process.wait()
    fleet.check_writes()
    fleet.settled()
    mend(fleet, draw, SITE, zxid)


def force_a_bad_version(fleet: Fleet, draw: random.Random) -> None:
    fleet.push_at_once(draw.choice(PLACES), breaks=some_hosts(draw))
    zxid = fleet.last_write_of(NAME)
    fleet.settled(is_final=True)
    if draw.random() < 0.5:
        fleet.push(draw.choice([ABOVE, PATH])).process.wait()
        fleet.settled(is_final=True)
        if fleet.last_write_of(NAME) == zxid:  # The stopped trial has rewritten the listings, so an undo may refuse.
            fleet.push_at_once(PATH)
    mend(fleet, draw, NAME, zxid)


def push_while_hosts_are_absent(fleet: Fleet, draw: random.Random) -> None:
    """Only the absent hosts would fail. The push gives up on them, or they return while it waits."""
    absent = draw.sample(HOSTS, draw.randint(1, len(HOSTS)))
    with fleet.without_hosts(absent):
        if draw.random() < 0.5:
            push = fleet.push(draw.choice(PLACES), "--timeout", "1s", breaks=absent)
            push.process.wait()
        else:
            push = fleet.push(draw.choice(PLACES), breaks=absent)
            fleet.wait_for_queue(push)
    push.process.wait()


def push_without_a_right(fleet: Fleet, draw: random.Random) -> None:
    with fleet.without_right(*draw.choice(MISSING_RIGHTS)):
        push_a_bad_version(fleet, draw)


def undo_a_push(fleet: Fleet, draw: random.Random) -> None:
    before = fleet.last_write_of(NAME)
    fleet.push(draw.choice(PLACES), *draw.choice([(), ("--at-once",)])).process.wait()
    fleet.settled()
    if (zxid := fleet.last_write_of(NAME)) != before:
        fleet.undo(zxid)
        fleet.settled()
    push_a_bad_version(fleet, draw)


def race_a_waiting_push(fleet: Fleet, draw: random.Random) -> None:
    """The older push waits for a host, and the newer one may have no need to."""
    fewer = ("--wait", str(len(HOSTS) - 1))
    options = draw.choice([(), ("--at-once",), fewer])
    with fleet.without_hosts([draw.choice(HOSTS)]):
        older = fleet.push(draw.choice(PLACES))
        fleet.wait_for_queue(older)
        newer = fleet.push(PATH if options == fewer else draw.choice(PLACES), *options)
        fleet.wait_for_queue(older, newer)
    older.process.wait()
    newer.process.wait()
    if options == fewer:
        fleet.settled()
        fleet.push_at_once(PATH, *NAMING)


def race_a_running_push(fleet: Fleet, draw: random.Random) -> None:
    older = fleet.push(draw.choice(PLACES), breaks=draw.choice([[], some_hosts(draw)]))
    fleet.wait_for_queue(older)
    fleet.wait_for_steps(older, draw.randrange(STEPS))
    fleet.push(draw.choice(PLACES), *draw.choice([(), ("--at-once",)])).process.wait()
    older.process.wait()


def start_slowly_after_an_edit(fleet: Fleet, draw: random.Random) -> None:
    """The health check does not wait, so the hosts fail on both files at first."""
    with fleet.with_file(some_hosts(draw), "start_s", "5"):
        fleet.edit()
        fleet.settled()


def edit_before_a_dependency_is_there(fleet: Fleet, draw: random.Random) -> None:
    """The hosts go back. Then the old dependency may end too, and a host may be away when the new one comes."""
    hosts = some_hosts(draw)
    with ExitStack() as away, fleet.with_file(hosts, "ill", "moved"):
        fleet.edit(name="moved-")
        fleet.wait_for_problems(hosts, WENT_BACK)
        with fleet.with_file(hosts[:1], "ill", "v"):
            wait_until(lambda: "moved" in text_of(fleet.home / hosts[0] / "live/site.conf"), fleet.logs)
        away.enter_context(fleet.without_hosts(draw.sample(HOSTS, draw.randrange(3))))
    fleet.settled()
    fleet.push_at_once(PATH)


def return_in_an_outage(fleet: Fleet, draw: random.Random) -> None:
    hosts = some_hosts(draw)
    with fleet.with_file(hosts, "ill", "v"):
        with fleet.without_hosts(hosts):
            fleet.edit()
        fleet.wait_for_problems(hosts, "health check failed")


def stop_in_a_wave(fleet: Fleet, draw: random.Random) -> None:
    stop_slow_hosts(fleet, draw, {draw.choice(HOSTS)})


def stop_at_a_blip(fleet: Fleet, draw: random.Random) -> None:
    stop_slow_hosts(fleet, draw, set())


def stop_slow_hosts(fleet: Fleet, draw: random.Random, ill: set[str]) -> None:
    """Without `ill` hosts, one fails after three have switched. The health checks wait for the slow starts."""
    with fleet.with_file(HOSTS, "waits", "yes"), fleet.with_file(HOSTS, "start_s", "2"), fleet.checking_waves(ill):
        push = fleet.push(draw.choice(PLACES), breaks=sorted(ill))

        def switched() -> list[str]:
            return [host for host in HOSTS if text_of(fleet.home / host / "live/part/name") == push.name]

        if not ill:
            wait_until(lambda: len(switched()) >= 3 or not push.process.is_running, fleet.logs)
            ill.update(switched()[:1])
        with fleet.with_file(sorted(ill), "ill", push.name):
            push.process.wait()
        fleet.settled()


ROUNDS = (
    start_slowly_after_an_edit,
    edit_before_a_dependency_is_there,
    return_in_an_outage,
    stop_in_a_wave,
    stop_at_a_blip,
    kill_the_pusher,
    kill_a_follower,
    kill_the_leader,
    edit_by_hand,
    force_a_bad_version,
    push_while_hosts_are_absent,
    push_without_a_right,
    undo_a_push,
    race_a_waiting_push,
    race_a_running_push,
)


def run_and_check(seed: int, home: Path, *, times: int) -> None:
    """Play each kind of round so many times, in a drawn order."""
    require("nginx", "curl")
    draw = random.Random(seed)
    flags = ("--history-enabled", "true", "--super-digest", digest_id(SUPER))
    with closing(Ensemble(home, *flags)) as ensemble, ExitStack() as stack:
        ensemble.start()
        fleet = Fleet(home, ensemble, stack)
        fleet.settled()
        for play in draw.sample(ROUNDS * times, len(ROUNDS) * times):
            fleet.rounds.append(f"after {fleet.pushes[-1].name}: {play.__name__}")
            play(fleet, draw)
            fleet.check_exit_codes()
            fleet.settled()

        with fleet.other_writer():
            assert fleet.push(PATH).process.wait() == 0, fleet.logs()
        fleet.check_exit_codes()
        fleet.settled()
        hosts = run_zkstore("hosts", PATH, "--wait", str(len(HOSTS)), "--server", ensemble.hosts)
        assert hosts.returncode == 0, hosts.stdout
        assert "Traceback" not in fleet.logs(), fleet.logs()


def test_no_bad_push_is_written_pushes_keep_their_order_and_all_hosts_are_well_again(tmp_path: Path) -> None:
    run_and_check(1, tmp_path, times=1)


@pytest.mark.long
@pytest.mark.parametrize("seed", range(2, 12))
def test_that_also_holds_for_more_seeds_and_longer_runs(seed: int, tmp_path: Path) -> None:
    run_and_check(seed, tmp_path, times=3)
