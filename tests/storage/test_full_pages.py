"""New tree images have full pages, of a predictable size, and appending rows for that loses none."""

import random
from contextlib import closing
from pathlib import Path
from tempfile import TemporaryDirectory
from unittest.mock import Mock

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.storage.histories import History, create
from zkstore.errors import DamageError
from zkstore.offline.backup.new_directory import create_data_directory
from zkstore.storage import tree_image
from zkstore.storage.checkpoint import Checkpoint
from zkstore.storage.image_size import PAGE_BYTES, ImageSize
from zkstore.storage.lmdb_env import Environment
from zkstore.storage.lmdb_rewrite import rewrite_checkpoint
from zkstore.storage.log_metadata import Epochs
from zkstore.storage.tree_image import ImageMark

PATHS = st.builds(
    lambda name, count: b"/" + name * count, st.binary(min_size=1, max_size=1), st.sampled_from([1, 510, 511])
)
ZNODES = st.tuples(PATHS | st.sampled_from([b"/a", b"/a/b", b"/z" * 300]), st.none() | st.binary(min_size=1))


@given(st.lists(st.lists(ZNODES, max_size=12), max_size=6))
def test_an_image_has_the_last_record_of_each_path_whatever_their_order(slices: list) -> None:
    with TemporaryDirectory() as folder:
        with closing(Environment(Path(folder), tree_image.DATABASES, syncs_batches=False)) as env:
            with env.begin() as batch:
                for znodes in slices:
                    tree_image.write_znodes(env, batch, znodes)
            stored = list(tree_image.znodes(env))
        last = dict(znode for znodes in slices for znode in znodes)
        assert stored == [(path, last[path]) for path in sorted(last, key=tree_image.image_order) if last[path]]


def test_a_row_that_lmdb_skips_is_an_error(tmp_path: Path) -> None:
    with closing(Environment(tmp_path, tree_image.DATABASES)) as env, env.begin() as batch:
        tree_image.write_znodes(env, batch, [(b"/z", b"last")])
        cursor = Mock(wraps=batch.cursor(db=env.databases[b"znodes"]), key=lambda: b"/a")
        with pytest.raises(DamageError, match="out of order"):
            tree_image.write_znodes(env, Mock(cursor=lambda db: cursor), [(b"/b", b"lost")])


def used_bytes(path: Path) -> int:
    with closing(Environment(path, tree_image.DATABASES, read_only=True)) as env, env.view() as view:
        return env.bytes_in(view, b"znodes") + env.bytes_in(view, b"long")


@pytest.mark.parametrize("name_bytes", [1, 600])
@pytest.mark.parametrize(
    "sizes", [[100], [1_000], [1_300], [1_950], [2_100], [1_000_000], [0, 700, 1_300, 5_000]], ids=str
)
def test_a_rewrite_and_a_restore_have_the_predicted_size(tmp_path: Path, sizes: list[int], name_bytes: int) -> None:
    chance, history = random.Random(1), History()
    for number in range(min(1_500, 3_000_000 // max(sizes))):
        history.add(create(b"/%s%d" % (b"n" * name_bytes, number), bytes(chance.choice(sizes))))
    tree, size = history.tree, ImageSize()
    znodes = sorted(tree.records.items())
    size.add(tree_image.with_long_paths_last(znodes))
    predicted = pytest.approx(size.total_bytes, abs=3 * PAGE_BYTES)

    create_data_directory(tmp_path / "restored", znodes, {}, tree.zxid, Epochs(1, 1))
    assert used_bytes(tmp_path / "restored" / "tree") == predicted

    checkpoint = Checkpoint(tmp_path / "tree")
    checkpoint.begin()
    for znode in chance.sample(znodes, len(znodes)):
        checkpoint.put([znode])
    checkpoint.finish(ImageMark(tree.zxid, tree.digest, 0), {})
    before_bytes = used_bytes(checkpoint.path)
    rewrite_checkpoint(checkpoint, lambda: None)
    assert before_bytes >= used_bytes(checkpoint.path) == predicted
