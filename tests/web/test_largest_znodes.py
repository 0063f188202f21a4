"""The list of the largest znodes."""

from pathlib import Path
from random import Random

import pytest

from tests.web.in_process import OWNER, live_web_ui
from zkstore.client import Acl
from zkstore.web import largest_znodes

pytestmark = pytest.mark.trio

CLOSED = (Acl(31, "ip", "192.0.2.99"),)


async def test_each_user_gets_the_ten_largest_znodes_that_it_may_find_and_read(tmp_path: Path) -> None:
    async with live_web_ui(tmp_path / "data") as live:
        owner, stranger = live.browser(), live.browser("192.0.2.1")
        await owner.order("login", **OWNER)
        for size in Random(0).sample(range(1000, 1030), 30):
            await live.client.create(f"/n{size}", b"x" * size)
        await live.client.create("/closed", b"x" * 3000)
        await live.client.create("/closed/open", b"x" * 2000)
        await live.client.set_acl("/closed", CLOSED)

        visible = [{"path": f"/n{size}", "bytes": size} for size in range(1029, 1019, -1)]
        hidden = [{"path": "/closed", "bytes": 3000}, {"path": "/closed/open", "bytes": 2000}]
        assert await stranger.ask("largest") == {"znodes": visible, "is_cut": False}
        assert (await owner.ask("largest"))["znodes"] == [*hidden, *visible[:8]]
        assert (await stranger.ask("largest", path="/closed"))["kind"] == "NoAuth"


async def test_a_server_says_that_it_has_stopped_early(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(largest_znodes, "_SCANNED_MAX", 1000)
    async with live_web_ui(tmp_path / "data") as live:
        transaction = live.client.transaction()
        for number in range(1500):
            transaction.create(f"/n{number}", b"x")
        await transaction.commit()
        assert (await live.browser().ask("largest"))["is_cut"]
