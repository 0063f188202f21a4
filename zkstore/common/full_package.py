"""zkstore-client has only some of zkstore's files. The entry points to the others say so."""

from importlib.util import find_spec


def require(what: str) -> None:
    """Raise ModuleNotFoundError if only zkstore-client is installed."""
    if find_spec("zkstore.server") is None:
        raise ModuleNotFoundError(f"{what} needs the full package zkstore, and only zkstore-client is installed")
