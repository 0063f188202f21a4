"""A discarded stream needs no garbage collection."""

import ssl
import weakref

import pytest
import trio
from trio.testing import memory_stream_pair

from zkstore.net.tls.streams import discard


@pytest.mark.trio
async def test_a_discarded_tls_stream_is_freed_with_its_last_reference() -> None:
    plain, _ = memory_stream_pair()
    stream = trio.SSLStream(plain, ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT), server_hostname="localhost")
    reference = weakref.ref(stream)
    await discard(stream)
    del stream
    await trio.lowlevel.checkpoint()  # Until then, trio holds the cancellation that has cut the close short.
    assert reference() is None
