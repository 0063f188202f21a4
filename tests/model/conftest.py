"""Much of this package is compiled, so CI runs its tests on both builds."""

import pytest


def pytest_itemcollected(item: pytest.Item) -> None:
    item.add_marker(pytest.mark.request_path)
