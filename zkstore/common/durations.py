"""Parses and formats durations with units, for flags, settings and relative times."""

import re
from typing import Final

# A number and its unit, such as `30m` or `1.5 hours, `. The quantifiers `++` and `*+` never backtrack.
_PART: Final = r"([0-9]++(?:\.[0-9]++)?)\s*+([a-z]++)[\s,]*+"
_UNITS_MS: Final = {
    **dict.fromkeys(("ms", "millisecond"), 1),
    **dict.fromkeys(("s", "sec", "second"), 1000),
    **dict.fromkeys(("m", "min", "minute"), 60_000),
    **dict.fromkeys(("h", "hr", "hour"), 3_600_000),
    **dict.fromkeys(("d", "day"), 86_400_000),
    **dict.fromkeys(("w", "wk", "week"), 604_800_000),
}
_CHARACTERS_MAX: Final = 200  # No number of this length overflows a float.


def parse(text: str, unit: str = "ms") -> float:
    """Return a duration such as `90s`, `1h30m` or `an hour` in `unit`. Raises ValueError, also for a bare number."""
    lowered = re.sub(r"^an? ", "1 ", text.strip().lower())
    if len(lowered) > _CHARACTERS_MAX or not re.fullmatch(f"(?:{_PART})+", lowered):
        raise ValueError(f"{text!r} is no duration")
    total_ms = sum(float(number) * _ms_of(name) for number, name in re.findall(_PART, lowered))
    return round(total_ms, 6) / _ms_of(unit)  # Without rounding, `2.01s` would be 2009.9999999999998 ms.


def _ms_of(unit: str) -> int:
    known = _UNITS_MS.get(unit) or _UNITS_MS.get(unit.removesuffix("s"))
    if known is None:
        raise ValueError(f"{unit!r} is no unit of time")
    return known


def duration_text(duration_ms: float) -> str:
    """Format a duration in seconds, minutes, hours or days."""
    unit = next((each for each in ("days", "hours", "minutes") if duration_ms >= 2 * _ms_of(each)), "s")
    return f"{duration_ms / _ms_of(unit):.1f} {unit}"
