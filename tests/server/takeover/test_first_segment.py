"""The first segment after a takeover: all logs end identically, however their earlier segments were cut."""

from pathlib import Path

import pytest

from zkstore.errors import DamageError
from zkstore.model.apply import apply_segment
from zkstore.model.paths import CONFIG
from zkstore.model.tree import Tree
from zkstore.model.txns import CREATE, CreateTxn
from zkstore.protocol import segment as segments
from zkstore.server.takeover import first_segment as foundings
from zkstore.server.takeover.first_segment import TakeoverRecord
from zkstore.server.takeover.participant_state import Founding, TakeoverRequest, founding_of
from zkstore.storage.store import Store

ORDER = TakeoverRequest("0123456789abcdef" * 2, 1, (("zk1", 3888),), 1_000, 1_700_000_000_000)
END = 0x100000006


def followed(path: Path, sizes: tuple[int, ...], config: bytes) -> tuple[Store, Tree]:
    """Return a store with txns of epoch 1 in segments of these sizes, and its tree as of the first segment's end.

    Each Apache server may have written something different into /zookeeper/config.
    """
    store = Store.open(path)
    tree = store.recover().tree
    empty, prev_zxid, crc = Tree.new().digest, 0, 0
    for size in sizes:
        first = 0x100000001 if prev_zxid == 0 else prev_zxid + 1
        txns = [
            CreateTxn(CREATE, 0, 0, 5, CONFIG, config, None, 0)
            if zxid == 0x100000001
            else CreateTxn(CREATE, 0, 0, 5, b"/%x" % zxid, b"", None, 0)
            for zxid in range(first, first + size)
        ]
        segment = segments.encode(
            txns, prev_zxid=prev_zxid, first_zxid=first, digest_zxid=0, digest=empty, prev_crc=crc
        )
        store.append([segment])
        if tree.zxid == 0:
            apply_segment(tree, first, txns)
        prev_zxid, crc = segment.last_zxid, segment.crc
    return store, tree


def test_logs_that_were_cut_differently_end_alike(tmp_path: Path) -> None:
    founding = founding_of(ORDER, END)
    ends, trees = set(), set()
    for name, sizes, config in (("a", (2, 2, 2, 1), b"one"), ("b", (1, 5, 3), b"other")):
        store, tree = followed(tmp_path / name, sizes, config)
        foundings.finish(store, tree, founding)
        assert store.log.end.zxid == founding.zxid == tree.zxid == 0x200000001
        assert store.log.ensemble_id == bytes.fromhex(ORDER.name)
        assert store.log.epochs == (2, 2)
        ends.add(store.log.end)
        trees.add(tree.digest)
        store.close()
        again = Store.open(tmp_path / name)
        assert again.recover().tree.digest == tree.digest
        again.close()
    assert len(ends) == len(trees) == 1


def test_it_is_done_once(tmp_path: Path) -> None:
    store, tree = followed(tmp_path, (6,), b"")
    foundings.finish(store, tree, founding_of(ORDER, END))
    end = store.log.end
    foundings.finish(store, tree, founding_of(ORDER, END))
    assert store.log.end == end
    store.close()


def test_a_log_that_ends_before_the_old_history_does_begins_nothing(tmp_path: Path) -> None:
    store, tree = followed(tmp_path, (2, 2), b"")
    with pytest.raises(DamageError, match="no end at 0x100000006"):
        foundings.finish(store, tree, founding_of(ORDER, END))
    store.close()


def test_the_takeover_record_survives_a_restart(tmp_path: Path) -> None:
    store, _ = followed(tmp_path, (2,), b"")
    assert foundings.read_record(store) is None
    note = TakeoverRecord(Founding(ORDER.name, END, 0x200000001, 5), False, ORDER)
    store.log.set_takeover_state(note)
    store.close()
    store = Store.open(tmp_path)
    assert foundings.read_record(store) == note
    order = [ORDER.name, 1, [["zk1", 3888]], 1_000, 1_700_000_000_000, [], []]
    assert store.log.takeover_state == [[ORDER.name, END, 0x200000001, 5], False, order], "the released format"
    store.log.set_takeover_state(None)
    assert foundings.read_record(store) is None
    store.close()
