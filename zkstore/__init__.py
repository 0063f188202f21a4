"""zkstore: a durable coordination server that speaks the Apache ZooKeeper client protocol.

`manual/architecture.md` has the map of the packages.
"""

from zkstore.version import VERSION

__version__ = VERSION

__all__ = ["VERSION", "__version__"]
