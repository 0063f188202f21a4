"""Validates the user's arguments in the call that receives them.

Otherwise a mistake would surface in the session's background task and end that task, far from the line that caused it.
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from enum import Enum
from typing import Any, Final

from zkstore.client.connect_string import Address
from zkstore.errors import BadArgumentsError, ConfigError
from zkstore.model.acl import EXPLICIT_OPEN_ACL, OPEN_ACL, Acl
lazy from zkstore.model.record import TTL_MS_MAX

_INT32_MAX: Final = 0x7FFFFFFF


def data_of(given: object) -> bytes | None:
    """Return a znode's data as bytes or None. Raises TypeError for anything that is not bytes-like."""
    if given is None or isinstance(given, bytes):
        return given
    if isinstance(given, bytearray | memoryview):
        return bytes(given)
    hint = "; encode it: text.encode()" if isinstance(given, str) else ""
    raise TypeError(f"data is bytes or None, not {type(given).__name__}{hint}")


def servers_of(given: object) -> str:
    """Return the connect string. Raises TypeError unless `given` is a str, an Address or a list of those."""
    if isinstance(given, str):
        return given
    if isinstance(given, Address):
        return str(given)
    if isinstance(given, list | tuple) and all(isinstance(each, str | Address) for each in given):
        return ",".join(map(str, given))
    raise TypeError(f"servers are a str, such as 'one:2181,two:2181/chroot', or a list of str, not {given!r}")


def check_dial(given: object) -> None:
    """Raise TypeError unless `given` is callable."""
    if not callable(given):
        raise TypeError(f"dial is a function that opens a stream, not {given!r}; for TLS write dial=dial_tls(context)")


def check_path(given: object) -> None:
    """Raise TypeError unless `given` is a str."""
    if not isinstance(given, str):
        raise TypeError(f"a path is a str, not {type(given).__name__}: {given!r}")


def version_of(given: object, path: str) -> int:
    """Return a znode version. Raises TypeError unless it is an int, and BadArgumentsError if it exceeds 32 bits."""
    if not isinstance(given, int):
        raise TypeError(f"version is a whole number, such as stat.version, or -1 for any; not {given!r}")
    if not -_INT32_MAX - 1 <= given <= _INT32_MAX:  # Versions wrap around, so negative ones are valid.
        raise BadArgumentsError(path, reason=f"a version is at most {_INT32_MAX}; give stat.version, or -1 for any")
    return given


def check_ttl_ms(given: object, path: str) -> None:
    """Raise TypeError unless `given` is an int, and BadArgumentsError if it is not a valid TTL."""
    if not isinstance(given, int):
        raise TypeError(f"ttl_ms is a whole number of milliseconds, not {given!r}")
    if not 0 < given <= TTL_MS_MAX:
        raise BadArgumentsError(path, reason=f"ttl_ms is 1 to {TTL_MS_MAX}")


def member_of[E: Enum](kind: type[E], given: Any) -> E:
    """Return the enum member for `given`, which is a member or its value. Raises TypeError otherwise."""
    try:
        return kind(given)
    except ValueError:
        names = " or ".join(f"{kind.__name__}.{each.name}" for each in kind)
        raise TypeError(f"give {names}, not {given!r}") from None


def check_watch(given: object) -> None:
    """Raise TypeError if `given` cannot receive watch events, for example if it is a callback."""
    if given is not None and not (hasattr(given, "put") and hasattr(given, "fail")):
        raise TypeError(f"watch must be a Watch(), not {given!r}")


def check_identity(given: object) -> None:
    """Raise TypeError unless `given` is a (scheme, credential) pair. The message omits the credential."""
    match given:
        case (str(), bytes() | None):
            return
        case (str() as scheme, other):
            raise TypeError(
                f"the credential for {scheme} is bytes, such as b'user:password', not {type(other).__name__}"
            )
    raise TypeError("an identity is a pair of scheme and credential, such as ('digest', b'user:password')")


def check_timeout_ms(given: object) -> None:
    """Raise TypeError unless the session timeout is an int, and ConfigError if it is out of range."""
    if not isinstance(given, int):
        raise TypeError(f"timeout_ms is a whole number of milliseconds, not {given!r}")
    if not 0 < given <= _INT32_MAX:
        raise ConfigError(f"timeout_ms={given}: give 1 to {_INT32_MAX}")


def check_wait_ms(given: object) -> None:
    """Check a recipe's `timeout_ms`. Raises TypeError unless it is a number or None, and ConfigError if negative."""
    if given is None:
        return
    if not isinstance(given, int | float) or isinstance(given, bool):
        raise TypeError(f"timeout_ms is a number of milliseconds or None, not {given!r}")
    if math.isnan(given) or given < 0:
        raise ConfigError(f"timeout_ms={given}: give None to wait without a limit, 0 to try once, or more")


def check_count(name: str, given: object) -> None:
    """Raise TypeError unless `given` is an int, and ConfigError if it is below 1."""
    if not isinstance(given, int) or isinstance(given, bool):
        raise TypeError(f"{name} is a whole number, not {given!r}")
    if given < 1:
        raise ConfigError(f"{name}={given}: give 1 or more")


def check_acl(given: object) -> None:
    """Raise TypeError unless `given` is a tuple or list of Acl."""
    if not isinstance(given, tuple | list) or not all(isinstance(each, Acl) for each in given):
        raise TypeError(f"acl is a tuple of Acl, not {given!r}")


def acl_of(given: Sequence[Acl] | None, default: tuple[Acl, ...] = OPEN_ACL) -> tuple[Acl, ...]:
    """Return the given ACL, or `default` for None. Raises TypeError unless each entry has perms, a scheme and an id."""
    if given is None:
        return default
    if given is EXPLICIT_OPEN_ACL:  # This constant needs no check, and a restore may pass it for very many znodes.
        return EXPLICIT_OPEN_ACL
    if isinstance(given, Acl):
        raise TypeError(f"acl is a list of entries, not one entry; write acl=[{given!r}]")
    if not isinstance(given, tuple | list):
        raise TypeError(f"acl is a tuple or list of Acl, not {given!r}")
    return tuple(map(_acl_entry, given))


def _acl_entry(given: object) -> Acl:
    match given:
        case (int(perms), str(scheme), str() | None as identity) if abs(perms) <= _INT32_MAX:
            return Acl(perms, scheme, identity or "")
    raise TypeError(f"an ACL entry looks like Acl(31, 'world', 'anyone'), not {given!r}")


def check_connect_timeout_ms(given: object) -> None:
    """Raise TypeError unless `given` is a number, and ConfigError unless it is above 0."""
    if not isinstance(given, int | float) or isinstance(given, bool):
        raise TypeError(f"connect_timeout_ms is a number of milliseconds, not {given!r}")
    if not given > 0:
        raise ConfigError(f"connect_timeout_ms={given}: give more than 0; with wait=False, opening does not wait")
