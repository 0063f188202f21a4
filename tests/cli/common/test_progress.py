"""Long operations report their progress on stderr, at a limited rate."""

import io
from pathlib import Path

import pytest

from tests.offline.inspection.directories import make
from zkstore.cli import main
from zkstore.cli.common import progress, terminal
from zkstore.common.progress import CountReport, Stage


@pytest.fixture(autouse=True)
def _no_progress() -> None:
    """Replace the shared fixture of this name, because these tests need the real delay."""


@pytest.fixture(scope="module")
def directory(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return make(tmp_path_factory.mktemp("progress") / "data").root


@pytest.mark.parametrize(
    ("command", "told"),
    [
        (["verify", "DIR"], ["66%, about ", "step 2/3: "]),
        (["diff", "DIR", "--from", "0x1"], ["100%: ", "znodes compared"]),
        (["backup", "DIR", "NEW"], ["100%: ", "znodes written"]),
        (["backup", "--history", "DIR", "NEW"], ["oldest tree written", "oldest tree read back", "znodes read back"]),
        (["restore", "DIR", "NEW"], ["reading back: ", "trying a start on it: "]),
    ],
    ids=lambda value: value[0],
)
def test_long_work_reports_progress_and_quick_work_does_not(
    directory: Path,
    tmp_path: Path,
    capsys: pytest.CaptureFixture[str],
    monkeypatch: pytest.MonkeyPatch,
    command: list[str],
    told: list[str],
) -> None:
    places = {"DIR": str(directory), "NEW": str(tmp_path / "new")}
    monkeypatch.setattr(progress, "_INITIAL_DELAY_S", 1e9)
    main.main([places.get(word, word) for word in command])
    quiet = capsys.readouterr().err
    monkeypatch.setattr(progress, "_INITIAL_DELAY_S", 0)
    main.main([{**places, "NEW": str(tmp_path / "newer")}.get(word, word) for word in command])
    shown = capsys.readouterr().err
    for text in told:
        assert text in shown
        assert text not in quiet


class Terminal(io.StringIO):
    def isatty(self) -> bool:
        return True


def shown(reports: list[str], stream: io.StringIO, steps: dict[Stage, float] | None = None) -> str:
    """Return what a meter prints for reports that arrive a second apart."""
    meter = progress.ProgressMeter("cmd", steps or {}, stream, 1.0, iter(range(len(reports) + 1)).__next__)
    for report in reports:
        meter(report)
    terminal.clear_status()
    return stream.getvalue()


def test_a_log_gets_few_lines_with_the_share_and_the_time_left() -> None:
    lines = shown([CountReport(done, 1000, "znodes") for done in range(1, 1001)], io.StringIO()).splitlines()

    assert len(lines) < 25
    assert lines[5] == "cmd: 6%, about 16 min left: 63 of 1,000 znodes"


def test_a_terminal_gets_one_line_that_is_replaced_and_then_erased(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("TERM", "xterm")

    assert shown([CountReport(1, 4, "read"), "7 lines"], Terminal()).split("\r\x1b[K") == [
        "",
        "cmd: 25%, about 3 s left: 1 of 4 read",
        "cmd: 7 lines",
        "",
    ]


def test_steps_of_known_length_make_one_estimate_and_others_one_each() -> None:
    steps = {Stage.READ_FILE: 1.0, Stage.WRITE_ZNODES: 1.0}
    reports: list[str] = [CountReport(done, 2, "read", Stage.READ_FILE) for done in (1, 2)]
    reports.append(CountReport(1, 2, "written", Stage.WRITE_ZNODES))

    assert "cmd: 75%, about 1 s left: 1 of 2 written" in shown(reports, io.StringIO(), steps)
    assert "cmd: 50%, about 1 s left: 1 of 2 written" in shown(reports, io.StringIO())
