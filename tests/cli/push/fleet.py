"""Real followers and pushers, as processes, in one chroot of a shared server."""

import os
import shlex
import signal
import subprocess
import sys
from contextlib import suppress

from kazoo.security import make_digest_acl

from tests.cli.push.steps import write
from tests.interop.processes import ENVIRONMENT
from tests.waiting import DEADLINE_S, wait_until
from zkstore.model.reports import Report

_RIGHTS = {"r": "read", "w": "write", "c": "create", "d": "delete", "a": "admin"}
_ZKSTORE = (sys.executable, "-m", "zkstore")
_HOLD = "while test -e hold; do sleep 0.02; done"


def acl(**rights):
    return [make_digest_acl(user, "pw", **{_RIGHTS[each]: True for each in perms}) for user, perms in rights.items()]


SHOP_ACL = acl(ops="cdrwa", web="r", watcher="r")


class Process:
    """A process in a group of its own, whose output goes to a file."""

    def __init__(self, words, cwd, log):
        self._log = log
        with log.open("w") as out:
            self._popen = subprocess.Popen(
                words,
                cwd=cwd,
                stdout=out,
                stderr=subprocess.STDOUT,
                env=ENVIRONMENT,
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

    def __init__(self, fleet, name, path, *options, then="true", file="site.conf"):
        self.home = fleet.home / name
        self.home.mkdir(exist_ok=True)
        (self.home / "ran").touch()
        command = f"head -n 1 live/{shlex.quote(file)} | cut -c 1-40 >> ran; {_HOLD}; {then}"
        words = ["follow", path, "live", "--report", "/hosts", "--pause", "0", *options, *fleet.login("web")]
        self.process = fleet.spawn(*_ZKSTORE, *words, "--", "sh", "-c", command, cwd=self.home)

    @property
    def ran(self):
        return (self.home / "ran").read_text().splitlines()

    def hold(self):
        (self.home / "hold").touch()

    def release(self):
        (self.home / "hold").unlink()


class Fleet:
    """`admin` is a kazoo client with the pusher's and the followers' logins. The ACLs are those of the manual."""

    def __init__(self, servers, admin, home):
        self._servers = servers
        self._processes = []
        self.admin = admin
        self.home = home
        admin.add_auth("digest", "web:pw")
        admin.create("/shop", acl=SHOP_ACL)
        admin.create("/hosts", acl=acl(web="cdrwa", ops="r", watcher="r"))
        admin.create("/hosts/trials", acl=SHOP_ACL)

    def close(self):
        for process in self._processes:
            process.kill()

    def login(self, user):
        return "--server", self._servers, "--auth", f"digest:{user}:pw"

    def spawn(self, *words, cwd=None):
        self._processes.append(Process(words, cwd or self.home, self.home / f"{len(self._processes)}.log"))
        return self._processes[-1]

    def zkstore(self, *words, user="ops"):
        return self.spawn(*_ZKSTORE, words[0], *self.login(user), *words[1:])

    def push(self, files, *options, path="/shop/app", folder="config"):
        write(self.home / folder, {name: f"{text}\n".encode() for name, text in files.items()})
        return self.zkstore("push", folder, path, "--apply", *options)

    def follow(self, count, *options, path="/shop/app", name="web", **keywords):
        """Start followers, and wait until they have reported their first attempts."""
        before = len(self.reports())
        hosts = [Host(self, f"{name}{number}", path, *options, **keywords) for number in range(count)]
        wait_until(lambda: sum(bool(each.zxid) for each in self.reports()) == before + count, hosts[0].process.said)
        return hosts

    def reports(self):
        return [Report.decode(self.admin.get(f"/hosts/{name}")[0]) for name in self._member_names()]

    def _member_names(self):
        return [name for name in self.admin.get_children("/hosts") if name != "trials"]

    def stored(self, name="site.conf"):
        return self.admin.get(f"/shop/app/{name}")[0].decode().strip()
