"""Notifications to systemd, on a real socket."""

import logging
import os
import socket
import sys
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import pytest
import trio
from trio.testing import MockClock

from tests.waiting import DEADLINE_S, wait_until
from zkstore.server.runtime import systemd
from zkstore.server.runtime.systemd import ServiceManager


def listen(address: str) -> socket.socket:
    listener = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
    listener.settimeout(DEADLINE_S)
    listener.bind(address)
    return listener


MADE: list[ServiceManager] = []


def manager_at(address: str, **others: str) -> ServiceManager:
    MADE.append(ServiceManager({"NOTIFY_SOCKET": address, **others}))
    return MADE[-1]


@pytest.fixture(autouse=True)
def _stop_notifiers() -> Iterator[None]:
    """Stop the notifier threads, which would otherwise keep asking for more time and logging failures."""
    yield
    while MADE:
        MADE.pop().close()


def test_ready_status_and_stopping_are_datagrams_of_their_own(tmp_path: Path) -> None:
    address = str(tmp_path / "notify")
    with listen(address) as listener:
        manager = manager_at(address)
        manager.ready("serving on 127.0.0.1:2181")
        manager.status("catching up")
        manager.stopping()

        assert [listener.recv(4096) for _ in range(3)] == [
            b"READY=1\nSTATUS=serving on 127.0.0.1:2181",
            b"STATUS=catching up",
            b"STOPPING=1",
        ]


@pytest.mark.skipif(sys.platform != "linux", reason="abstract sockets are Linux's")
def test_an_at_sign_stands_for_the_abstract_namespace(tmp_path: Path) -> None:
    name = f"zkstore-test-{tmp_path}"
    with listen("\0" + name) as listener:
        manager_at("@" + name).stopping()

        assert listener.recv(4096) == b"STOPPING=1"


def test_a_status_stays_on_its_line(tmp_path: Path) -> None:
    address = str(tmp_path / "notify")
    with listen(address) as listener:
        manager_at(address).status("a\nREADY=1")

        assert listener.recv(4096) == b"STATUS=a READY=1"


@pytest.mark.parametrize("environ", [{}, {"NOTIFY_SOCKET": ""}])
def test_without_a_manager_nothing_is_sent(environ: dict[str, str], caplog: pytest.LogCaptureFixture) -> None:
    manager = ServiceManager(environ)
    manager.ready("serving")
    manager.close()

    assert caplog.records == []


def test_a_manager_that_is_gone_is_logged_and_no_more(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    with caplog.at_level(logging.WARNING):
        manager = manager_at(str(tmp_path / "nobody"))
        manager.ready("serving")
        manager.close()

    assert "cannot send READY=1 to the service manager" in caplog.text


def test_nothing_is_lost_while_the_manager_is_behind_with_reading(tmp_path: Path) -> None:
    address = str(tmp_path / "notify")
    with listen(address) as listener, socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as others:
        others.setblocking(False)
        waiting = 0
        with suppress(BlockingIOError):
            while others.sendto(b"X=1", address):
                waiting += 1
        manager = manager_at(address)
        manager.ready("serving")

        assert [listener.recv(4096) for _ in range(waiting)] == [b"X=1"] * waiting
        assert listener.recv(4096) == b"READY=1\nSTATUS=serving"
        manager.close()


class FakeProgress:
    """Fake progress, which the notifier thread polls every millisecond."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self.goes_on = True
        self.looks = 0
        monkeypatch.setattr(systemd, "_EXTEND_EVERY_S", 0.001)
        monkeypatch.setattr(systemd, "_work_done", self._look)

    def _look(self) -> tuple[int, ...]:
        self.looks += 1
        return (self.looks if self.goes_on else -1,)

    def wait_for_looks(self) -> None:
        """Wait for enough polls that one of them would have had an effect."""
        enough = self.looks + 5
        wait_until(lambda: self.looks >= enough)


def test_more_time_is_asked_for_while_a_start_or_a_stop_goes_on_and_only_then(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    work = FakeProgress(monkeypatch)
    address = str(tmp_path / "notify")
    with listen(address) as listener:
        manager = manager_at(address)
        assert [listener.recv(4096) for _ in range(2)] == [b"EXTEND_TIMEOUT_USEC=60000000"] * 2
        manager.ready("serving")
        while listener.recv(4096) != b"READY=1\nSTATUS=serving":
            pass
        work.wait_for_looks()
        manager.stopping()
        assert listener.recv(4096) == b"STOPPING=1"
        assert listener.recv(4096) == b"EXTEND_TIMEOUT_USEC=60000000"
        manager.close()


def test_a_start_that_hangs_is_given_no_more_time(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    work = FakeProgress(monkeypatch)
    work.goes_on = False
    address = str(tmp_path / "notify")
    with listen(address) as listener:
        manager = manager_at(address)
        work.wait_for_looks()
        manager.status("done")
        assert listener.recv(4096) == b"STATUS=done"
        manager.close()


def test_work_is_seen() -> None:
    before = systemd._work_done()
    while systemd._work_done() == before:
        sum(range(10_000))


@pytest.mark.trio
async def test_the_watchdog_is_pinged_twice_per_interval(tmp_path: Path, autojump_clock: MockClock) -> None:
    address = str(tmp_path / "notify")
    with listen(address) as listener:
        manager = manager_at(address, WATCHDOG_USEC="30000000", WATCHDOG_PID=str(os.getpid()))
        with trio.move_on_after(50):
            await manager.ping_watchdog()
        assert [listener.recv(4096) for _ in range(4)] == [b"WATCHDOG=1"] * 4
        manager.stopping()
        assert listener.recv(4096) == b"STOPPING=1"


@pytest.mark.trio
@pytest.mark.parametrize("others", [{}, {"WATCHDOG_USEC": "30000000", "WATCHDOG_PID": "1"}, {"WATCHDOG_USEC": "soon"}])
async def test_no_other_watchdog_is_pinged(tmp_path: Path, others: dict[str, str]) -> None:
    await manager_at(str(tmp_path / "nobody"), **others).ping_watchdog()
