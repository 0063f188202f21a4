"""Progress reports on stderr: one updating line on a terminal, or occasional lines in a log.

The work reports its progress as text. A `CountReport` is shown with a percentage and an estimate of the remaining time.
"""

import sys
import time
from collections.abc import Callable, Mapping
from typing import IO, Final

from zkstore.cli.common import terminal
from zkstore.common.progress import CountReport, Stage

_INITIAL_DELAY_S: Final = 1.0
"""Work that finishes sooner prints no progress. In a log, the interval between lines starts here and doubles."""

_LOG_PAUSE_S_MAX: Final = 60.0
_TERMINAL_PAUSE_SHARE: Final = 0.2
"""The time between two updates on a terminal, as a fraction of `_INITIAL_DELAY_S`."""
_SHARE_FOR_ESTIMATE: Final = 0.02
"""The fraction of the work that must be done before the remaining time is estimated."""

NEW_DIRECTORY_STEPS: Final = {Stage.WRITE_ZNODES: 2.0, Stage.READ_BACK: 1.0, Stage.TRY_START: 1.0}
"""The steps of creating a data directory, with their relative durations."""

VERIFY_STEPS: Final = {Stage.CHECK_LOG: 1.0, Stage.CHECK_ZNODES: 1.0, Stage.REPLAY_LOG: 1.0}


class ProgressMeter:
    """Shows one command's progress reports.

    `steps` maps the stages of the work, in order, to their relative durations. For a report from one of them, the
    percentage and remaining time cover all. For any other report, they cover only its own step. Nothing is shown during
    the first `patience_s` seconds.
    """

    def __init__(
        self,
        name: str,
        steps: Mapping[Stage, float],
        errors: IO[str],
        patience_s: float,
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        self._name = name
        self._steps = steps
        self._errors = errors
        self._clock = clock
        self._is_terminal = terminal.can_redraw(errors)
        self._pause_s = patience_s
        self._begun_s = self._step_begun_s = self._reported_s = clock()
        self._next_s = self._begun_s + patience_s
        self._step = ""
        self._done = 0

    def __call__(self, text: str) -> None:
        """Show the report, unless it comes too soon after the last one."""
        now_s = self._clock()
        estimate = self._estimate(text, now_s)
        self._reported_s = now_s
        if now_s < self._next_s:
            return
        line = f"{self._name}: {estimate}{text}"
        if self._is_terminal:
            self._next_s = now_s + _INITIAL_DELAY_S * _TERMINAL_PAUSE_SHARE
            terminal.show_status(line, self._errors)
        else:
            self._pause_s = min(2 * self._pause_s, _LOG_PAUSE_S_MAX)
            self._next_s = now_s + self._pause_s
            print(line, file=self._errors, flush=True)

    def _estimate(self, report: str, now_s: float) -> str:
        """Return a prefix such as "40%, about 9 s left: ", or "" if the report has no count."""
        if not isinstance(report, CountReport) or report.total is None:
            return ""
        if report.what != self._step or report.done < self._done:
            self._step_begun_s = self._reported_s
        self._step = report.what
        self._done = report.done

        share = report.done / max(report.total, 1)
        begun_s = self._step_begun_s
        before = 0.0  # the total weight of the earlier steps
        for stage, weight in self._steps.items():
            if stage is report.stage:
                share = (before + share * weight) / sum(self._steps.values())
                begun_s = self._begun_s
                break
            before += weight
        if not _SHARE_FOR_ESTIMATE <= share < 1:
            return f"{int(share * 100)}%: "
        return f"{int(share * 100)}%, about {_time_left((now_s - begun_s) * (1 - share) / share)} left: "


def progress_to_stderr(name: str, steps: Mapping[Stage, float] | None = None) -> ProgressMeter:
    """Return a progress meter for the command `name`, with its clock starting now."""
    return ProgressMeter(name, steps or {}, sys.stderr, _INITIAL_DELAY_S)


def _time_left(left_s: float) -> str:
    if left_s < 100:
        return f"{max(1, round(left_s))} s"
    return f"{round(left_s / 60)} min" if left_s < 6_000 else f"{left_s / 3_600:.1f} hours"
