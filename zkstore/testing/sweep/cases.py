"""The cases of a sweep: their names, their results, and which further cases a result leads to.

A sweep runs a test once for each case. A point, such as `set /visits #2`, names the request that gets a fault. Its
pattern is the part before the number.

Idle faults strike after the client has got its reply. Lasting faults, such as an outage, take at least a session
timeout. Program faults kill or pause the client's process.
"""

import re
from collections import defaultdict
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from typing import Final, NamedTuple

from zkstore.errors import ConfigError
from zkstore.protocol.opcodes import WRITES, Opcode
from zkstore.testing.requests import (
    IDLE_FAULTS,
    LASTING_FAULTS,
    PROGRAM_FAULTS,
    RANDOM,
    Fault,
    Note,
    Request,
    has_pattern,
    split_point,
)

Case = tuple[tuple[Fault, str], ...]
"""The faults of one run, each with its `Request.point`."""

_ONLY_FOR_WRITES: Final = (Fault.REPLY_LOST, Fault.EXPIRED_AFTER)
"""Reads do not get these faults: a client cannot tell whether a read without a reply has reached the server."""

DEFAULT_FAULTS: Final = tuple(fault for fault in Fault if fault not in (Fault.SERVER_CRASH, *PROGRAM_FAULTS))
"""A server's crash is not among the defaults, because a client cannot tell it from a lost reply."""


class Run(NamedTuple):
    """The result of a case. `failure` is one line, or "" if the run passed; `details` has the traceback and output.

    Attributes:
        is_reached: whether the program has sent each request that the case names, so that all its faults have fired.
        cut_off: the ids of the sessions that were lost during the run.
        was_rushed: whether a client could not keep up with its shortened session timeout.
    """

    case: Case
    failure: str = ""
    details: str = ""
    requests: Sequence[Request] = ()
    is_reached: bool = True
    skip_reason: str = ""
    took_s: float = 0.0
    timeline: Sequence[Request | Note] = ()
    cut_off: frozenset[int] = frozenset()
    was_rushed: bool = False
    warnings: Sequence[str] = ()


class RandomNames:
    """The places in the tree where two runs without a fault have used different names."""

    def __init__(self, first: Sequence[Request] = (), second: Sequence[Request] = ()) -> None:
        # For each parent that has random names below it, the names there that both runs have used.
        self._fixed: dict[tuple[str, ...], set[str]] = {}
        first_paths = {_kind_and_path(each)[1:] for each in first}
        second_paths = {_kind_and_path(each)[1:] for each in second}
        for depth in range(max(map(len, first_paths), default=0)):
            in_first = self._names_by_parent(first_paths, depth)
            in_second = self._names_by_parent(second_paths, depth)
            for parent, names in in_first.items():
                other_names = in_second.get(parent, set())
                if names - other_names and other_names - names:
                    self._fixed[parent] = names & other_names

    def _names_by_parent(self, paths: Iterable[tuple[str, ...]], depth: int) -> dict[tuple[str, ...], set[str]]:
        names = defaultdict(set)
        for path in paths:
            if len(path) > depth:
                names[self._masked(path[:depth])].add(path[depth])
        return names

    def points_of(self, requests: Sequence[Request]) -> list[str]:
        """Return the point by which another run finds each of these requests."""
        points = []
        # For each pattern: how many requests have been examined so far, and how many of them match the pattern.
        counted: dict[str, tuple[int, int]] = {}
        for at, request in enumerate(requests):
            kind, *path = _kind_and_path(request)
            masked = self._masked(path)
            if RANDOM not in masked:
                points.append(request.point)
                continue
            pattern = "/".join([kind, *masked])
            seen, count = counted.get(pattern, (0, 0))
            count += sum(has_pattern(each, pattern) for each in requests[seen : at + 1])
            counted[pattern] = at + 1, count
            points.append(f"{pattern} #{count}")
        return points

    def _masked(self, path: Sequence[str]) -> tuple[str, ...]:
        """Return the path with RANDOM in place of each name that differs between runs."""
        masked: tuple[str, ...] = ()
        for name in path:
            is_random = masked in self._fixed and name not in self._fixed[masked]
            masked += (RANDOM if is_random else name,)
        return masked


def _kind_and_path(request: Request) -> tuple[str, ...]:
    """Split a request's pattern into its kind, followed by the names in its path."""
    pattern, _ = split_point(request.point)
    return tuple(pattern.split("/"))


@dataclass(frozen=True)
class Plan:
    """What to sweep. The manual's page on crash testing explains the fields. Raises ConfigError.

    Attributes:
        overlaps_waits: whether further runs may begin while other runs only wait for a lasting fault to end.
    """

    faults: tuple[Fault, ...] = DEFAULT_FAULTS
    depth: int = 1
    window: int = 5
    jobs: int = 1
    timeout_s: float | None = None
    duration_s: float | None = None
    only: Case | None = None
    session_timeout_s: float | None = None
    allow_unreached: bool = False
    overlaps_waits: bool = False

    def __post_init__(self) -> None:
        for name in ("depth", "window", "jobs"):
            value = getattr(self, name)
            if not isinstance(value, int) or value < 1:
                raise ConfigError(f"{name} is a whole number from 1 on, not {value!r}")
        for name in ("timeout_s", "duration_s", "session_timeout_s"):
            value = getattr(self, name)
            if value is not None and not (isinstance(value, int | float) and value > 0):
                raise ConfigError(f"{name} is a number of seconds above 0, not {value!r}")
        if not isinstance(self.allow_unreached, bool):
            raise ConfigError(f"allow_unreached is True or False, not {self.allow_unreached!r}")

    def cases_after(self, run: Run, names: RandomNames | None = None) -> list[Case]:
        """Return the cases that add one fault to a run that has passed."""
        has_passed = run.is_reached and not run.failure and not run.skip_reason
        if self.only is not None or not has_passed or len(run.case) >= self.depth:
            return []

        named = zip(run.requests, (names or RandomNames()).points_of(run.requests), strict=True)
        requests = [(each, point) for each, point in named if each.fault or each.opcode != Opcode.CLOSE_SESSION]
        if run.case:
            # A further fault goes to one of the `window` requests that follow the last fault.
            last = max((at for at, (each, _) in enumerate(requests) if each.fault), default=-1)
            requests = requests[last + 1 : last + 1 + self.window]

        cases = []
        seen = set()
        for request, point in requests:
            # A request counts as a repeat if it differs from an earlier one only in its numbers.
            likeness = request.client, re.sub("[0-9]+", "", point), request.relies_on_session
            faults = [fault for fault in self.faults if _applies(fault, request, is_repeat=likeness in seen)]
            cases += [(*run.case, (fault, point)) for fault in faults]
            seen.add(likeness)
        return cases


def _applies(fault: Fault, request: Request, *, is_repeat: bool) -> bool:
    if request.fault is not None:
        return False
    if fault in IDLE_FAULTS:
        return request.relies_on_session  # For example, it has created an ephemeral or set a watch.
    if fault in LASTING_FAULTS and fault is not Fault.CLIENT_KILLED:
        # These faults take seconds, so skip repeats. A request that is repeated in a loop would test the same code.
        return not is_repeat
    return request.opcode in WRITES or fault not in _ONLY_FOR_WRITES


def lasts(case: Case) -> bool:
    return any(fault in LASTING_FAULTS for fault, _ in case)


def name_of(case: Case) -> str:
    return "; ".join(f"{fault} at {point}" for fault, point in case) or "no fault"


def parse_case(text: str) -> Case:
    """The inverse of `name_of`. Raises ConfigError."""
    if text == name_of(()):
        return ()
    case = []
    for step in text.split(";"):
        if not (match := re.fullmatch(r"(\S+) at (.+ #[1-9][0-9]*)", step.strip())):
            raise ConfigError(f"{text!r} is no case; copy one from a report, like 'reply-lost at set /visits #1'")
        case.append((_fault_named(match[1]), match[2]))
    return tuple(case)


def parse_faults(names: str | Iterable[str]) -> tuple[Fault, ...]:
    """Parse a list of names, or names with commas between them. Raises ConfigError."""
    listed = names.replace(",", " ").split() if isinstance(names, str) else list(names)
    return tuple(dict.fromkeys(map(_fault_named, listed or [""])))  # An empty list fails like an unknown name.


def _fault_named(name: str) -> Fault:
    try:
        return Fault(name)
    except ValueError:
        raise ConfigError(f"there is no fault {name!r}; choose from {', '.join(Fault)}") from None
