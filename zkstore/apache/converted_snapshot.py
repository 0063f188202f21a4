"""Converts a tree from an Apache leader into a zkstore tree, and into the messages that install it on a learner."""

from collections.abc import Iterator, Mapping, Sequence
from typing import Final

from zkstore.apache import conversion
from zkstore.apache.adapter import ReceivedSnapshot
from zkstore.common.checksum import crc32
from zkstore.model.tree import Tree
from zkstore.protocol.messages import SNAPSHOT_BEGIN, SNAPSHOT_END, SnapshotBegin, SnapshotEnd

_BATCH_ZNODES: Final = 2_000


class ConvertedSnapshot:
    """A converted tree. Create it in a thread, because a large tree takes seconds.

    Attributes:
        tree: The tree to be written to disk. It must not change until then.
        begin, end: The messages that the learner gets before and after the znodes.
    """

    def __init__(self, arriving: ReceivedSnapshot) -> None:
        apache_tree, zxid = arriving
        conversion.count_quotas(apache_tree)  # Txns do not carry quota usage, so each server computes it.
        sessions = conversion.sessions(apache_tree)
        records, self._paths, children, sums = conversion.convert(apache_tree)
        self.tree = tree = Tree.of(records, children, sums, sessions, zxid)

        # The log's chain of checksums starts from this CRC. Derive it from the digest, as `zkstore import` does, so
        # that servers with the same tree at the same zxid start the same chain.
        crc = crc32(tree.digest.to_bytes(8, "big")) if zxid else 0
        self.begin = SnapshotBegin(SNAPSHOT_BEGIN, zxid, crc, tree.digest)
        passwords = [(number, one.timeout_ms, one.password) for number, one in sessions.items()]
        self.end = SnapshotEnd(SNAPSHOT_END, tuple(passwords))

    def differing(self, records: Mapping[bytes, bytes]) -> list[bytes]:
        """Return the paths whose znodes differ from `records`, or exist on only one side."""
        paths = [path for path, record in self.tree.records.items() if records.get(path) != record]
        return sorted([*paths, *(records.keys() - self.tree.records.keys())])

    def slices(self) -> Iterator[Sequence[tuple[bytes, bytes]]]:
        """Yield all znodes as (path, record), in batches and in path order."""
        record_of = self.tree.records.__getitem__
        for at in range(0, len(self._paths), _BATCH_ZNODES):
            some = self._paths[at : at + _BATCH_ZNODES]
            yield list(zip(some, map(record_of, some), strict=True))
