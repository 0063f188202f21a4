"""The fixture of the tests that need the extension."""

from types import ModuleType

import pytest

from zkstore import native


@pytest.fixture(scope="session")
def extension() -> ModuleType:
    state, module, error = native.load()
    assert not error, "the C extension is built, but cannot be loaded"
    if module is None:
        pytest.skip(f"this process runs {native.STATE_DESCRIPTIONS[state]}")
    return module
