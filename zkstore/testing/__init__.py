"""Tools for your tests: real servers (`servers`), fault injection (`proxy`, `sweep`), and the `pytest_plugin`."""

# pytest imports this package wherever zkstore is installed.
lazy from zkstore.testing.servers import Ensemble, Server, ServerFailedError

__all__ = ["Ensemble", "Server", "ServerFailedError"]
