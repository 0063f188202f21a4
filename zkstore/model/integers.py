"""Java's integers, as ZooKeeper uses them. It encodes them as signed big-endian, and prints them as unsigned hex."""

import re
from struct import Struct
from typing import Final

from zkstore.model.escaping import quoted

INT32: Final = Struct(">i")
"""The format of every length and count in a frame, a record or one of Apache's files."""

# Bound once, because every request calls them several times, and CPython would otherwise bind them on each call.
pack_int32: Final = INT32.pack
unpack_int32: Final = INT32.unpack_from

INT32_MIN: Final = -(1 << 31)
INT32_MAX: Final = (1 << 31) - 1

_WHOLE: Final = re.compile(r"\s*[+-]?[0-9]{1,30}\s*")  # "7", " -7 " or "+007"
_HEXADECIMAL: Final = re.compile(r"-?0[xX][0-9a-fA-F]{1,32}")  # "0x1f" or "-0x1f"
_DECIMAL: Final = re.compile(r"0+|-?[1-9][0-9]{0,31}")  # "0", "31" or "-31", but not "031"
_BARE_HEXADECIMAL: Final = re.compile(r"[0-9a-fA-F]{1,16}")  # "1f" or "031"


def hex_text(number: int) -> str:
    """Format a session id or zxid as ZooKeeper does: 0x and the unsigned 64 bits."""
    return f"{number & 0xFFFFFFFFFFFFFFFF:#x}"


def parse_int(given: object, name: str, least: int = INT32_MIN, most: int = INT32_MAX) -> int:
    """Parse a bounded integer from JSON or text: 3, 3.0 or "3". Raises a ValueError that mentions `name`."""
    number = given
    if (isinstance(given, str) and _WHOLE.fullmatch(given)) or (isinstance(given, float) and given.is_integer()):
        number = int(given)
    if type(number) is not int or not least <= number <= most:
        fault = "is missing" if given is None else f"is {quoted(given)}"
        raise ValueError(f"{name} {fault}; it has to be a number from {least:,} to {most:,}")
    return number


def parse_long(given: object) -> int:
    """Parse a zxid or session id as a signed integer, from a number, 0x text or decimal text. Raises ValueError.

    Hexadecimal without 0x is rejected, because 100000009 would silently be read as decimal while 10000000a would not.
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
    """Interpret 64 bits as a signed integer. A negative number is returned unchanged."""
    return bits - (1 << 64) if bits >> 63 > 0 else bits
