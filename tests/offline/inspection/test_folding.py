"""The patterns by which the znodes of a tree are added up."""

import pytest

from zkstore.offline.inspection.folding import FoldedTotals
from zkstore.replica.load.patterns import Patterns


@pytest.mark.parametrize(
    "path", [b"/job-1020", b"/0x1f", b"/0X1F", b"/1x1f", b"/10x/7", b"/s/0xab/b10000", b"/fe80::1"]
)
def test_a_path_gets_the_pattern_that_a_server_gives_it(path: bytes) -> None:
    folded = FoldedTotals()
    folded.add(path, 1, 10)
    assert folded.totals() == [(Patterns().fold(path), 1, 10)]
