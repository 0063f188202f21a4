"""A pytest that runs in the working copy. It first runs each test once, and then the tests that concern each mutant.

A test concerns a mutant only if the changed code would have decided otherwise in it. That is far fewer tests than cover
the line: a comparison that is moved by one matters only where its two sides are equal.
"""

from __future__ import annotations

import pickle
import signal
import sys
import zlib
from collections import Counter, defaultdict
from collections.abc import Sequence
from pathlib import Path
from typing import Final, NamedTuple

import pytest
lazy from hypothesis import Phase, settings  # pytest must be the first to import its plugins.

from tools.mutation import forked_tests
from tools.mutation.mutants import Mutant
from tools.mutation.records import Records, Result

_FIRST_RUN_S_MAX: Final = 150
_HANG_S_MIN: Final = 20
_HANG_FACTOR: Final = 10
"""A test hangs if it takes this many times as long as without the mutant, and `_HANG_S_MIN` more."""


class Job(NamedTuple):
    """What all workers of a run are given."""

    mutants: Sequence[Mutant]
    selected: Sequence[Mutant]
    tests: Sequence[str]
    records: Path
    budget_s: float


class _Test(NamedTuple):
    item: pytest.Item
    took_s: float
    key: str  # It changes when the test's file does.


class _Worker:
    def __init__(self, job: Job) -> None:
        self._job = job
        self._records = Records(job.records)
        self._concerned: dict[str, list[_Test]] = defaultdict(list)

    def pytest_sessionstart(self) -> None:
        """Let a property fail at its first counterexample."""
        settings.register_profile("mutants", settings(), phases=[Phase.explicit, Phase.generate], database=None)
        settings.load_profile("mutants")

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtestloop(self, session: pytest.Session) -> bool | None:
        if session.testsfailed:
            return None  # pytest reports the files that it could not collect.
        self._find_concerned_tests(session.items)
        selected = {mutant.name: mutant for mutant in self._job.selected}
        for name in self._records.claim_each(list(selected)):
            before = Result(*self._records.get(name) or ())
            if not before.caught_by:
                self._records.put(name, self._try(selected[name], set(before.passed)))
                print(end=".", flush=True)
        return True

    def _find_concerned_tests(self, items: Sequence[pytest.Item]) -> None:
        by_path = defaultdict(list)
        for item in items:
            by_path[item.path].append(item)
        files = {f"{each[0].location[0]} {zlib.crc32(path.read_bytes())}": each for path, each in by_path.items()}
        for file in self._records.claim_each(list(files)):
            known = self._records.get(file) or {}
            while unknown := [item for item in files[file] if item.nodeid not in known]:
                for item, outcome in forked_tests.run(dict.fromkeys(unknown, _FIRST_RUN_S_MAX)):
                    names = [self._job.mutants[number].name for number in outcome.reached]
                    if not outcome.has_passed:
                        print(f"not used, since it fails in the copy without a mutant: {item.nodeid}", flush=True)
                        names = []
                    known[item.nodeid] = (outcome.took_s, names)
                self._records.put(file, known)
            for item in files[file]:
                took_s, names = known[item.nodeid]
                test = _Test(item, took_s, f"{file} {item.name}")
                for name in names:
                    self._concerned[name].append(test)

    def _try(self, mutant: Mutant, passed: set[str]) -> Result:
        concerned = _likeliest_first(mutant, self._concerned[mutant.name])
        tests = {test.item: test for test in _within(self._job.budget_s, concerned)}
        while timeouts_s := {item: _timeout_s(test) for item, test in tests.items() if test.key not in passed}:
            for item, outcome in list(forked_tests.run(timeouts_s, mutant.number)):
                test = tests[item]
                # A test that fails by chance, or only after other tests, has caught nothing.
                if not outcome.has_passed and _passes(test) and not _passes(test, mutant.number):
                    return Result(caught_by=item.nodeid)
                passed.add(test.key)
        keys = {test.key for test in concerned}
        return Result(passed=sorted(keys & passed), left_out=len(keys - passed))


def _timeout_s(test: _Test) -> float:
    return _HANG_S_MIN + _HANG_FACTOR * test.took_s


def _passes(test: _Test, mutant: int = -1) -> bool:
    [(_, outcome)] = forked_tests.run({test.item: _timeout_s(test)}, mutant)
    return outcome.has_passed


def _likeliest_first(mutant: Mutant, tests: Sequence[_Test]) -> list[_Test]:
    """Put the quick tests first, those beside the module before others, and a test's further cases late."""
    module = Path(mutant.path)
    cases: Counter[str] = Counter()

    def cost(test: _Test) -> float:
        function = test.item.nodeid.partition("[")[0]
        cases[function] += 1
        if mutant.kind == "sync":
            distance = 1 if "power" in function else 1000
        elif module.stem in test.item.path.stem:
            distance = 1
        else:
            distance = 4 if function.startswith(f"tests/{module.parts[0]}/") else 16
        return test.took_s * distance * cases[function]

    return sorted(tests, key=cost)


def _within(budget_s: float, tests: Sequence[_Test]) -> Sequence[_Test]:
    """Return the first test, and those of the others that fit into the budget."""
    taken: list[_Test] = []
    for test in tests:
        if test.took_s <= budget_s or not taken:
            taken.append(test)
            budget_s -= test.took_s
    return taken


def main() -> int:
    """Work on the job that standard input holds."""
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # pytest ends quietly only at a KeyboardInterrupt.
    job = pickle.load(sys.stdin.buffer)
    options = ["-n0", "-qqs", "--tb=line", "-p", "no:tests.plugins.evidence", "-m", "not heavy and not long"]
    return pytest.main([*options, *job.tests], plugins=[_Worker(job)])


if __name__ == "__main__":
    sys.exit(main())
