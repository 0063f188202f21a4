"""The cases of a sweep: their names, their results, and which further cases a result leads to."""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from typing import Final, NamedTuple

from zkstore.errors import ConfigError
from zkstore.protocol.opcodes import WRITES, Opcode
from zkstore.testing.requests import Fault, Request

Case = tuple[tuple[Fault, str], ...]
"""The faults of one run, each with its `Request.point`."""

_ONLY_FOR_WRITES: Final = (Fault.REPLY_LOST, Fault.EXPIRED_AFTER)
"""A client cannot tell whether a read without a reply has reached the server."""


class Run(NamedTuple):
    """The result of a case. `failure` is one line, or "" if it has passed; `details` has its traceback and output."""

    case: Case
    failure: str = ""
    details: str = ""
    requests: Sequence[Request] = ()
    is_reached: bool = True
    skip_reason: str = ""
    took_s: float = 0.0


@dataclass(frozen=True)
class Plan:
    """What to sweep. The manual's page on crash testing explains the fields. Raises ConfigError."""

    faults: tuple[Fault, ...] = tuple(Fault)
    depth: int = 1
    window: int = 5
    jobs: int = 1
    timeout_s: float | None = None
    duration_s: float | None = None
    only: Case | None = None

    def __post_init__(self) -> None:
        for name in ("depth", "window", "jobs"):
            if not isinstance(value := getattr(self, name), int) or value < 1:
                raise ConfigError(f"{name} is a whole number from 1 on, not {value!r}")
        for name in ("timeout_s", "duration_s"):
            if (value := getattr(self, name)) is not None and not (isinstance(value, int | float) and value > 0):
                raise ConfigError(f"{name} is a number of seconds above 0, not {value!r}")

    def cases_after(self, run: Run) -> list[Case]:
        """Return the cases that add one fault to a run that has passed."""
        if self.only is not None or run.failure or run.skip_reason or not run.is_reached or len(run.case) >= self.depth:
            return []
        requests = [each for each in run.requests if each.fault or each.opcode != Opcode.CLOSE_SESSION]
        if run.case:
            last = max((at for at, each in enumerate(requests) if each.fault), default=-1)
            requests = requests[last + 1 : last + 1 + self.window]
        return [
            (*run.case, (fault, request.point))
            for request in requests
            for fault in self.faults
            if request.fault is None and (request.opcode in WRITES or fault not in _ONLY_FOR_WRITES)
        ]


def name_of(case: Case) -> str:
    return "; ".join(f"{fault} at {point}" for fault, point in case) or "no fault"


def parse_case(text: str) -> Case:
    """The inverse of `name_of`. Raises ConfigError."""
    case = []
    for step in [] if text == name_of(()) else text.split(";"):
        if not (match := re.fullmatch(r"(\S+) at (.+ #[1-9][0-9]*)", step.strip())):
            raise ConfigError(f"{text!r} is no case; copy one from a report, like 'reply-lost at set /visits #1'")
        case.append((_fault_named(match[1]), match[2]))
    return tuple(case)


def parse_faults(names: str | Iterable[str]) -> tuple[Fault, ...]:
    """Parse a list of names, or names with commas between them. Raises ConfigError."""
    listed = names.replace(",", " ").split() if isinstance(names, str) else list(names)
    return tuple(dict.fromkeys(map(_fault_named, listed or [""])))


def _fault_named(name: str) -> Fault:
    try:
        return Fault(name)
    except ValueError:
        raise ConfigError(f"there is no fault {name!r}; choose from {', '.join(Fault)}") from None
