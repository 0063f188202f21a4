"""The timeout of `zkstore access` is for each reply, however long a whole walk takes."""

from math import inf
from unittest.mock import AsyncMock

import pytest
import trio

from zkstore.client import connect
from zkstore.client.operations import Operations
from zkstore.control.access.stored import StoredAcls
from zkstore.errors import ClientError
from zkstore.model.acl import OPEN_ACL
from zkstore.model.stat import ZERO_STAT

pytestmark = pytest.mark.trio

CHAIN = ["/a" * depth for depth in range(1, 11)]


async def read_chain(monkeypatch, delays_s):
    async def get_acl(_, path):
        await trio.sleep(delays_s[path])
        return OPEN_ACL, ZERO_STAT._replace(num_children=int(path != CHAIN[-1]))

    monkeypatch.setattr(Operations, "get_acl", get_acl)
    monkeypatch.setattr(Operations, "children", AsyncMock(return_value=["a"]))
    monkeypatch.setattr(StoredAcls, "refresh", AsyncMock())
    stored = StoredAcls(connect("127.0.0.1:2181"), timeout_s=30)  # The client is never opened.
    return await stored.walk("/a")


async def test_a_walk_outlasts_the_timeout_while_replies_come(monkeypatch, autojump_clock):
    found = await read_chain(monkeypatch, dict.fromkeys(CHAIN, 29))
    assert sorted(found.acls) == CHAIN


async def test_a_walk_ends_one_timeout_after_its_last_reply(monkeypatch, autojump_clock):
    began_s = trio.current_time()
    with pytest.raises(ClientError, match="have not answered within 30 s"):
        await read_chain(monkeypatch, dict.fromkeys(CHAIN, 10) | {CHAIN[-1]: inf})
    assert trio.current_time() - began_s == 9 * 10 + 30
