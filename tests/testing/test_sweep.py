"""The sweep, as a function, under pytest, and as a command."""

from __future__ import annotations

import os
import subprocess
import sys
import threading
from pathlib import Path
from xml.etree import ElementTree

import pytest
from hypothesis import given
from hypothesis import strategies as st

from zkstore.cli.sweep import main
from zkstore.protocol.opcodes import Opcode
from zkstore.testing.requests import Fault, Request, pattern_of
from zkstore.testing.sweep.cases import Plan, Run, name_of, parse_case
from zkstore.testing.sweep.runner import sweep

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
def kazoo(zk_proxy, shared):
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


def test_a_write_gets_five_faults_a_read_three_and_a_close_none() -> None:
    opcodes = (Opcode.SET_DATA, Opcode.EXISTS, Opcode.CLOSE_SESSION)
    run = Run((), requests=[Request(1, opcode, "", (), opcode.name) for opcode in opcodes])
    assert [point for ((_, point),) in Plan().cases_after(run)] == ["SET_DATA"] * 5 + ["EXISTS"] * 3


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


@pytest.mark.parametrize(
    ("line", "message"),
    [
        ("--", "name the program"),
        ("-- /missing", "is no program"),
        ("--faults=fire -- true", "choose from request-lost"),
        ("--only=3 -- true", "is no case"),
    ],
)
def test_wrong_usage_is_explained(line: str, message: str, capsys: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(SystemExit, match="2"):
        main(line.split())
    assert message in capsys.readouterr().err
