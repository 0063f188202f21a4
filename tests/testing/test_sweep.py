"""The sweep, as a function, under pytest, and as a command."""

import os
import signal
import subprocess
import sys
import threading
from contextlib import suppress
from pathlib import Path
from xml.etree import ElementTree

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.waiting import wait_until
from zkstore.cli.sweep import main
from zkstore.client import connect_blocking
from zkstore.common import system
from zkstore.protocol.opcodes import Opcode
from zkstore.testing.requests import Created, Fault, Request, has_pattern, pattern_of, split_point
from zkstore.testing.servers import Server
from zkstore.testing.sweep import report
from zkstore.testing.sweep.cases import Plan, RandomNames, Run, name_of, parse_case
from zkstore.testing.sweep.leftovers import warnings_of
from zkstore.testing.sweep.runner import Results, sweep

_TESTS = """
import os, pathlib, pytest
from kazoo.client import KazooClient
from zkstore.client import connect

@pytest.fixture(scope="module")
def shared():
    with open("shared", "a", buffering=1) as file:
        file.write("up\\n")
        yield
        file.write("down\\n")

@pytest.fixture
def zk_server(zk_server, shared):
    return zk_server

@pytest.fixture
def kazoo(zk_proxy):
    client = KazooClient(zk_proxy.address, command_retry={"max_tries": -1})
    client.start()
    return client

@pytest.mark.zk_sweep(faults="reply-lost")
def test_counter(kazoo):
    assert (kazoo.Counter("/n") + 1).value == 1

@pytest.mark.zk_sweep(faults=["reply-lost"])
def test_lock(kazoo):
    lock = kazoo.Lock("/l", "me")
    assert lock.acquire() and lock.contenders() == ["me"]

@pytest.mark.trio
@pytest.mark.zk_sweep(faults="request-lost", depth=2)
async def test_async(zk_proxy):
    async with connect(zk_proxy.address) as client:
        if not os.path.exists("once"):
            pathlib.Path("once").touch()
            await client.exists("/once")
        await client.retry(client.exists, "/")

@pytest.mark.zk_sweep
def test_idle(zk_proxy):
    pass

@pytest.mark.zk_sweep(dept=2)
def test_typo(zk_proxy):
    pass

def test_unfired(zk_proxy):
    zk_proxy.lose_reply("set")
"""
_FAILING_TESTS = """
import threading, unittest, warnings, pytest
from zkstore.client import connect_blocking

pytestmark = [pytest.mark.zk_sweep(faults="request-lost"), pytest.mark.filterwarnings("error")]

@pytest.fixture(autouse=True)
def is_hit(zk_proxy, request):
    with connect_blocking(zk_proxy.address) as client:
        client.retry(client.exists, "/")
    request.node.is_hit = is_hit = any(each.fault for each in zk_proxy.requests)
    if request.instance:
        request.instance.is_hit = is_hit
    yield is_hit
    assert not (is_hit and request.node.name == "test_teardown")

def test_teardown():
    pass

def test_plugin():
    pass

def test_warning(is_hit):
    if is_hit:
        warnings.warn("old")

def test_thread(is_hit):
    thread = threading.Thread(target=lambda: 1 / (not is_hit))
    thread.start()
    thread.join()

def test_subtest(is_hit, request):
    with request.getfixturevalue("subtests").test():
        assert not is_hit

class Old(unittest.TestCase):
    def test_unittest(self):
        self.assertFalse(self.is_hit)

    def test_right(self):
        pass

@pytest.mark.xfail(strict=True)
def test_known(is_hit, capsys):
    print("mine")
    assert capsys.readouterr().out != "mine\\n" or not is_hit
"""
_SHARING_TESTS = """
import unittest, pytest
from zkstore.client import connect_blocking

pytestmark = pytest.mark.zk_sweep(faults="request-lost")

@pytest.fixture(autouse=True)
def work(zk_proxy):
    with connect_blocking(zk_proxy.address) as client:
        client.retry(client.exists, "/")

@pytest.fixture(scope="module")
def errors():
    yield (found := [])
    assert not found

def test_fixture(errors):
    errors.append("in a fixture")

class Old(unittest.TestCase):
    errors = []

    @classmethod
    def tearDownClass(cls):
        assert not cls.errors

    def test_class(self):
        self.errors.append("in a class")

def test_last():
    pass
"""
_ORDINARY_TESTS = """
import os, runpy, threading, pytest

pytestmark = pytest.mark.zk_sweep(faults="request-lost")

@pytest.fixture(scope="module")
def seen():
    yield (found := [])
    assert found == ["capsys", "capfd", "first", "second"]

@pytest.fixture
def client(zk_proxy, monkeypatch):
    monkeypatch.setenv("ZK", zk_proxy.address)
    runpy.run_module("app.tool")
    from app import coordination, tool
    coordination.client.retry(coordination.client.exists, "/")

def test_capsys(client, seen, capsys):
    print("mine")
    seen.append("capsys")
    assert capsys.readouterr().out == "mine\\n"

def test_capfd(client, seen, capfd):
    os.write(1, b"mine")
    seen.append("capfd")
    assert capfd.readouterr().out == "mine"

@pytest.mark.parametrize("name", ["first", "second"])
def test_module(client, seen, name):
    seen.append(name)

def test_thread(client, seen):
    threading.Thread(target=threading.Event().wait, name="the service").start()

@pytest.mark.parametrize("name", ["first", "second"])
def test_without_shared_fixtures_only_forks_run(client, tmp_path, name):
    assert os.getpid() != PID

PID = os.getpid()
"""
_COORDINATION = """
import os
from app.metrics import calls
from zkstore.client import connect_blocking
client = connect_blocking(os.environ["ZK"]).open()
"""
_METRICS = """
import prometheus_client
calls = prometheus_client.Counter("calls", "A second one of this name raises an error.")
"""
_PLUGIN = """
import pytest

@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item):
    report = yield
    if item.name == "test_plugin" and getattr(item, "is_hit", False):
        report.outcome, report.longrepr = "failed", "the plugin objects"
    return report
"""
_SERVICE = """
import os, time
from kazoo.client import KazooClient
from kazoo.exceptions import KazooException
with open("pids", "a") as file:
    print(os.getpid(), file=file)
client = KazooClient(os.environ["ZK_ADDRESS"], connection_retry={"max_tries": -1, "max_delay": 0.2})
client.start(120)
while True:
    try:
        client.ensure_path("/brokers")
        if client.get("/brokers")[1].cversion > 2:  # It is back, after the znode of an earlier session has gone.
            open("registered", "w").close()
        client.create("/brokers/1", ephemeral=True)
    except KazooException:
        time.sleep(0.3)
"""
_PROGRAM = """
import os, sys
from kazoo.client import KazooClient
client = KazooClient(os.environ["ZK_ADDRESS"], command_retry={"max_tries": -1})
client.start()
if client.retry(client.create, "/n-", sequence=True) != "/n-0000000000":
    sys.exit("created \\x1b twice")
"""


def python(folder: Path, *arguments: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run([sys.executable, "-m", *arguments], cwd=folder, capture_output=True, text=True, check=False)


@given(st.lists(st.tuples(st.sampled_from(Fault), st.text("ab #;/1")), max_size=3))
def test_a_case_is_read_back_from_its_name(steps: list[tuple[Fault, str]]) -> None:
    case = tuple((fault, f"{pattern_of('set', ('/' + path,))} #1") for fault, path in steps)
    assert parse_case(name_of(case)) == case


def requests_of(*patterns: str) -> list[Request]:
    opcodes = {"set": Opcode.SET_DATA, "create": Opcode.CREATE, "exists": Opcode.EXISTS, "close": Opcode.CLOSE_SESSION}
    return [
        Request(1, opcodes[kind], kind, tuple(paths), f"{pattern} #{patterns[: at + 1].count(pattern)}")
        for at, pattern in enumerate(patterns)
        for kind, *paths in [pattern.split()]
    ]


def test_each_request_gets_the_faults_that_can_matter_there() -> None:
    requests = requests_of("set /a1", "set /a2", "exists /a", "exists /b", "close")
    requests[3].relies_on_session = True
    cases = Plan().cases_after(Run((), requests=requests))
    assert [" ".join(fault for ((fault, point),) in cases if point == each.point) for each in requests] == [
        "request-lost reply-lost expired-before expired-after outage silence",
        "request-lost reply-lost expired-before expired-after",
        "request-lost expired-before outage silence",
        "request-lost expired-before disconnected-idle expired-idle outage silence",
        "",
    ]


def test_a_random_name_is_masked_and_found_again_in_another_run() -> None:
    first, second, third = (
        requests_of("create /q/fixed", f"create /q/{name}", f"set /q/{name}/state", f"create /q/{name}x", "set /r")
        for name in ("abc", "def", "ghi")
    )
    points = RandomNames(first, second).points_of(first)
    assert points == [
        "create /q/fixed #1",
        "create /q/<random> #2",
        "set /q/<random>/state #1",
        "create /q/<random> #3",
        "set /r #1",
    ]
    for request, (pattern, nth) in zip(third, map(split_point, points), strict=True):
        assert [each for each in third if has_pattern(each, pattern)][nth - 1] is request


@pytest.mark.parametrize(("pattern", "fails"), [("set /b", True), ("exists /b", False)])
def test_a_write_that_no_fault_has_hit_fails_the_sweep_unless_that_is_allowed(pattern: str, fails: bool) -> None:
    hit, missed = ((Fault.REQUEST_LOST, "set /a #1"),), ((Fault.REQUEST_LOST, f"{pattern} #1"),)
    results, wording = Results([Run(hit), Run(missed, is_reached=False)], [], 0), report.Wording("", "", "FLAG", "")
    assert ("set /b\nMake each run" in report.why_void(results, Plan(), wording)) == fails
    assert not report.why_void(results, Plan(allow_unreached=True), wording)


def test_a_doubled_create_and_a_forgotten_lock_are_noticed_unless_they_are_cleaned_up() -> None:
    def run(count: int, *deleted: int) -> list[Request]:
        requests = requests_of(*["create /l/n-"] * count, "set /l")
        for number, request in enumerate(requests[:-1]):
            request.created.append(Created(f"/l/n-{number}", True, True, 0))
        requests[0].fault = Fault.REPLY_LOST
        requests[-1].deleted += [f"/l/n-{number}" for number in deleted]
        return requests

    doubled, left = warnings_of(run(2, 1), (), run(1, 0))
    assert "ran twice: /l/n-0 and /l/n-1" in doubled and "left the ephemeral znode /l/n-0 behind" in left
    assert warnings_of(run(2, 1), (), None) == [doubled, left]
    assert not warnings_of(run(2, 0, 1), (), run(1, 0))
    assert not warnings_of(run(2, 1), {1}, run(1, 0))
    assert not warnings_of(run(2), (), run(2))


@pytest.mark.parametrize("is_stopped", [False, True])
def test_no_daemon_outlives_its_run(tmp_path: Path, is_stopped: bool) -> None:
    pid = tmp_path / "pid"

    def start_daemon(_: object) -> None:
        subprocess.run(["sh", "-c", f"sleep 600 & echo $! > {pid}.new"], start_new_session=True, check=True)
        os.rename(f"{pid}.new", pid)  # noqa: PTH104
        if is_stopped:
            os.kill(os.getppid(), signal.SIGUSR1)
            threading.Event().wait()

    before = signal.signal(signal.SIGUSR1, signal.default_int_handler)
    try:
        assert sweep(start_daemon, Plan()).is_interrupted == is_stopped
    finally:
        signal.signal(signal.SIGUSR1, before)
    wait_until(lambda: int(pid.read_text()) not in system.parents_of_processes())


def test_ctrl_c_just_after_a_fork_starts_no_run(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    fork = os.fork

    def fork_and_be_interrupted() -> int:
        if pid := fork():
            os.waitpid(pid, 0)
            raise KeyboardInterrupt
        return 0

    monkeypatch.setattr(os, "fork", fork_and_be_interrupted)
    assert sweep(lambda _: (tmp_path / "ran").touch(), Plan(timeout_s=0.2)).is_interrupted
    assert not (tmp_path / "ran").exists()


def test_ctrl_c_is_not_lost_in_a_fork_and_a_second_one_leaves_no_run(monkeypatch: pytest.MonkeyPatch) -> None:
    fork, kill, pids = os.fork, os.kill, []

    def fork_like_a_hook() -> int:
        pids.append(fork())
        if pids[-1]:
            with suppress(KeyboardInterrupt):
                signal.raise_signal(signal.SIGINT)
        return pids[-1]

    def kill_and_be_interrupted(pid: int, number: int) -> None:
        kill(pid, number)
        signal.raise_signal(signal.SIGINT)

    before = signal.signal(signal.SIGINT, signal.default_int_handler)
    try:
        assert "KeyboardInterrupt" in sweep(lambda _: signal.raise_signal(signal.SIGINT), Plan()).failed[0].failure
        monkeypatch.setattr(os, "fork", fork_like_a_hook)
        monkeypatch.setattr(os, "kill", kill_and_be_interrupted)
        assert sweep(lambda _: threading.Event().wait(), Plan(timeout_s=10)).is_interrupted
        assert signal.getsignal(signal.SIGINT) is signal.default_int_handler
    finally:
        signal.signal(signal.SIGINT, before)
    assert pids[0] not in system.parents_of_processes()


def test_a_run_that_hangs_or_exits_is_a_failure() -> None:
    assert "hangs" in sweep(lambda _: threading.Event().wait(), Plan(timeout_s=0.01)).failed[0].failure
    assert sweep(lambda _: os._exit(0), Plan()).failed[0].failure == "its process exited with code 0"


def test_the_time_limit_ends_a_run_and_counts_it_as_left() -> None:
    assert sweep(lambda _: threading.Event().wait(), Plan(duration_s=0.05))[:2] == ([], [()])


@pytest.mark.heavy
def test_pytest_finds_the_bug_of_kazoos_counter_and_repeats_it(tmp_path: Path) -> None:
    (tmp_path / "test_app.py").write_text(_TESTS)
    output = python(tmp_path, "pytest", "-n1", "--basetemp=tmp").stdout
    for text in (
        "3 failed, 2 passed, 1 error",
        "set /n #1: ok   <-- reply-lost",
        "--zk-fault 'reply-lost at set /n #1'",
        "test_async: 4 runs, 0 failed, 1 not reached",
        "not reached: request-lost at exists /once #1",
        "no request has come through the proxy",
        "'dept' is not one of its keyword arguments",
        "reply-lost at set * #1 never fired",
    ):
        assert text in output, output
    assert (tmp_path / "shared").read_text() == "up\ndown\n"
    again = python(tmp_path, "pytest", "--basetemp=tmp", "-kcounter", "--zk-fault", "reply-lost at set /n #1")
    assert "test_counter: 1 run, 1 failed" in again.stdout


@pytest.mark.thorough
def test_the_command_sweeps_a_program_and_writes_junit_xml(tmp_path: Path) -> None:
    flags = ["--faults=reply-lost,request-lost", "--junit-xml=out.xml"]
    done = python(tmp_path, "zkstore", "sweep", *flags, "--", sys.executable, "-c", _PROGRAM)
    assert done.returncode == 1 and "--only 'reply-lost at create /n- #1'" in done.stdout, done
    (suite,) = ElementTree.parse(tmp_path / "out.xml").getroot()
    assert (suite.get("tests"), suite.get("failures")) == ("3", "1")
    assert "created ? twice" in suite.findtext("testcase/failure", "")


@pytest.mark.thorough
def test_a_swept_command_does_not_get_the_profile_of_the_usual_servers(tmp_path: Path) -> None:
    zkstore = [sys.executable, "-m", "zkstore"]
    command = [*zkstore, "sweep", "--only=no fault", "--", *zkstore, "shell", "ls", "/"]
    variables = os.environ | {"ZKSTORE_PROFILE": str(tmp_path / "profile"), "ZKSTORE_CA": str(tmp_path / "ca.pem")}
    assert (
        "1 run, 0 failed" in subprocess.run(command, env=variables, capture_output=True, text=True, check=False).stdout
    )


@pytest.mark.thorough
def test_whatever_fails_a_test_without_the_marker_fails_a_run(tmp_path: Path) -> None:
    (tmp_path / "test_app.py").write_text(_FAILING_TESTS)
    (tmp_path / "conftest.py").write_text(_PLUGIN)
    output = python(tmp_path, "pytest", "--basetemp=tmp", "-rN").stdout
    assert "6 failed, 1 passed, 1 xfailed" in output and "test_right: 2 runs, 0 failed" in output, output
    assert output.count("repeat it with --zk-fault 'request-lost at exists / #1'") == 6


@pytest.mark.thorough
def test_a_shared_fixture_judges_one_run_of_a_swept_test(tmp_path: Path) -> None:
    (tmp_path / "test_app.py").write_text(_SHARING_TESTS)
    output = python(tmp_path, "pytest", "--basetemp=tmp", "-rN").stdout
    assert "3 passed, 2 errors" in output, output
    assert "assert not ['in a fixture']" in output and "assert not ['in a class']" in output, output


@pytest.mark.heavy
def test_the_run_for_shared_fixtures_breaks_no_ordinary_test(tmp_path: Path) -> None:
    (tmp_path / "test_app.py").write_text(_ORDINARY_TESTS)
    (tmp_path / "app").mkdir()
    (tmp_path / "app" / "coordination.py").write_text(_COORDINATION)
    (tmp_path / "app" / "tool.py").touch()
    (tmp_path / "app" / "metrics.py").write_text(_METRICS)
    done = python(tmp_path, "pytest", "--basetemp=tmp")
    assert done.returncode == 0 and "7 passed" in done.stdout, done.stdout
    assert "its shared fixtures saw no run, because it leaves the service running" in done.stdout


@pytest.mark.thorough
@pytest.mark.parametrize(("fault", "count"), [("client-killed", 2), ("client-paused", 1)])
def test_a_service_is_checked_after_its_own_crash(tmp_path: Path, fault: str, count: int) -> None:
    check = "test -e registered"
    flags = [f"--only={fault} at create /brokers/1 #1", "--session-timeout=1s", "--check", check]
    done = python(tmp_path, "zkstore", "sweep", *flags, "--", sys.executable, "-c", _SERVICE)
    assert done.returncode == 0 and "1 run, 0 failed" in done.stdout, done
    pids = {*map(int, (tmp_path / "pids").read_text().split())}
    assert len(pids) == count and not pids & system.parents_of_processes().keys()


@pytest.mark.thorough
def test_a_check_that_never_holds_fails_the_run(tmp_path: Path) -> None:
    done = python(tmp_path, "zkstore", "sweep", "--timeout=2s", "--check=false", "--", "sleep", "600")
    assert done.returncode == 1 and "it fails without a fault" in done.stdout, done


@pytest.mark.thorough
def test_running_servers_get_a_chroot_for_each_run_and_keep_nothing(tmp_path: Path, zk_server: Server) -> None:
    flags = ["--faults=reply-lost,request-lost", "--server", zk_server.address]
    done = python(tmp_path, "zkstore", "sweep", *flags, "--", sys.executable, "-c", _PROGRAM)
    assert "3 runs, 1 failed, 1 with a warning" in done.stdout and "at create /n- #1" in done.stdout, done
    with connect_blocking(zk_server.address) as client:
        assert not [name for name in client.children("/") if name.startswith(("n-", "zkstore-test"))]


def test_a_wrong_setting_is_no_failure_of_the_program(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["--set=tickTime=soon", "--", "true"]) == 2
    assert "soon" in capsys.readouterr().err


@pytest.mark.parametrize(
    ("line", "message"),
    [
        ("--", "name the program"),
        ("-- /missing", "is not a program"),
        ("--faults=fire -- true", "choose from request-lost"),
        ("--only=3 -- true", "is no case"),
        ("--check= -- true", "--check is empty"),
        ("--set=tick -- true", "write NAME=VALUE"),
        ("--set=tock=1 -- true", "has no setting 'tock'"),
        ("--server=127.0.0.1:1 --servers=3 -- true", "exclude --server"),
        ("--server=127.0.0.1:1 --faults=server-crash -- true", "crashes no server of yours"),
    ],
)
def test_wrong_usage_is_explained(line: str, message: str, capsys: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(SystemExit, match="2"):
        main(line.split())
    assert message in capsys.readouterr().err
