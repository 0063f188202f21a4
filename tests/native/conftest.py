"""These tests need the compiled extension."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest

from zkstore import native

if TYPE_CHECKING:
    from zkstore.native._extension import Extension


@pytest.fixture(scope="session", autouse=True)
def extension() -> Extension:
    assert not native.error, "the passes are built, but do not fit the Python"
    if native.extension is None:
        pytest.skip("the compiled passes are not built from these sources, or are switched off")
    return native.extension
