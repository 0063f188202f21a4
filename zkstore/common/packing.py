"""Encodes msgpack on the write path."""

from msgpack import packb

from zkstore.native import compiled, use_compiled
from zkstore.native.primitives import packed


@compiled
def pack(value: object) -> bytes:
    """Return the same bytes as `msgpack.packb`.

    With the C extension, this is several times faster for tuples, and copies each `bytes` value only once.
    """
    return packed(value, packb)


use_compiled(__name__)
