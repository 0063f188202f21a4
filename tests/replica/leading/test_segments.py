"""How proposals become segments."""

import pytest

from tests.replica.client import Client
from tests.replica.world import World
from zkstore import limits
from zkstore.protocol import segment


def test_what_is_proposed_while_a_segment_is_written_forms_the_next_one(client: Client) -> None:
    client.send.create(b"/a")
    first = client.world.seal()
    for name in (b"/b", b"/c", b"/d"):
        client.send.create(name)
    second = client.world.seal()
    assert first is not None
    assert second is not None
    assert client.world.seal() is None
    assert (first.first_zxid, first.last_zxid) == (2, 2)
    assert (second.prev_zxid, second.first_zxid, second.last_zxid) == (2, 3, 5)
    assert second.prev_crc == first.crc
    assert [txn.path for txn in segment.txns(second)] == [b"/b", b"/c", b"/d"]


def test_a_segment_names_the_digest_of_what_was_applied_when_it_was_sealed(client: Client) -> None:
    tree = client.world.tree
    zxid, digest = tree.zxid, tree.digest
    client.send.create(b"/a")
    first = client.world.seal()
    client.send.create(b"/b")
    second = client.world.seal()
    client.world.run_disk()
    client.send.create(b"/c")
    third = client.world.seal()
    assert [(sealed.digest_zxid, sealed.digest) for sealed in (first, second) if sealed] == [(zxid, digest)] * 2
    assert third is not None
    assert (third.digest_zxid, third.digest) == (tree.zxid, tree.digest)


@pytest.mark.parametrize(("count_max", "counts"), [(4, [4, 4, 2]), (10, [10]), (9, [9, 1])])
def test_the_txns_per_segment_are_bounded(
    client: Client, monkeypatch: pytest.MonkeyPatch, count_max: int, counts: list[int]
) -> None:
    monkeypatch.setattr(limits, "SEGMENT_TXNS_MAX", count_max)
    for number in range(10):
        client.send.create(b"/n%d" % number)
    while client.world.seal():
        pass
    assert [sealed.last_zxid - sealed.first_zxid + 1 for sealed in client.world.sealed] == counts
    client.world.run_disk()
    assert [reply.code for reply in client.replies()] == [0] * 10


def test_the_bytes_per_segment_are_bounded_but_one_txn_always_fits(
    client: Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "SEGMENT_BYTES_MAX", 1_000)
    for size in (400, 400, 400, 5_000, 10, 10):
        client.send.set_data(b"/", bytes(size))
    while client.world.seal():
        pass
    assert [sealed.last_zxid - sealed.first_zxid + 1 for sealed in client.world.sealed] == [2, 1, 1, 2]


def test_too_many_outstanding_writes_hold_further_writes_but_no_reads() -> None:
    world = World(outstanding_requests_max=2)
    client, other = world.client(), world.client()
    for number in range(3):
        client.send.create(b"/n%d" % number)
    other.send.exists(b"/")
    assert (world.leading.outstanding_count, client.is_blocked, len(other.replies())) == (2, True, 1)
    world.run_disk()
    assert len(client.replies()) == 3
