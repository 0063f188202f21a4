"""Replays recorded traffic between Apache's servers through the code that parses it."""

import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.offline.backup.trees import loaded
from tools.harness.fake_apache.server import copy_tree
from zkstore.apache import conversion, packets, txns
from zkstore.apache.digest_check import ApacheDigest
from zkstore.apache.packets import Packet, PacketStream
from zkstore.apache.snapshot_stream import SnapshotStream
from zkstore.apache.translation import translate
from zkstore.apache.tree import ApacheTree
from zkstore.model import apply
from zkstore.model.tree import Tree

FILE = Path(__file__).parents[2] / "data" / "samples" / "apache-3.8.0-quorum.jsonl"
EXCHANGES = [json.loads(line) for line in FILE.read_text().splitlines()]
BYTES_MAX = 1 << 20


def received(exchange: dict[str, Any]) -> Iterator[tuple[str, Packet, bytes]]:
    """Yield each packet with its sender and the snapshot stream that followed it, if any."""
    for sender, content in exchange["packets"]:
        stream = PacketStream(BYTES_MAX)
        stream.feed(bytes.fromhex(content))
        packet = stream.take()
        assert packet is not None
        yield sender, packet, stream.rest()


class RecordedHistory:
    """The initial tree and all txns of the recorded exchanges."""

    def __init__(self) -> None:
        self.bodies: dict[int, bytes] = {}
        for exchange in EXCHANGES:
            for _, packet, rest in received(exchange):
                if packet.kind == packets.SNAP:
                    stream = SnapshotStream(BYTES_MAX)
                    assert stream.feed(rest)
                    self.tree, self.zxid = stream.tree, packet.zxid
                elif packet.kind in (packets.PROPOSAL, packets.INFORM):
                    self.bodies[packet.zxid] = packet.data or b""

    def theirs(self, zxid: int) -> ApacheTree:
        tree = copy_tree(self.tree)
        for body in (body for each, body in sorted(self.bodies.items()) if each <= zxid):
            txns.apply(tree, txns.header_of(body), body)
        return tree

    def ours(self, zxid: int) -> Tree:
        tree = self.theirs(zxid)
        return loaded(dict(conversion.records(copy_tree(tree), lambda _: None)), conversion.sessions(tree), zxid)


@pytest.mark.parametrize("exchange", EXCHANGES, ids=lambda exchange: exchange["name"])
def test_packets_are_written_as_apache_writes_them(exchange: dict[str, Any]) -> None:
    for (_, packet, rest), (_, content) in zip(received(exchange), exchange["packets"], strict=True):
        assert packet.encode() + rest == bytes.fromhex(content)


@pytest.mark.parametrize(
    "exchange", [each for each in EXCHANGES if "after" in each], ids=lambda exchange: exchange["name"]
)
def test_a_learner_has_the_tree_that_the_leader_has(exchange: dict[str, Any]) -> None:
    recorded, after = RecordedHistory(), exchange["after"]
    bodies = [
        packet.data or b"" for _, packet, _ in received(exchange) if packet.zxid in recorded.bodies and packet.data
    ]
    tree = recorded.ours(translate(bodies[0]).zxid - 1 if bodies else recorded.zxid)
    digest = ApacheDigest(tree)
    for body in bodies:
        zxid, _, _, txn, named, _ = translate(body)
        digest.before(txn)
        apply.apply(tree, zxid, txn)
        assert digest.after(txn) == named or named is None
    assert (tree.zxid, digest.value, len(tree.records)) == (after["zxid"], after["digest"], after["znodes"])
    theirs = recorded.theirs(after["zxid"])
    assert theirs.wrapped_digest == after["digest"]
    assert tree.records == recorded.ours(after["zxid"]).records
    assert tree.sessions == conversion.sessions(theirs)
