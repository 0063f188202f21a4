"""The audit log file: its content on a real server, its rotation and its permissions."""

import threading
from pathlib import Path

import pytest

from tests.waiting import DEADLINE_S
from tools.harness.raw_client import RawClient, create, set_data
from zkstore.model.acl import Identity
from zkstore.server.audit import log as audit_log
from zkstore.server.audit.events import AuditEvent
from zkstore.server.audit.log import AuditLog
from zkstore.testing.servers import Server


def operations(path: Path) -> list[str]:
    return [line.partition("operation=")[2].partition("\t")[0] for line in path.read_text().splitlines()]


def test_a_server_writes_who_changed_what_from_its_start_to_its_stop(tmp_path: Path) -> None:
    server = Server(tmp_path / "data", lines=["audit.enable=true", "zkstore.auditFile=logs/audit.log"])
    server.start()
    with RawClient(server.port) as client:
        client.handshake()
        client.send(create(1, b"/a", flags=1) + set_data(2, b"/a", b"1"))
        assert [client.reply() is not None for _ in range(2)] == [True, True]
    server.stop()
    server.start()  # The file does not hinder a restart.
    server.close()
    written = tmp_path / "data" / "logs" / "audit.log"
    assert operations(written)[:4] == ["serverStart", "create", "setData", "serverStop"]
    assert written.stat().st_mode & 0o077 == 0


def test_full_files_are_kept_up_to_a_number(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(audit_log, "FILE_BYTES_MAX", 200)
    monkeypatch.setattr(audit_log, "FILES_KEPT", 2)
    for _ in range(9):
        AuditLog(tmp_path / "audit.log").close()
    files = sorted(path.name for path in tmp_path.iterdir())
    assert files == ["audit.log", "audit.log.1", "audit.log.2"]
    assert all(path.stat().st_size <= 200 for path in tmp_path.iterdir())


def test_an_unwritable_file_is_reported_and_leaves_its_lines_to_the_servers_log(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    AuditLog(tmp_path / "none" / "audit.log").close()
    assert "cannot be written" in caplog.text and "operation=serverStart" in caplog.text


@pytest.mark.skipif(not Path("/dev/full").exists(), reason="needs /dev/full")
def test_a_full_disk_neither_loses_lines_nor_fails_the_stop(caplog: pytest.LogCaptureFixture) -> None:
    AuditLog(Path("/dev/full")).close()
    assert "operation=serverStart" in caplog.text


@pytest.mark.parametrize("is_replaced", [False, True])
def test_a_file_that_another_program_has_rotated_gets_no_more_lines(tmp_path: Path, is_replaced: bool) -> None:
    path = tmp_path / "audit.log"
    log = audit_log._RotatingFile(path)
    log.write("before")
    rotated = path.rename(tmp_path / "rotated")
    if is_replaced:
        path.touch()
    log.write("after")
    log.close()
    assert (rotated.read_text(), path.read_text()) == ("before\n", "after\n")


def test_each_outage_of_the_file_is_reported_once(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    directory = tmp_path / "disk"
    log = audit_log._RotatingFile(directory / "audit.log")
    for _ in range(2):
        log.write("lost")
        log.write("lost, too")
        directory.mkdir()
        log.write("written")
        log.close()
        (directory / "audit.log").unlink()
        directory.rmdir()
    assert caplog.text.count("cannot be written") == 2


def test_while_the_file_stands_still_lines_go_to_the_servers_log(
    tmp_path: Path, caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    may_write, written = threading.Event(), []
    monkeypatch.setattr(audit_log, "_QUEUE_MAX", 1)
    monkeypatch.setattr(audit_log, "_LINES_AT_ONCE", 1)
    monkeypatch.setattr(audit_log, "_STALL_S", 0.001)
    monkeypatch.setattr(audit_log._RotatingFile, "write", lambda _, text: written.append(may_write.wait(DEADLINE_S)))
    log = AuditLog(tmp_path / "audit.log")
    with caplog.at_level("INFO"):
        for _ in range(5):
            log.record(AuditEvent("create"))
    may_write.set()
    log.close()
    diverted = caplog.text.count("operation=create")
    assert diverted >= 3 and written == [True] * (6 - diverted)


def test_a_file_that_stands_still_at_the_end_leaves_its_lines_to_the_servers_log(
    tmp_path: Path, caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    is_writing, may_write = threading.Event(), threading.Event()
    monkeypatch.setattr(audit_log, "_CLOSE_STALL_S", 0.001)
    monkeypatch.setattr(audit_log._RotatingFile, "write", lambda *_: is_writing.set() or may_write.wait(DEADLINE_S))
    log = AuditLog(tmp_path / "audit.log")
    log.record(AuditEvent("create"))
    assert is_writing.wait(DEADLINE_S)
    with caplog.at_level("INFO"):
        log.close()
    may_write.set()
    assert "operation=create" in caplog.text and "operation=serverStart" in caplog.text


def test_batches_that_share_a_write_keep_their_order_and_none_is_lost_at_the_end(tmp_path: Path) -> None:
    log = AuditLog(tmp_path / "audit.log")
    for number in range(500):
        log.record(AuditEvent(str(number), paths=[b"/a"] * 10))
    log.close()
    assert operations(tmp_path / "audit.log") == [*(str(number // 10) for number in range(5_000)), "serverStart"]


@pytest.mark.parametrize("level", ["INFO", "ERROR"])
def test_events_can_go_to_the_servers_own_log_whatever_its_level(caplog: pytest.LogCaptureFixture, level: str) -> None:
    with caplog.at_level(level):
        caplog.handler.setLevel("NOTSET")  # A server sets only the root logger's level.
        AuditLog(None).close()
    assert "operation=serverStart\tresult=failure" in caplog.text


def test_a_line_stays_short_whatever_a_client_sends() -> None:
    users = tuple(Identity("digest", f"{number}{'u' * 4_000}:hash") for number in range(255))
    event = AuditEvent("setAcl", 1, users, "10.0.0.1", [b"/" + b"p" * 1_000_000], acl="a" * 1_000_000, result="failure")
    [written] = audit_log.lines([event], 0, "zk")
    assert len(written) < 4_000
    names = [field.partition("=")[0] for field in written.partition(": ")[2].split("\t")]
    assert names == ["session", "user", "ip", "operation", "znode", "acl", "result"]
