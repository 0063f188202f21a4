"""Checks of the type and bounds of a message's field, from which `message_codec` builds its table."""

from collections.abc import Callable
from functools import partial
from typing import Any, Final

from zkstore import limits
from zkstore.native import compiled, use_compiled
from zkstore.protocol import messages
from zkstore.protocol.messages import ENSEMBLE_ID_BYTES, FORWARD, FORWARD_LOCAL, Forward

LONG_MIN: Final = -(1 << 63)
LONG_MAX: Final = (1 << 63) - 1
_FORWARD_KINDS: Final = FORWARD, FORWARD_LOCAL
_FORWARD_FIELDS: Final = len(Forward._fields)
PORT_MAX: Final = 0xFFFF
INT_MIN: Final = -(1 << 31)
INT_MAX: Final = (1 << 31) - 1
_CACHED_MAX: Final = 1024
_CACHED_ROWS_MAX: Final = 8
_CACHED_BYTES_MAX: Final = 1024
# The clients' identities that have passed validation. The three limits above bound this cache.
_right_identities: set[tuple[Any, ...]] = set()
type Check = Callable[[Any], bool]


def integer(least: int, most: int) -> Check:
    """Return a check for an integer in these inclusive bounds."""
    return partial(is_integer, least, most)


def binary(least: int, most: int) -> Check:
    """Return a check for bytes whose length is in these inclusive bounds."""
    return partial(is_binary, least, most)


@compiled
def is_integer(least: int, most: int, value: Any) -> bool:
    """See `integer`. This uses `type`, because `isinstance` accepts True."""
    return type(value) is int and least <= value <= most


@compiled
def is_binary(least: int, most: int, value: Any) -> bool:
    """See `binary`."""
    return type(value) is bytes and least <= len(value) <= most


def is_text(value: Any) -> bool:
    """Return whether the value is a string within the limit."""
    return type(value) is str and len(value) <= limits.PEER_TEXT_BYTES_MAX


def is_flag(value: Any) -> bool:
    """Return whether the value is True or False."""
    return type(value) is bool


def is_ensemble_id(value: Any) -> bool:
    """Return whether the value is an ensemble's id, or empty."""
    return type(value) is bytes and len(value) in (0, ENSEMBLE_ID_BYTES)


def rows_of(*checks: Check) -> Check:
    """Return a check for a list of rows that have one column per given check."""

    def check(value: Any) -> bool:
        """Return whether the value is such a list."""
        return (
            type(value) is tuple
            and len(value) <= limits.PEER_LIST_MAX
            and all(
                type(row) is tuple
                and len(row) == len(checks)
                and all(fits(column) for fits, column in zip(checks, row, strict=True))
                for row in value
            )
        )

    return check


def list_of(fits: Check) -> Check:
    """Return a check for a list whose items all pass `fits`."""
    return lambda value: type(value) is tuple and len(value) <= limits.PEER_LIST_MAX and all(map(fits, value))


IDENTITIES: Final = rows_of(is_text, is_text)


@compiled
def _are_identities(value: tuple[Any, ...]) -> bool:
    """Validate a client's identities. They come with every forwarded write, so valid ones go into a bounded cache."""
    try:
        if value in _right_identities:
            return True
    except TypeError:  # The value contains a map, which is unhashable.
        return False
    if not IDENTITIES(value):
        return False
    if len(value) <= _CACHED_ROWS_MAX and messages.identities_bytes(value) <= _CACHED_BYTES_MAX:
        if len(_right_identities) >= _CACHED_MAX:
            _right_identities.clear()
        _right_identities.add(value)
    return True


@compiled
def are_claims(value: Any) -> bool:
    """Validate `Propose.claims`, which match txns to forwarded writes: rows of (txn index, ticket, code, body).

    The checks are inlined for speed, because each forwarded write has a row.
    """
    if type(value) is not tuple or len(value) > limits.PEER_LIST_MAX:
        return False
    for row in value:
        if type(row) is not tuple or len(row) != 4:
            return False
        index, ticket, code, body = row
        if not (type(index) is int and type(ticket) is int and type(code) is int and type(body) is bytes):
            return False
        if not (0 <= index < limits.SEGMENT_TXNS_MAX and 0 <= ticket <= LONG_MAX and INT_MIN <= code <= INT_MAX):
            return False
    return True


@compiled
def are_forwards(value: Any) -> bool:
    """Validate rows with the fields of a Forward. The checks are inlined for speed, because every write has a row.

    The caller has checked the message against PEER_MESSAGE_BYTES_MAX.
    """
    if type(value) is not tuple or len(value) > limits.PEER_LIST_MAX:
        return False
    checked: tuple[Any, ...] = ()  # the previous row's identities, which need no second check
    for row in value:
        if type(row) is not tuple or len(row) != _FORWARD_FIELDS:
            return False
        kind, ticket, session_id, xid, opcode, body, identities, port = row
        if not (
            type(ticket) is type(session_id) is type(xid) is type(opcode) is type(port) is int
            and type(body) is bytes
            and kind in _FORWARD_KINDS
            and 0 <= ticket <= LONG_MAX
            and LONG_MIN <= session_id <= LONG_MAX
            and INT_MIN <= xid <= INT_MAX
            and INT_MIN <= opcode <= INT_MAX
            and 0 <= port <= PORT_MAX
            and (identities == checked or (type(identities) is tuple and _are_identities(identities)))
        ):
            return False
        checked = identities
    return True


use_compiled(__name__)
