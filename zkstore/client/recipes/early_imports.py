"""Imports the code that a claim needs on the program's event loop, as soon as a recipe with claims is first used.

A contender may wait for weeks before it wins, and an upgrade may have replaced the files by then. The other modules
import this code lazily, so that a program loads no event loop but its own.
"""

import sys

if "asyncio" in sys.modules:
    from zkstore.client.background import private_loop  # noqa: F401
    from zkstore.client.recipes import asyncio_body  # noqa: F401
    from zkstore.client.recipes.jobs import asyncio_hooks  # noqa: F401
if "trio" in sys.modules:
    from zkstore.client.recipes.jobs import trio_hooks  # noqa: F401
