"""Real followers and pushers, as processes, in one chroot of a shared server."""

import os
import shlex
import signal
import subprocess
import sys
from contextlib import closing, contextmanager, suppress

import pytest
from kazoo.client import KazooClient
from kazoo.security import make_digest_acl

from tests.cli.push import nginx
from tests.cli.push.steps import write
from tests.interop.processes import ENVIRONMENT
from tests.trials import require
from tests.waiting import DEADLINE_S, wait_until
from zkstore.deploy.formats.reports import Report

_RIGHTS = {"r": "read", "w": "write", "c": "create", "d": "delete", "a": "admin"}
_ZKSTORE = (sys.executable, "-m", "zkstore")
REPORT = ("--report", "/hosts")
_HOLD = "while test -e hold; do sleep 0.02; done"


def acl(**rights):
    return [make_digest_acl(user, "pw", **{_RIGHTS[each]: True for each in perms}) for user, perms in rights.items()]


SHOP_ACL = acl(ops="cdrwa", web="r", watcher="r")


class Process:
    """A process in a group of its own, whose output goes to a file."""

    def __init__(self, words, cwd, log, env):
        self._log = log
        with log.open("w") as out:
            self._popen = subprocess.Popen(
                words,
                cwd=cwd,
                stdout=out,
                stderr=subprocess.STDOUT,
                env=env,
                start_new_session=True,
                preexec_fn=lambda: signal.signal(signal.SIGINT, signal.SIG_DFL),
            )

    @property
    def said(self):
        return self._log.read_text()

    def says(self, text, times=1):
        wait_until(lambda: self._popen.poll() is not None or self.said.count(text) >= times, lambda: self.said)
        assert self.said.count(text) >= times, self.said
        return self

    def ends(self, code, *texts):
        assert self._popen.wait(DEADLINE_S) == code, self.said
        assert all(text in self.said for text in texts), self.said
        assert "Traceback" not in self.said, self.said
        return self.said

    def signal(self, number):
        self._popen.send_signal(number)

    def kill(self):
        if self._popen.poll() is None:
            with suppress(ProcessLookupError):
                os.killpg(self._popen.pid, signal.SIGKILL)
        self._popen.wait()


class Host:
    """A follower, whose command notes the first line of site.conf, and then waits while it is on hold."""

    _RELOAD = "true"

    def __init__(self, fleet, name, path, *options, then="true", file="site.conf", report=REPORT, env=ENVIRONMENT):
        self.home = fleet.home / name
        self.home.mkdir(exist_ok=True)
        (self.home / "ran").touch()
        note = f"head -n 1 live/{shlex.quote(file)} | cut -c 1-40 >> ran"
        command = f"{self._RELOAD} || exit; {note}; {_HOLD}; {then}"
        words = ["follow", path, "live", *report, "--pause", "0", *options, *fleet.login("web")]
        self._spawn = lambda: fleet.spawn(*_ZKSTORE, *words, "--", "sh", "-c", command, cwd=self.home, env=env)
        self.start()

    def start(self):
        self.process = self._spawn()

    @property
    def ran(self):
        return (self.home / "ran").read_text().splitlines()

    def hold(self):
        (self.home / "hold").touch()

    def release(self):
        (self.home / "hold").unlink()


class NginxHost(Host):
    """Its command first reloads a real nginx. `ran` has the texts of `nginx.site`."""

    _RELOAD = nginx.RELOAD

    def __init__(self, fleet, name, *arguments, **keywords):
        super().__init__(fleet, name, *arguments, **keywords)
        fleet.spawn("sh", "-c", nginx.START, cwd=self.home)

    @property
    def ran(self):
        return [nginx.text_in(line) for line in super().ran]


class Fleet:
    """`admin` is a kazoo client with the pusher's and the followers' logins. The ACLs are those of the manual."""

    _HOST = Host

    def __init__(self, servers, admin, home):
        self._servers = servers
        self._processes = []
        self.admin = admin
        self.home = home
        admin.add_auth("digest", "web:pw")
        admin.create("/shop", acl=SHOP_ACL)
        admin.create("/hosts", acl=acl(web="cdrwa", ops="r", watcher="r"))
        admin.create("/hosts/trials", acl=SHOP_ACL)

    @classmethod
    @contextmanager
    def on(cls, servers, home):
        """Yield a fleet that has the servers to itself."""
        admin = KazooClient(servers, timeout=DEADLINE_S, auth_data=[("digest", "ops:pw")])
        admin.start(DEADLINE_S)
        try:
            with closing(cls(servers, admin, home)) as fleet:
                yield fleet
        finally:
            admin.stop()
            admin.close()

    def close(self):
        for process in self._processes:
            process.kill()

    def login(self, user):
        return "--server", self._servers, "--auth", f"digest:{user}:pw"

    def spawn(self, *words, cwd=None, env=ENVIRONMENT):
        self._processes.append(Process(words, cwd or self.home, self.home / f"{len(self._processes)}.log", env))
        return self._processes[-1]

    def zkstore(self, *words, user="ops"):
        return self.spawn(*_ZKSTORE, words[0], *self.login(user), *words[1:])

    def push(self, files, *options, path="/shop/app", folder="config"):
        write(self.home / folder, {name: f"{text}\n".encode() for name, text in files.items()})
        return self.zkstore("push", folder, path, "--apply", *options)

    def push_v1(self):
        """Make the first push, which names the group."""
        self.push({"site.conf": "v1"}, *REPORT, "--wait", "0", "--label", "one").ends(0)

    def follow(self, count, *options, path="/shop/app", name="web", **keywords):
        """Start followers, and wait until they have reported their first attempts."""
        before = len(self.reports())
        hosts = [self._HOST(self, f"{name}{number}", path, *options, **keywords) for number in range(count)]
        wait_until(lambda: sum(bool(each.zxid) for each in self.reports()) == before + count, hosts[0].process.said)
        return hosts

    def reports(self):
        return [Report.decode(self.admin.get(f"/hosts/{name}")[0]) for name in self._member_names()]

    def _member_names(self):
        return [name for name in self.admin.get_children("/hosts") if name != "trials"]

    def stored(self, name="site.conf"):
        return self.admin.get(f"/shop/app/{name}")[0].decode().strip()


class NginxFleet(Fleet):
    """Each host has a real nginx. Tests give and get site.conf as the text of `nginx.site`, or give a whole line."""

    _HOST = NginxHost

    def __init__(self, *arguments):
        require("nginx", "curl")
        super().__init__(*arguments)

    def push(self, files, *options, **keywords):
        sites = {name: text if text.endswith(";") else nginx.site(text) for name, text in files.items()}
        return super().push({"nginx.conf": nginx.CONF, **sites}, *options, **keywords)

    def follow(self, count, *options, **keywords):
        """A host fails its health check if nginx serves an error, or while it has a file `sick`."""
        checks = ("--check", nginx.CHECK, "--health", f"test ! -e sick || exit; {nginx.HEALTH}")
        return super().follow(count, *checks, *options, **keywords)

    def stored(self):
        return nginx.text_in(super().stored())


with_nginx = pytest.mark.parametrize("fleet", [NginxFleet], indirect=True, ids=["nginx"])


def all_serve(followers, text):
    """Wait until each follower's last command was for `text`, and its nginx answers with that."""

    def seen():
        return [(each.ran[-1:], nginx.served(each.home)) for each in followers]

    wait_until(lambda: seen() == [([text], text)] * len(followers), seen)


def next_to_run(followers, text, push):
    return wait_until(lambda: next((each for each in followers if each.ran[-1] == text), None), lambda: push.said)


def held_in_first_wave(fleet, followers, text, *options):
    """Start a push, and return it with the follower that has switched, whose command waits for `release`."""
    for each in followers:
        each.hold()
    push = fleet.push({"site.conf": text}, *options)
    first = next_to_run(followers, text, push)
    for each in followers:
        if each is not first:
            each.release()
    return push, first
