"""The servers that the benchmark measures: how each is configured, started, watched and stopped.

Both read the same zoo.cfg and keep their data below the same directory; fsync stays on in both.
"""

from __future__ import annotations

import compileall
import os
import signal
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path

from tools.harness import load, old_releases
from tools.harness.load_requests import GET_DATA, read_request
from tools.harness.servers.process import START_S_MAX, ServerProcess
from zkstore.testing.ports import free_ports

APACHE_ENVIRONMENT = Path("/usr/share/zookeeper/bin/zkEnv.sh")
APACHE_MAIN = "org.apache.zookeeper.server.quorum.QuorumPeerMain"
CHECKOUT = Path(__file__).resolve().parents[3]

SUPER_CREDENTIAL = b"super:secret"
"""The super user's login, on servers where a test has to read or delete znodes regardless of their ACLs."""

POLL_S = 0.002
"""How often a starting server is asked: the error of a start's time."""

PROBE_S = 0.05
"""When a starting server that does not answer is asked again, on a new connection."""

ANSWER_S = 3.0
"""How long a server that is well may take to answer a four-letter word."""

IDLE_S, IDLE_SHARE, IDLE_LOOKS_MAX = 0.5, 0.1, 60
"""A server is idle once it has used less than this share of a processor for so long."""

BRIEF_JAVA = (
    *("-XX:-UsePerfData", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC"),
    *("-XX:+UnlockDiagnosticVMOptions", "-XX:-BytecodeVerificationRemote"),
    *("-XX:Tier3InvocationThreshold=1000", "-XX:Tier3MinInvocationThreshold=500", "-XX:Tier3CompileThreshold=6000"),
)
"""Java's options where nobody measures: it begins sooner, and leaves nothing in /tmp when it is killed."""


class ContestantError(Exception):
    """A server did not start, or died; the message names its log."""


@dataclass(frozen=True, slots=True)
class Contestant:
    """A server program: its name in the table, the command that a zoo.cfg is appended to, settings of its own.

    `environment` holds variables of its own. `code` is the folder from which it imports zkstore.
    """

    name: str
    command: list[str]
    settings: dict[str, str] = field(default_factory=dict)
    environment: dict[str, str] = field(default_factory=dict)
    code: Path = CHECKOUT


@dataclass(frozen=True, slots=True)
class Match:
    """The two programs that are compared; `theirs` is None where Apache ZooKeeper is not installed, or not wanted."""

    ours: Contestant
    theirs: Contestant | None

    def contenders(self) -> list[Contestant]:
        """Ours first."""
        return [self.ours, *([self.theirs] if self.theirs else [])]


@dataclass(frozen=True, slots=True)
class Memory:
    """What a process holds, in MiB: all resident pages, and those that are no file's."""

    resident_mib: float
    anonymous_mib: float


def zkstore(command: list[str] | None = None, *, is_pure: bool = False) -> Contestant:
    """This checkout's server, or whatever `command` starts; without the compiled passes if it `is_pure`."""
    environment = {"ZKSTORE_COMPILED": "false"} if is_pure else {}
    return Contestant("zkstore", command or [sys.executable, "-m", "zkstore", "serve"], environment=environment)


def release(commit: str, kept: Path) -> Contestant:
    """The server of an earlier commit, unpacked below `kept`. It runs in Python alone. Raises NoHistoryError."""
    code = old_releases.code_of(commit, kept)
    compileall.compile_dir(code, quiet=1)  # Its first start would otherwise be slower and heavier than a user's.
    return Contestant("release", zkstore().command, code=code)


def apache(command: str | None = None) -> Contestant | None:
    """Debian's Apache ZooKeeper with the Java options of its own start script; None where it is not installed.

    Or what `command` starts, as a shell reads it, when a zoo.cfg is appended.
    """
    settings = {"admin.enableServer": "false"}
    if command is not None:
        return Contestant("Apache", ["sh", "-c", f'exec {command} "$0"'], settings)
    if not APACHE_ENVIRONMENT.exists():
        return None
    script = '. "$0" && printf "%s\\n%s\\n" "$JAVA" "$CLASSPATH"'
    shell = subprocess.run(["sh", "-c", script, str(APACHE_ENVIRONMENT)], capture_output=True, text=True, check=True)
    java, classpath = shell.stdout.splitlines()
    if not os.access(java, os.X_OK):
        return None
    # zkServer.sh sets no heap size either: the JVM takes up to a quarter of the machine's memory.
    options = ["-XX:+HeapDumpOnOutOfMemoryError", "-XX:OnOutOfMemoryError=kill -9 %p"]
    return Contestant("Apache", [java, *options, "-cp", classpath, APACHE_MAIN], settings)


def zoo_cfg(data_dir: Path, port: int, snap_count: int, settings: dict[str, str]) -> str:
    """The text of the configuration that all contestants share, and `settings` after it."""
    lines = {
        "dataDir": str(data_dir),
        "clientPort": str(port),
        "clientPortAddress": "127.0.0.1",
        "tickTime": "2000",
        "maxClientCnxns": "0",
        "4lw.commands.whitelist": "*",
        "snapCount": str(snap_count),
        **settings,
    }
    return "".join(f"{key}={value}\n" for key, value in lines.items())


def parse_memory(status: str) -> Memory:
    """The figures of a `/proc/PID/status` text."""
    fields = dict(line.split(":", 1) for line in status.splitlines() if ":" in line)
    resident, anonymous = (int(fields[key].split()[0]) / 1024 for key in ("VmRSS", "RssAnon"))
    return Memory(resident, anonymous)


def processor_s(pid: int) -> float:
    """What a process has used of the processors, all of its threads together."""
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def four_letter_word(address: tuple[str, int], word: bytes, patience_s: float = ANSWER_S) -> bytes:
    """A server's whole answer to a four-letter word. Raises OSError if it does not come so soon."""
    with socket.create_connection(address, timeout=patience_s) as sock:
        sock.sendall(word)
        return b"".join(iter(lambda: sock.recv(4096), b""))


def is_serving(address: tuple[str, int]) -> bool:
    """Whether a server says at once that it serves; to be asked again and again while it starts."""
    try:
        return b"Mode:" in four_letter_word(address, b"srvr", PROBE_S)
    except OSError:
        return False


@contextmanager
def scratch(parent: Path | None) -> Iterator[Path]:
    """A directory for servers' data, removed afterwards; below `parent`, which is made where it is missing."""
    if parent is not None:
        parent.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(prefix="zkstore-measured-", dir=parent, ignore_cleanup_errors=True) as path:
        yield Path(path)


class RunningServer:
    """One running server; use as a context manager, which stops it."""

    def __init__(
        self,
        contestant: Contestant,
        home: Path,
        *,
        snap_count: int = 100_000,
        port: int | None = None,
        settings: dict[str, str] | None = None,
    ) -> None:
        self.contestant = contestant
        self.address = ("127.0.0.1", port or free_ports(1)[0])
        data_dir = home / "data"
        data_dir.mkdir(parents=True, exist_ok=True)
        config = home / "zoo.cfg"
        config.write_text(zoo_cfg(data_dir, self.address[1], snap_count, {**contestant.settings, **(settings or {})}))
        python_path = filter(None, [str(contestant.code), os.environ.get("PYTHONPATH")])
        environment = {**os.environ, **contestant.environment, "PYTHONPATH": os.pathsep.join(python_path)}
        environment.pop("PYTHONDONTWRITEBYTECODE", None)  # An installed package is compiled.
        command = [*contestant.command, str(config)]
        self._process = ServerProcess(
            command, home / "server.log", program=None, environ=environment, prefix=(), cwd=home
        )
        self._began = time.perf_counter()
        self._process.start()

    @property
    def addresses(self) -> list[load.Address]:
        """Its one address, as an ensemble has several."""
        return [self.address]

    def __enter__(self) -> RunningServer:
        return self

    def __exit__(self, *_: object) -> None:
        self.stop()

    def wait_until_answers(self, path: bytes = b"/", poll_s: float = POLL_S) -> float:
        """Wait for the first answer to a getData of `path`; seconds since the process was started.

        A session is opened only when `srvr` names a mode: an Apache server accepts connections before it
        serves, and leaves some of those without an answer for good.
        """
        while True:
            try:
                if not is_serving(self.address):
                    raise ConnectionRefusedError("not serving yet")
                with load.caller(self.address) as client:
                    error, _ = client.call(read_request(1, GET_DATA, path))
                    seconds = time.perf_counter() - self._began
            except (OSError, load.LoadError):
                self._check_starting()
                time.sleep(poll_s)
                continue
            if error:
                raise ContestantError(f"{self.contestant.name} answers error {error} for {path.decode()}")
            return seconds

    def wait_until_idle(self) -> None:
        """Wait until it has finished its work in the background, or for half a minute."""
        for _ in range(IDLE_LOOKS_MAX):
            before_s = self.processor_s()
            time.sleep(IDLE_S)
            if self.processor_s() - before_s < IDLE_S * IDLE_SHARE:
                return

    def _check_starting(self) -> None:
        status = self._process.exit_code
        if status is not None:
            tail = self._process.log().decode(errors="replace")[-2000:]
            raise ContestantError(f"{self.contestant.name} ended with status {status} while starting; it said:\n{tail}")
        if time.perf_counter() - self._began > START_S_MAX:
            raise ContestantError(f"{self.contestant.name} did not answer within {START_S_MAX:.0f} s")

    def memory(self) -> Memory:
        """What the process holds now."""
        return parse_memory(Path(f"/proc/{self._process.pid}/status").read_text())

    def peak_mib(self) -> float:
        """The most that the process has ever held, its files' pages included."""
        status = Path(f"/proc/{self._process.pid}/status").read_text()
        return int(status.partition("VmHWM:")[2].split()[0]) / 1024

    @property
    def pid(self) -> int:
        """Of its process."""
        return self._process.pid

    def processor_s(self) -> float:
        """What the process has used of the processors, all of its threads together."""
        return processor_s(self._process.pid)

    def written_bytes(self) -> int:
        """What the process has had written to disks since its start."""
        fields = dict(line.split(": ") for line in Path(f"/proc/{self._process.pid}/io").read_text().splitlines())
        return int(fields["write_bytes"])

    def kill(self, signal_number: signal.Signals = signal.SIGKILL) -> None:
        """Send a signal, and do not wait."""
        self._process.send(signal_number)

    def stop(self) -> None:
        """Stop in order (SIGTERM), or at once if that takes too long."""
        self._process.stop()
