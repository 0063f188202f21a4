"""A fast path for LMDB leaf pages whose keys and values all have the same lengths, which is common in large trees.

Such a leaf is decoded by a single `Struct.unpack_from` instead of a loop over its nodes. That matters because a start
reads tens of thousands of leaves. `page_file` describes the page format.
"""

from collections.abc import Sequence
from functools import cache, lru_cache
from struct import Struct
from typing import Final, NamedTuple

_NODE: Final = Struct("<HHHH")  # a node's header: low and high half of the value's length, flags, key length
_NODE_BYTES: Final = _NODE.size
_HEADER_BYTES: Final = 16  # a page's header, which begins with the page's number
_NUMBER_BYTES: Final = 8

Columns = tuple[Sequence[bytes], Sequence[bytes]]
"""Rows as two parallel sequences: keys and values."""


class _UniformLayout(NamedTuple):
    """The layout of a leaf whose rows have equal lengths and were inserted in key order.

    Attributes:
        offsets: the offsets of its nodes.
        nodes: unpacks all nodes, last one first, each as header, key and value.
        heads: the expected node headers, each as one integer.
    """

    offsets: tuple[int, ...]
    nodes: Struct
    heads: tuple[int, ...]


@lru_cache(maxsize=256)
def _uniform_layout(page_bytes: int, count: int, key_bytes: int, value_bytes: int) -> _UniformLayout:
    pad = "x" if (key_bytes + value_bytes) % 2 else ""  # LMDB pads each node to an even length.
    nodes = Struct("<" + f"Q{key_bytes}s{value_bytes}s{pad}" * count)
    node_bytes = nodes.size // count
    # Nodes fill a page from its end backwards.
    offsets = tuple(range(page_bytes - node_bytes, page_bytes - nodes.size - 1, -node_bytes))
    head = value_bytes | (key_bytes << 48)  # A node's header has the value's length first, and the key's length last.
    return _UniformLayout(offsets, nodes, (head,) * count)


def decode_uniform_leaves(
    content: bytes, at: int, page_bytes: int, numbers: Sequence[int], offsets: tuple[int, ...]
) -> tuple[int, Columns]:
    """Decode consecutive leaves while they have the same uniform layout. Return their count, maybe 0, and their rows.

    The leaves with the page `numbers` are stored back to back in `content`, starting at `at`. `offsets` are the node
    offsets of the first one. Each leaf costs only one comparison of its header and one unpack.
    """
    value_bytes, value_bytes_high, flags, key_bytes = _NODE.unpack_from(content, at + offsets[0])
    node_bytes = (_NODE_BYTES + key_bytes + value_bytes + 1) & ~1  # rounded up to an even length
    if flags or value_bytes_high or offsets[-1] != page_bytes - len(offsets) * node_bytes:
        return 0, ((), ())
    layout = _uniform_layout(page_bytes, len(offsets), key_bytes, value_bytes)
    if offsets != layout.offsets:
        return 0, ((), ())
    keys: list[bytes] = []
    values: list[bytes] = []
    unpack_from = layout.nodes.unpack_from
    heads = layout.heads
    first_node = offsets[-1]
    # Apart from the page number, each leaf must have the first one's header and node offsets, of 2 bytes each.
    head_bytes = _HEADER_BYTES + 2 * len(offsets)
    head = content[at + _NUMBER_BYTES : at + head_bytes]
    count = 0
    for number in numbers:
        if content[at : at + head_bytes] != number.to_bytes(_NUMBER_BYTES, "little") + head:
            break
        # The fields repeat as header, key, value. The page has its last row first, so the slices run backwards.
        fields = unpack_from(content, at + first_node)
        if fields[::3] != heads:
            break
        keys += fields[-2::-3]
        values += fields[-1::-3]
        at += page_bytes
        count += 1
    return count, (keys, values)


@cache
def offsets_of(count: int) -> Struct:
    """Return the Struct for the `count` node offsets that follow a page's header."""
    return Struct(f"<{count}H")
