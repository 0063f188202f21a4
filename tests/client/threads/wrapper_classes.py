"""Finds the blocking wrappers of the client's classes, also those that nothing has imported yet."""

import importlib
import pkgutil

from zkstore.client import threads
from zkstore.client.threads.wrappers import BlockingWrapper

WRAPPERS = [
    each
    for module in pkgutil.walk_packages(threads.__path__, f"{threads.__name__}.")
    for name, each in vars(importlib.import_module(module.name)).items()
    if name.startswith("Blocking") and isinstance(each, type) and each.__module__ == module.name
    if issubclass(each, BlockingWrapper) and each is not BlockingWrapper
]
