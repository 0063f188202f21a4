"""Records what the conditional operations of a write did, because neither the request nor the txn shows that.

ClickHouse Keeper's createIfNotExists, tryRemove and removeRecursive may change no znode, one, or many, and a txn holds
only the changes. So the leader notes an outcome for each such operation, in order: the number of its changes as an int,
and its response as a buffer. The client's server gets the outcomes along with the txn, for the reply and the audit log.

Each of Keeper's writes that is sent outside a multi has one outcome, even if it is a check.
"""

from collections.abc import Iterable, Iterator
from typing import Final

from zkstore.model.integers import pack_int32
from zkstore.model.txns import Txn, parts_of
from zkstore.native import compiled, i64, use_compiled
from zkstore.native.primitives import sized
from zkstore.protocol.jute import Reader
from zkstore.protocol.multi import Op
from zkstore.protocol.opcodes import CHECKS, CONDITIONAL_WRITES

_RESPONSE_AT: Final = 8  # The response follows two ints: the number of changes, and its own length.


@compiled
def encode_outcome(changes: i64, response: bytes) -> bytes:
    """Encode the outcome of one operation."""
    return pack_int32(changes) + sized(response)


@compiled
def only_response(outcomes: bytes) -> bytes:
    """Return the response to a write that was sent outside a multi."""
    return outcomes[_RESPONSE_AT:]


def changes_by_operation(ops: Iterable[Op], txn: Txn, outcomes: bytes) -> Iterator[tuple[Op, tuple[Txn, ...]]]:
    """Yield each operation of a successful write, with the changes that it made."""
    changes = parts_of(txn)
    reader = Reader(outcomes)
    done = 0
    for op in ops:
        count = 0 if op.opcode in CHECKS else 1
        if op.opcode in CONDITIONAL_WRITES:
            count = reader.int32()
            reader.buffer()  # Skip the response.
        yield op, changes[done : done + count]
        done += count


use_compiled(__name__)
