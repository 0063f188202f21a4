"""The addresses of names outlive a restart, but not a copy to another machine."""

from pathlib import Path

import pytest
import trio

from tests.waiting import until
from zkstore.net.resolver import Resolver
from zkstore.server.runtime import hosts_file


def restarted(monkeypatch: pytest.MonkeyPatch, data_dir: Path) -> Resolver:
    resolver = Resolver()
    monkeypatch.setattr(hosts_file, "RESOLVER", resolver)
    hosts_file.load(data_dir)
    return resolver


@pytest.mark.trio
async def test_stored_addresses_count_only_on_their_machine(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    answers = {"zk2": ("10.0.0.2", "fd00::2")}
    monkeypatch.setattr(hosts_file, "_source_for", lambda ip: "10.0.0.1")
    restarted(monkeypatch, tmp_path).restore({**answers, "localhost": ("127.0.0.1",)})
    async with trio.open_nursery() as nursery:
        nursery.start_soon(hosts_file.keep_current, tmp_path)
        await until((tmp_path / hosts_file.NAME).exists)
        nursery.cancel_scope.cancel()
    assert restarted(monkeypatch, tmp_path).answers() == answers
    monkeypatch.setattr(hosts_file, "_source_for", lambda ip: "10.9.0.1")
    assert restarted(monkeypatch, tmp_path).answers() == {}


def test_damaged_lines_are_skipped(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    (tmp_path / hosts_file.NAME).write_bytes(
        b"\xff \xff\0 x\nzk3 nonsense 127.0.0.1\nzk2 127.0.0.1 127.0.0.1\nzk4 127."
    )
    assert restarted(monkeypatch, tmp_path).answers() == {"zk2": ("127.0.0.1",)}
