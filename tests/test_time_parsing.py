"""Parsing of points in time, in every supported notation."""

import time
from collections.abc import Iterator
from datetime import UTC, datetime

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from zkstore import time_parsing
from zkstore.cli.shell.formatting import java_date
from zkstore.errors import StorageError

NOW = datetime(2026, 3, 10, 15, 30).astimezone()
NOW_MS = round(NOW.timestamp() * 1000)
HOUR_MS = 3_600_000


@pytest.mark.parametrize(
    ("text", "zxid"),
    [
        ("0x100000007", (1 << 32) + 7),
        ("42", 42),
        ("0XfF", 255),
        ("0000000000000064", 0x64),  # the name of a snapshot's directory
        ("00000001000000ab", (1 << 32) + 0xAB),
        ("1000000000000000", 10**15),
        ("snapshot.4e", 0x4E),
        ("data/version-2/log.100000001.gz", (1 << 32) + 1),
        ("2h ago", None),
        ("2026-03-01", None),
    ],
)
def test_a_zxid_is_decimal_or_hex(text: str, zxid: int | None) -> None:
    assert time_parsing.zxid_of(text) == zxid


def test_a_number_outside_the_range_of_zxids_is_refused() -> None:
    with pytest.raises(StorageError, match="larger than any zxid"):
        time_parsing.zxid_of("0xffffffffffffffff")


@pytest.mark.parametrize(
    ("text", "hours"),
    [
        ("2h ago", 2),
        ("90 min ago", 1.5),
        ("1h30m ago", 1.5),
        ("2 days ago", 48),
        ("1 week, 2 hours ago", 170),
        ("0.5 hours ago", 0.5),
        ("1800000ms ago", 0.5),
        ("2h", 2),
        ("-2h", 2),
        ("an hour ago", 1),
        ("2 hrs ago", 2),
        ("a day ago", 24),
        ("now", 0),
    ],
)
def test_how_long_ago(text: str, hours: float) -> None:
    assert time_parsing.time_ms_of(text, NOW_MS) == NOW_MS - round(hours * HOUR_MS)


@pytest.mark.parametrize(
    ("text", "moment"),
    [
        ("14:00", datetime(2026, 3, 10, 14, 0)),
        ("9:05", datetime(2026, 3, 10, 9, 5)),
        ("today", datetime(2026, 3, 10)),
        ("today 14:00:30", datetime(2026, 3, 10, 14, 0, 30)),
        ("Yesterday at 14:00", datetime(2026, 3, 9, 14, 0)),
        ("yesterday", datetime(2026, 3, 9)),
        ("2026-03-01", datetime(2026, 3, 1)),
        ("2026-03-01T14:00", datetime(2026, 3, 1, 14, 0)),
        ("2026-03-01 14:00:05.250", datetime(2026, 3, 1, 14, 0, 5, 250_000)),
    ],
)
def test_a_time_without_a_zone_is_local(text: str, moment: datetime) -> None:
    assert time_parsing.time_ms_of(text, NOW_MS) == round(moment.astimezone().timestamp() * 1000)


@pytest.mark.parametrize(
    "text",
    [
        "2026-03-01T14:00Z",
        "2026-03-01 14:00 UTC",
        "2026-03-01 14:00 gmt",
        "2026-03-01T15:00+01:00",
        "Sun Mar  1 14:00:00 UTC 2026",
        "Sun Mar 01 14:00:00 GMT 2026",
        "Sun Mar 01 00:00:00 GMT-14:00 2026",
    ],
)
def test_a_zone_counts(text: str) -> None:
    assert time_parsing.time_ms_of(text, NOW_MS) == 1_772_373_600_000


@pytest.mark.parametrize(
    ("text", "hours"),
    [("14:00 UTC", 14), ("today 14:00Z", 14), ("Yesterday 14:00 UTC", -10), ("yesterday at 14:00 +02:00", -12)],
)
def test_a_zone_counts_for_times_of_a_day(text: str, hours: int) -> None:
    midnight_ms = round(datetime(2026, 3, 10, tzinfo=UTC).timestamp() * 1000)
    assert time_parsing.time_ms_of(text, midnight_ms + 15 * HOUR_MS) == midnight_ms + hours * HOUR_MS


@pytest.fixture(params=["UTC0", "CET-1CEST,M3.5.0,M10.5.0/3", "<-03>3"])
def _zone(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    """Set the C library's local time zone. It is given by its rules, because some machines have no zone database."""
    with monkeypatch.context() as patch:
        patch.setenv("TZ", request.param)
        time.tzset()
        yield
    time.tzset()


@pytest.mark.usefixtures("_zone")
@settings(suppress_health_check=[HealthCheck.function_scoped_fixture], deadline=None)
@given(st.integers(1_600_000_000, 2_000_000_000))
def test_a_time_that_the_shell_prints_in_a_stat_is_parsed_back(time_s: int) -> None:
    assert time_parsing.time_ms_of(java_date(time_s * 1000), NOW_MS) == time_s * 1000


def test_an_hour_skipped_by_daylight_saving_time_means_the_following_one(monkeypatch: pytest.MonkeyPatch) -> None:
    with monkeypatch.context() as patch:
        patch.setenv("TZ", "CET-1CEST,M3.5.0,M10.5.0/3")
        time.tzset()
        found_ms = time_parsing.time_ms_of("2026-03-29 02:30", NOW_MS)
    time.tzset()
    assert found_ms == round(datetime(2026, 3, 29, 1, 30, tzinfo=UTC).timestamp() * 1000)


@pytest.mark.parametrize(
    "text", ["", "soon", "25:00", "2026-13-01", "3 moons ago", "ago", "tomorrow 14:00", "Sun Feb 30 14:00:00 UTC 2026"]
)
def test_an_invalid_time_is_refused_with_examples(text: str) -> None:
    with pytest.raises(StorageError, match=r'is not a time or a zxid. Write a zxid .* or "2h ago"'):
        time_parsing.time_ms_of(text, NOW_MS)


@pytest.mark.parametrize(
    "text", ["2h ago", "2h", "an hour ago", "now", "14:00", "yesterday 14:00:05", "today 9:00 +02:00"]
)
def test_a_relative_time_can_be_rewritten_as_an_absolute_one(text: str) -> None:
    told = time_parsing.to_absolute(text, NOW_MS)
    for meaning in (time_parsing.time_ms_of, time_parsing.last_ms_of):
        assert meaning(told, NOW_MS + 100_000_000) == meaning(text, NOW_MS)


def test_the_name_of_another_zone_is_refused() -> None:
    with pytest.raises(StorageError, match=r"not this machine's time zone.* as in 2026-03-01T14:00:00\+01:00"):
        time_parsing.time_ms_of("Sun Mar 1 14:00:00 XYZ 2026", NOW_MS)


@pytest.mark.parametrize("text", ["01/03/2026, 14:00:00 GMT", "3/1/26, 2:00:00 PM UTC", "03.04.2026 14:00"])
def test_a_date_in_the_order_of_some_locale_is_refused(text: str) -> None:
    with pytest.raises(StorageError, match=r"a time \(2026-03-01T14:00"):
        time_parsing.time_ms_of(text, NOW_MS)


@pytest.mark.parametrize("text", ["0x100000007", "42", "2026-03-01T14:00", "2026-03-01"])
def test_an_absolute_time_is_kept_as_it_was_written(text: str) -> None:
    assert time_parsing.to_absolute(text, NOW_MS) == text
