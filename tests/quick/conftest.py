"""These tests need the compiled passes."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest

from zkstore import quick

if TYPE_CHECKING:
    from zkstore.quick._passes import Passes


@pytest.fixture(scope="session", autouse=True)
def passes() -> Passes:
    assert not quick.error, "the passes are built, but do not fit the Python"
    if quick.extension is None:
        pytest.skip("the compiled passes are not built from these sources, or are switched off")
    return quick.extension
