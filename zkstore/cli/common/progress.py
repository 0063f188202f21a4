"""Progress reports on stderr: one updating line on a terminal, or occasional lines in a log.

The work reports its progress as plain text. A report that contains a count such as "1,200 of 5,000" is shown with a
percentage and an estimate of the remaining time.
"""

from __future__ import annotations

import re
import sys
import time
from collections.abc import Callable, Mapping
from typing import IO, Final

from zkstore.cli.common import terminal

_INITIAL_DELAY_S: Final = 1.0
"""Work that finishes sooner prints no progress. In a log, the interval between lines starts here and doubles."""

_LOG_PAUSE_S_MAX: Final = 60.0
_TERMINAL_PAUSE_SHARE: Final = 0.2
"""The time between two updates on a terminal, as a fraction of `_INITIAL_DELAY_S`."""
_SHARE_FOR_ESTIMATE: Final = 0.02
"""The fraction of the work that must be done before the remaining time is estimated."""
_DONE_OF_TOTAL: Final = re.compile(r"(\d[\d,]*) of (\d[\d,]*)(.*)")  # such as "1,200 of 5,000 znodes written"

NEW_DIRECTORY_STEPS: Final = {"znodes written": 2.0, "reading back": 1.0, "trying a start": 1.0}
"""The steps of creating a data directory, with their relative durations."""

VERIFY_STEPS: Final = {"step 1/3": 1.0, "step 2/3": 1.0, "step 3/3": 1.0}


class ProgressMeter:
    """Shows one command's progress reports.

    `steps` lists the steps of the work, in order. Each key is a phrase that occurs in a step's reports, and its value
    is that step's relative duration. If a report contains such a phrase, the percentage and remaining time cover all
    steps. For any other report, they cover only its own step. Nothing is shown during the first `patience_s` seconds.
    """

    def __init__(
        self,
        name: str,
        steps: Mapping[str, float],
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

    def _estimate(self, text: str, now_s: float) -> str:
        """Return a prefix such as "40%, about 9 s left: ", or "" if the report has no count."""
        match = _DONE_OF_TOTAL.search(text)
        if match is None:
            return ""
        done, total = (int(number.replace(",", "")) for number in match.group(1, 2))
        step = match[3]  # the text after the counts
        if step != self._step or done < self._done:
            self._step_begun_s = self._reported_s
        self._step = step
        self._done = done

        share = min(done / max(total, 1), 1.0)
        begun_s = self._step_begun_s
        before = 0.0  # the total weight of the earlier steps
        for words, weight in self._steps.items():
            if words in text:
                share = (before + share * weight) / sum(self._steps.values())
                begun_s = self._begun_s
                break
            before += weight
        if not _SHARE_FOR_ESTIMATE <= share < 1:
            return f"{int(share * 100)}%: "
        return f"{int(share * 100)}%, about {_time_left((now_s - begun_s) * (1 - share) / share)} left: "


def progress_to_stderr(name: str, steps: Mapping[str, float] | None = None) -> ProgressMeter:
    """Return a progress meter for the command `name`, with its clock starting now."""
    return ProgressMeter(name, steps or {}, sys.stderr, _INITIAL_DELAY_S)


def _time_left(left_s: float) -> str:
    if left_s < 100:
        return f"{max(1, round(left_s))} s"
    return f"{round(left_s / 60)} min" if left_s < 6_000 else f"{left_s / 3_600:.1f} hours"
