"""The guarantees of `common.system`. `test_other_pythons` runs this file again without Linux's features."""

import errno
import os
import resource
import select
import socket
import time
from contextlib import closing
from pathlib import Path
from types import SimpleNamespace

import pytest

from tests.waiting import DEADLINE_S
from zkstore.common import system
from zkstore.common.system import READABLE, WRITABLE
from zkstore.control import connect_errors
from zkstore.net import local_sockets
from zkstore.net.acceptor import Acceptor
from zkstore.net.listeners import listen, listen_again, listen_instead
from zkstore.testing.ports import HeldPort, free_ports


def test_a_poller_reports_the_requested_events_and_can_be_waited_for() -> None:
    near, far = socket.socketpair()
    with near, far, closing(system.new_poller()) as poller:
        far.send(b"x")
        poller.register(near.fileno(), 0)
        assert poller.poll(0) == []
        for events in (WRITABLE, READABLE | WRITABLE, READABLE):
            poller.modify(near.fileno(), events)
            assert poller.poll(0, 8) == [(near.fileno(), events)]
        outer = select.poll()
        outer.register(poller.fileno(), select.POLLIN)
        assert outer.poll(0)
        poller.modify(near.fileno(), 0)
        poller.unregister(near.fileno())
        assert not outer.poll(0)
    assert poller.closed


def test_a_wakeup_is_readable_until_it_is_cleared_however_often_it_was_set() -> None:
    with closing(system.Wakeup()) as wakeup, closing(system.new_poller()) as poller:
        poller.register(wakeup.descriptor, READABLE)
        wakeup.clear()
        for _ in range(10_000):  # more than a pipe holds
            wakeup.set()
        assert poller.poll(0) == [(wakeup.descriptor, READABLE)]
        wakeup.clear()
        assert poller.poll(0) == []


@pytest.mark.parametrize(("code", "calls"), [(0, ["full"]), (errno.ENOTSUP, ["full", "fsync"]), (errno.EIO, None)])
def test_a_sync_on_macos_flushes_the_disk_cache(
    monkeypatch: pytest.MonkeyPatch, code: int, calls: list[str] | None
) -> None:
    made: list[str] = []

    def control(descriptor: int, command: int) -> None:
        made.append({51: "full"}[command])
        if code:
            raise OSError(code, os.strerror(code))

    monkeypatch.setattr(system, "fcntl", SimpleNamespace(F_FULLFSYNC=51, fcntl=control))
    monkeypatch.setattr(system, "os", SimpleNamespace(fsync=lambda _: made.append("fsync")))
    if calls is None:
        with pytest.raises(OSError, match="Input/output"):
            system.sync_data(3)
    else:
        system.sync_data(3)
        assert made == calls


def test_a_secret_file_can_be_read_twice_by_its_owner_only_and_is_removed_afterwards() -> None:
    with system.secret_file(b"key") as name:
        assert Path(name).read_bytes() == Path(name).read_bytes() == b"key"
        status = Path(name).stat()
        assert status.st_nlink == 0 or status.st_mode & 0o077 == 0
    assert not Path(name).exists() or not os.path.samestat(Path(name).stat(), status)


def test_unsent_bytes_are_limited_though_python_has_no_name_for_that() -> None:
    with socket.socket() as connected:
        system.limit_unsent(connected, 4096)
        assert connected.getsockopt(socket.IPPROTO_TCP, 25) == 4096


def test_queries_about_a_live_connection_never_fail() -> None:
    with socket.create_server(("127.0.0.1", 0)) as server, socket.create_connection(server.getsockname()) as connected:
        system.keep_alive(connected, idle_s=1, interval_s=1, probes=3)
        system.limit_retransmission(connected, pause_ms=1000, timeout_ms=5000)
        assert connected.getsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE)
        assert system.tcp_status(connected)[0]
        assert system.unacknowledged_bytes(connected) == 0


def test_a_listener_that_has_made_way_accepts_again() -> None:
    [port] = free_ports(1)
    old = listen("127.0.0.1", port, None)
    with closing(system.new_poller()) as poller, closing(Acceptor(poller, "", lambda: None)) as acceptor:
        acceptor.listen_on(old)
        [new] = listen_instead(old, "127.0.0.1", port, None)
        new.socket.close()
        listen_again(old, None)
        acceptor.tick(0)
        with socket.create_connection(("127.0.0.1", port), DEADLINE_S):
            [(descriptor, _)] = poller.poll(DEADLINE_S)
            [(accepted, _, _)] = acceptor.accept(descriptor, 0)
            accepted.close()


def test_a_server_may_listen_at_a_held_port() -> None:
    port = HeldPort()
    socket.create_server(("127.0.0.1", port.number)).close()
    port.release()


def test_a_name_has_one_holder_and_leaves_nothing() -> None:
    name = f"zkstore-test-{os.urandom(8).hex()}"
    for _ in range(2):
        give_back = system.claim(name)
        assert give_back is not None
        assert system.claim(name) is None
        give_back()
    assert not Path("/tmp", name).exists()


def test_a_port_is_not_reported_as_unused_when_that_is_unknown() -> None:
    [port] = free_ports(1)
    assert bool(connect_errors.no_listener_hint(f"127.0.0.1:{port}")) == local_sockets.is_visible()
    with socket.create_server(("127.0.0.1", port)):
        assert connect_errors.no_listener_hint(f"127.0.0.1:{port}") == ""


def test_the_process_reports_its_start_time_and_open_files() -> None:
    assert 0 < system.started_s() == system.started_s() < time.time() + 1
    assert (system.open_files_count() or 0) >= 3


@pytest.mark.parametrize(("platform", "peak_bytes"), [("linux", 2048), ("darwin", 2)])
def test_peak_memory_is_reported_in_bytes(monkeypatch: pytest.MonkeyPatch, platform: str, peak_bytes: int) -> None:
    monkeypatch.setattr(system, "sys", SimpleNamespace(platform=platform))
    monkeypatch.setattr(resource, "getrusage", lambda _: SimpleNamespace(ru_maxrss=2))
    assert system.peak_resident_bytes() == peak_bytes


def test_an_unlimited_number_of_open_files_is_requested_as_a_finite_one(monkeypatch: pytest.MonkeyPatch) -> None:
    granted: list[tuple[int, int]] = []

    def grant(_: int, limits: tuple[int, int]) -> None:
        if not 0 < limits[0] <= 10_240:
            raise ValueError("current limit exceeds maximum limit")
        granted.append(limits)

    monkeypatch.setattr(resource, "getrlimit", lambda _: (256, resource.RLIM_INFINITY))
    monkeypatch.setattr(resource, "setrlimit", grant)
    system.raise_open_files_limit()
    assert granted == [(10_240, resource.RLIM_INFINITY)]


@pytest.mark.parametrize(("target", "is_link"), [("/proc/self/fd/1", True), ("/dev/fd/1", True), ("backup", False)])
def test_standard_output_is_known_by_both_of_its_names(tmp_path: Path, target: str, is_link: bool) -> None:
    (tmp_path / "out").symlink_to(target)
    assert system.is_descriptor_link(tmp_path / "out") == is_link
