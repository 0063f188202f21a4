"""The address and identities of each writing client, which the log stores alongside the txns.

These origin notes are part of a segment (see `protocol.segment`) and have no zxid of their own. A note accompanies a
session's first txn, and its first txn after a change of address or identities. Notes do not affect the tree; only
history readers use them.
"""

from collections.abc import Sequence
from typing import Final, NamedTuple

from zkstore.model.acl import Identity
from zkstore.model.identity_names import NO_USER, has_bare_password
from zkstore.native import compiled, use_compiled

AS_BEFORE: Final = 0
"""Used as a note's zxid when the note only repeats an origin that has not changed."""

_IDENTITIES_MAX: Final = 8
_ID_LETTERS_MAX: Final = 200
_HASH_LETTERS_MAX: Final = 88  # the longest hash, of 512 bits, in base64


class Origin(NamedTuple):
    """A client's `host:port` ("" if unknown) and its identities other than `ip`. Passwords appear as digests."""

    address: str
    identities: tuple[tuple[str, str], ...]


class OriginNote(NamedTuple):
    """States that a session's requests come from `origin`, starting at `zxid`, which may be `AS_BEFORE`."""

    zxid: int
    session_id: int
    origin: Origin


@compiled
def make(identities: Sequence[Identity], port: int) -> Origin:
    """Return the origin of a connection with these identities, of which the first is its address.

    To keep notes small, only the first few identities are kept, and long ids are truncated.
    """
    address = ""
    proved: dict[tuple[str, str], None] = {}
    for scheme, name in identities:
        if scheme != "ip":
            proved[scheme, _stored_id(scheme, name)] = None
        elif not address:
            address = f"[{name}]:{port}" if ":" in name else f"{name}:{port}"
    return Origin(address, tuple(proved)[:_IDENTITIES_MAX])


def without_passwords(origin: Origin) -> Origin:
    """Return a stored origin without the bare passwords that releases up to 0.8.0 have put into it."""
    return Origin(origin.address, tuple([(scheme, _stored_id(scheme, name)) for scheme, name in origin.identities]))


def _stored_id(scheme: str, name: str) -> str:
    """Return an identity's id as a note stores it: truncated, and without a bare password.

    If a client logs in with "secret" instead of "user:secret", its digest id has that *bare password* as the user name.
    """
    kept = name[:_ID_LETTERS_MAX]
    # If the truncation may have cut the hash, `has_bare_password` cannot recognise a bare password. Such an id is
    # hidden to be safe.
    may_lack_hash = len(kept) == _ID_LETTERS_MAX and len(kept.partition(":")[2]) <= _HASH_LETTERS_MAX
    if scheme == "digest" and (may_lack_hash or has_bare_password(kept)):
        return f"{NO_USER}:x"  # The x stands for the hash.
    return kept


use_compiled(__name__)
