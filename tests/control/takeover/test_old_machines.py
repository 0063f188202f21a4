"""The control script for an old machine's shell, run against a process that stands in for ZooKeeper."""

import os
import socket
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import suppress
from pathlib import Path

import pytest
import trio

from tests.waiting import wait_until
from zkstore.control.takeover import old_machines
from zkstore.control.takeover.old_machines import MachineAccess, MachineError, OldServer
from zkstore.control.takeover.old_settings import OldFiles
from zkstore.control.takeover.remote_script import (
    ProcessLocator,
    control_script,
    disable_instructions,
    restart_instructions,
)

pytestmark = pytest.mark.thorough

HOLD_MS = 1_500
LIKE_SSH = """sh -c 'exec sh -c "$*"' ssh"""
FOLLOWER = "import socket, sys, time; s = socket.create_connection(('127.0.0.1', int(sys.argv[1]))); time.sleep(3600)"


class Machine:
    """A fake follower, connected to a local fake leader, and the shells that control it."""

    def __init__(self, path: Path) -> None:
        self._leader = socket.create_server(("127.0.0.1", 0))
        self.port = self._leader.getsockname()[1]
        self.follower = subprocess.Popen([sys.executable, "-c", FOLLOWER, str(self.port)])
        self._link, _ = self._leader.accept()
        self._pid_file = path / "zookeeper.pid"
        self._pid_file.write_text(f"{self.follower.pid}\n")
        self._shells: list[subprocess.Popen[str]] = []

    def shell(
        self, place: ProcessLocator | None = None, commands: str = ""
    ) -> tuple[subprocess.Popen[str], Callable[[str], str]]:
        """Start a shell with `commands` first on its PATH. Return it with its reply to the word, or its own first
        output.
        """
        script = control_script(place or ProcessLocator(pid_file=str(self._pid_file)), HOLD_MS)
        environ = {**os.environ, "PATH": f"{commands}:{os.environ['PATH']}"}
        shell = subprocess.Popen(
            ["sh", "-c", script], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, env=environ
        )
        self._shells.append(shell)

        def say(word: str) -> str:
            assert shell.stdin is not None and shell.stdout is not None
            if word:
                print(word, file=shell.stdin, flush=True)
            return shell.stdout.readline().strip()

        assert say("") == "here"
        return shell, say

    def is_stopped(self) -> bool:
        return Path(f"/proc/{self.follower.pid}/stat").read_text().rpartition(") ")[2].startswith("T")

    def wait_until_it_runs(self) -> None:
        wait_until(lambda: not self.is_stopped(), "it stands still for ever")

    def close(self) -> None:
        self.follower.kill()
        self.follower.wait()
        for shell in self._shells:
            shell.kill()
            shell.wait()
            for stream in (shell.stdin, shell.stdout):
                with suppress(OSError):
                    assert stream is not None
                    stream.close()
        self._link.close()
        self._leader.close()


@pytest.fixture
def machine(tmp_path: Path) -> Iterator[Machine]:
    found = Machine(tmp_path)
    yield found
    found.close()


def test_a_follower_of_the_leader_is_suspended_and_killed(machine: Machine) -> None:
    _, say = machine.shell()
    assert say("fence") == "fenced"
    assert say(f"look {machine.port:04X}") == "follows"
    assert say("stop") == "stopped"
    assert machine.is_stopped()
    assert say("kill") == "killed"
    assert machine.follower.wait() == -9


def test_a_follower_of_another_leader_keeps_running(machine: Machine) -> None:
    _, say = machine.shell()
    assert say("look 0001") == "astray"
    assert say("stop") == "astray"
    machine.wait_until_it_runs()


def test_a_server_not_killed_in_time_resumes_and_is_not_killed_later(machine: Machine) -> None:
    shell, say = machine.shell()
    say(f"look {machine.port:04X}")
    assert say("stop") == "stopped"
    assert say("") == "running"
    machine.wait_until_it_runs()
    assert shell.stdin is not None
    print("kill", file=shell.stdin, flush=True)
    shell.stdin.close()
    assert shell.wait() == 0
    assert machine.follower.poll() is None


@pytest.mark.parametrize("dies", [True, False])
def test_a_server_resumes_after_the_hold_time_even_if_its_shell_dies(machine: Machine, dies: bool) -> None:
    shell, say = machine.shell()
    say(f"look {machine.port:04X}")
    before_s = time.monotonic()
    assert say("stop") == "stopped"
    assert shell.stdin is not None
    if dies:
        shell.kill()
    else:
        shell.stdin.close()
    machine.wait_until_it_runs()
    assert time.monotonic() - before_s >= HOLD_MS / 1000


def test_a_resumed_server_can_be_suspended_again_for_the_full_time(machine: Machine) -> None:
    shell, say = machine.shell()
    _, say_later = machine.shell()
    for each in (say, say_later):
        each(f"look {machine.port:04X}")
    assert say("stop") == "stopped"
    assert say("go") == "running"
    assert shell.stdin is not None
    shell.stdin.close()
    time.sleep(HOLD_MS / 3000)
    before_s = time.monotonic()
    assert say_later("stop") == "stopped"
    machine.wait_until_it_runs()
    assert time.monotonic() - before_s >= HOLD_MS / 1000


def test_a_server_that_has_ended_by_itself_is_not_waited_for(machine: Machine, tmp_path: Path) -> None:
    sleeps = tmp_path / "sleeps"
    sleeps.touch()
    (tmp_path / "sleep").write_text(f'#!/bin/sh\necho "$1" >> {sleeps}\nexec /bin/sleep "$1"\n')
    (tmp_path / "sleep").chmod(0o755)
    _, say = machine.shell(commands=str(tmp_path))
    say(f"look {machine.port:04X}")
    machine.follower.kill()
    machine.follower.wait()
    assert say("stop") == "astray"
    assert say("pause") == "paused"
    assert say("end") == "killed"
    assert "0.01" not in sleeps.read_text().split(), "the shell polled for a process that was gone"


def test_the_leader_is_killed_without_being_suspended(machine: Machine) -> None:
    _, say = machine.shell()
    assert say("end") == "killed"
    assert machine.follower.wait() == -9


def test_the_leader_may_be_paused_before_it_is_ended(machine: Machine) -> None:
    _, say = machine.shell()
    assert say("pause") == "paused"
    assert machine.is_stopped()
    assert say("end") == "killed"
    assert machine.follower.wait() == -9


def test_a_paused_leader_resumes_without_a_command(machine: Machine) -> None:
    shell, say = machine.shell()
    assert say("pause") == "paused"
    assert shell.stdin is not None
    shell.stdin.close()
    machine.wait_until_it_runs()


@pytest.mark.parametrize(
    ("words", "orders"),
    [
        ([], []),
        (["fence"], ["update --restart=no zk1", "update --restart=always zk1"]),
        (["fence", "end"], ["update --restart=no zk1"]),
        (["fence", "revive"], ["update --restart=no zk1", "update --restart=always zk1", "start zk1"]),
    ],
)
def test_a_container_is_started_again_unless_it_was_ended(
    machine: Machine, tmp_path: Path, words: list[str], orders: list[str]
) -> None:
    said = tmp_path / "said"
    said.touch()
    docker = tmp_path / "docker"
    docker.write_text(
        f"""#!/bin/sh
case $1 in
inspect) case $3 in *Pid*) echo {machine.follower.pid} ;; *) echo always ;; esac ;;
*) echo "$*" >>{said} ;;
esac
"""
    )
    docker.chmod(0o755)
    shell, say = machine.shell(ProcessLocator(container="zk1"), str(tmp_path))
    for word in words:
        if word == "revive":
            machine.follower.kill()
            machine.follower.wait()
        assert say(word) == {"fence": "fenced", "end": "killed", "revive": "noted"}[word]
    assert shell.stdin is not None
    shell.stdin.close()
    assert shell.wait() == 0
    assert said.read_text().splitlines() == orders


def test_a_service_is_disabled_and_enabled_again(tmp_path: Path) -> None:
    script = control_script(ProcessLocator(service="zookeeper"), HOLD_MS)
    assert "/etc/systemd/system/zookeeper.service.d" in script and "Restart=no" in script
    mocks = """systemctl() { echo "$1 $2"; }; rm() { echo "rm $2"; }; docker() { echo "docker $1 $2"; }"""
    service = ProcessLocator(service="my zk")
    advice = (
        disable_instructions(service),
        restart_instructions(service),
        disable_instructions(ProcessLocator(container="zk")),
    )
    assert subprocess.check_output(["sh", "-ec", "\n".join([mocks, *advice])], text=True).splitlines() == [
        "disable my zk.service",
        "rm /etc/systemd/system/my zk.service.d/zkstore-takeover.conf",
        "daemon-reload ",
        "enable my zk.service",
        "restart my zk.service",
        "docker rm zk",
    ]
    assert subprocess.run(["sh", "-n", "-c", script], check=False).returncode == 0
    assert (
        subprocess.run(["sh", "-n", "-c", control_script(ProcessLocator(container="zk"), 1)], check=False).returncode
        == 0
    )


def command(path: Path, text: str) -> None:
    path.write_text(f"#!/bin/sh\n{text}\n")
    path.chmod(0o755)


def test_a_service_without_a_main_process_is_found_in_its_control_group(machine: Machine, tmp_path: Path) -> None:
    group = Path("/proc/self/cgroup").read_text().splitlines()[-1].split(":", 2)[2]
    command(tmp_path / "systemctl", f"case $3 in MainPID) echo 0 ;; ControlGroup) echo '{group}' ;; esac")
    command(tmp_path / "pgrep", f"echo {machine.follower.pid}")
    _, say = machine.shell(ProcessLocator(service="zookeeper"), str(tmp_path))
    assert say(f"look {machine.port:04X}") == "follows"
    command(tmp_path / "systemctl", "case $3 in MainPID) echo 0 ;; ControlGroup) echo /another.service ;; esac")
    with pytest.raises(AssertionError, match="absent"):
        machine.shell(ProcessLocator(service="zookeeper"), str(tmp_path))


@pytest.mark.parametrize(("policy", "answer"), [("", "able"), ("no", "able"), ("always", "restarts")])
def test_podman_4_does_for_a_container_without_a_restart_policy(
    machine: Machine, tmp_path: Path, policy: str, answer: str
) -> None:
    """This test stands for the container's first process, of which ZooKeeper is a child."""
    command(tmp_path / "docker", f"case $3 in *Pid*) echo {os.getpid()} ;; *Policy*) echo {policy} ;; *) false ;; esac")
    _, say = machine.shell(ProcessLocator(container="zk1"), str(tmp_path))
    assert say(f"look {machine.port:04X}") == "follows"
    assert say("check") == answer
    assert say("fence") == ("fenced" if answer == "able" else "unfenced")


@pytest.mark.parametrize(
    ("run", "pid_file", "follows", "objection"),
    [
        ("sh -c", "zookeeper.pid", True, ""),
        ("env", "zookeeper.pid", True, ""),
        (f"{LIKE_SSH} env", "zookeeper.pid", True, ""),
        (f"{LIKE_SSH} env sh -c", "zookeeper.pid", True, ""),
        ("sh -c", "zookeeper.pid", False, "it does not follow the leader. Try again once it does"),
        ("sh -c", "wrong.pid", True, "no running ZooKeeper is found there (cat: "),
        ("no-such-ssh {host}", "zookeeper.pid", True, "no-such-ssh cannot be run"),
        ("sh -c 'echo no route to {host} >&2'", "zookeeper.pid", True, "has ended (no route to zk1). Check"),
        ("sh -c 'echo Welcome'", "zookeeper.pid", True, "the shell there answers 'Welcome'"),
    ],
)
def test_a_plan_checks_each_old_machine_and_says_in_one_line_what_is_wrong(
    machine: Machine,
    tmp_path: Path,
    capfd: pytest.CaptureFixture[str],
    run: str,
    pid_file: str,
    follows: bool,
    objection: str,
) -> None:
    server = OldServer(1, "zk1", 2888, 3888, is_voter=True)
    leader = OldServer(2, "zk2", machine.port if follows else 1, 3888, is_voter=True)
    found = trio.run(objections, server, leader, run, ProcessLocator(str(tmp_path / pid_file)))
    assert [objection in each and "\n" not in each for each in found] == ([True] if objection else [])
    assert not machine.is_stopped()
    assert capfd.readouterr().err == ""


async def objections(server: OldServer, leader: OldServer, run: str, locator: ProcessLocator) -> list[str]:
    try:
        async with old_machines.open_all([server], MachineAccess(run, None, locator), 0, print) as (shell,):
            await shell.check(leader)
    except MachineError as error:
        return [str(error)]
    return []


def test_only_a_process_that_listens_at_the_quorum_port_is_taken_for_the_leader(
    machine: Machine, tmp_path: Path
) -> None:
    leader = OldServer(2, "zk2", machine.port, 3888, is_voter=True)
    pid_file = tmp_path / "zookeeper.pid"
    (objection,) = trio.run(objections, leader, leader, "sh -c", ProcessLocator(str(pid_file)))
    assert "is not the leader" in objection
    pid_file.write_text(f"{os.getpid()}")
    assert trio.run(objections, leader, leader, "sh -c", ProcessLocator(str(pid_file))) == []


def test_no_choice_is_made_between_two_zookeepers_on_one_machine(machine: Machine, tmp_path: Path) -> None:
    command(tmp_path / "pgrep", f"echo {machine.follower.pid}; echo {os.getpid()}")
    _, say = machine.shell(ProcessLocator(), str(tmp_path))
    assert say("check") == "several"


@pytest.mark.parametrize("shows_secrets", [True, False])
def test_the_settings_are_read_from_the_process_and_its_files(tmp_path: Path, shows_secrets: bool) -> None:
    (tmp_path / "zoo.cfg").write_text(f"dataDir = {tmp_path} \r\ndynamicConfigFile=more\nssl.keyStore.password=sesame")
    (tmp_path / "more").write_text("server.7=a:1:2\n")
    (tmp_path / "myid").write_text("7\n")
    (tmp_path / "my jaas").write_text("sesame")
    (tmp_path / "arguments").write_text('-Xmx1g "-Db=2 3"\n')
    jaas = "-Djava.security.auth.login.config=my jaas"

    async def read() -> OldFiles:
        script = control_script(ProcessLocator(str(tmp_path / "pid")), 0, shows_secrets=shows_secrets)
        async with old_machines.open_shell(OldServer(7, "a", 1, 2, is_voter=True), "sh -c", script) as shell:
            assert await shell.receive() == "here"
            return await shell.read_files()

    with subprocess.Popen(
        ["java", "-c", "read line", "@arguments", jaas, "QuorumPeerMain", "zoo.cfg"],
        executable="/bin/sh",
        stdin=subprocess.PIPE,
        cwd=tmp_path,
        env={"JAVA_TOOL_OPTIONS": "-Da=1 -Xms1g"},
    ) as java:
        (tmp_path / "pid").write_text(f"{java.pid}")
        files = trio.run(read)
    assert files.options.splitlines() == ["-Da=1", "-Db=2 3", jaas]
    assert (files.myid, list(files.server_lines())) == ("7\n", [7])
    assert "".join(files).count("sesame") == (2 if shows_secrets else 0)
