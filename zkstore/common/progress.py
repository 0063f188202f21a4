"""Progress reports that carry their figures, from which a command estimates the remaining time."""

from collections.abc import Callable
from enum import Enum, auto
from typing import Self

Progress = Callable[[str], None]
"""A callback that receives frequent progress reports. It decides how many of them to show."""


class Stage(Enum):
    """A part of a long job whose share of the whole time is roughly known."""

    READ_FILE = auto()
    WRITE_ZNODES = auto()
    READ_BACK = auto()
    TRY_START = auto()
    CHECK_LOG = auto()
    CHECK_ZNODES = auto()
    REPLAY_LOG = auto()


class CountReport(str):
    """A report such as "1,200 of 5,000 znodes written". It omits a total that is unknown or has proved too low."""

    __slots__ = ("done", "stage", "total", "what")
    done: int
    total: int | None
    what: str
    stage: Stage | None

    def __new__(cls, done: int, total: int | None, what: str, stage: Stage | None = None, *, prefix: str = "") -> Self:
        if total is not None and done > total:
            total = None
        count = f"{done:,}" if total is None else f"{done:,} of {total:,}"
        report = super().__new__(cls, f"{prefix}{count} {what}")
        report.done = done
        report.total = total
        report.what = what
        report.stage = stage
        return report
