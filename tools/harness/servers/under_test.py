"""Configures, starts, monitors and stops the servers that the benchmarks measure.

zkstore and Apache read the same zoo.cfg, keep their data under the same directory, and both run with fsync on.
"""

import compileall
import filecmp
import os
import shutil
import signal
import socket
import subprocess
import sys
import sysconfig
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path

from tools.harness import load, old_releases
from tools.harness.load_requests import GET_DATA, read_request
from tools.harness.servers.process import ServerProcess
from zkstore import native
from zkstore.testing.ports import free_ports
from zkstore.testing.process import START_S_MAX

APACHE_ENVIRONMENT = Path("/usr/share/zookeeper/bin/zkEnv.sh")
APACHE_MAIN = "org.apache.zookeeper.server.quorum.QuorumPeerMain"
CHECKOUT = Path(__file__).resolve().parents[3]

COMPILED = native.STATE_DESCRIPTIONS[native.ExtensionState.USED]

SUPER_CREDENTIAL = b"super:secret"
"""The super user's login, on servers where a test has to read or delete znodes regardless of their ACLs."""

POLL_S = 0.002
"""How often a starting server is polled. This is the resolution of a measured startup time."""

PROBE_S = 0.05
"""How long to wait for a starting server's response before retrying on a new connection."""

RESPONSE_TIMEOUT_S = 3.0
"""How long a healthy server may take to respond to a four-letter word."""

IDLE_S, IDLE_SHARE, IDLE_CHECKS_MAX = 0.5, 0.1, 60
"""A server is idle once it has used less than IDLE_SHARE of a CPU for IDLE_S."""

FAST_START_JAVA_OPTIONS = (
    *("-XX:-UsePerfData", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC"),
    *("-XX:+UnlockDiagnosticVMOptions", "-XX:-BytecodeVerificationRemote"),
    *("-XX:Tier3InvocationThreshold=1000", "-XX:Tier3MinInvocationThreshold=500", "-XX:Tier3CompileThreshold=6000"),
)
"""JVM options for runs that are not measured. The JVM starts faster, and leaves nothing in /tmp when it is killed."""
SNAP_COUNT = 100_000


class ServerUnderTestError(Exception):
    """A server under test did not start, or failed during a measurement."""


@dataclass(frozen=True, slots=True)
class ServerUnderTest:
    """A server program: its name in reports, its command (to which a zoo.cfg is appended), and its extra settings.

    `environment` holds extra variables, and `code` is the directory from which it imports zkstore, unless the command
    has its own. With a `key_store`, the server has a TLS port too.
    """

    name: str
    command: list[str]
    settings: dict[str, str] = field(default_factory=dict)
    environment: dict[str, str] = field(default_factory=dict)
    code: Path | None = CHECKOUT
    key_store: Path | None = None


@dataclass(frozen=True, slots=True)
class ServerPair:
    """The two programs to compare. `theirs` is None if Apache ZooKeeper is not installed or not wanted."""

    ours: ServerUnderTest
    theirs: ServerUnderTest | None

    def programs(self) -> list[ServerUnderTest]:
        """Return the programs, with `ours` first."""
        return [self.ours, *([self.theirs] if self.theirs else [])]


@dataclass(frozen=True, slots=True)
class Memory:
    """A process's memory in MiB: all resident pages, and those that are not backed by a file."""

    resident_mib: float
    anonymous_mib: float


def zkstore(command: list[str] | None = None, *, is_pure: bool = False) -> ServerUnderTest:
    """Return this checkout's server, or the one that `command` starts. `is_pure` disables the C extension."""
    environment = {"ZKSTORE_COMPILED": "false"} if is_pure else {}
    if command:
        return ServerUnderTest("zkstore", command, environment=environment, code=None)
    # `pip install .` builds the extension only into the installed copy.
    installed = Path(sysconfig.get_path("platlib"))
    code = installed if not native.is_used() and has_same_sources(installed, CHECKOUT) else CHECKOUT
    return ServerUnderTest("zkstore", [sys.executable, "-m", "zkstore", "serve"], environment=environment, code=code)


def has_same_sources(installed: Path, checkout: Path) -> bool:
    """Return whether the package in `installed` was made from the checkout as it is now."""
    names = [str(path.relative_to(checkout)) for end in ("py", "h") for path in checkout.glob(f"zkstore/**/*.{end}")]
    return filecmp.cmpfiles(installed, checkout, names, shallow=False)[0] == names


def ask_for_build(program: ServerUnderTest, home: Path) -> str:
    """Start a zkstore, and return which build it says that it runs, worded to follow "it runs"."""
    with RunningServer(program, home, settings={"admin.enableServer": "false"}) as server:
        server.wait_until_serving()
        values = mntr(server.address)
    for build in native.Build:
        if values.get(f"zk_{build}_zkstore_extension_build") == "1":
            return native.describe(native.ExtensionState.USED, None, build)
    for state in native.ExtensionState:
        if f"zk_{state}_zkstore_extension" in values:
            is_used = state is native.ExtensionState.USED
            return COMPILED if is_used else f"in Python alone (its C extension is {state.replace('_', ' ')})"
    return "a build that reports no C extension"


def release(commit: str, kept: Path, *, is_pure: bool = True) -> ServerUnderTest:
    """Return an earlier commit's server, unpacked under `kept`. May raise NoHistoryError."""
    code = old_releases.code_of(commit, kept)
    if not is_pure:  # The first releases have nothing to build. `ask_for_build` tells the result.
        build = [sys.executable, "-m", "zkstore.installation"]
        subprocess.run(build, cwd=code, env=old_releases.environment_for(code), capture_output=True, check=False)
    compileall.compile_dir(code, quiet=1)  # Otherwise its first start would take more time and memory than a user's.
    return ServerUnderTest("release", zkstore().command, code=code)


def apache(command: str | None = None) -> ServerUnderTest | None:
    """Return Debian's Apache ZooKeeper with its start script's JVM options, or None if it is not installed.

    If `command` is given, return the server that this shell command starts when a zoo.cfg is appended.
    """
    settings = {"admin.enableServer": "false"}
    if command is not None:
        return ServerUnderTest("Apache", ["sh", "-c", f'exec {command} "$0"'], settings)
    if not APACHE_ENVIRONMENT.exists():
        return None
    script = '. "$0" && printf "%s\\n%s\\n" "$JAVA" "$CLASSPATH"'
    shell = subprocess.run(["sh", "-c", script, str(APACHE_ENVIRONMENT)], capture_output=True, text=True, check=True)
    java, classpath = shell.stdout.splitlines()
    if not os.access(java, os.X_OK):
        return None
    # zkServer.sh sets no heap size either: the JVM takes up to a quarter of the machine's memory.
    options = ["-XX:+HeapDumpOnOutOfMemoryError", "-XX:OnOutOfMemoryError=kill -9 %p"]
    return ServerUnderTest("Apache", [java, *options, "-cp", classpath, APACHE_MAIN], settings)


def make_key_store(path: Path) -> Path:
    """Write a new key and a self-signed certificate to one PEM file, and return its path."""
    command = ["openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-subj", "/CN=localhost", "-keyout", "-"]
    if shutil.which(command[0]) is None:
        raise ServerUnderTestError("TLS loads need openssl; install it, on Debian with `apt install openssl`")
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    if done.returncode:
        raise ServerUnderTestError(f"openssl made no certificate: {done.stderr.strip()}")
    path.write_text(done.stdout)
    return path


def tls_settings(key_store: Path, port: int) -> dict[str, str]:
    """Return the settings of a TLS port that asks for no client certificate. Apache serves TLS only with Netty."""
    return {
        "secureClientPort": str(port),
        "secureClientPortAddress": "127.0.0.1",
        "ssl.keyStore.location": str(key_store),
        "ssl.keyStore.type": "PEM",
        "ssl.clientAuth": "none",
        "serverCnxnFactory": "org.apache.zookeeper.server.NettyServerCnxnFactory",
    }


def zoo_cfg(data_dir: Path, port: int, snap_count: int, settings: dict[str, str]) -> str:
    """Return a zoo.cfg with the settings that all servers under test share, overridden by `settings`."""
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


def environment_of(program: ServerUnderTest) -> dict[str, str]:
    """Return the whole environment in which a program starts."""
    python_path = filter(None, [str(program.code or ""), os.environ.get("PYTHONPATH")])
    environment = {**os.environ, **program.environment, "PYTHONPATH": os.pathsep.join(python_path)}
    environment.pop("PYTHONDONTWRITEBYTECODE", None)  # An installed package has its bytecode cached.
    return environment


def parse_memory(status: str) -> Memory:
    """Parse the memory fields of `/proc/PID/status`."""
    fields = dict(line.split(":", 1) for line in status.splitlines() if ":" in line)
    resident, anonymous = (int(fields[key].split()[0]) / 1024 for key in ("VmRSS", "RssAnon"))
    return Memory(resident, anonymous)


def processor_s(pid: int) -> float:
    """Return the CPU time that a process has used, across all its threads."""
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def four_letter_word(address: tuple[str, int], word: bytes, timeout_s: float = RESPONSE_TIMEOUT_S) -> bytes:
    """Return a server's whole response to a four-letter word. Raise OSError on failure or timeout."""
    with socket.create_connection(address, timeout=timeout_s) as sock:
        sock.sendall(word)
        return b"".join(iter(lambda: sock.recv(4096), b""))


def mntr(address: tuple[str, int]) -> dict[str, str]:
    """Return the values of `mntr` by name. A server that is not serving may have none. Raise OSError on failure."""
    lines = four_letter_word(address, b"mntr").decode().splitlines()
    return dict(line.split("\t", 1) for line in lines if "\t" in line)


def is_serving(address: tuple[str, int]) -> bool:
    """Return whether a server promptly reports that it is serving. Use this to poll a starting server."""
    try:
        return b"Mode:" in four_letter_word(address, b"srvr", PROBE_S)
    except OSError:
        return False


@contextmanager
def scratch(parent: Path | None) -> Iterator[Path]:
    """Yield a temporary directory for server data. It is created under `parent`, which is created if missing."""
    if parent is not None:
        parent.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(prefix="zkstore-measured-", dir=parent, ignore_cleanup_errors=True) as path:
        yield Path(path)


class RunningServer:
    """A server that starts when this object is created. Use it as a context manager, which stops it."""

    def __init__(
        self,
        program: ServerUnderTest,
        home: Path,
        *,
        snap_count: int = SNAP_COUNT,
        port: int | None = None,
        settings: dict[str, str] | None = None,
    ) -> None:
        self.program = program
        self.address = ("127.0.0.1", port or free_ports(1)[0])
        data_dir = home / "data"
        data_dir.mkdir(parents=True, exist_ok=True)
        config = home / "zoo.cfg"
        settings = {**program.settings, **(settings or {})}
        self.tls_addresses: list[load.Address] = []
        if program.key_store is not None:
            (tls_port,) = free_ports(1)
            self.tls_addresses.append(("127.0.0.1", tls_port))
            settings |= tls_settings(program.key_store, tls_port)
        config.write_text(zoo_cfg(data_dir, self.address[1], snap_count, settings))
        command = [*program.command, str(config)]
        self._process = ServerProcess(
            command, home / "server.log", program=None, environ=environment_of(program), prefix=(), cwd=home
        )
        self._began = time.perf_counter()
        self._process.start()

    @property
    def addresses(self) -> list[load.Address]:
        """The client address as a list, to match the interface of an ensemble."""
        return [self.address]

    def __enter__(self) -> RunningServer:
        return self

    def __exit__(self, *_: object) -> None:
        self.stop()

    def wait_until_serving(self, path: bytes = b"/", poll_s: float = POLL_S) -> float:
        """Wait for the first reply to a getData of `path`, and return the seconds since the process started.

        A session is opened only once `srvr` reports a mode. An Apache server accepts connections before it serves, and
        never responds on some of them.
        """
        while True:
            try:
                if not is_serving(self.address):
                    raise ConnectionRefusedError("not serving yet")
                with load.setup_session(self.address) as client:
                    error, _ = client.call(read_request(1, GET_DATA, path))
                    seconds = time.perf_counter() - self._began
            except OSError, load.LoadError:
                self._check_starting()
                time.sleep(poll_s)
                continue
            if error:
                raise ServerUnderTestError(f"{self.program.name} answers error {error} for {path.decode()}")
            return seconds

    def wait_until_idle(self) -> None:
        """Wait until the server has finished its background work, for at most half a minute."""
        for _ in range(IDLE_CHECKS_MAX):
            before_s = self.processor_s()
            time.sleep(IDLE_S)
            if self.processor_s() - before_s < IDLE_S * IDLE_SHARE:
                return

    def _check_starting(self) -> None:
        status = self._process.exit_code
        if status is not None:
            tail = self._process.log().decode(errors="replace")[-2000:]
            raise ServerUnderTestError(
                f"{self.program.name} ended with status {status} while starting; it said:\n{tail}"
            )
        if time.perf_counter() - self._began > START_S_MAX:
            raise ServerUnderTestError(f"{self.program.name} did not answer within {START_S_MAX:.0f} s")

    def memory(self) -> Memory:
        """Return the process's current memory."""
        return parse_memory(Path(f"/proc/{self._process.pid}/status").read_text())

    @property
    def pid(self) -> int:
        """The id of the server's process."""
        return self._process.pid

    def processor_s(self) -> float:
        """Return the CPU time that the process has used, across all its threads."""
        return processor_s(self._process.pid)

    def written_bytes(self) -> int:
        """Return the number of bytes that the process has written to disk."""
        fields = dict(line.split(": ") for line in Path(f"/proc/{self._process.pid}/io").read_text().splitlines())
        return int(fields["write_bytes"])

    def kill(self, signal_number: signal.Signals = signal.SIGKILL) -> None:
        """Send a signal without waiting."""
        self._process.send(signal_number)

    def stop(self) -> None:
        """Stop the server with SIGTERM, and kill it if that takes too long."""
        self._process.stop()

    def wait_or_kill(self) -> None:
        """Wait for the server to exit after a signal. Kill it if that takes too long."""
        self._process.wait_or_kill()
