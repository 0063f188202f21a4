"""Parses points in time: a zxid, a date, a time of day, a relative time, or a timestamp that a program printed."""

from __future__ import annotations

import re
import time
from datetime import UTC, date, datetime, timedelta, timezone, tzinfo
from typing import Final

from zkstore.common import durations
from zkstore.errors import StorageError
from zkstore.model.escaping import quoted

SYNTAX_HELP: Final = (
    'Write a zxid (0x100000007 or decimal), a time (2026-03-01T14:00, 14:00, "yesterday 14:00"), or "2h ago"'
)

_ZXID: Final = re.compile(r"0[xX][0-9a-fA-F]{1,16}|0[0-9a-fA-F]{15}|[0-9]{1,19}")
_NAME_DIGITS: Final = 16  # A snapshot's directory is named by its zxid, in this many hex digits.
_AGO: Final = re.compile(r"((?:[0-9]+(?:\.[0-9]+)?\s*[a-z]+[\s,]*)+?)\s+ago")
_CLOCK: Final = re.compile(
    r"(?:(today|yesterday)(?:\s+(?:at\s+)?)?)?([0-9]{1,2}:[0-9]{2}(?::[0-9]{2}(?:\.[0-9]+)?)?)?"
    r"\s*(utc|gmt|z|[+-][0-9]{2}:?[0-9]{2})?"
)
_JAVA: Final = re.compile(r"[A-Z][a-z]{2} ([A-Z][a-z]{2}) ([0-9]{1,2}) ([0-9:]{8}) (\S+) ([0-9]{4})")
_TO_THE_SECOND: Final = re.compile(r"[0-9]:[0-9]{2}:[0-9]{2}(?![.,0-9])")
_MONTHS: Final = ("Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec")
_UTC: Final = re.compile(r"\s*(?:UTC|GMT)$", re.IGNORECASE)
_CHARACTERS_MAX: Final = 200  # Some of the patterns take quadratic time.
_ZXID_MAX: Final = (1 << 63) - 1


def zxid_of(text: str) -> int | None:
    """Parse a zxid, or return None if the text is not one."""
    text = text.strip()
    if not _ZXID.fullmatch(text):
        return None
    is_name = len(text) == _NAME_DIGITS and text[0] == "0"
    zxid = int(text, 16 if is_name or text[:2].lower() == "0x" else 10)
    if zxid > _ZXID_MAX:
        raise StorageError(f"{text} is larger than any zxid")
    return zxid


def require_zxid(text: str) -> int:
    """Parse a zxid. Raises StorageError if the text is not one."""
    zxid = zxid_of(text)
    if zxid is None:
        raise StorageError(f"{quoted(text)} is not a zxid; `zkstore inspect SOURCE log --from TIME` lists the zxids")
    return zxid


def time_ms_of(text: str, now_ms: int) -> int:
    """Parse a time into ms since the Unix epoch. The default zone is the local one. Raises StorageError."""
    lowered = _lowered(text)
    if lowered == "now":
        return now_ms
    try:
        instant = (
            _parse_ago(lowered, now_ms)
            or _parse_clock(lowered, now_ms)
            or _parse_java_date(" ".join(text.split()))
            or _parse_iso(text.strip())
        )
        # A local time that daylight saving time skips is taken as the time one hour later.
        return round(instant.timestamp() * 1000)
    except (ValueError, OverflowError, OSError) as error:
        raise _invalid_time(text) from error


def last_ms_of(text: str, now_ms: int) -> int:
    """Like `time_ms_of`, but a time given to the second stands for the last millisecond of that second."""
    return time_ms_of(text, now_ms) + (999 if _TO_THE_SECOND.search(text) else 0)


def to_absolute(text: str, now_ms: int) -> str:
    """Convert a relative time, such as "2h ago", to an absolute one. Return other texts unchanged.

    Raises StorageError.
    """
    lowered = _lowered(text)
    if zxid_of(text) is not None or not (lowered == "now" or _AGO.fullmatch(lowered) or _CLOCK.fullmatch(lowered)):
        return text
    instant = datetime.fromtimestamp(time_ms_of(text, now_ms) / 1000, UTC)
    return instant.isoformat(timespec="seconds" if _TO_THE_SECOND.search(text) else "milliseconds")


def _lowered(text: str) -> str:
    if len(text) > _CHARACTERS_MAX:
        raise _invalid_time(text)
    return " ".join(text.lower().split())


def _invalid_time(text: str) -> StorageError:
    return StorageError(f"{quoted(text)} is not a time or a zxid. {SYNTAX_HELP}")


def _parse_ago(text: str, now_ms: int) -> datetime | None:
    match = _AGO.fullmatch(text)
    if match is None:
        return None
    return datetime.fromtimestamp(now_ms / 1000, UTC) - timedelta(milliseconds=durations.parse(match[1]))


def _parse_clock(text: str, now_ms: int) -> datetime | None:
    match = _CLOCK.fullmatch(text)
    if match is None or not (match[1] or match[2]):
        return None
    zone = _zone(match[3])
    day = datetime.fromtimestamp(now_ms / 1000, zone).date()
    if match[1] == "yesterday":
        day -= timedelta(days=1)
    return _at(day, match[2] or "00:00", zone)


def _parse_java_date(text: str) -> datetime | None:
    """Parse the format that `get -s` and the command `date` print: Sun Dec 20 04:54:25 UTC 2026."""
    match = _JAVA.fullmatch(text)
    if match is None or match[1] not in _MONTHS:
        return None
    day = date(int(match[5]), _MONTHS.index(match[1]) + 1, int(match[2]))
    if _UTC.fullmatch(match[4]):
        return _at(day, match[3], UTC)
    here = _at(day, match[3], None)
    for fold in (0, 1):  # Zone abbreviations are ambiguous, so only those of the local zone are accepted.
        instant = here.replace(fold=fold).astimezone()
        if instant.tzname() == match[4]:
            return instant
    raise ValueError(f"{match[4]} is not this machine's zone")


def _parse_iso(text: str) -> datetime:
    return datetime.fromisoformat(_UTC.sub("+00:00", text))


def _at(day: date, clock: str, zone: tzinfo | None) -> datetime:
    return datetime.fromisoformat(f"{day.isoformat()}T{clock.zfill(len(clock) + (clock.find(':') == 1))}").replace(
        tzinfo=zone
    )


def _zone(text: str | None) -> tzinfo | None:
    """Parse a zone. None stands for the local zone."""
    if text is None:
        return None
    if text[0] not in "+-":
        return UTC
    offset = timedelta(hours=int(text[1:3]), minutes=int(text[-2:]))
    return timezone(offset if text[0] == "+" else -offset)


def now_ms() -> int:
    """Return the wall-clock time in ms since the Unix epoch."""
    return round(time.time() * 1000)
