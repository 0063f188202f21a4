"""An operator's steps, drawn at random, on machines with real systemd, ssh and sudo, while clients write.

A seed begins an ensemble with drawn settings, and draws ten steps: changes by `zkstore init`, hosts that are down or
dead, and a deploy that is interrupted. The operator then does what the commands print. No acknowledged write may be
lost, writes may pause only if a message says so, and deploy.sh may exit with 0 only if the hosts and the committed
members match the folder. An ensemble with a quorum must not force its members.

TESTS_DEPLOY_SEED is the first seed (by default, a fresh one), and TESTS_DEPLOY_STEPS the number of steps in all.
"""

import json
import os
import random
import re
import shutil
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from itertools import pairwise
from pathlib import Path
from shlex import quote

import pytest

from tests.provisioning.machines import LINK_INSTEAD_OF_PIP, USER, Machine, booted
from tests.waiting import wait_until
from tools.harness import old_releases

HOSTS = [f"zk{number}" for number in range(1, 9)]
SERVERS_MAX = 6
STEPS_PER_SEED = 10
PAUSE_S_MAX = 40
"""Elections are far shorter, even on a busy machine. A quorum that stays lost shows without a clock."""

ENVIRONMENT = ". .venv/bin/activate; export ZKSTORE_PROFILE=$PWD/ensemble/client-super\n"
WIPE = """
systemctl disable --now zkstore zkstore-backup.timer zkstore-backup || true
rm -rf /etc/zkstore* /var/lib/zkstore* /etc/systemd/system/zkstore* /opt/zkstore/bin /usr/local/bin/zkstore
systemctl daemon-reload"""
GIVE_UP = r"Only if you give up those writes, run `(.*?)` on ([\w ]+), and then"
OWN_PROGRAM = "/opt/.venv/bin/zkstore"
SHELL = "zkstore shell --auth sasl:bob:builder --auth-file ensemble/private/super.auth"
SETTINGS = (
    "secureClientPortAddress={address}",
    "sessionRequireClientSASLAuth=true",
    "clientPort=2181\nclientPortAddress={address}",
    "4lw.commands.whitelist=ruok",
    "localSessionsEnabled=true\nlocalSessionsUpgradingEnabled=true",
    "maxClientCnxns=10",
)

# Each host has a client of its own, so that writes also reach servers that are no members any more.
WRITERS = """
import contextlib, itertools, logging, os, sys, threading, time
from zkstore.client import connect_blocking, read_profile
from zkstore.errors import ZkStoreError

def write(host):
    numbers, settings = itertools.count(), read_profile("writer") | {"servers": f"{host}:2281"}
    settings["auth"] = [("sasl", b"bob:builder")]
    while True:
        with contextlib.suppress(ZkStoreError, OSError), connect_blocking(**settings) as client:
            for number in numbers:
                client.create(f"/load/{host}-{number}")
                os.write(acknowledged, f"{host}-{number} {time.monotonic()}\\n".encode())
                time.sleep(0.5)
        time.sleep(1)

logging.disable()
acknowledged = os.open("acknowledged", os.O_WRONLY | os.O_APPEND)
for host in sys.argv[1:]:
    threading.Thread(target=write, args=(host,), daemon=True).start()
sys.stdin.read()
os._exit(0)
"""


def address_of(host: str) -> str:
    return f"10.0.0.{HOSTS.index(host) + 2}"


class Life:
    """One ensemble, and its operator.

    Attributes:
        down: the hosts that are off now. Those in `dead` never return.
        said: what the commands of the present step have printed.
    """

    def __init__(self, machines: dict[str, Machine], log: Path) -> None:
        self.machines, self.log = machines, log
        self.home = machines["laptop"].home
        self.down: set[str] = set()
        self.dead: set[str] = set()
        self.said = ""
        self.settings: list[str] = []

    def note(self, text: str) -> None:
        with self.log.open("a") as file:
            file.write(f"{time.strftime('%T')} {text}\n")

    def attempt(self, script: str) -> tuple[int, str]:
        self.note(f"$ {script}")
        code, output = self.machines["laptop"].attempt(ENVIRONMENT + script)
        self.note(f"exit code {code}\n{output[:6000]}")
        self.said += output
        return code, output

    def run(self, script: str) -> str:
        code, output = self.attempt(script)
        assert code == 0, f"{script}\n{output}"
        return output

    @property
    def servers(self) -> dict[str, int]:
        return json.loads((self.home / "ensemble/inventory.json").read_text())["servers"]

    @property
    def spare(self) -> list[str]:
        return [host for host in HOSTS if not (self.home / f"ensemble/server-{host}").exists()]

    def edit_settings(self) -> None:
        """Give each server the drawn settings. A new one has copied those of the first, with the wrong address."""
        for host in self.servers:
            file = self.home / f"ensemble/server-{host}/zoo.cfg"
            text = file.read_text()
            for line in "\n".join(self.settings).format(address=address_of(host)).splitlines():
                key = line.partition("=")[0]
                text, count = re.subn(rf"(?m)^{re.escape(key)}=.*", line, text)
                text += "" if count else f"{line}\n"
            file.write_text(text)

    # --- the hosts

    def route_to(self, host: str, change: str) -> None:
        """Spare the operator's commands their timeouts while a host is off."""
        self.machines["laptop"].run(f"ip route {change} unreachable {address_of(host)}", "root")

    def switch_off(self, host: str) -> None:
        self.note(f"{host} goes off")
        self.down.add(host)
        self.route_to(host, "replace")
        self.machines[host].run(
            "ip link set eth0 down; systemctl kill -s KILL zkstore; systemctl stop zkstore || true", "root"
        )

    def switch_on(self, host: str) -> None:
        self.note(f"{host} returns")
        self.down.remove(host)
        self.route_to(host, "delete")
        self.machines[host].run(
            "ip link set eth0 up; ! systemctl is-enabled zkstore || systemctl start zkstore", "root"
        )

    def wipe(self, host: str) -> None:
        self.machines[host].run(f"{WIPE}; ip link set eth0 up", "root")
        if host in self.down:
            self.down.remove(host)
            self.route_to(host, "delete")
        self.dead.discard(host)
        shutil.rmtree(self.home / f"ensemble/server-{host}", ignore_errors=True)

    def count_forced(self) -> int:
        journals = (self.machines[host].run("journalctl -q -u zkstore", "root") for host in HOSTS)
        return sum(each.count("continues without servers") for each in journals)

    # --- the clients

    def acknowledged(self) -> dict[str, float]:
        lines = (self.home / "acknowledged").read_text().split("\n")[:-1]
        return {name: float(at_s) for name, at_s in map(str.split, lines)}

    def await_writes(self) -> None:
        """Wait for a write that begins after this call. Each client has only one under way."""
        count = len(self.acknowledged()) + len(HOSTS)
        wait_until(lambda: len(self.acknowledged()) > count, "the ensemble takes no writes")

    @contextmanager
    def begun(self, chance: random.Random) -> Iterator[None]:
        hosts = " ".join(HOSTS[: chance.choice([1, 2, 3, 3, 3, 4, 5, 5, 6])])
        program = chance.choice(["", "--wheels last", *[f"--program {OWN_PROGRAM}"] * 2])
        self.run(f"rm -rf ensemble writer; zkstore init {hosts} --client load {program}")
        self.run("for folder in ensemble/server-*; do echo 'bob = builder' > $folder/users; done")
        self.settings = [each for each in SETTINGS if chance.random() < 0.4]
        self.settings.append("java.security.auth.login.config=/etc/zkstore/users")
        self.note(f"settings: {self.settings}")
        self.edit_settings()
        self.run(f"sh ensemble/deploy.sh; zkstore status --wait 2m; {SHELL} create /load '' x509:CN=load:cdrwa")
        self.run("cp -r ensemble/client-load writer; : > acknowledged")
        command = self.machines["laptop"].command(f".venv/bin/python -c {quote(WRITERS)} {' '.join(HOSTS)}")
        with subprocess.Popen(command, stdin=subprocess.PIPE):
            self.await_writes()
            yield
        for host in HOSTS:
            self.wipe(host)

    # --- a step

    def draw_change(self, chance: random.Random) -> str:
        """Return options for `zkstore init`."""
        servers, spare = list(self.servers), self.spare

        def some(hosts: list[str], count_max: int) -> list[str]:
            return chance.sample(hosts, chance.randint(1, count_max))

        kinds = ["revoke", "rotate", "renew"] + ["upgrade", "roll back"] * 2 * (self.home / "ensemble/wheels").exists()
        kinds += ["add"] * 3 * (bool(spare) and len(servers) < SERVERS_MAX)
        kinds += ["remove"] * 3 * (len(servers) > 1) + ["replace"] * 3 * (bool(spare) and len(servers) > 1)
        match chance.choice(kinds):
            case "add":
                return " ".join(["--add", *some(spare, min(len(spare), SERVERS_MAX - len(servers)))])
            case "remove":
                return " ".join(["--remove", *some(servers, len(servers) - 1)])
            case "replace":
                pairs = zip(some(servers, min(len(spare), len(servers))), spare, strict=False)
                return " ".join(f"--replace {old} {new}" for old, new in pairs)
            case "revoke":
                return f"--revoke {chance.choice([*servers, 'super'])}"
            case "rotate":
                return " ".join(["--rotate", *some(["secret", "password"], 2)])
            case "renew":
                return "--renew"
            case "upgrade":
                return "--upgrade"
        return "--wheels last"

    def step(self, chance: random.Random) -> str:
        """Draw a step, carry it out, and check the result. Return what it was."""
        before, forced, self.said, began_s = self.servers, self.count_forced(), "", time.monotonic()
        self.run("rm -rf copy; cp -a ensemble copy")
        story = []
        for _ in range(chance.choice([1, 1, 1, 2])):
            story.append(self.draw_change(chance))
            self.run(f"zkstore init {story[-1]}")
        leaving = [host for host in before if host not in self.servers]
        fate = chance.choice(["up", "up", "down", "dead"])
        if fate == "dead" and 0 < len(leaving) < len(before):
            self.dead = {*chance.sample(leaving, chance.choice([len(leaving), chance.randint(1, len(leaving))]))}
        off = sorted(self.dead) or ([chance.choice(list(before))] if fate != "up" and len(before) > 2 else [])
        for host in off:
            self.switch_off(host)
            story.append(f"{host} is {'dead' if self.dead else 'down'}")
            if 2 * len(self.down) < len(before):
                self.await_writes()  # All servers of the last quorum have all writes, so no loss is excused.
        has_quorum = 2 * len(self.down) < len(before)
        stops = re.findall(r"If (\w+) still runs, (.*?): (ssh .*)", self.said)
        for host, advice, command in stops:
            if host in before and len(leaving) < len(before) and (chance.random() < 0.5 or "first" in advice):
                self.attempt(command)
        interruption = ""
        if chance.random() < 0.3:
            interruption = f"timeout --preserve-status -s {chance.choice(['INT', 'KILL'])} {chance.randint(1, 20)} "
            story.append(interruption.strip())
        self.note(f"STEP from {' '.join(before)}: {'; '.join(story)}")
        self.deploy(chance, interruption, before, serves=has_quorum)
        members = re.findall(r"server\.(\d+)=(\w+)", self.attempt(f"{SHELL} --timeout 1m config")[1])

        retired = [host for host in HOSTS if host not in self.servers and host not in self.spare]
        for host in sorted(self.down - self.dead):
            self.switch_on(host)
        for command, host in re.findall(r"^  (ssh -t (\w+) .*)", self.said, re.MULTILINE):
            if host in before and host in retired and host not in self.dead:
                self.run(command)
        self.run("zkstore status --wait 2m")
        self.await_writes()
        self.check_that_no_write_is_lost()
        assert {host: int(number) for number, host in members} == self.servers, "deploy.sh has succeeded too early"
        times = sorted(at_s for at_s in self.acknowledged().values() if at_s > began_s)
        pause_s = max(later - earlier for earlier, later in pairwise([began_s, *times]))
        if has_quorum:
            assert self.count_forced() == forced, "members were forced, although a quorum ran"
            assert pause_s < PAUSE_S_MAX or re.search("writes (may )?pause", self.said)
        for host in retired:
            self.wipe(host)
        took_s = time.monotonic() - began_s
        return f"{len(before)} servers: {'; '.join(story)} ({took_s:.0f} s; longest pause: {pause_s:.0f} s)"

    def deploy(self, chance: random.Random, interruption: str, before: dict[str, int], *, serves: bool) -> None:
        """Deploy, and follow the advice, until deploy.sh succeeds. Each failure must have a cause that was drawn."""
        was_killed, last_wheel = False, next(self.home.glob("last/zkstore-*")).name
        while True:
            self.edit_settings()
            code, output = self.attempt(f"{interruption}sh ensemble/deploy.sh")
            if code == 0:
                break
            if serves:
                self.await_writes()
            if interruption and (code != 1 or "interrupted" in output):
                was_killed = code != 1
            elif was_killed and "another install.sh is running" in output:
                for host in HOSTS:
                    self.machines[host].run("flock /run/zkstore-install.lock true", "root")
                was_killed = False
            elif "Run `zkstore init --upgrade`" in output and any(self.home.glob(f"ensemble/wheels/{last_wheel}")):
                self.run("zkstore init --upgrade")
            elif "go back to your copy" in output and not before.keys() & self.servers.keys():
                self.run("rm -r ensemble; cp -a copy ensemble")
            elif "--replace OLD NEW" in output and self.down & {*self.servers} and self.spare and chance.random() < 0.4:
                (host,) = self.down & {*self.servers}
                if len(before.keys() & self.servers.keys()) > 1:
                    self.run(f"zkstore init --replace {host} {self.spare[0]}")
                else:
                    self.switch_on(host)
            elif not serves and self.down == self.dead and "remove the empty servers too" in output:
                self.run(f"zkstore init --remove {' '.join(self.servers.keys() - before.keys())}")
            elif not serves and self.down == self.dead and (advice := re.search(GIVE_UP, output)):
                for host in advice[2].split():  # The quorum is dead, so no leader will come.
                    self.run(f"ssh -t {host} '{advice[1]}'")
            else:
                assert self.down - self.dead, f"deploy.sh has failed without a cause:\n{output}"
                for host in sorted(self.down - self.dead):
                    self.switch_on(host)
            interruption = ""
        self.check_that_the_folder_is_in_force()

    def check_that_the_folder_is_in_force(self) -> None:
        assert not self.down & {*self.servers}, "deploy.sh has succeeded, although a host is down"
        for host in self.servers:
            self.machines[host].run("systemctl is-active zkstore", "root")
            for name in ("zoo.cfg", "secret", "server.pem", "crl.pem", "quorum-crl.pem", "key-changes"):
                installed = self.machines[host].run(f"cat /etc/zkstore/{name}", "root")
                assert installed == (self.home / f"ensemble/server-{host}/{name}").read_text(), f"{name} on {host}"

    def check_that_no_write_is_lost(self) -> None:
        acknowledged = self.acknowledged()
        for host in self.servers:
            listed = self.run(f"printf 'sync /load\\nls /load\\n' | {SHELL} --server {host} > listed")
            lost = acknowledged.keys() - {*re.findall(r"zk\d-\d+", (self.home / "listed").read_text())}
            assert not lost, f"{host} lacks {len(lost)} of {len(acknowledged)} acknowledged writes. {listed}"


@pytest.mark.heavy
@pytest.mark.long
def test_drawn_steps_lose_no_write_and_exit_codes_are_true(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    first_seed = int(os.environ.get("TESTS_DEPLOY_SEED") or random.SystemRandom().randrange(1_000_000))
    steps = int(os.environ.get("TESTS_DEPLOY_STEPS") or 2 * STEPS_PER_SEED)
    with booted(tmp_path, "laptop", *HOSTS) as machines:
        life = Life(machines, tmp_path / "operator.log")
        machines["laptop"].run(install := f"python3 -m venv --without-pip .venv{LINK_INSTEAD_OF_PIP}")
        for host in HOSTS:
            machines[host].run(f"cd /opt; umask 022; {install}", "root")
        shutil.copytree(old_releases.code_of(old_releases.RELEASES[-1], tmp_path), life.home / "last-code")
        machines["laptop"].run(f"chown -R {USER} last-code; chmod -R u+rwX last-code", "root")
        life.run("PYTHONPATH=last-code zkstore init --dir packed zk1; mv packed/wheels last")
        try:
            for seed, done in enumerate(range(0, steps, STEPS_PER_SEED), first_seed):
                with capsys.disabled(), life.begun(random.Random(seed)):
                    sys.stderr.write(f"\nTESTS_DEPLOY_SEED={seed}\n")
                    for number in range(min(STEPS_PER_SEED, steps - done)):
                        sys.stderr.write(f"step {number + 1}, {life.step(random.Random(f'{seed} {number}'))}\n")
        finally:
            journals = {host: machines[host].attempt("journalctl -q -u 'zkstore*'", "root")[1] for host in HOSTS}
            for host, journal in journals.items():
                (tmp_path / f"{host}.log").write_text(journal)
        assert not [host for host, journal in journals.items() if "Traceback" in journal]
