"""Java's integers, as ZooKeeper uses them: big-endian and signed in bytes, hexadecimal and unsigned in text."""

import re
from struct import Struct
from typing import Final

from zkstore.model.escaping import quoted

INT32: Final = Struct(">i")
"""Every length and count in a frame, a record or one of Apache's files."""

# Bound once: CPython binds a method anew at each call on an imported object, and every request takes several.
pack_int32: Final = INT32.pack
unpack_int32: Final = INT32.unpack_from

INT32_MIN: Final = -(1 << 31)
INT32_MAX: Final = (1 << 31) - 1

_WHOLE: Final = re.compile(r"\s*[+-]?[0-9]{1,30}\s*")
_HEXADECIMAL: Final = re.compile(r"-?0[xX][0-9a-fA-F]{1,32}")
_DECIMAL: Final = re.compile(r"0+|-?[1-9][0-9]{0,31}")
_BARE_HEXADECIMAL: Final = re.compile(r"[0-9a-fA-F]{1,16}")


def hex_text(number: int) -> str:
    """A session id or a zxid as ZooKeeper prints it: 0x and its 64 bits, without a sign."""
    return f"{number & 0xFFFFFFFFFFFFFFFF:#x}"


def whole_of(given: object, name: str, least: int = INT32_MIN, most: int = INT32_MAX) -> int:
    """A whole number within these bounds, from JSON or text: 3, 3.0 or "3". Raises ValueError, which has the `name`."""
    number = given
    if (isinstance(given, str) and _WHOLE.fullmatch(given)) or (isinstance(given, float) and given.is_integer()):
        number = int(given)
    if type(number) is not int or not least <= number <= most:
        fault = "is missing" if given is None else f"is {quoted(given)}"
        raise ValueError(f"{name} {fault}; it has to be a number from {least:,} to {most:,}")
    return number


def long_of(given: object) -> int:
    """A zxid or a session id, signed: from a number, from text with 0x, or from decimal text. Raises ValueError.

    Hexadecimal without 0x is refused, because 100000009 beside 10000000a would silently be read as decimal.
    """
    number = given
    if isinstance(given, str):
        text = given.strip()
        if _HEXADECIMAL.fullmatch(text) or _DECIMAL.fullmatch(text):
            number = int(text, 0)
        elif _BARE_HEXADECIMAL.fullmatch(text):
            raise ValueError(f"{text!r} is ambiguous: write 0x{text}, or a decimal number without leading zeros")
    if not isinstance(number, int) or isinstance(number, bool):
        raise ValueError(f"{quoted(given)} is no whole number")
    if not -(1 << 63) <= number < 1 << 64:
        raise ValueError(f"{quoted(given)} has more than 64 bits")
    return signed64(number)


def signed64(bits: int) -> int:
    """The number that `hex_text` prints as these bits. A negative one stays as it is."""
    return bits - (1 << 64) if bits >> 63 > 0 else bits
