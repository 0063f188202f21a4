"""These tests need the compiled extension."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest

from zkstore import native

if TYPE_CHECKING:
    from zkstore.native._extension import Extension


@pytest.fixture(scope="session", autouse=True)
def extension() -> Extension:
    assert not native.error, "the C extension is built, but does not match the Python code"
    if native.extension is None:
        pytest.skip("the C extension is not built from these sources, or is switched off")
    return native.extension
