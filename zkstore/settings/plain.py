"""The parsers for plain values: numbers, flags and names. Their errors describe what a valid value looks like."""

import re
from collections.abc import Callable
from contextlib import suppress
from typing import Any, Final, NamedTuple

from zkstore.common import durations, sizes
from zkstore.protocol.keeper import Feature

_INTERVAL_S_MIN: Final = 0.1
_INT_MIN: Final = -(2**31)
INT_MAX: Final = 2**31 - 1
"""The upper bound for values that clients or Java store in 32 bits."""

FRAME_BYTES_CEILING: Final = 1 << 30
"""A longer frame's length could be mistaken for a four-letter word: the lowest, "conf", is 0x636f6e66."""

FRAME_BYTES_MIN: Final = 64
"""A client needs this much for its handshake."""

# A non-negative number as Java writes it, such as `0.02`, `.5`, `2e-3` or `0.5f`.
_DECIMAL: Final = r"\+?(?:\d{1,20}\.?\d{0,20}|\.\d{1,20})(?:[eE][+-]?\d{1,3})?[dDfF]?"
# `USER:HASH`, where the hash is base64 in whole groups of four characters. SHA-1 gives 27 characters before the
# padding, and SHA-512 gives 86.
_SUPER_DIGEST_PATTERN: Final = r"[^:]+:(?=(?:.{4})+$)[A-Za-z0-9+/]{27,86}={0,2}"
_DIGEST_ALGORITHMS: Final = {
    "SHA1": "sha1",
    "SHA-1": "sha1",
    "SHA-256": "sha256",
    "SHA-384": "sha384",
    "SHA-512": "sha512",
    "SHA3-256": "sha3_256",
    "SHA3-384": "sha3_384",
    "SHA3-512": "sha3_512",
}

UNSET: Final = sentinel("UNSET")
"""As the value of an `Adjusted`, it means that the setting is treated as absent."""

EMPTY: Final = "the value is empty, so the default applies"

ValueParser = Callable[[str], Any]
"""Parses a value, or raises ValueError.

The user sees the error's message after the word "give", so it is a phrase such as "a whole number from 1 to 9".
"""


class Adjusted(NamedTuple):
    """A value that the parser has changed, and the reason, which becomes a warning."""

    value: Any
    why: str


def whole_number(lowest: int, highest: int = INT_MAX) -> ValueParser:
    """Return a parser for a bounded integer.

    The parser accepts any Unicode digits. It also accepts hex, in which jute.maxbuffer is often written.
    """

    def parse(text: str) -> int:
        value = _number(text)
        if value is None or not lowest <= value <= highest:
            raise ValueError(f"a whole number from {lowest} to {highest}")
        return value

    return parse


def at_least(lowest: int, highest: int = INT_MAX) -> ValueParser:
    """Return a parser for an integer. A value below `lowest` becomes `lowest`, with a warning. Empty means unset."""
    number = whole_number(lowest, highest)

    def parse(text: str) -> int | Adjusted:
        if not text:
            return Adjusted(UNSET, EMPTY)
        value = _number(text)
        if value is not None and _INT_MIN <= value < lowest:
            return Adjusted(lowest, f"the minimum is {lowest}, so the server uses that")
        return int(number(text))

    return parse


def frame_bytes(text: str) -> int | Adjusted:
    """Parse a frame size, optionally with K, M or G. Values that only Java accepts are adjusted with a warning."""
    if not text:
        return Adjusted(UNSET, EMPTY)
    value = _number(text)
    if value is None:
        with suppress(ValueError):
            value = sizes.parse(text)
            text = str(value)
    if value is not None and _INT_MIN <= value < FRAME_BYTES_MIN:
        return Adjusted(UNSET, f"clients need at least {FRAME_BYTES_MIN} bytes, so the default applies")
    if value is not None and FRAME_BYTES_CEILING < value <= INT_MAX:
        return Adjusted(FRAME_BYTES_CEILING, f"the maximum is {FRAME_BYTES_CEILING}, so the server uses that")
    return int(whole_number(FRAME_BYTES_MIN, FRAME_BYTES_CEILING)(text))


def number_or_default(lowest: int) -> ValueParser:
    """Return a parser for an integer, where -1 selects the default and is returned as None."""
    number = at_least(lowest)

    def parse(text: str) -> int | Adjusted | None:
        if text == "-1":
            return None
        try:
            found: int | Adjusted = number(text)
        except ValueError as error:
            raise ValueError(f"{error}, or -1 for the default") from None
        return found

    return parse


def limit(text: str) -> int | Adjusted:
    """Parse a limit. 0 or less means no limit, and is returned as 0."""
    if not text:
        return Adjusted(UNSET, EMPTY)
    value = _number(text)
    if value is not None and _INT_MIN <= value < 0:
        return 0
    return int(whole_number(0)(text))


def timeout(text: str) -> int | Adjusted:
    """Parse a timeout. 0 or less means no timeout, as in Apache ZooKeeper, and is returned as `INT_MAX`."""
    return limit(text) or INT_MAX


def backlog(text: str) -> int | Adjusted | None:
    """Parse a listen backlog. 0 or less selects the default, as in Java, and is returned as None."""
    return limit(text) or None


def _number(text: str) -> int | None:
    if re.fullmatch(r"0[xX][0-9a-fA-F]{1,16}", text):
        return int(text, 16)
    return int(text) if re.fullmatch(r"[+-]?\d{1,20}", text) else None


_TRUE: Final = ("true", "yes", "on", "1", "t", "y")
_FALSE: Final = ("false", "no", "off", "0", "f", "n")


def boolean(text: str) -> bool:
    """Parse `true`, `false` or a common synonym, ignoring case."""
    if text.lower() in _TRUE + _FALSE:
        return text.lower() in _TRUE
    raise ValueError("true or false")


def yes_or_no(text: str) -> bool:
    """Parse skipACL. Only `yes` and `true` enable it, because it turns off access control."""
    if text.lower() in ("yes", "true", "", *_FALSE):
        return text.lower() in ("yes", "true")
    raise ValueError("yes or no")


def byte_count(text: str) -> int:
    """Parse a number of bytes, optionally with the binary suffix K, M, G or T."""
    try:
        return sizes.parse(text)
    except ValueError:
        raise ValueError("a number of bytes above 0, such as 1073741824, 512M or 1G") from None


def name(text: str) -> str:
    """Accept any name that is not empty."""
    if not text:
        raise ValueError("a name")
    return text


def ratio(text: str) -> float:
    """Parse a decimal number from 0 to 1."""
    # Java allows the suffixes d and f on floating-point numbers.
    if re.fullmatch(_DECIMAL, text):
        value = float(text.rstrip("dDfF"))
        if 0.0 <= value <= 1.0:
            return value
    raise ValueError("a number from 0 to 1, such as 0.02")


def hours(text: str) -> float:
    """Parse a number of hours, which may have a fraction."""
    if re.fullmatch(r"\d{1,6}(?:\.\d{1,9})?", text):
        return float(text)
    raise ValueError("a number of hours, such as 26 or 1.5")


def interval_s(text: str) -> float:
    """Parse the time between two runs of a job, or 0 for never. A number without a unit means seconds."""
    with suppress(ValueError):
        seconds = durations.parse(f"{text}s" if re.fullmatch(r"[0-9.]+", text) else text, "s")
        if seconds == 0 or _INTERVAL_S_MIN <= seconds <= INT_MAX:
            return seconds
    raise ValueError(f"a time of at least {_INTERVAL_S_MIN}s, such as 30s, 5m or 1h, or 0 for never")


def names(text: str) -> frozenset[str]:
    """Parse comma-separated names, which may contain spaces."""
    return frozenset(word.strip() for word in text.split(",") if word.strip())


def words(text: str) -> frozenset[str]:
    """Parse a list of words, separated by commas, whitespace or similar punctuation."""
    return frozenset(word for word in re.split(r"[\s,;|\[\]\"']+", text) if word)


def keeper_features(text: str) -> frozenset[Feature]:
    """Parse a list of ClickHouse Keeper's feature flags, ignoring case."""
    found = {word.upper() for word in words(text)}
    if found - Feature.__members__.keys() - {"*"}:
        raise ValueError(f"* or a list of {', '.join(feature.name.lower() for feature in Feature)}")
    return frozenset(feature for feature in Feature if feature.name in found or "*" in found)


def digest_algorithm(text: str) -> str:
    """Convert Java's name for a hash algorithm to hashlib's."""
    try:
        return _DIGEST_ALGORITHMS[text.upper()]
    except KeyError:
        raise ValueError(", ".join(_DIGEST_ALGORITHMS)) from None


def super_digest(text: str) -> str:
    """Validate `user:base64(digest(user:password))`, as the shell and DigestAuthenticationProvider print it."""
    if re.fullmatch(_SUPER_DIGEST_PATTERN, text) is None:
        raise ValueError(
            "the digest that `zkstore digest super` prints, not the password; see `zkstore manual security`"
        )
    return text
