"""The image as people use it: built on Debian 13, run, stopped and restarted."""

import os
import shutil
import subprocess
import tempfile
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Final

import pytest

from tests import debian
from tests.waiting import wait_until

ROOT = Path(__file__).parents[3]
USUAL_BASE = (ROOT / "tools/image/Containerfile").read_text().partition("ARG BASE=")[2].split()[0]
LIMITS = ("--ulimit", "nofile=1024:4096", "--ulimit", "nproc=1000:1000")

COMPILED_AT_START: Final = (
    "/opt/zkstore/bin/python -v -c 'import zkstore.server.process' 2>&1 | grep -c 'code object from /' || true"
)
"""Counts the modules that Python has to compile. Precompiled ones have their names in quotes in its output."""

HEALTH_CHECKS_OF_OTHERS: Final = (
    "curl -s -m 2 http://localhost:8080/commands/ruok | grep error | grep null",
    "wget -qO- http://localhost:8080/commands/ruok | grep ruok",
    "curl -s http://localhost:8080/commands/stat | grep server_state",
    "wget -qO- localhost:8080/commands/stats | grep server_state",
    "curl -fs -o /only-root-may-write localhost:8080/commands/ruok",
    "nc -z localhost 2181",
    "exec 3<>/dev/tcp/localhost/2181",
    "cub zk-ready localhost:2181 30",
    "dub wait localhost 2181 30",
    "zookeeper-shell localhost:2181 <<< 'ls /' | tail -n 1 | grep zookeeper",
    "/opt/bitnami/scripts/zookeeper/healthcheck.sh",
    "/opt/bitnami/zookeeper/bin/zkServer.sh status",
    "/opt/bitnami/zookeeper/bin/zkCli.sh ls /",
    'curl -fs -H "Authorization: Bearer $(zkstore link --token)" localhost:8080/commands/connections',
)
OF_OPERATORS: Final = (
    *("status --versions", "top --once", "scrub", "limit /app 5 --for 1m", "limits --server localhost:2181"),
    *("refuse 10.0.0.9", "lift 10.0.0.9", "lock /lock -- true", "backup /data /now.zkb", "inspect /data ls /"),
    "init --dir /ensemble zk1",
)
STARTS_OF_OTHERS: Final = (
    "/etc/confluent/docker/run",
    "zookeeper-server-start /etc/kafka/zookeeper.properties",
    "/opt/bitnami/scripts/zookeeper/entrypoint.sh /opt/bitnami/scripts/zookeeper/run.sh",
)

Podman = Callable[..., str]


@pytest.fixture
def podman() -> Iterator[Podman]:
    """Yield a function that runs podman with private storage, and returns its output."""
    if shutil.which("podman") is None:
        pytest.skip("needs podman")
    with tempfile.TemporaryDirectory() as own:  # Podman limits this path to 50 characters.
        engine = ["podman", "--root", f"{own}/images", "--runroot", f"{own}/run", "--cgroup-manager=cgroupfs"]
        if runc := shutil.which("runc", path=f"{os.environ['PATH']}:/usr/sbin"):  # crun refuses hybrid cgroups.
            engine += ["--runtime", runc]
        yield lambda *words: output(*engine, *words)
        subprocess.run([*engine, "rm", "--force", "--all"], capture_output=True, check=False)
        subprocess.run([*engine, "rmi", "--force", "--all"], capture_output=True, check=False)


def output(*command: str) -> str:
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    assert done.returncode == 0, f"{command}: {done.stdout[-2000:]}{done.stderr[-2000:]}"
    return done.stdout


def need(podman: Podman, base: str) -> None:
    """Skip the test if podman cannot run any container."""
    try:
        podman("run", "--rm", "--network", "none", *LIMITS, base, "true")
    except AssertionError as error:
        pytest.skip(f"podman cannot run a container here: {error}")


def build(podman: Podman, folder: Path) -> None:
    """Build on a new Debian 13 if one can be made, so that no registry is needed, or else on the usual base."""
    base = USUAL_BASE
    if debian.can_bootstrap():
        base = "localhost/base"
        debian.bootstrap(folder / "base")
        output("tar", "-cf", str(folder / "base.tar"), "-C", str(folder / "base"), ".")
        podman("import", str(folder / "base.tar"), base)
    need(podman, base)
    command = ("build", "--layers=false", "--format", "docker", *LIMITS, "-f", "tools/image/Containerfile")
    podman(*command, "--network", "host", "--build-arg", f"BASE={base}", "-t", "zkstore", ".")


@pytest.mark.long
def test_the_usual_tutorial_commands_work_unchanged(podman: Podman, tmp_path: Path) -> None:
    build(podman, tmp_path)
    try_it(podman)
    give_it_a_folder_of_the_hosts(podman, tmp_path / "data")
    for start in STARTS_OF_OTHERS:
        start_as_others_do(podman, start)


def start_as_others_do(podman: Podman, start: str) -> None:
    podman("run", "-d", "--name", "my-zk", "--network", "none", *LIMITS, "localhost/zkstore", *start.split())
    await_serving(podman)
    assert "Uid:\t1000\t" in podman("exec", "my-zk", "cat", "/proc/1/status")
    podman("rm", "--force", "my-zk")


def try_it(podman: Podman) -> None:
    """Run the image with a read-only root file system and an unknown user."""
    hardened = ("--read-only", "--read-only-tmpfs=false", "--user", "12345", "--network", "none")
    podman("run", "-d", "--name", "my-zk", *hardened, *LIMITS, "localhost/zkstore")
    await_serving(podman)
    podman("exec", "my-zk", "zkCli.sh", "create", "/test", "count=0")
    podman("exec", "my-zk", "bin/zkCli.sh", "set", "/test", "count=1")
    assert podman("exec", "my-zk", "sh", "-c", COMPILED_AT_START) == "0\n"
    assert "with the C extension (optimized build)" in podman("exec", "my-zk", "zkstore", "status", "--versions")
    assert podman("exec", "my-zk", "sh", "-c", "command -v gcc cc || true") == ""
    podman("stop", "my-zk")
    # it exited cleanly, and was not killed
    assert podman("inspect", "--format", "{{.State.ExitCode}}", "my-zk") == "0\n"
    podman("start", "my-zk")
    await_serving(podman)
    assert podman("exec", "my-zk", "zkCli.sh", "get", "/test").splitlines()[-1] == "count=1"
    podman("rm", "--force", "my-zk")


def give_it_a_folder_of_the_hosts(podman: Podman, folder: Path) -> None:
    """Mount a root-owned directory, like `./data:/data` in a compose file. The server must still not run as root."""
    folder.mkdir(mode=0o755)
    podman(
        "run", "-d", "--name", "my-zk", "--network", "none", *LIMITS, f"--volume={folder}:/data", "localhost/zkstore"
    )
    await_serving(podman)
    assert "Uid:\t1000\t1000\t1000\t1000" in podman("exec", "my-zk", "cat", "/proc/1/status")
    assert "Mode: standalone" in podman("exec", "my-zk", "sh", "-c", "echo srvr | nc localhost 2181")
    for check in HEALTH_CHECKS_OF_OTHERS:
        podman("exec", "my-zk", "bash", "-c", check)
    for command in OF_OPERATORS:
        podman("exec", "my-zk", "sh", "-c", f"zkstore {command}")
    podman("healthcheck", "run", "my-zk")
    # Without root, the files belong to a subordinate user, and pytest could not remove them.
    podman("exec", "my-zk", "chown", "-R", "0:0", "/data")
    podman("rm", "--force", "my-zk")


def await_serving(podman: Podman) -> None:
    status = ("exec", "my-zk", "sh", "-c", "zkServer.sh status || true")
    wait_until(lambda: "Mode: standalone" in podman(*status), lambda: podman("logs", "my-zk"))
