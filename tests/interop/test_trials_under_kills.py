"""Trials on three real servers, beside another writer, while the pusher, a follower or the leader is killed."""

import random
import threading
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager, suppress
from itertools import count
from pathlib import Path

import pytest

from tests.cli.push import nginx
from tests.cli.push.fleet import Process
from tests.interop.ensemble import Ensemble
from tests.interop.processes import ENVIRONMENT, ForkedProcess, run_zkstore
from tests.trials import require
from tests.waiting import wait_until
from zkstore.client import connect_blocking
from zkstore.deploy.formats.reports import Report
from zkstore.errors import ZkStoreError

pytestmark = pytest.mark.heavy

HOSTS = 4
STEPS = 5 * HOSTS  # Each host runs two programs in the round of checks, and three in its wave.
VICTIMS = ("pusher", "follower", "leader")


def text_of(path: Path) -> str:
    with suppress(FileNotFoundError):
        return path.read_text()
    return ""


class Fleet:
    """Followers of /app. Each one has a real nginx, which is ill if its answer names its host."""

    def __init__(self, home: Path, ensemble: Ensemble, stack: ExitStack) -> None:
        self.home, self.ensemble, self._stack = home, ensemble, stack
        self.client = stack.enter_context(connect_blocking(ensemble.hosts, renew_session=True))
        assert self.push("first", "--at-once").wait() == 0
        self.client.create("/app/flag", b"0")
        self.followers = [self._follow(number) for number in range(HOSTS)]

    def _start(self, log: str, *arguments: str) -> ForkedProcess:
        words = [arguments[0], "--server", self.ensemble.hosts, *arguments[1:]]
        return self._stack.enter_context(ForkedProcess(words, ENVIRONMENT, self.home / log, stdout=self.home / log))

    def _follow(self, number: int) -> ForkedProcess:
        host = self.home / f"host{number}"
        (host / "live" if number % 2 else host).mkdir(parents=True)  # both layouts
        self._stack.callback(Process(["sh", "-c", nginx.START], host, host / "nginx.log", ENVIRONMENT).kill)
        step = f"echo >> {self.home}/steps"
        options = ["--report", "/hosts", "--pause", "0", "--check", f"{step}; {nginx.CHECK}"]
        options += ["--health", f"{step}; cd {host}; {nginx.HEALTH} && ! echo $answer | grep -q {host.name}"]
        command = ["sh", "-c", f"{step}; cd {host}; {nginx.RELOAD}"]
        return self._start(f"{host.name}.log", "follow", "/app", str(host / "live"), *options, "--", *command)

    def push(self, site: str, *options: str) -> ForkedProcess:
        (self.home / "config").mkdir(exist_ok=True)
        (self.home / "config/nginx.conf").write_text(nginx.CONF)
        (self.home / "config/site.conf").write_text(nginx.site(site))
        return self._start("push.log", "push", str(self.home / "config"), "/app", "--apply", "--label", site, *options)

    def deploy(self, site: str) -> ForkedProcess:
        return self.push(site, "--report", "/hosts", "--wait", str(HOSTS))

    def steps(self) -> int:
        """Return how many programs the followers have run. That is the clock by which moments are drawn."""
        return len(text_of(self.home / "steps"))

    def kill(self, victim: str, pusher: ForkedProcess, draw: random.Random) -> None:
        if victim == "pusher":
            pusher.kill()
        elif victim == "follower":
            follower = draw.choice(self.followers)
            follower.kill()
            follower.start()
        else:
            leader = self.ensemble.servers[self.ensemble.leader()]
            leader.kill()
            leader.start()

    @contextmanager
    def other_writer(self) -> Iterator[None]:
        end = threading.Event()

        def write() -> None:
            for number in count():
                with suppress(ZkStoreError):
                    self.client.set("/app/flag", b"%d" % number)
                if end.wait(0.3):
                    return

        thread = threading.Thread(target=write)
        thread.start()
        try:
            yield
        finally:
            end.set()
            thread.join()

    def settled(self) -> str:
        """Wait until no trial is left, and all hosts hold, serve and report what PATH holds. Return that `site`."""
        return wait_until(self._common_site, self.logs)

    def _common_site(self) -> str | None:
        with suppress(ZkStoreError):
            self.client.sync()
            members = self.client.children_with_data("/hosts")
            if members.pop("trials", None) and self.client.children("/hosts/trials"):
                return None
            conf, flag = ((self.client.get(f"/app/{name}")[0] or b"").decode() for name in ("site.conf", "flag"))
            site = nginx.text_in(conf)
            reports = [Report.decode(data) for data, _ in members.values()]
            said = [(each.runs and each.runs.label, each.answer, bool(each.session_id)) for each in reports]
            homes = [self.home / f"host{number}" for number in range(HOSTS)]
            files = [(text_of(home / "live/site.conf"), text_of(home / "live/flag")) for home in homes]
            is_held = said == [(site, None, True)] * HOSTS and files == [(conf, flag)] * HOSTS
            if is_held and all(nginx.served(home) == site for home in homes):
                return site
        return None

    def logs(self) -> str:
        return "\n".join(f"{log.name}:\n{log.read_text()}" for log in sorted(self.home.glob("[hp]*.log")))


def run_and_check(seed: int, rounds: int, home: Path) -> None:
    require("nginx", "curl")
    draw = random.Random(seed)
    with closing(Ensemble(home)) as ensemble, ExitStack() as stack:
        ensemble.start()
        fleet = Fleet(home, ensemble, stack)
        before = fleet.settled()
        for number in range(rounds):
            # Two hosts fail, so that one of them tries it even if the other is killed before its wave.
            failing = draw.sample(range(HOSTS), draw.choice([0, 2]))
            site = "-".join([f"v{number}", *(f"host{each}" for each in failing)])
            moment = fleet.steps() + draw.randrange(1, 2 * STEPS)  # The other writer causes steps, too.
            with fleet.other_writer():
                pusher = fleet.deploy(site)
                wait_until(lambda: fleet.steps() >= moment or not pusher.is_running, fleet.logs)  # noqa: B023
                fleet.kill(VICTIMS[number % len(VICTIMS)], pusher, draw)
                code = pusher.wait()
            stored = fleet.settled()
            allowed = {before} if failing else {site} if code == 0 else {before, site}
            assert (stored in allowed, bool(failing) and code == 0) == (True, False), fleet.logs()
            before = stored

        with fleet.other_writer():
            assert fleet.deploy("last").wait() == 0, fleet.logs()
        assert fleet.settled() == "last"
        hosts = run_zkstore("hosts", "/app", "--wait", str(HOSTS), "--server", ensemble.hosts)
        assert hosts.returncode == 0, hosts.stdout
        assert "Traceback" not in fleet.logs(), fleet.logs()


def test_no_failed_version_is_written_and_all_hosts_end_on_what_the_servers_hold(tmp_path: Path) -> None:
    run_and_check(1, rounds=6, home=tmp_path)


@pytest.mark.long
@pytest.mark.parametrize("seed", range(2, 12))
def test_that_also_holds_for_more_seeds_and_longer_runs(seed: int, tmp_path: Path) -> None:
    run_and_check(seed, rounds=18, home=tmp_path)
