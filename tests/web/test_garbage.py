"""A server rarely collects its oldest garbage, so what a request has read must be in no reference cycle."""

import gc
from pathlib import Path

import pytest

from tests.waiting import until
from tests.web.in_process import live_web_ui
from zkstore.deploy.formats.pushed_versions import Listings
from zkstore.history.deploys import RoutineReports
from zkstore.web.writing.imported_acls import AclChoice

LISTING = b'zkstore pushed\n{"czxid":0,"version":0,"group":"/hosts"}\n'


def left() -> list[type]:
    return [type(each) for each in gc.get_objects() if type(each) in (Listings, RoutineReports, AclChoice)]


@pytest.mark.trio
async def test_what_a_request_has_read_is_freed_without_a_garbage_collection(tmp_path: Path) -> None:
    async with live_web_ui(tmp_path) as live:
        await live.client.create("/shop", LISTING)
        browser = live.browser()
        gc.collect()
        gc.disable()
        try:
            answers = [
                await browser.ask("hosts", path="/shop"),
                await browser.ask("txns", path="/"),
                await browser.upload("preview/import", b'{"path": "/new", "data": ""}\n', path="/new"),
            ]
            await until(lambda: not left(), left)  # A worker thread keeps its result until it runs again.
        finally:
            gc.enable()
    assert [each for each in answers if "error" in each] == []
