"""The timer that ends a stop which takes too long."""

from types import SimpleNamespace

import pytest

from zkstore.server import process


@pytest.mark.parametrize(("is_closing", "periods"), [(False, 1), (True, 3)])
def test_it_waits_longer_only_while_the_end_of_a_session_advances(
    monkeypatch: pytest.MonkeyPatch, is_closing: bool, periods: int
) -> None:
    tree, slept, left = SimpleNamespace(zxid=0), [], []

    def sleep(seconds: float) -> None:
        slept.append(seconds)
        tree.zxid = min(tree.zxid + 1, 2)

    monkeypatch.setattr(process, "time", SimpleNamespace(sleep=sleep))
    service = SimpleNamespace(replica=SimpleNamespace(tree=tree), host=SimpleNamespace(is_closing_sessions=is_closing))
    process._exit_after_timeout(service, lambda: left.append(len(slept)))
    assert left == [periods]
