"""Durations have one syntax, in flags and in settings."""

from importlib import import_module

import pytest

from zkstore.cli.common.parsing import Parser
from zkstore.common import durations
from zkstore.server.config import loading


@pytest.mark.parametrize(
    ("text", "duration_ms"), [("5ms", 5), ("1.1s", 1100), ("1h30m", 5_400_000), ("2 Days", 172_800_000), ("500", 500)]
)
def test_a_flag_and_a_setting_read_it_alike(text: str, duration_ms: int, capsys: pytest.CaptureFixture[str]) -> None:
    assert timeout_of(text) == loading.load(None, {"slow_request_ms": text}, {})[0].slow_request_ms == duration_ms
    assert capsys.readouterr().err == ""


def test_a_setting_keeps_its_own_unit() -> None:
    flags = {"backup_warning_hours": "90m", "certificate_warning_days": "2w", "scrub_interval_hours": "0s"}
    config, _ = loading.load(None, flags, {})
    assert [getattr(config, name) for name in flags] == [1.5, 14, 0]


@pytest.mark.parametrize("text", ["", "5", "s", "-5s", "1,5s", "1h30", "5 months", "1e3s", "9" * 400 + "s"])
def test_anything_else_is_refused(text: str) -> None:
    with pytest.raises(ValueError, match="is no"):
        durations.parse(text)


def test_a_number_that_looks_like_seconds_keeps_its_meaning_with_a_warning(capsys: pytest.CaptureFixture[str]) -> None:
    assert timeout_of("5") == 5
    assert "--timeout 5 means 5 milliseconds; for seconds, write 5s" in capsys.readouterr().err


@pytest.mark.parametrize("command", ["push config /shop", "hosts /shop", "follow /shop live"])
@pytest.mark.parametrize("number", ["5", "999"])
def test_a_deploys_small_timeout_needs_a_unit(command: str, number: str, capsys: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(SystemExit, match="2"):
        import_module(f"zkstore.cli.{command.split()[0]}").main([*command.split()[1:], "--timeout", number])
    assert f"write {number}s or {number}ms" in capsys.readouterr().err


def test_a_strict_timeout_keeps_the_meaning_of_a_large_number_and_of_a_unit() -> None:
    assert [timeout_of(text, is_strict=True) for text in ("1000", "5ms", "5s")] == [1000, 5, 5000]


def timeout_of(text: str, *, is_strict: bool = False) -> int:
    parser = Parser("lock", "")
    parser.add_timeout("--timeout", default_ms=None, text="", is_strict=is_strict)
    return parser.parse(["--timeout", text]).timeout
