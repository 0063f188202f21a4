"""Marks all tests of the tools as `thorough`."""

import pytest


def pytest_itemcollected(item: pytest.Item) -> None:
    item.add_marker(pytest.mark.thorough)
