"""Converting an Apache leader's snapshot, and comparing it with the local tree."""

from itertools import chain

from tools.harness.fake_apache.server import Server
from zkstore.apache import conversion
from zkstore.apache.adapter import ReceivedSnapshot
from zkstore.apache.converted_snapshot import ConvertedSnapshot
from zkstore.model.tree import Tree

KEPT = (
    *("records", "children", "extras_by_path", "ephemerals", "reapable", "overflowed", "quotas"),
    *("sessions", "zxid", "digest", "data_bytes"),
)
"""By a tree, of its znodes and beside them."""


def arrival_of(server: Server) -> ConvertedSnapshot:
    """Convert the server's newest tree, which is consumed by this."""
    return ConvertedSnapshot(ReceivedSnapshot(server.trees[-1], len(server.bodies)))


def test_the_converted_snapshot_loads_with_its_digest() -> None:
    server = Server(1)
    server.run(300)
    sessions = conversion.sessions(server.trees[-1])
    arrival = arrival_of(server)

    begin, end = arrival.begin, arrival.end
    items = list(chain.from_iterable(arrival.slices()))
    tree = Tree.load(items, sessions, begin.zxid, begin.digest)  # Raises if the digest differs.
    for name in KEPT:
        assert getattr(tree, name) == getattr(arrival.tree, name), name
    assert {number: one.timeout_ms for number, one in tree.sessions.items()} == {n: t for n, t, _ in end.sessions}


def test_differences_are_reported_by_path() -> None:
    server, same = Server(2), Server(2)
    server.run(200)
    same.run(200)
    records = dict(chain.from_iterable(arrival_of(same).slices()))
    arrival = arrival_of(server)
    assert arrival.differing(records) == []

    changed, gone = sorted(records)[-2:]
    records[changed] = records[changed][:-1] + b"?"
    records[b"/only-here"] = records.pop(gone)

    assert arrival.differing(records) == sorted([changed, gone, b"/only-here"])
