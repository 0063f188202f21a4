"""What the preview of one znode's ACL says of the znodes that programs will create."""

from pathlib import Path

import pytest

from tests.web.in_process import live_web_ui


@pytest.mark.trio
@pytest.mark.parametrize("inherits", [False, True])
async def test_the_preview_of_an_acl_says_whether_new_znodes_stay_open(tmp_path: Path, inherits: bool) -> None:
    async with live_web_ui(tmp_path / "data", inherit_acl=inherits) as web:
        await web.client.create("/app")
        everything = ["read", "write", "create", "delete", "admin"]
        for rights, closes in ((["read", "create"], True), (everything, False)):
            acl = [{"scheme": "world", "id": "anyone", "may": rights}]
            found = await web.browser().order("preview/acl", path="/app", acl=acl)
            assert found["new_stay_open"] == (closes and not inherits)
