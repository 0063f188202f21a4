"""The scripts of real programs: their parser, the sessions that play them, and the replay through one replica."""

import json
import re
import struct
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest

from tools.bench import load_command, request_path
from tools.bench.workloads import script as scripts
from tools.bench.workloads import sockets
from tools.bench.workloads.script import ScriptError
from tools.bench.workloads.session import Counts, ScriptSession
from tools.harness import load
from tools.harness import load_requests as requests
from tools.harness.load import LoadError
from tools.harness.servers import under_test
from tools.harness.servers.ensemble_under_test import srvr_line
from tools.harness.servers.under_test import RunningServer

MOMENT_S = 0.02


def reply(body: bytes = b"", xid: int = 1) -> bytes:
    return requests.text(struct.pack(">iqi", xid, 1, 0) + body)


def children(*names: bytes) -> bytes:
    return reply(len(names).to_bytes(4) + b"".join(map(requests.text, names)) + bytes(requests.STAT_BYTES))


def deleted(path: bytes) -> bytes:
    return reply(struct.pack(">ii", 2, 3) + requests.text(path), xid=-1)


def session_of(source: str) -> ScriptSession:
    return ScriptSession(scripts.parse(source, "my.txt"), range(7, 8), Counts())


@pytest.mark.parametrize(
    ("source", "message"),
    [
        ("get /a", "1: a script begins with"),
        ("setup:\ncreate /a", "2: the script has no requests in cycle:"),
        ("# a comment\n\ncycle:\nput /a", "4: cycle: takes create, .* but not 'put'"),
        ("cycle:\nget", "2: get needs a path"),
        ("cycle:\nget /a 100", "2: get does not take '100' here"),
        ("cycle:\nget /a x3", "2: get does not take 'x3' here"),
        ("cycle:\nget /a{r0}", "2: {r0} is not a placeholder"),
        ("cycle:\nget /a{w", "2: {w is not a placeholder"),
        ("setup:\ncreate /a{u}", "2: {u} is not a placeholder of setup:"),
        ("cycle:\ndelete $", r"2: \$ needs an earlier create"),
        ("cycle:\nwait /a", "2: wait needs an earlier create"),
        ("cycle:\nreconnect now", "2: reconnect takes no arguments"),
        ("cycle:\nmulti\nset /a\nset /b", "2: multi has no end"),
        ("cycle:\nmultiread\nset /a\nend", "3: multiread takes get, end, but not 'set'"),
        ("session:\nlogin", "2: login takes one argument"),
    ],
)
def test_an_error_in_a_script_names_its_file_and_line(source: str, message: str) -> None:
    with pytest.raises(ScriptError, match=f"^my.txt:{message}"):
        scripts.parse(source, "my.txt")


def test_a_znode_that_several_workers_need_is_created_once() -> None:
    script = scripts.parse("setup:\ncreate /g{g2}\ncreate /g{g2}/{i} 1 x2\ncycle:\nget /", "my.txt")
    parents = [b"/g00000", b"/g00001"]
    assert list(script.setup_frames(3)) == [
        *(requests.create_request(1, parent, b"") for parent in parents),
        *(requests.create_request(1, parent + name, b"v") for parent in parents for name in (b"/00000", b"/00001")),
    ]


def test_a_conditional_set_expects_the_version_that_was_read_even_from_a_fragmented_reply() -> None:
    session = session_of("cycle:\nget /100%-{w}\nset /100%-{w} 37 cas")  # 37 is the code of a percent sign.
    assert session.start() == requests.read_request(1, requests.GET_DATA, b"/100%-00007")
    got = reply(requests.text(b"old") + struct.pack(">32xi32x", 41))
    sent = b"".join(session.receive(bytes([byte]), 0.0) for byte in got)
    assert sent == requests.set_request(1, b"/100%-00007", b"v" * 37)[:-4] + (41).to_bytes(4)


def test_a_worker_waits_for_a_lock_until_the_znode_before_its_own_is_gone() -> None:
    session = session_of("cycle:\ncreate /l/b- sequential\nwait /l\ndelete $")
    session.start()
    listing = session.receive(reply(requests.text(b"/l/b-0000000005")), 0.0)
    assert listing == requests.read_request(1, requests.GET_CHILDREN2, b"/l")
    watch = session.receive(children(b"z-0000000001", b"a-0000000003", b"b-0000000005", b"a-0000000006"), 0.0)
    assert watch == requests.read_request(1, requests.GET_DATA, b"/l/a-0000000003", watch=True)
    assert session.receive(reply() + deleted(b"/other"), 0.0) == b""
    assert session.is_busy
    assert session.receive(deleted(b"/l/a-0000000003"), 0.0) == listing
    unlock = session.receive(children(b"b-0000000005", b"a-0000000006"), 0.0)
    assert unlock == requests.delete_request(1, b"/l/b-0000000005")


def test_workers_cannot_share_a_session_that_one_of_them_closes() -> None:
    with pytest.raises(LoadError, match="one worker a connection"):
        ScriptSession(scripts.read("sessions"), range(2), Counts())


def test_a_replay_prints_the_same_crc_only_for_the_same_work(capsys: pytest.CaptureFixture[str]) -> None:
    names = ["handover", "insert", "sessions", "insert"]
    assert request_path.main([*names, "--connections=3", "--batches=4", "--runs=1"]) == 0
    lines = re.findall(r"^(\w+) +[\d.]+ µs a request  crc=(\w{8})$", capsys.readouterr().out, re.MULTILINE)
    assert [name for name, _ in lines] == names
    assert lines[1] == lines[3]
    assert len({crc for _, crc in lines}) == 3


@pytest.mark.parametrize(
    ("cycle", "message"),
    [
        ("exists /a ?\nget /a", "3: the request failed with error -101"),
        ("multi\ncreate /a\ncheck /b\nend", "2: the multi failed"),
        ("multiread\nget /\nget /b\nend", "2: the multi failed"),
    ],
)
def test_an_unexpected_error_ends_a_run_and_names_the_line(
    cycle: str, message: str, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    path = tmp_path / "my.txt"
    path.write_text(f"cycle:\n{cycle}")
    assert request_path.main([str(path), "--connections=1"]) == 1
    assert capsys.readouterr().err == f"request_path: {path}:{message}\n"


@pytest.mark.parametrize(("words", "message"), [("put 1 1 1", "choose from get"), ("get 1 1 1 --tls", "a plain load")])
def test_the_load_generator_refuses_a_load_that_it_cannot_run(
    words: str, message: str, capsys: pytest.CaptureFixture[str]
) -> None:
    with pytest.raises(SystemExit):
        load_command.main(["127.0.0.1:1", *words.split()])
    assert message in capsys.readouterr().err


@pytest.fixture
def server(tmp_path: Path) -> Iterator[RunningServer]:
    program = replace(under_test.zkstore(), key_store=under_test.make_key_store(tmp_path / "key-store.pem"))
    with RunningServer(program, tmp_path) as running:
        running.wait_until_serving()
        yield running


def node_count(server: RunningServer) -> int:
    return int(srvr_line(server.address, "Node count", load.REPLY_TIMEOUT_S) or "")


@pytest.mark.thorough
def test_every_workload_plays_without_errors_and_leaves_only_its_setup(server: RunningServer) -> None:
    expected = node_count(server)
    for name in scripts.NAMES:
        script = scripts.read(name)
        workers = 1 if script.reconnects else 2
        sockets.run(server.addresses, name, 2, workers, MOMENT_S)
        expected += len(list(script.setup_frames(2 * workers)))
        assert node_count(server) == expected, name


@pytest.mark.thorough
def test_the_load_generator_plays_a_file_over_tls_on_connection_after_connection(
    server: RunningServer, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    path = tmp_path / "my.txt"
    path.write_text("session:\nlogin a:b\ncycle:\nreconnect\ncreate /kept-{w} secured ?\nget /kept-{w}")
    ((host, port),) = server.tls_addresses
    assert load_command.main([f"{host}:{port}", str(path), "2", "1", str(MOMENT_S), "--tls", "--json"]) == 0
    assert json.loads(capsys.readouterr().out)["cycles_per_s"] is not None
    with load.setup_session(server.address) as client:
        error, _ = client.call(requests.read_request(1, requests.GET_DATA, b"/kept-00001"))
    assert error == -102  # NOAUTH
