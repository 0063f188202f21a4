"""Finds patches that compiled code would ignore, so that a test or a mutant cannot pass without having any effect."""

import re
from functools import cache
from types import ModuleType

from zkstore import native
from zkstore.native import translation


@cache
def _compiled_source(module: str) -> str:
    return translation.translate(module).code if module in translation.compiled_modules() else ""


def ignores_patch(owner: object, name: str) -> bool:
    """Return whether this process has compiled code that would not see a replacement of `owner.name`."""
    if not native.is_used() or not isinstance(owner, type | ModuleType):
        return False
    module = owner.__module__ if isinstance(owner, type) else owner.__name__
    source = _compiled_source(module) if module.startswith("zkstore.") else ""
    if isinstance(owner, ModuleType):
        return re.search(rf"(?m)(\b_module\.|^(def|class) \w+__){name}\b", source) is not None
    methods = re.search(rf"(?ms)^class \w+__{owner.__name__}:(.*?)(^\S|\Z)", source)
    return methods is not None and f"def {'_init' if name == '__init__' else name}(" in methods[1]
