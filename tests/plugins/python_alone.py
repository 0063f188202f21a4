"""The marker `python_alone`: the test patches something that compiled code does not look up at each call.

Such a test is skipped while the extension is used, and the release gate runs it in Python alone. Without the marker,
the patch fails.
"""

import pkgutil
from collections.abc import Iterator
from typing import Any

import pytest

from tools.harness.compiled_code import ignores_patch
from zkstore import native


def pytest_runtest_setup(item: pytest.Item) -> None:
    if item.get_closest_marker("python_alone") and native.is_used():
        pytest.skip("it patches compiled code, so run it with ZKSTORE_COMPILED=false")


@pytest.fixture(scope="session", autouse=True)
def _no_patches_of_compiled_code() -> Iterator[None]:
    unchecked = pytest.MonkeyPatch.setattr

    def checked(patch: pytest.MonkeyPatch, target: Any, *arguments: Any, **options: Any) -> None:
        owner, name = target, arguments[0]
        if isinstance(target, str):
            path, _, name = target.rpartition(".")
            owner = pkgutil.resolve_name(path)
        assert not ignores_patch(owner, name), f"compiled code ignores a patch of {name}; mark the test python_alone"
        unchecked(patch, target, *arguments, **options)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(pytest.MonkeyPatch, "setattr", checked)
        yield
