"""The rules for the parameters of all routes: how a flag is written, and that a write ignores none.

`given` is a request's query or its JSON body. Every function raises ValueError with a message that names the field.
"""

from collections.abc import Collection, Mapping
from typing import Any, Final
lazy from difflib import get_close_matches

from zkstore.model.escaping import quoted, shorten
from zkstore.settings import plain

_SIMILARITY_MIN: Final = 0.7


def flag(given: Mapping[str, Any], name: str, *, default: bool = False) -> bool:
    """Return a boolean field, which may be written as in a configuration file: `true`, `True`, `1`, `yes`..."""
    value = given.get(name)
    try:
        return default if value is None else plain.boolean(str(value))
    except ValueError:
        raise ValueError(f"{name} is {quoted(value)}; it has to be true or false") from None


def harmless_flag(given: Mapping[str, Any], name: str) -> bool:
    """Like `flag`, but the name alone means true.

    That is not for a flag that permits something, because an unset shell variable looks the same.
    """
    return given.get(name) == "" or flag(given, name)


def refuse_unknown(given: Collection[str], known: Collection[str], advice: Mapping[str, str] | None = None) -> None:
    """Refuse a write whose caller expects something that would not happen. `advice` is by lower-case name."""
    for name in given:
        if name not in known:
            hint = (advice or {}).get(name.lower()) or _hint(shorten(name).lower(), known)
            raise ValueError(f"this request takes no parameter {quoted(name)}, so nothing was changed; {hint}")


def _hint(name: str, known: Collection[str]) -> str:
    if close := get_close_matches(name, known, n=1, cutoff=_SIMILARITY_MIN):
        return f"did you mean {close[0]}?"
    return f"it takes {', '.join(known)}" if known else "it takes none in its URL"
