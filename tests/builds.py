"""What the tests share that build the C extension in a copy of the checkout."""

from pathlib import Path

import pytest

from zkstore import native
from zkstore.native import translation

needs_extension = pytest.mark.skipif(not native.is_used(), reason="the C extension is not built, or is switched off")


def compile_one_module_only(checkout: Path) -> None:
    """Save time. The other modules look as if they had been marked after the build."""
    for module in set(translation.compiled_modules()) - {"zkstore.model.paths"}:
        path = checkout / f"{module.replace('.', '/')}.py"
        path.write_text(path.read_text().replace("\nuse_compiled(__name__)", "\nuse_compiled( __name__ )"))
