"""Tools for your tests: real servers (`servers`), fault injection (`proxy`, `sweep`), and the `pytest_plugin`."""

from zkstore.common import full_package

# pytest imports this package wherever zkstore is installed.
lazy from zkstore.testing.servers import Ensemble, Server, ServerFailedError

__all__ = ["Ensemble", "Server", "ServerFailedError"]

full_package.require(__name__)


def __dir__() -> list[str]:
    """Leave out the lazy names. freezegun reads every name that a module lists, which would import the whole server."""
    return [name for name in globals() if name not in __all__]
