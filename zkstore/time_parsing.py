"""Parses and formats points in time: a zxid, a date, a time of day, a relative time, or a program's timestamp."""

import re
import time
from contextlib import suppress
from datetime import UTC, date, datetime, timedelta, timezone, tzinfo
from typing import Final

from zkstore.common import durations
from zkstore.errors import StorageError
from zkstore.model.escaping import quoted

SYNTAX_HELP: Final = (
    'Write a zxid (0x100000007 or decimal), a time (2026-03-01T14:00, 14:00, "yesterday 14:00"), or "2h ago"'
)

# "0x100000007", a snapshot directory's "0000000100000007", or the decimal "4294967303".
_ZXID: Final = re.compile(r"0[xX][0-9a-fA-F]{1,16}|0[0-9a-fA-F]{15}|[0-9]{1,19}")
_NAME_DIGITS: Final = 16  # A snapshot's directory is named by its zxid, in this many hex digits.
# "version-2/snapshot.1f.gz" or "log.20". The group is the zxid.
_FILE_NAME: Final = re.compile(r"(?:.*/)?(?:snapshot|log)\.([0-9a-f]{1,16})(?:\.gz|\.snappy)?")
_HEX: Final = re.compile(r"[0-9a-fA-F]{1,15}")
_DECIMAL: Final = re.compile(r"[0-9]{1,19}")
# "14:00", "today" or "yesterday at 14:00:05.250 +01:00". Groups, all optional: day, time of day, zone.
_CLOCK: Final = re.compile(
    r"(?:(today|yesterday)(?:\s+(?:at\s+)?)?)?([0-9]{1,2}:[0-9]{2}(?::[0-9]{2}(?:\.[0-9]+)?)?)?"
    r"\s*(utc|gmt|z|[+-][0-9]{2}:?[0-9]{2})?"
)
# A time with seconds and no fraction: "14:00:05", but not "14:00:05.250".
_TO_THE_SECOND: Final = re.compile(r"[0-9]:[0-9]{2}:[0-9]{2}(?![.,0-9])")
_UTC_SUFFIX: Final = re.compile(r"\s*(?:UTC|GMT)$", re.IGNORECASE)
_CHARACTERS_MAX: Final = 200  # Some of the patterns take quadratic time.
_ZXID_MAX: Final = (1 << 63) - 1


def zxid_of(text: str) -> int | None:
    """Parse a zxid, or the name of one of Apache's files. Return None if the text is neither."""
    text = text.strip()
    if len(text) <= _CHARACTERS_MAX and (name := _FILE_NAME.fullmatch(text)):
        text = f"0x{name[1]}"
    if not _ZXID.fullmatch(text):
        return None
    is_name = len(text) == _NAME_DIGITS and text[0] == "0"
    zxid = int(text, 16 if is_name or text[:2].lower() == "0x" else 10)
    if zxid > _ZXID_MAX:
        raise StorageError(f"{text} is larger than any zxid")
    return zxid


def is_decimal(text: str) -> bool:
    """Return whether `zxid_of` reads the text as a decimal number. The user may have meant hex, or a time."""
    text = text.strip()
    return bool(_DECIMAL.fullmatch(text)) and not (len(text) == _NAME_DIGITS and text[0] == "0")


def as_hex(text: str) -> int | None:
    """Return what the text means as a zxid whose 0x was left out, or None."""
    return int(text, 16) if _HEX.fullmatch(text.strip()) else None


def as_time(number: str) -> str | None:
    """Return the time that a bare number may stand for, in a notation that `time_ms_of` accepts, or None."""
    number = number.strip()
    with suppress(ValueError):
        if len(number) in (10, 13) and number[0] in "123":  # a Unix time in s or ms, from 2001 on
            instant = datetime.fromtimestamp(int(number.ljust(13, "0")) / 1000, UTC)
            return instant.isoformat(timespec="seconds" if len(number) == 10 else "milliseconds").replace("+00:00", "Z")
        if len(number) in (8, 12, 14) and number.startswith("20"):  # 20260301, perhaps followed by 1400 or 140005
            instant = datetime.strptime(number.ljust(14, "0"), "%Y%m%d%H%M%S")
            return instant.isoformat().removesuffix("T00:00:00")
        if len(number) in (3, 4):  # 930 or 1400
            return datetime.strptime(number.zfill(4), "%H%M").strftime("%H:%M")
    return None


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
            or _parse_java_date(text)
            or datetime.fromisoformat(_UTC_SUFFIX.sub("+00:00", text.strip().strip("[]")))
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
    if zxid_of(text) is not None or not (lowered == "now" or _ago_ms(lowered) is not None or _CLOCK.fullmatch(lowered)):
        return text
    instant = datetime.fromtimestamp(time_ms_of(text, now_ms) / 1000, UTC)
    return instant.isoformat(timespec="seconds" if _TO_THE_SECOND.search(text) else "milliseconds")


def with_zone(text: str) -> str:
    """Add this machine's offset to a date or a time of day, so that a server in another zone reads the same moment.

    Other texts are returned unchanged. The server resolves "2h ago" with its own clock, from which its txns get their
    times. It also reports the error for an invalid text.
    """
    try:
        lowered = _lowered(text)
        if zxid_of(text) is not None or lowered == "now" or _ago_ms(lowered) is not None:
            return text
        time_ms = time_ms_of(text, now_ms())
    except StorageError:
        return text
    return time_text(time_ms, "seconds" if _TO_THE_SECOND.search(text) else "milliseconds")


def _lowered(text: str) -> str:
    if len(text) > _CHARACTERS_MAX:
        raise _invalid_time(text)
    return " ".join(text.lower().split())


def _invalid_time(text: str) -> StorageError:
    return StorageError(f"{quoted(text)} is not a time or a zxid. {SYNTAX_HELP}")


def _parse_ago(text: str, now_ms: int) -> datetime | None:
    ago_ms = _ago_ms(text)
    return None if ago_ms is None else datetime.fromtimestamp(now_ms / 1000, UTC) - timedelta(milliseconds=ago_ms)


def _ago_ms(text: str) -> float | None:
    """Parse `2h ago`, `2h` or `-2h`."""
    try:
        return durations.parse(text.removeprefix("-").removesuffix(" ago"))
    except ValueError:
        return None


def _parse_clock(text: str, now_ms: int) -> datetime | None:
    match = _CLOCK.fullmatch(text)
    if match is None:
        return None
    day_name, clock, zone_name = match.groups()
    if not (day_name or clock):
        return None

    zone = _zone(zone_name)
    day = datetime.fromtimestamp(now_ms / 1000, zone).date()
    if day_name == "yesterday":
        day -= timedelta(days=1)
    return _at(day, clock or "00:00", zone)


def _parse_java_date(text: str) -> datetime | None:
    """Parse the format that `get -s` and the command `date` print: Sun Dec 20 04:54:25 UTC 2026."""
    words = text.split()
    if len(words) != 6:
        return None
    zone_name = words.pop(4)  # strptime's %Z would accept the name, but not apply it.
    return _in_named_zone(datetime.strptime(" ".join(words), "%a %b %d %H:%M:%S %Y"), zone_name)


def _in_named_zone(here: datetime, name: str) -> datetime:
    if _UTC_SUFFIX.fullmatch(name):
        return here.replace(tzinfo=UTC)
    if offset := re.fullmatch(r"GMT([+-][0-9]{2}:[0-9]{2})", name):
        return here.replace(tzinfo=_zone(offset[1]))
    for fold in (0, 1):  # Zone abbreviations are ambiguous, so only those of the local zone are accepted.
        # `fold` chooses between the two readings of the hour that repeats when daylight saving time ends.
        instant = here.replace(fold=fold).astimezone()
        if instant.tzname() == name:
            return instant
    raise StorageError(
        f"{quoted(name)} is not this machine's time zone, and such names are ambiguous. Give the offset instead,"
        f" as in {here.isoformat()}+01:00"
    )


def _at(day: date, clock: str, zone: tzinfo | None) -> datetime:
    if clock.find(":") == 1:  # ISO 8601 needs two digits for the hour.
        clock = "0" + clock
    return datetime.fromisoformat(f"{day.isoformat()}T{clock}").replace(tzinfo=zone)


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


def time_text(time_ms: int, precision: str = "milliseconds") -> str:
    """Format a time in the local zone, with its offset: 2026-03-01 14:00:05.250+01:00."""
    try:
        return datetime.fromtimestamp(time_ms / 1000).astimezone().isoformat(" ", precision)
    except ValueError, OverflowError, OSError:
        return f"{time_ms} ms"
