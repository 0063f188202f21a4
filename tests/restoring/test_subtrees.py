from typing import cast

import pytest

from zkstore.client.client import Client
from zkstore.model.acl import OPEN_ACL, Acl
from zkstore.model.stat import Stat
from zkstore.restoring import subtrees

pytestmark = pytest.mark.trio


class CountedTree:
    """Answers as a client does, and keeps whose children were asked for."""

    def __init__(self, children: dict[str, list[str]]) -> None:
        self._children = children
        self.listed: list[str] = []

    async def get(self, path: str) -> tuple[bytes, Stat]:
        return b"x", Stat(1, 1, 0, 0, 0, 0, 0, 0, 1, len(self._children.get(path, ())), 1)

    async def get_acl(self, path: str) -> tuple[tuple[Acl, ...], None]:
        return OPEN_ACL, None

    async def children(self, path: str) -> list[str]:
        self.listed.append(path)
        return self._children[path]


async def test_only_znodes_that_have_children_are_asked_for_them() -> None:
    tree = CountedTree({"/app": ["jobs"], "/app/jobs": [f"job-{number}" for number in range(100)]})
    assert len([path async for path, _ in subtrees.read(cast(Client, tree), "/app")]) == 102
    assert tree.listed == ["/app", "/app/jobs"]
