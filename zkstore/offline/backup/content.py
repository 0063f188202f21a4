"""The input of an export: one tree at one zxid. A `View` of `zkstore.offline.inspection` implements it."""

from collections.abc import Iterator, Mapping
from typing import Protocol

from zkstore.common.checksum import crc32
from zkstore.errors import DamageError
from zkstore.model import roles
from zkstore.model.acl import ROLE
from zkstore.model.record import acl_of
from zkstore.model.tree import DIGEST_MASK, SessionRecord, session_digest
from zkstore.offline.inspection.placeholders import ForgottenZnodes
from zkstore.offline.inspection.view import View


class TreeContent(Protocol):
    """A tree that can be iterated more than once."""

    @property
    def zxid(self) -> int:
        """The zxid of its last txn."""

    @property
    def digest(self) -> int:
        """The digest of all its znodes and sessions."""

    @property
    def sessions(self) -> Mapping[int, SessionRecord]:
        """All sessions, by id."""

    def znodes(self) -> Iterator[tuple[bytes, bytes]]:
        """Yield every znode as (path, record) in path order, which puts parents before children."""


class NotedContent:
    """A `TreeContent` that takes notes while it is read.

    Attributes:
        forgotten: the znodes whose data `zkstore forget` has erased.
        names_roles: whether an ACL names a role, other than as the manager of another.
    """

    def __init__(self, content: TreeContent) -> None:
        self._content = content
        self.zxid = content.zxid
        self.znodes_expected = znode_count(content)
        self.forgotten = ForgottenZnodes()
        self.names_roles = False

    @property
    def digest(self) -> int:
        return self._content.digest

    @property
    def sessions(self) -> Mapping[int, SessionRecord]:
        return self._content.sessions

    def znodes(self) -> Iterator[tuple[bytes, bytes]]:
        scheme = ROLE.encode()
        for path, record in self.forgotten.noting(self._content.znodes()):
            if not self.names_roles and scheme in record and not path.startswith(roles.PREFIX):
                self.names_roles = bool(roles.named_in(acl_of(record)))
            yield path, record


def znode_count(content: TreeContent) -> int | None:
    """Return the number of znodes, or None if that would require reading them."""
    return content.znodes_expected if isinstance(content, View | NotedContent) else None


def verified_znodes(content: TreeContent) -> Iterator[tuple[bytes, bytes]]:
    """Yield the znodes, and raise DamageError after the last one if they do not match the digest."""
    actual = sum(session_digest(number, session) for number, session in content.sessions.items())
    for path, record in content.znodes():
        actual += crc32(record, crc32(path))
        yield path, record
    actual &= DIGEST_MASK
    if actual != content.digest:
        raise DamageError(
            f"the tree's digest is {actual:016x}, and should be {content.digest:016x}",
            zxid=content.zxid,
            advice="Nothing was written; `zkstore verify` lists the damage",
        )
