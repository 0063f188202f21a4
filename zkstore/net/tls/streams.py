"""Closes the trio streams on which a server dials Apache ZooKeeper."""

import trio


async def discard(stream: trio.abc.Stream) -> None:
    """Close a stream at once, so that its memory returns when it is dropped.

    An SSLStream is in a reference cycle with its handshake, and a server rarely collects old garbage.
    """
    if isinstance(stream, trio.SSLStream):
        stream._handshook._afn = lambda *_: trio.lowlevel.checkpoint()  # noqa: SLF001 - A closed stream never calls it.
    await trio.aclose_forcefully(stream)
