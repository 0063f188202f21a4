"""The rules for the parameters of all routes: how a flag is written, and that a write ignores none.

`given` is a request's query or its JSON body. A ValueError has a message that names the field.
"""

from collections.abc import Collection, Mapping
from typing import Any, Final
lazy from difflib import get_close_matches

from zkstore.model.escaping import quoted, shorten
from zkstore.settings import plain

_SIMILARITY_MIN: Final = 0.7


def flag(given: Mapping[str, Any], name: str) -> bool:
    """Return a boolean field, which may be written as in a configuration file: `true`, `True`, `1`, `yes`...

    A missing or empty one is false. Raises ValueError.
    """
    value = given.get(name)
    try:
        return value not in (None, "") and plain.boolean(str(value))
    except ValueError:
        raise ValueError(f"{name} is {quoted(value)}; it has to be true or false") from None


def lenient_flag(given: Mapping[str, Any], name: str) -> bool:
    """Like `flag`, but any other text is false. That is only for reads: programs send `None` or `undefined`."""
    try:
        return flag(given, name)
    except ValueError:
        return False


def harmless_flag(given: Mapping[str, Any], name: str) -> bool:
    """Like `flag`, but the name alone means true.

    That is for Consul's `?recurse` and for `?dry_run`. An unset shell variable looks the same.
    """
    return given.get(name) == "" or flag(given, name)


def refuse_unknown(given: Collection[str], known: Collection[str], advice: Mapping[str, str] | None = None) -> None:
    """Raise ValueError for a write whose caller expects what would not happen. `advice` is by lower-case name."""
    for name in given:
        if name not in known:
            hint = (advice or {}).get(name.lower()) or _hint(shorten(name).lower(), known)
            raise ValueError(f"this request takes no parameter {quoted(name)}, so nothing was changed; {hint}")


def _hint(name: str, known: Collection[str]) -> str:
    if close := get_close_matches(name, known, n=1, cutoff=_SIMILARITY_MIN):
        return f"did you mean {close[0]}?"
    return f"it takes {', '.join(known)}" if known else "it takes none in its URL"
